//! Finds out whether the cluster under test has a ZooKeeper store, and where.

use anyhow::{Context, Result, ensure};
use client::{Encoding, MasterList, Operator};
use serde_json::Value;

/// The ZooKeeper addresses of an existing cluster, and whether they use TLS.
pub(super) async fn discover(masters: &MasterList) -> Result<(Vec<String>, bool)> {
    let operator = Operator::new(masters, Encoding::Json, masters.seams());
    let (mut servers, mut has_tls) = (Vec::new(), false);
    for master in masters.addresses() {
        let response: Value = serde_json::from_slice(&operator.get_from(master, "/flags").await?)?;
        let flags = &response["flags"];
        ensure!(
            flags["zk_store"] == "true",
            "the ZooKeeper workloads need --zk_store, which {master} does not have"
        );
        has_tls = flags["zk_tls_only"] == "true";
        let flag = if has_tls { "zk_tls_port" } else { "zk_port" };
        let port = flags[flag]
            .as_str()
            .with_context(|| format!("{master} has no --{flag}"))?;
        let host = master.rsplit_once(':').map_or(master.as_str(), |(host, _)| host);
        servers.push(format!("{host}:{port}"));
    }
    Ok((servers, has_tls))
}
