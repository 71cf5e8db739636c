//! Flink with ZooKeeper high availability, and the masters as its only ZooKeeper.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::node::Node;
use cluster_tests::wait::wait_for_slowly;
use cluster_tests::zookeeper::{self, Fault, SMALL_JVM};
use cluster_tests::{http, network};
use serde_json::Value;

/// Flink's default. The test has a network namespace of its own.
const REST_PORT: u16 = 8081;

/// The memory sizes are otherwise computed by the distribution's start scripts.
const SETTINGS: &str = "\
high-availability.type: zookeeper
high-availability.zookeeper.client.session-timeout: 15000
high-availability.zookeeper.client.retry-wait: 1000
jobmanager.rpc.address: 127.0.0.1
rest.address: 127.0.0.1
pekko.ask.timeout: 60s
pekko.startup-timeout: 120s
web.refresh-interval: 200
taskmanager.host: 127.0.0.1
taskmanager.cpu.cores: 1
taskmanager.memory.task.heap.size: 128m
taskmanager.memory.task.off-heap.size: 0m
taskmanager.memory.framework.heap.size: 128m
taskmanager.memory.framework.off-heap.size: 128m
taskmanager.memory.managed.size: 16m
taskmanager.memory.network.min: 16m
taskmanager.memory.network.max: 16m
taskmanager.memory.jvm-metaspace.size: 256m
taskmanager.memory.jvm-overhead.min: 192m
taskmanager.memory.jvm-overhead.max: 192m
taskmanager.numberOfTaskSlots: 2
";

fn start(folder: &Path, name: &str, arguments: &[&str]) -> Result<Node> {
    let opens = [
        "--add-opens=java.base/java.lang=ALL-UNNAMED",
        "--add-opens=java.base/java.util=ALL-UNNAMED",
    ];
    let mut node = zookeeper::java("flink", folder, name, &[&SMALL_JVM[..], &opens].concat(), arguments)?;
    node.start()?;
    Ok(node)
}

/// Starts the job manager and the task manager.
fn start_cluster(cluster: &Cluster) -> Result<(Node, Node)> {
    let folder = cluster.folder().display().to_string();
    let settings = format!(
        "{SETTINGS}high-availability.zookeeper.quorum: {}\nhigh-availability.storageDir: file://{folder}/ha\n\
         execution.checkpointing.dir: file://{folder}/checkpoints\n",
        zookeeper::hosts(cluster)
    );
    std::fs::write(format!("{folder}/config.yaml"), settings)?;
    let daemon = |name, class| {
        let class = format!("org.apache.flink.runtime.{class}");
        start(cluster.folder(), name, &[&class, "--configDir", &folder])
    };
    let job_manager = daemon("job-manager", "entrypoint.StandaloneSessionClusterEntrypoint")?;
    let task_manager = daemon("task-manager", "taskexecutor.TaskManagerRunner")?;
    wait_for_slowly("the task manager registers", 4 * PATIENCE, || {
        Ok((get("/overview")?["taskmanagers"] == 1).then_some(()))
    })?;
    Ok((job_manager, task_manager))
}

fn get(path: &str) -> Result<Value> {
    http::get(REST_PORT, path, PATIENCE)?.json()
}

/// The ids of a job's latest checkpoints.
#[derive(Debug)]
struct Checkpoints {
    completed: u64,
    restored: Option<u64>,
}

/// Waits for a checkpoint that begins after this call.
fn next_checkpoint(job: &str) -> Result<Checkpoints> {
    let now = std::time::UNIX_EPOCH.elapsed()?.as_millis() as u64;
    wait_for_slowly("Flink completes a checkpoint", 4 * PATIENCE, || {
        let latest = &get(&format!("/jobs/{job}/checkpoints"))?["latest"];
        let checkpoints = Checkpoints {
            completed: latest["completed"]["id"].as_u64().context("no checkpoint")?,
            restored: latest["restored"]["id"].as_u64(),
        };
        Ok((latest["completed"]["trigger_timestamp"].as_u64() > Some(now)).then_some(checkpoints))
    })
}

#[test]
#[ignore = "long: cargo xtask zookeeper"]
fn soak_flink_keeps_its_job_and_checkpoints_through_every_fault() -> Result<()> {
    network::enter_new()?;
    let mut cluster = zookeeper::store().start()?;
    let (mut job_manager, task_manager) = start_cluster(&cluster)?;
    let status = start(cluster.folder(), "submit", &["Count", &REST_PORT.to_string()])?.wait_for_exit(3 * PATIENCE)?;
    ensure!(status.success(), "cannot submit the job: {status}");
    let jobs = get("/jobs")?;
    let job = jobs["jobs"][0]["id"].as_str().context("Flink has no job")?;
    let mut before = next_checkpoint(job)?;
    for fault in Fault::ALL {
        fault.inject(&mut cluster)?;
        let after = next_checkpoint(job)?;
        // Flink restarts the job when it loses its connection.
        let recovered = after.restored >= Some(before.completed);
        let undisturbed = after.restored == before.restored;
        let kept = match fault {
            Fault::Transfer => undisturbed,
            Fault::Stop | Fault::Kill => undisturbed || recovered,
            Fault::Outage => recovered,
        };
        ensure!(
            after.completed > before.completed && kept,
            "{before:?} before the {}, then {after:?}",
            fault.name()
        );
        before = after;
    }
    // A new job manager is elected once the old session expires, and finds the job and its checkpoint in the store.
    job_manager.kill9()?;
    job_manager.start()?;
    let after = next_checkpoint(job)?;
    ensure!(
        after.restored >= Some(before.completed),
        "{before:?} before the restart, then {after:?}"
    );
    drop((job_manager, task_manager));
    cluster.passed()
}
