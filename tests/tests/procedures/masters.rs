//! masters.md, upgrading.md, and the spares of autopilot.md.

use anyhow::{Result, ensure};
use cluster_tests::cluster::binary;
use cluster_tests::page::{edit, section};
use cluster_tests::releases::previous_binary;

use crate::procedures::coverage::Test;
use crate::procedures::site::{self, AGENTS, Kept, MASTER_LIST, MASTERS, Site};

/// Restarts one master at a time, with the leader last.
pub(crate) fn rolling_restart(site: &Site) -> Result<()> {
    let status = section("masters.md", "Stop, restart, upgrade")?.inline("mesoraft status")?;
    for host in leader_last(site)? {
        site.restart(host, "master")?;
        site.wait_for(&status, "")?;
    }
    Ok(())
}

/// Types commands that change a setting and restart the master, on one at a time.
pub(crate) fn change_each(site: &Site, commands: &str) -> Result<()> {
    let page = section("masters.md", "Stop, restart, upgrade")?;
    let (status, field) = (page.inline("mesoraft status -o")?, page.inline("survives")?);
    for host in MASTERS {
        site.run_on(host, commands)?;
        site.wait_for(&format!("jq .{field} <({status})"), "true")?;
    }
    site.wait_until_healthy().map(drop)
}

pub(crate) fn leader_last(site: &Site) -> Result<[&'static str; 3]> {
    let (leader, mut hosts) = (site.leader()?, MASTERS);
    hosts.sort_by_key(|host| *host == leader);
    Ok(hosts)
}

/// Waits until the member list has a line that matches.
pub(crate) fn wait_for_member(site: &Site, pattern: &str) -> Result<()> {
    site.wait_for(&format!("mesoraft members list | tr -s ' ' | grep -E '{pattern}'"), "")
        .map(drop)
}

#[test]
#[ignore = "needs root, ip, jq and Python"]
fn masters_are_restarted_and_replaced() -> Result<()> {
    site::run(Test::MasterRestarts, |site| {
        site.install()?;
        let reload = section("masters.md", "Reloading")?.inline("systemctl")?;
        for (host, service) in [("m1", "master"), ("web-7", "agent")] {
            site.run_on(host, &edit(&reload, "master", service)?)?;
            site.wait_for_log(host, "SIGHUP handled")?;
        }
        site.run_on("m3", &section("masters.md", "Logs")?.block(0)?)?;
        site.relaunch(&AGENTS, Kept::All)?;
        site.wait_for_log("m1", "DEBUG")?;

        change_each(site, &section("masters.md", "Configuration")?.block(0)?)?;
        site.expect("mesoraft api /flags | jq .flags.offer_timeout", "5mins")?;
        site.relaunch(&AGENTS, Kept::All)?;

        site.run_on(site.leader()?, "systemctl kill --signal=KILL mesoraft-master")?;
        site.relaunch(&AGENTS, Kept::All)?;
        site.wait_until_healthy()?;

        let page = section("masters.md", "Replace a member")?;
        let transfer = page.synopsis("members transfer-leader", &["2"])?;
        site.run(&transfer)?;
        site.wait_until_healthy()?;
        ensure!(site.leader()? == "m2", "the leadership has not moved to node 2");
        site.relaunch(&AGENTS, Kept::All)?;

        // At the same address, and then at another.
        let list = format!("{} | tr -s ' '", page.block(1)?);
        site.discard("m3")?;
        site.add_master("m2", "m3")?;
        site.expect_on("m3", &list, "3 10.0.0.3:5150 voter")?;
        site.wait_until_healthy()?;
        site.discard("m3")?;
        site.run_on("m2", &page.block(0)?)?;
        site.add_master("m2", "m4")?;
        site.expect_on("m4", &list, "4 10.0.0.4:5150 voter")?;
        // The replacement survives a restart, and can lead.
        site.restart("m4", "master")?;
        site.wait_until_healthy()?;
        site.run(&edit(&transfer, "2", "4")?)?;
        site.relaunch(&AGENTS, Kept::All)
    })
}

