//! troubleshooting.md: `status` refers to the entry for a fault, and the entry's commands end it.

use anyhow::{Result, ensure};

use crate::procedures::coverage::Test;
use crate::procedures::page::section;
use crate::procedures::site::{self, AGENTS, Kept, MASTER_LIST, Site};

const PAGE: &str = "troubleshooting.md";
const JOIN: &str = "--join=10.0.0.1:5150,10.0.0.2:5150,10.0.0.3:5150";

/// Entries whose commands only inspect, or whose faults `health` and `availability` inject, with a part of their output.
const WITHOUT_FAULT: [(&str, &str); 14] = [
    ("Troubleshooting", "healthy"),
    ("Masters cannot reach each other", "leader"),
    ("A master is unfit to lead", "active"),
    ("Elections are frequent", "leaderless_micros"),
    ("A master has a new address", "10.0.0.3:5150"),
    ("A disk is full", "IFree"),
    ("A disk is slow or a master lags", "round trip"),
    ("Data is damaged", ""),
    ("Data was repaired", "no damage"),
    ("The masters disagree", "no damage"),
    ("The ZooKeeper store is filling up", "zookeeper"),
    ("A framework is disconnected", "marathon"),
    ("A framework gets no offers", "web-7"),
    ("A task does not start or stop", "web-7"),
];

/// Counts the references of `status` to an entry, also with the masters that the tests add.
fn references(heading: &str, others: &str) -> String {
    let anchor = heading.to_lowercase().replace(' ', "-");
    format!(
        "mesoraft status --master={MASTER_LIST}{others} 2>&1 | grep -c '{PAGE}#{anchor}$' | sed 's/^0/none/; s/^[0-9]*$/some/' || true"
    )
}

fn finds(site: &Site, heading: &str, others: &str) -> Result<()> {
    site.wait_for(&references(heading, others), "some").map(drop)
}

/// Types the commands of an entry on a machine, and returns their output.
fn apply(site: &mut Site, host: &str, heading: &str) -> Result<String> {
    let mut output = String::new();
    for command in section(PAGE, heading)?.block(0)?.lines() {
        match command.starts_with("systemctl ") {
            true => site.systemctl(host, command)?,
            false => output += &site.run_on(host, command)?,
        }
    }
    Ok(output)
}

fn cure(site: &mut Site, host: &str, heading: &str) -> Result<()> {
    finds(site, heading, "")?;
    apply(site, host, heading)?;
    site.wait_for(&references(heading, ""), "none").map(drop)
}

fn masters_stop(site: &mut Site) -> Result<()> {
    site.stop("m3")?;
    finds(site, "No failover is possible", "")?;
    apply(site, "m1", "No failover is possible")?;
    site.stop("m2")?;
    cure(site, "m2", "No leader")?;
    cure(site, "m3", "A master is down")
}

fn a_second_cluster_joins_the_first(site: &mut Site) -> Result<()> {
    let (single, fourth) = (
        "mesoraft master --node_id=4 --ip=10.0.0.4 --work_dir=/var/lib/mesoraft --cluster=prod --zk_port=2181 \
         --zk_store --initial_cluster=4=10.0.0.4:5150",
        ",10.0.0.4:5050",
    );
    site.start("m4", single)?;
    finds(site, "There are two clusters", fourth)?;
    apply(site, "m4", "There are two clusters")?;
    site.start("m4", &format!("{single} {JOIN}"))?;
    cure(site, "m1", "The number of voters is even")?;
    finds(site, "A removed master is running", fourth)?;
    apply(site, "m4", "A removed master is running").map(drop)
}

fn settings_are_wrong(site: &mut Site) -> Result<()> {
    let (usual, misspelled) = (site.command("m3")?, "MESOS_OFFER_TIMEOT");
    site.environment.insert(misspelled, "1mins");
    let unusual = "--max_completed_frameworks=10 --backup_dir=/var/backups/mesoraft --backup_interval=1secs";
    site.reconfigure("m3", &format!("{usual} {unusual}"))?;
    finds(site, "A setting looks wrong", "")?;
    apply(site, "m3", "A setting looks wrong")?;
    site.run_on(
        "m3",
        "mv /var/backups/mesoraft /var/lib/unmounted && touch /var/backups/mesoraft",
    )?;
    finds(site, "Backups fail", "")?;
    apply(site, "m1", "Backups fail")?;
    site.environment.remove(misspelled);
    site.set_command("m3", &usual)?;
    cure(site, "m3", "Settings differ between masters")?;
    site.wait_for(&references("A setting looks wrong", ""), "none")
        .map(drop)
}

#[test]
#[ignore = "needs root, ip, curl and jq"]
fn each_remedy_works() -> Result<()> {
    site::run(Test::Remedies, |site| {
        let start = section("masters.md", "Start three masters")?;
        site.start_masters(&format!("{} --zk_port=2181 --zk_store", start.block(0)?))?;
        site.start_agents(&start.block(1)?)?;
        let marathon = site.framework("marathon");
        marathon.launch("service", "web-7")?;
        marathon.expect_running("service")?;
        finds(site, "A port is not secured", "")?;
        for (heading, wanted) in WITHOUT_FAULT {
            let output = apply(site, "m1", heading)?;
            ensure!(output.contains(wanted), "no '{wanted}' from '{heading}': {output}");
        }
        site.run("mesoraft autopilot pause")?;
        cure(site, "m1", "The autopilot is paused")?;
        for fault in [masters_stop, a_second_cluster_joins_the_first, settings_are_wrong] {
            fault(site)?;
            site.wait_until_healthy()?;
        }
        site.relaunch(&AGENTS, Kept::All)?;

        apply(site, "web-7", "Agents cannot start tasks")?;
        apply(site, "web-7", "Agents do not register")?;
        site.stop("web-8")?;
        apply(site, "web-8", "Agents are disconnected")?;
        site.relaunch(&AGENTS, Kept::Checkpointed)
    })
}
