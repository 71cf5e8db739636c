//! troubleshooting.md: `status` refers to the entry for a fault, and the entry's commands end it.

use anyhow::{Result, ensure};
use cluster_tests::page::section;

use crate::procedures::coverage::Test;
use crate::procedures::site::{self, AGENTS, Kept, MASTER_LIST, Site};

const PAGE: &str = "troubleshooting.md";
/// Root's machine for the commands that name none.
const MASTER: &str = "m1";

/// Entries whose commands only inspect, or whose faults `health` and `availability` inject, with a part of their output.
const WITHOUT_FAULT: [(&str, &str); 15] = [
    ("Troubleshooting", "healthy"),
    ("The cluster is degraded", "healthy"),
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

/// Counts the references of `status`, with these flags, to an entry.
fn references(heading: &str, flags: &str) -> String {
    let anchor = heading.to_lowercase().replace(' ', "-");
    format!("mesoraft status {flags} 2>&1 | grep -c '{PAGE}#{anchor}$' | sed 's/^0/none/; s/^[0-9]*$/some/' || true")
}

fn finds(site: &Site, heading: &str, flags: &str) -> Result<()> {
    site.wait_on(MASTER, &references(heading, flags), "some").map(drop)
}

fn is_cured(site: &Site, heading: &str) -> Result<()> {
    site.wait_on(MASTER, &references(heading, ""), "none").map(drop)
}

/// Types the commands of an entry on a machine, and returns their output.
fn apply(site: &Site, host: &str, heading: &str) -> Result<String> {
    site.run_on(host, &section(PAGE, heading)?.block(0)?)
}

fn cure(site: &Site, host: &str, heading: &str) -> Result<()> {
    finds(site, heading, "")?;
    apply(site, host, heading)?;
    is_cured(site, heading)
}

fn masters_stop(site: &Site) -> Result<()> {
    site.run_on("m3", "systemctl stop mesoraft-master")?;
    finds(site, "No failover is possible", "")?;
    apply(site, MASTER, "No failover is possible")?;
    site.run_on("m2", "systemctl stop mesoraft-master")?;
    finds(site, "No leader", "")?;
    site.expect_on(MASTER, &section(PAGE, "Data is damaged")?.block(0)?, "")?;
    cure(site, "m2", "No leader")?;
    cure(site, "m3", "A master is down")
}

fn a_second_cluster_joins_the_first(site: &Site) -> Result<()> {
    let with_fourth = &format!("--master={MASTER_LIST},10.0.0.4:5050");
    site.run_on(MASTER, "mesoraft snapshot save copy; cp /etc/mesoraft/secrets.key .")?;
    site.run_on(
        "m4",
        "mesoraft init --restore=copy --secrets_key=secrets.key --agent=false",
    )?;
    finds(site, "There are two clusters", with_fourth)?;
    apply(site, "m4", "There are two clusters")?;
    site.add_master(MASTER, "m4")?;

    finds(site, "The number of voters is even", "")?;
    site.run("mesoraft members remove 4")?;
    finds(site, "A removed master is running", with_fourth)?;
    apply(site, "m4", "A removed master is running")?;
    site.add_master(MASTER, "m4")?;
    cure(site, "m4", "The number of voters is even")
}

fn settings_are_wrong(site: &Site) -> Result<()> {
    let unusual = [
        "MESOS_OFFER_TIMEOT=1mins",
        "MESOS_MAX_COMPLETED_FRAMEWORKS=10",
        "MESOS_BACKUP_DIR=/var/lib/mesoraft/mounted",
        "MESOS_BACKUP_INTERVAL=1secs",
    ];
    site.set("m3", "master", &unusual.join("\n"))?;
    site.restart("m3", "master")?;
    finds(site, "A setting looks wrong", "")?;
    apply(site, "m3", "A setting looks wrong")?;
    site.run_on("m3", "cd /var/lib/mesoraft; mv mounted unmounted; touch mounted")?;
    finds(site, "Backups fail", "")?;
    apply(site, MASTER, "Backups fail")?;
    unusual.iter().try_for_each(|line| site.unset("m3", "master", line))?;
    cure(site, "m3", "Settings differ between masters")?;
    is_cured(site, "A setting looks wrong")
}

fn a_certificate_is_damaged(site: &Site) -> Result<()> {
    // The entry's command has to leave files that the service can read, and replace later.
    site.run_on("m2", "echo damaged > /etc/mesoraft/identity/master/cert.pem")?;
    apply(site, "m2", "A certificate needs renewal")?;
    is_cured(site, "A certificate needs renewal")?;
    site.restart("m2", "master")
}

fn root_has_a_revoked_identity(site: &Site) -> Result<()> {
    site.run_on(
        MASTER,
        "mesoraft tokens create operator carol --dir=$HOME/.config/mesoraft",
    )?;
    site.run("mesoraft identities revoke carol")?;
    finds(site, "The status is incomplete", "")?;
    let status = apply(site, MASTER, "The status is incomplete")?;
    ensure!(!status.contains("the-status-is-incomplete"), "{status}");
    site.run_on(MASTER, "rm -r ~/.config/mesoraft").map(drop)
}

#[test]
#[ignore = "needs root, ip, jq and Python"]
fn each_remedy_works() -> Result<()> {
    site::run(Test::Remedies, |site| {
        site.set("m1", "master", "MESOS_ZK_PORT=2181\nMESOS_ZK_STORE=true")?;
        for host in site::MASTERS {
            site.set(host, "master", "MESOS_INSECURE=true")?;
        }
        site.install()?;
        let marathon = site.framework("marathon")?;
        marathon.launch("service", "web-7")?;
        marathon.expect_running("service")?;
        finds(site, "A port is not secured", "")?;
        for (heading, wanted) in WITHOUT_FAULT {
            let output = apply(site, MASTER, heading)?;
            ensure!(output.contains(wanted), "no '{wanted}' from '{heading}': {output}");
        }
        let [show, pause, resume] = section("autopilot.md", "Inspect and pause")?.commands(0)?;
        site.expect(&format!("{pause}\n{resume}\n{show}"), "autopilot  active")?;
        site.run(&pause)?;
        cure(site, MASTER, "The autopilot is paused")?;
        for fault in [
            masters_stop,
            a_second_cluster_joins_the_first,
            settings_are_wrong,
            a_certificate_is_damaged,
            root_has_a_revoked_identity,
        ] {
            fault(site)?;
            site.wait_until_healthy()?;
        }
        site.relaunch(&AGENTS, Kept::All)?;

        apply(site, "web-7", "Agents cannot start tasks")?;
        apply(site, "web-7", "Agents do not register")?;
        site.run_on("web-8", "systemctl stop mesoraft-agent")?;
        let [list, restart] = section(PAGE, "Agents are disconnected")?.commands(0)?;
        site.wait_for(&list, "disconnected")?;
        site.run_on("web-8", &restart)?;
        site.relaunch(&AGENTS, Kept::Checkpointed)
    })
}
