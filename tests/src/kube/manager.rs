//! A manager on a plain [`Cluster`], without Kubernetes programs.

use anyhow::Result;
use local_cluster::ports::free_port;

use crate::cluster::{Cluster, PATIENCE, binary};
use crate::node::Node;
use crate::wait::wait_until;
use crate::{http, zookeeper};

/// Starts a manager, and waits until its `/health` reports `state`. Returns it and its port.
pub fn start(cluster: &Cluster, flags: &[String], state: &str) -> Result<(Node, u16)> {
    let (port, folder) = (free_port(), cluster.folder().display());
    let key = format!("{folder}/key");
    std::fs::write(&key, "bm90IHNlY3JldCwgb25seSAzMiBieXRlcyBsb25nLi4=")?;
    let line = format!(
        "kubernetes manager --master={} --zk={} --port={port} --programs_port={} --secrets_key={key} \
         --work_dir={folder}/{port} --mirror={folder}",
        cluster.addresses(),
        zookeeper::hosts(cluster),
        free_port()
    );
    let arguments = line
        .split(' ')
        .map(str::to_owned)
        .chain(flags.iter().cloned())
        .collect();
    let mut manager = Node::new("manager", binary()?, arguments, format!("{folder}/{port}.log").into());
    manager.start()?;
    wait_until(state, PATIENCE, || {
        Ok(http::get(port, "/health", PATIENCE)?.text() == state)
    })?;
    Ok((manager, port))
}
