//! Which agents become nodes, and how a node stays one.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::UNIX_EPOCH;

use anyhow::{Result, ensure};
use cluster_tests::cluster::binary;
use cluster_tests::kube::fleet::{Fleet, HOST, eventually, eventually_says, mesoraft};
use openssl::asn1::Asn1Time;
use openssl::hash::MessageDigest;
use openssl::pkey::PKey;
use openssl::x509::X509;

use crate::kubernetes_nodes::deployment;

/// The kubelet finds its certificate on the last of a hundred days, and there is no token any more.
pub(crate) fn a_certificate_is_renewed(fleet: &Fleet) -> Result<()> {
    fleet.kubectl("delete secret bootstrap-token-mesos0 --namespace=kube-system")?;
    let folder = fleet.folder.join("kubernetes/machine-1/lib/mesoraft-node/pki");
    let current = || -> Result<_> {
        let inside = fs::read_link(folder.join("kubelet-client-current.pem"))?;
        Ok(folder.join(inside.file_name().unwrap_or_default()))
    };
    let pem = fs::read(current()?)?;
    let (issued, key) = (X509::from_pem(&pem)?, PKey::private_key_from_pem(&pem)?);
    let mut aged = X509::builder()?;
    aged.set_subject_name(issued.subject_name())?;
    aged.set_issuer_name(issued.issuer_name())?;
    aged.set_serial_number(issued.serial_number())?;
    aged.set_pubkey(&key)?;
    aged.set_not_before(&*Asn1Time::from_unix(
        i64::try_from(UNIX_EPOCH.elapsed()?.as_secs())? - 99 * 86_400,
    )?)?;
    aged.set_not_after(&*Asn1Time::days_from_now(1)?)?;
    let authority = PKey::private_key_from_pem(&fs::read(fleet.folder.join("kubernetes/ca.key"))?)?;
    aged.sign(&authority, MessageDigest::sha256())?;
    fs::write(
        current()?,
        [aged.build().to_pem()?, key.private_key_to_pem_pkcs8()?].concat(),
    )?;
    fleet.kill_on("agent-1", "kubelet")?;
    eventually("the certificate is renewed", || {
        ensure!(X509::from_pem(&fs::read(current()?)?)?.not_after() > Asn1Time::days_from_now(2)?);
        Ok(())
    })?;
    fleet.api.apply(&deployment("renewed", 1, "32Mi"))?;
    fleet.ready("renewed", 1).map(drop)
}

/// Two more agents, without a runtime and with a clock that is off. No pod can be placed afterwards.
pub(crate) fn attributes_choose_the_agents(fleet: &Fleet) -> Result<()> {
    let folder = fleet.folder.display();
    let executor = format!("{folder}/early");
    let script = format!(
        "#!/bin/sh\nexec faketime --exclude-monotonic -m -f +10m '{}' \"$@\"\n",
        binary()?.display()
    );
    fs::write(&executor, script)?;
    fs::set_permissions(&executor, fs::Permissions::from_mode(0o755))?;
    let _second = fleet.second_framework(&[
        "--attributes=pool:web".to_owned(),
        format!("--executor={executor}"),
        format!("--runtime_socket={folder}/none"),
    ])?;
    fleet.pause("kubernetes")?;
    let mut agents = Vec::new();
    for (pool, port) in [("batch", 6051), ("web", 6052)] {
        let flags = format!(
            "agent --master=10.213.0.1:5050 --ip={HOST} --port={port} --hostname={pool}-1 --attributes=pool:{pool} \
             --work_dir={folder}/{pool} --insecure"
        );
        agents.push(fleet.spawn(pool, Command::new(binary()?).args(flags.split(' ')))?);
        eventually_says(&format!("{pool}-1"), || mesoraft("agents list"))?;
    }
    fleet.node_says("web-1-6052", "the clock is 10 minutes ahead of the API server's")?;
    fleet.node_says("web-1-6052", "install containerd and start it")?;
    ensure!(fleet.api.get("/api/v1/nodes/web-1-6052")?["metadata"]["labels"]["pool"] == "web");
    ensure!(fleet.api.get("/api/v1/nodes/batch-1-6051")?["reason"] == "NotFound");
    mesoraft("agents drain web-1 --wait")?;
    fleet.kill("kubernetes")
}
