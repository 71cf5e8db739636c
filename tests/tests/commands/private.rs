//! State and secrets are their owner's alone, whatever the umask, and a credential that is commented out is none.

use anyhow::{Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::node::Node;
use cluster_tests::wait::wait_until;
use cluster_tests::{http, master};

use crate::commands::{has, refused, said};

/// Fails if `find` finds anything.
fn none(cluster: &Cluster, conditions: &str) -> Result<()> {
    let found = said(cluster, &format!("find {conditions} -printf '%m %p\\n'"))?;
    ensure!(found.is_empty(), "{conditions}:\n{found}");
    Ok(())
}

#[test]
fn state_and_keys_are_private_with_the_most_open_umask() -> Result<()> {
    // For its folder.
    let cluster = Cluster::builder().masters(1).lay_out()?;
    let port = local_cluster::ports::free_ports(101);
    let line = format!(
        "umask 0; exec {1} local --masters=1 --agents=1 --port={port} --work_dir={0}/local",
        cluster.folder().display(),
        binary()?.display()
    );
    let mut local = Node::new(
        "local",
        "sh",
        vec!["-c".to_owned(), line],
        cluster.folder().join("local.log"),
    );
    let run = |local: &mut Node| {
        local.start()?;
        wait_until("the agent is there", PATIENCE, || {
            Ok(master::active_agents(port)?.len() == 1)
        })?;
        said(
            &cluster,
            &format!("umask 0; mesoraft snapshot save --overwrite live --master=127.0.0.1:{port}"),
        )?;
        local.terminate(PATIENCE).map(drop)
    };
    run(&mut local)?;
    said(
        &cluster,
        "umask 0; mesoraft snapshot save stopped --work_dir=local/master-1; \
         mesoraft certs init; mesoraft certs issue operator ops",
    )?;
    none(
        &cluster,
        "live stopped local/*.log local/master-1/* pki/*key* pki/*/*key* -perm /077",
    )?;
    none(&cluster, "local/agent-1/meta -type f -size +0 -perm /077")?;
    none(&cluster, "local pki -type d -perm /022")?;

    // As an earlier release has left it.
    said(&cluster, "chmod 755 local/master-1/replicated_log")?;
    run(&mut local)?;
    none(&cluster, "local/master-1/replicated_log -perm /077")?;
    cluster.passed()
}

#[test]
fn a_commented_out_credential_is_rejected_and_warned_about() -> Result<()> {
    let mut cluster = Cluster::builder().masters(1).lay_out()?;
    said(
        &cluster,
        r"umask 077; printf '# who may log in\nops pw1\n#former old-secret\n' > credentials; tail -n 1 credentials > former",
    )?;
    let file = cluster.folder().join("credentials").display().to_string();
    cluster.masters[0].set_flag("credentials", &file);
    cluster.masters[0].set_flag("authenticate_http_readwrite", "true");
    cluster.masters[0].start()?;
    let port = cluster.leader_port()?;
    for (proof, status) in [("Basic b3BzOnB3MQ==", 200), ("Basic I2Zvcm1lcjpvbGQtc2VjcmV0", 401)] {
        let answer = http::request(port, "GET", "/weights", &[("Authorization", proof)], b"", PATIENCE)?;
        ensure!(answer.status == status, "{proof}: {}", answer.status);
    }
    let log = cluster.masters[0].log_text();
    has(&log, &["credentials:3: this line is a comment"])?;
    ensure!(!log.contains("old-secret") && !log.contains("credentials:1"), "{log}");
    refused(
        1,
        &cluster,
        "mesoraft weights list --credential=former",
        "contains no credential",
    )?;
    cluster.passed()
}
