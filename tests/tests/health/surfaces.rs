//! A finding reaches every place where an operator may look.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::terminal::Terminal;
use cluster_tests::zookeeper;
use serde_json::json;

use crate::health::damage::session;
use crate::health::{ALL, shows, status_becomes};

const FAILED: &str = "last backup failed";

#[test]
fn the_failed_backup_of_a_follower_shows_on_every_surface() -> Result<()> {
    let mut cluster = Cluster::builder().own_timers().start()?;
    let leader = cluster.wait_for_leader()?;
    let follower = (leader + 1) % ALL.len();
    let backups = cluster.folder().join("backups");
    fs::create_dir(&backups)?;
    cluster.masters[follower].set_flag("backup_dir", &backups.display().to_string());
    cluster.masters[follower].set_flag("backup_interval", "1secs");
    cluster.restart_master(follower)?;
    status_becomes(&cluster, ALL, 0, &[])?;
    fs::rename(&backups, cluster.folder().join("unmounted"))?;
    fs::write(&backups, "")?;

    for named in [ALL, &[leader]] {
        let report = status_becomes(&cluster, named, 0, &[FAILED, "troubleshooting.md#backups-fail"])?;
        let finding = &report["findings"][0];
        ensure!(
            finding["topic"] == "backups-fail" && finding["severity"] == "warning",
            "{report:#}"
        );
        ensure!(finding["node_id"] == follower + 1, "{report:#}");
    }
    let source = format!(
        "Reported by master {}. See docs/operating/troubleshooting.md#backups-fail",
        follower + 1
    );
    for page in ["/", "/ui/masters"] {
        shows(&cluster, leader, page, &[FAILED, &source])?;
    }
    let typed = r#","topic":"backups-fail","severity":"warning""#;
    shows(
        &cluster,
        follower,
        "/raft/status",
        &[typed, r#""warning_topics":["backups-fail"]"#],
    )?;
    shows(&cluster, leader, "/raft/status?members=true", &[typed])?;
    for (index, count) in [(follower, 1), (leader, 0)] {
        let sample = format!("\nmesoraft_health_findings{{topic=\"backups-fail\"}} {count}\n");
        shows(&cluster, index, "/metrics", &[&sample])?;
    }
    let top = Terminal::start(Command::new(binary()?).args(["top", "--master", &cluster.addresses()]))?;
    top.wait_for(FAILED, PATIENCE)?;
    cluster.passed()
}

#[test]
fn so_does_a_kubernetes_cluster_without_its_members_and_status_can_wait_for_them() -> Result<()> {
    const STATUS: &str = "/mesoraft-kubernetes/status/prod";
    let status = |phase: &str, healthy: bool| {
        let components = [json!({"name": "etcd", "task_id": null, "healthy": healthy})];
        let member =
            json!({"agent_id": "a", "hostname": "h", "ip": "10.0.0.1", "role": "voter", "components": components});
        let status = json!({
            "name": "prod", "phase": phase, "version": "1.36.8", "roles": ["kubernetes"], "attributes": {}, "api_port": 16443,
            "control_plane_framework": "c", "nodes_framework": "n", "wanted_members": 1, "members": [member],
            "nodes": {"wanted": 1, "ready": 1, "current": 1}, "certificates_expire": 0, "waits": [],
        });
        status.to_string().into_bytes()
    };
    let mut cluster = zookeeper::store().own_timers().start()?;
    let leader = cluster.wait_for_leader()?;
    status_becomes(&cluster, ALL, 0, &["no agent is active"])?;
    let mut manager = session(&cluster, leader)?;
    for path in ["/mesoraft-kubernetes", "/mesoraft-kubernetes/status"] {
        manager.create(path, b"", 0)?;
    }
    manager.create(STATUS, &status("ready", true), 0)?;
    status_becomes(&cluster, ALL, 1, &["no Kubernetes manager is active"])?;
    manager.create("/mesoraft-kubernetes/leader", br#"{"host":"h","port":1}"#, 0)?;
    status_becomes(&cluster, ALL, 0, &[])?;

    manager.set(STATUS, &status("unavailable", false))?;
    let text = "ubernetes cluster prod has no API";
    status_becomes(
        &cluster,
        &[(leader + 1) % 3],
        1,
        &[text, "#a-kubernetes-cluster-is-degraded"],
    )?;
    shows(&cluster, leader, "/", &[text])?;
    shows(&cluster, leader, "/metrics", &["mesoraft_health_degraded 1"])?;

    let wait = |flag: &str| {
        let mut command = Command::new(binary()?);
        command.args(["status", flag, &format!("--master={}", cluster.addresses())]);
        anyhow::Ok(command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?)
    };
    ensure!(wait("--wait=1secs")?.wait_with_output()?.status.code() == Some(1));
    let mut waiting = wait("--wait")?;
    let mut said = BufReader::new(waiting.stderr.take().context("no pipe")?).lines();
    let first = said.next().context("it has not waited")??;
    ensure!(first.contains("waiting: ") && first.contains(text), "{first}");
    session(&cluster, leader)?.set(STATUS, &status("ready", true))?;
    ensure!(waiting.wait()?.success());
    cluster.passed()
}
