//! Toil 9.6.0, a workflow engine with its own v1 executor.

use anyhow::{Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::node::Node;
use cluster_tests::wait::wait_until;
use cluster_tests::{framework, network};

/// Starts the workflow against a follower.
fn start(cluster: &mut Cluster, name: &str, options: &[&str]) -> Result<Node> {
    let follower = (cluster.wait_for_leader()? + 1) % 3;
    let folder = cluster.folder().display().to_string();
    let common = [
        concat!(env!("CARGO_MANIFEST_DIR"), "/frameworks/toil/workflow.py"),
        &format!("file:{folder}/{name}"),
        &format!("--workDir={folder}"),
        &format!("--coordinationDir={folder}"),
        "--batchSystem=mesos",
        &format!("--mesosEndpoint=127.0.0.1:{}", cluster.port(follower)),
        "--caching=false",
        "--defaultMemory=256Mi",
        "--defaultDisk=16Mi",
    ];
    let arguments = common.iter().chain(options).map(ToString::to_string).collect();
    let log = cluster.folder().join(format!("{name}.log"));
    let mut toil = Node::new(name, framework::toil_python()?, arguments, log)
        .env("HOME", folder)
        .env("no_proxy", "*")
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("TOIL_CHECK_ENV", "True")
        .env("TOIL_HISTORY", "False");
    toil.start()?;
    Ok(toil)
}

#[test]
#[ignore = "needs root and Python 3.10"]
fn toil_completes_a_workflow_across_a_transfer_and_explains_a_failed_one() -> Result<()> {
    // Toil expects agents on port 5051. This network also has no route to any other host.
    network::enter_own("127.0.0.11/32")?;
    let mut cluster = Cluster::builder().agents(1).lay_out()?;
    cluster.agents[0].set_flag("port", "5051");
    cluster.agents[0].set_flag("hostname", "127.0.0.1");
    cluster
        .masters
        .iter_mut()
        .chain(&mut cluster.agents)
        .try_for_each(Node::start)?;
    cluster.wait_for_agents(1)?;

    let mut toil = start(&mut cluster, "squares", &["--retryCount=0"])?;
    let started = cluster.folder().join("started");
    wait_until("the first job runs", 2 * PATIENCE, || Ok(started.exists()))?;
    let leader = cluster.wait_for_leader()?;
    let raft = format!("--raft=127.0.0.1:{}", cluster.raft_port(leader));
    let transfer = std::process::Command::new(binary()?)
        .args(["members", &raft, "transfer-leader"])
        .output()?;
    ensure!(transfer.status.success(), "{transfer:?}");
    cluster.wait_for_other_leader(leader)?;
    std::fs::write(cluster.folder().join("continue"), "")?;
    let (status, log) = (toil.wait_for_exit(3 * PATIENCE)?, toil.log_text());
    ensure!(status.success() && log.contains("result: 29\n"), "{status}: {log}");
    assert_eq!(std::fs::read_to_string(started)?, "started\n");

    let mut toil = start(&mut cluster, "failing", &["--failing", "--retryCount=1"])?;
    let (status, log) = (toil.wait_for_exit(3 * PATIENCE)?, toil.log_text());
    ensure!(status.code() == Some(1), "{status}: {log}");
    // Toil fetches the second through /files/debug and /files/download.
    for expected in ["RuntimeError: job failed in /", "Executor: b'last words'"] {
        ensure!(log.contains(expected), "no {expected:?} in {log}");
    }
    // The final check would look for it on its original port.
    cluster.agents[0].kill9()?;
    cluster.passed()
}
