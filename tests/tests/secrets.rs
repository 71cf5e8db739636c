//! With `--secrets_key` tasks get their secrets, and the disks of the masters do not.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::framework::{python, scripts};
use cluster_tests::http;
use cluster_tests::subscriber::{Subscriber, framework_info};
use cluster_tests::wait::wait_until;
use serde_json::{Value, json};

const OLD_KEY: &str = "b2xkb2xkb2xkb2xkb2xkb2xkb2xkb2xkb2xkb2xkISE=";
const NEW_KEY: &str = "bmV3bmV3bmV3bmV3bmV3bmV3bmV3bmV3bmV3bmV3ISE=";
const PASSWORD: &str = "correct horse battery staple";
/// `exec sleep 1000`, as the executor takes it.
const WORK: &str = "ZXhlYyBzbGVlcCAxMDAw";

fn is_stored(place: &Path, text: &str) -> Result<bool> {
    if place.is_file() {
        return Ok(String::from_utf8_lossy(&fs::read(place)?).contains(text));
    }
    fs::read_dir(place)?.try_fold(false, |found, entry| Ok(found || is_stored(&entry?.path(), text)?))
}

/// Gives a task to an executor that writes down the password it was started with.
fn launch(cluster: &mut Cluster, info: &mut Value, id: &str) -> Result<()> {
    let framework = Subscriber::open_with_leader(cluster, info)?;
    info["id"] = framework.framework_id()?;
    let command = format!(
        "echo $DB_PASSWORD >> {}; exec {} {}",
        cluster.folder().join("given").display(),
        python()?.display(),
        scripts().join("executor.py").display()
    );
    let resources = json!([
        {"name": "cpus", "type": "SCALAR", "scalar": {"value": 0.1}},
        {"name": "mem", "type": "SCALAR", "scalar": {"value": 64.0}},
    ]);
    let (_, offer) = framework.wait_for_offer(0)?;
    let task = json!({
        "name": id, "task_id": {"value": id}, "agent_id": offer["agent_id"], "resources": resources, "data": WORK,
        "executor": {
            "executor_id": {"value": "db"}, "resources": resources,
            "command": {"value": command, "environment": {"variables": [{"name": "DB_PASSWORD", "value": PASSWORD}]}},
        },
    });
    framework.launch(&offer, &json!([task]))?;
    framework.follow(id, "TASK_RUNNING", 0).map(drop)
}

#[test]
#[ignore = "needs Python"]
fn an_executor_gets_its_password_and_further_tasks_while_the_key_is_replaced() -> Result<()> {
    let keys = tempfile::NamedTempFile::new()?;
    fs::write(&keys, OLD_KEY)?;
    let mut cluster = Cluster::builder()
        .agents(1)
        .master_flag(&format!("--secrets_key={}", keys.path().display()))
        .master_flag("--snapshot_every=5")
        .start()?;
    let port = cluster.leader_port()?;
    wait_until("the cluster has its version", PATIENCE, || {
        let metrics = http::get(port, "/metrics/snapshot", PATIENCE)?.json()?;
        Ok(metrics["raft/cluster_version"].as_f64() >= Some(3.0))
    })?;
    let mut info = framework_info("shop");
    launch(&mut cluster, &mut info, "first")?;

    fs::write(&keys, format!("{NEW_KEY}\n{OLD_KEY}\n"))?;
    for index in 0..3 {
        cluster.terminate_master(index)?;
        cluster.restart_master(index)?;
    }
    launch(&mut cluster, &mut info, "second")?;
    ensure!(fs::read_to_string(cluster.folder().join("given"))? == format!("{PASSWORD}\n"));

    let backup = http::get(cluster.leader_port()?, "/raft/snapshot", PATIENCE)?.text();
    ensure!(
        backup.contains("DB_PASSWORD") && !backup.contains(PASSWORD),
        "in a backup"
    );
    for index in 0..3 {
        cluster.masters[index].kill9()?;
        let folder = cluster.master_folder(index);
        ensure!(
            is_stored(&folder, "DB_PASSWORD")? && !is_stored(&folder, PASSWORD)?,
            "in {}",
            folder.display()
        );
    }
    cluster.passed()
}