#[test]
#[ignore = "needs root, ip, jq and Python"]
fn masters_are_added_and_removed_until_none_of_the_first_is_left() -> Result<()> {
    site::run(Test::Membership, |site| {
        site.install()?;
        for host in ["m4", "m5"] {
            site.add_master("m3", host)?;
            for framework in [&site.defaults, &site.checkpointing] {
                framework.add_master(&format!("{}:5050", site::address(host)));
            }
        }
        site.wait_for("mesoraft status", "5 of 5 masters")?;
        let spare = section("autopilot.md", "Spares")?.inline("mesoraft join")?;
        site.run_on("m6", &site.with_token("m4", "mesoraft tokens create master", &spare)?)?;
        wait_for_member(site, "10.0.0.6:5150 spare")?;
        site.relaunch(&AGENTS, Kept::All)?;

        let leave = section("masters.md", "Remove a master")?.block(0)?;
        for host in ["m6", "m1", "m2"] {
            site.run_on(host, &leave)?;
        }
        site.wait_for("mesoraft status", "3 of 3 masters")?;
        site.relaunch(&AGENTS, Kept::All)?;

        site.run_on("m3", &leave)?;
        site.restart("web-7", "agent")?;
        site.wait_for("mesoraft status || true", "2 of 2 masters")?;
        site.relaunch(&["web-7"], Kept::Checkpointed)
    })
}

#[test]
#[ignore = "needs root, ip, jq and Python"]
fn one_master_moves_and_then_all() -> Result<()> {
    site::run(Test::Moves, |site| {
        site.install()?;
        let page = section("masters.md", "Move a member")?;
        let (join, host) = (page.block(0)?, leader_last(site)?[0]);
        site.machine(host)?.set_address("10.0.0.6")?;
        site.run_on(host, &join)?;
        wait_for_member(site, &format!("^{} 10.0.0.6:5150 voter", &host[1..]))?;
        site.wait_on(host, "mesoraft status", "")?;
        site.relaunch(&AGENTS, Kept::All)?;

        for host in MASTERS {
            site.power_off(host)?;
        }
        for (number, host) in (1..).zip(MASTERS) {
            let address = format!("10.0.2.{number}");
            site.machine(host)?.set_address(&address)?;
            site.set(host, "master", &page.inline("MESOS_JOIN")?)?;
            let join = edit(&join, "10.0.0.6", &address)?;
            site.start(host, &join)?;
        }
        for host in MASTERS {
            ensure!(site.wait_for_exit(host)?.success(), "{host} has not moved");
        }
        site.restart_frameworks(&edit(MASTER_LIST, "10.0.0.", "10.0.2.")?);
        for host in AGENTS {
            site.run_on(host, &page.inline("mesoraft join --master")?)?;
        }
        site.wait_for(&page.inline("mesoraft status --master")?, "")?;
        site.wait_until_healthy()?;
        site.relaunch(&AGENTS, Kept::Checkpointed)
    })
}

#[test]
#[ignore = "needs root, ip, jq, Python and the previous release"]
fn a_cluster_is_upgraded_and_rolled_back() -> Result<()> {
    site::run(Test::Upgrade, |site| {
        let (previous, current) = (previous_binary()?, binary()?);
        for host in MASTERS.into_iter().chain(AGENTS) {
            site.machine(host)?.install(&previous)?;
        }
        site.install()?;
        let page = section("upgrading.md", "Rolling upgrade")?;
        let (restart, status) = (page.inline("systemctl")?, page.inline("mesoraft status")?);
        let former_status = section("upgrading.md", "Roll back")?.inline("mesoraft status")?;
        let install = |site: &Site, release: &std::path::Path| {
            let status = if release == previous { &former_status } else { &status };
            for host in leader_last(site)? {
                site.machine(host)?.install(release)?;
                site.run_on(host, &restart)?;
                site.wait_on(host, status, "")?;
            }
            anyhow::Ok(())
        };
        let versions = section("upgrading.md", "Cluster version")?;
        site.run_on("m1", &versions.inline("mesoraft members hold")?)?;
        install(site, &current)?;
        site.wait_for(&status, &versions.inline("is held")?)?;
        site.relaunch(&AGENTS, Kept::All)?;
        install(site, &previous)?;
        site.relaunch(&AGENTS, Kept::All)?;

        install(site, &current)?;
        site.run(&versions.inline("mesoraft members release")?)?;
        site.wait_for(&format!("{status} > report && ! grep ^upgrade report"), "")?;
        for host in AGENTS {
            site.machine(host)?.install(&current)?;
            site.restart(host, "agent")?;
        }
        site.relaunch(&AGENTS, Kept::Checkpointed)?;

        // Now the old release exits at startup, and the new one starts again.
        site.machine("m3")?.install(&previous)?;
        ensure!(site.attempt_on("m3", &restart)?.0 != Some(0), "the old release starts");
        site.machine("m3")?.install(&current)?;
        site.run_on("m3", &restart)?;
        site.wait_until_healthy()?;
        site.relaunch(&AGENTS, Kept::All)
    })
}
