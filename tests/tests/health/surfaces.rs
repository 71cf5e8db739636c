//! A finding reaches every place where an operator may look.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::terminal::Terminal;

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
