//! backup.md and damage.md.

use anyhow::{Result, ensure};
use cluster_tests::page::section;

use crate::procedures::coverage::Test;
use crate::procedures::installed::token_in;
use crate::procedures::masters::rolling_restart;
use crate::procedures::site::{self, AGENTS, Kept, MASTER_LIST, MASTERS, Site};

const LOG: &str = "/var/lib/mesoraft/replicated_log";

#[test]
#[ignore = "needs root, ip, jq and Python"]
fn a_cluster_is_restored_from_a_survivor_and_from_a_backup() -> Result<()> {
    site::run(Test::Backup, |site| {
        site.install()?;
        site.run_on("m2", "cp /etc/mesoraft/secrets.key .")?;
        site.wait_on(
            "m1",
            "mesoraft snapshot inspect /var/backups/mesoraft/*Z.snapshot",
            "prod",
        )?;
        site.run_on("m3", &section("backup.md", "Schedule backups")?.block(0)?)?;
        site.wait_on(
            "m3",
            "mesoraft snapshot inspect /var/backups/shared/*Z.snapshot",
            "prod",
        )?;
        from_a_survivor(site)?;
        from_a_backup(site)
    })
}

/// Steps 3 to 5, with `first` as the machine of `init`.
fn restore(site: &Site, first: &str) -> Result<()> {
    let page = section("backup.md", "Restore")?;
    let [timeout, init] = page.commands(2)?;
    let printed = site.run_on(first, &format!("{timeout}\n{init}"))?;
    for host in MASTERS.into_iter().filter(|host| *host != first) {
        let join = format!("{timeout}\nmesoraft join {} --agent=false", token_in(&printed)?);
        site.run_on(host, &join)?;
    }
    site.wait_for(&page.block(3)?, "restored").map(drop)
}

fn from_a_survivor(site: &mut Site) -> Result<()> {
    let page = section("backup.md", "Restore")?;
    // The leader survives, so that no recent write is lost.
    let survivor = site.leader()?;
    for host in MASTERS.into_iter().filter(|host| *host != survivor) {
        site.discard(host)?;
    }
    site.run_on(survivor, &page.block(0)?)?;
    site.run_on(survivor, &page.block(1)?)?;
    site.run_on(survivor, &format!("mv {} /var/backups/", page.inline(LOG)?))?;
    restore(site, survivor)?;
    site.relaunch(&AGENTS, Kept::All)?;

    for host in MASTERS {
        site.unset(host, "master", "MESOS_AGENT_REREGISTER_TIMEOUT")?;
    }
    rolling_restart(site)?;
    site.relaunch(&AGENTS, Kept::All)
}

fn from_a_backup(site: &mut Site) -> Result<()> {
    let save = section("backup.md", "Save")?;
    let [drain, reactivate] = section("agents.md", "Drain or remove an agent")?.commands(0)?;
    let (removed, newer) = (site.framework("removed")?, site.new_framework("newer"));
    removed.launch("removed.before", "web-8")?;
    removed.expect_running("removed.before")?;
    site.run(&drain)?;
    site.run(&save.block(0)?)?;
    site.run("cp /var/backups/mesoraft-*.snapshot mesoraft-2026-01-15-0800.snapshot")?;
    site.expect(&save.block(1)?, "prod")?;
    site.run(&save.inline("mesoraft api")?)?;
    site.expect("mesoraft snapshot inspect FILE", "prod")?;

    // None of this is in the backup.
    site.relaunch(&["web-8"], Kept::All)?;
    site.run("mesoraft frameworks teardown removed --yes")?;
    removed.expect_torn_down("removed.before")?;
    site.enroll(&newer, "newer", "'*'")?;
    newer.launch("newer.before", "web-8")?;
    newer.expect_running("newer.before")?;

    // The restore begins on a new machine, and the other two join as they are.
    for host in MASTERS {
        site.run_on(host, &section("backup.md", "Restore")?.block(0)?)?;
    }
    site.discard("m2")?;
    site.run("cp mesoraft-2026-01-15-0800.snapshot last.snapshot")?;
    restore(site, "m2")?;
    site.relaunch(&["web-8"], Kept::All)?;

    site.wait_for("mesoraft agents show web-7", "deactivated")?;
    site.run(&drain)?;
    site.run(&reactivate)?;
    site.relaunch(&["web-7"], Kept::Nothing)?;

    removed.restart(MASTER_LIST);
    site.enroll(&newer, "newer", "'*'")?;
    for (framework, task) in [(&removed, "removed.after"), (&newer, "newer.after")] {
        framework.launch(task, "web-8")?;
        framework.expect_running(task)?;
    }
    removed.expect_ended("removed.before")?;
    newer.kill("newer.before")
}

/// `health::damage` and `health::histories` inject the faults that these commands are for.
#[test]
#[ignore = "needs root, ip, jq and Python"]
fn a_master_is_scrubbed_salvaged_and_repaired() -> Result<()> {
    site::run(Test::Damage, |site| {
        site.install()?;
        let [running, stopped] = section("damage.md", "Scrub")?.commands(0)?;
        site.expect_on("m2", &running, "node 3: no damage")?;

        // The machine of `init` could bootstrap a second cluster.
        site.run_on("m1", "systemctl stop mesoraft-master")?;
        site.expect_on("m1", &stopped, "node 1: no damage")?;
        for heading in [
            "Two histories",
            "A majority is damaged",
            "An entry crashes every master",
        ] {
            let save = section("damage.md", heading)?.block(0)?.replace("4711", "9");
            site.expect_on("m1", &format!("{save}; rm last.snapshot"), "prod")?;
        }
        // Root's commands have left nothing that the service cannot use.
        site.run_on("m1", "systemctl start mesoraft-master")?;
        let status = site.wait_until_healthy()?;
        let repaired = section("damage.md", "Damaged data")?.inline("was repaired")?;
        ensure!(!status.contains(&repaired), "{status}");

        site.power_off("m1")?;
        site.run_on("m1", &format!("rm -r {LOG}"))?;
        site.power_on("m1")?;
        site.wait_for("mesoraft status", &repaired)?;
        site.relaunch(&AGENTS, Kept::All)
    })
}
