//! docs/operating/autopilot.md, on a cluster with TLS and an audit log.

use std::fs;

use anyhow::{Result, ensure};
use cluster_tests::cluster::PATIENCE;
use cluster_tests::page::section;
use cluster_tests::wait::wait_until;

use super::damage::{data, run};
use super::{ALL, secured_cluster, shows, status_becomes};

#[test]
fn a_pause_holds_back_a_repair_and_every_surface_shows_both() -> Result<()> {
    let (mut cluster, pki) = secured_cluster()?;
    let [show, pause, resume] = section("autopilot.md", "Inspect and pause")?.commands(0)?;
    run(&cluster, &pause, false, "TLS")?;
    let [show, pause, resume] = [show, pause, resume].map(|line| format!("{line} {}", pki.flag("operator")));
    run(&cluster, &show, true, "nothing to do")?;
    run(&cluster, &pause, true, "the autopilot is paused")?;
    status_becomes(&cluster, ALL, 0, &["the autopilot is paused"])?;

    let audit_log = cluster.folder().join("audit.log");
    cluster.masters.iter_mut().try_for_each(|master| master.kill9())?;
    cluster.masters[0].set_flag("audit_log", &audit_log.to_string_lossy());
    fs::remove_dir_all(data(&cluster, 2))?;
    cluster.masters.iter_mut().try_for_each(|master| master.start())?;
    let waits = "node 3 needs repair: its data directory is empty; the autopilot is paused";
    shows(&cluster, 1, "/ui/masters", &[waits, "pause the autopilot"])?;
    run(&cluster, &show, true, waits)?;

    run(&cluster, &resume, true, "the autopilot is active")?;
    status_becomes(&cluster, ALL, 0, &[])?;
    for action in ["resume the autopilot", "repair its data directory"] {
        run(&cluster, &show, true, action)?;
        shows(&cluster, 1, "/ui/masters", &[action])?;
        wait_until("it is audited", PATIENCE, || {
            Ok(fs::read_to_string(&audit_log)?.contains(action))
        })?;
    }
    ensure!(fs::read_to_string(&audit_log)?.matches("AUTOPILOT").count() == 2);
    cluster.passed()
}
