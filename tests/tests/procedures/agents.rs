//! agents.md.

use anyhow::{Result, ensure};
use cluster_tests::page::{edit, section};

use crate::procedures::coverage::Test;
use crate::procedures::site::{self, AGENTS, Kept, LAPTOP, Site};

const WEB_7: [&str; 1] = ["web-7"];
const WORK_DIR: &str = "/var/lib/mesoraft-agent";
const EXIT: &str = "mesoraft-agent exited with";

/// The id of the active agent with this hostname.
fn agent_id(site: &Site, host: &str) -> Result<String> {
    let select = format!(r#".slaves[] | select(.active and .hostname == "{host}") | .id"#);
    site.wait_for(&format!("mesoraft api /slaves | jq -j '{select}'"), "-S")
}

fn join_again(site: &Site, host: &str) -> Result<()> {
    let join = section("agents.md", "Clones and replacement hosts")?.inline("mesoraft join")?;
    let create = section("agents.md", "Add an agent")?.block(0)?;
    site.run_on(host, &site.with_token(LAPTOP, &create, &join)?).map(drop)
}

#[test]
#[ignore = "needs root, ip, jq and Python"]
fn agents_are_restarted_and_reconfigured() -> Result<()> {
    site::run(Test::AgentRestarts, |site| {
        site.install()?;
        let id = agent_id(site, "web-7")?;
        site.run_on("web-7", &section("agents.md", "Restarts")?.inline("systemctl")?)?;
        site.relaunch(&WEB_7, Kept::Checkpointed)?;

        site.run_on("web-7", "systemctl kill --signal=KILL mesoraft-agent")?;
        site.relaunch(&WEB_7, Kept::Checkpointed)?;

        site.power_off("web-7")?;
        site.power_on("web-7")?;
        site.relaunch(&WEB_7, Kept::Nothing)?;

        let page = section("agents.md", "Change an agent's resources")?;
        let add = page.block(0)?;
        let (code, _) = site.attempt_on("web-7", &edit(&add, "=additive", "=equal")?)?;
        ensure!(code != Some(0), "it accepts other resources");
        site.run_on("web-7", &add)?;
        site.relaunch(&WEB_7, Kept::Checkpointed)?;
        site.run("mesoraft run --resources='cpus:11;mem:32' --attributes=rack:r1 -- true")?;
        ensure!(agent_id(site, "web-7")? == id, "the agent has a new id");

        site.run_on("m1", &section("resources.md", "Reservations and volumes")?.block(0)?)?;
        site.run_on("web-7", &page.block(1)?)?;
        site.relaunch(&WEB_7, Kept::Nothing)?;
        ensure!(agent_id(site, "web-7")? != id, "the agent has kept its id");
        let agent = r#"mesoraft api /slaves | jq -c '.slaves[] | select(.hostname == "web-7")
            | [.resources.cpus == 4, .reserved_resources_full.web[].disk.persistence.id // empty]'"#;
        site.wait_for(agent, r#"[true,"store"]"#)?;
        site.expect_on("web-7", &format!("ls {WORK_DIR}/volumes/roles/web"), "store")?;
        site.relaunch(&["web-8"], Kept::All)
    })
}

#[test]
#[ignore = "needs root, ip, jq and Python"]
fn agents_are_drained_deactivated_and_removed() -> Result<()> {
    site::run(Test::AgentRemoval, |site| {
        site.install()?;
        let page = section("agents.md", "Drain or remove an agent")?;
        let command = |start, options| edit(&page.synopsis(start, options)?, "AGENT", "web-7");
        let [drain, reactivate] = page.commands(0)?;
        let list = page.synopsis("agents list", &[])?;

        for is_rebooted in [false, true] {
            site.run(&drain)?;
            site.expect_tasks(&WEB_7, Kept::Nothing)?;
            if is_rebooted {
                site.power_off("web-7")?;
                site.power_on("web-7")?;
                site.wait_for(
                    r#"mesoraft api /metrics/snapshot --agent=web-7 | jq '."slave/registered" == 1'"#,
                    "true",
                )?;
            } else {
                site.expect(&list, "drained")?;
            }
            site.run(&reactivate)?;
            site.relaunch(&WEB_7, Kept::Nothing)?;
        }

        site.run(&command("agents deactivate", &[])?)?;
        site.expect(&command("agents show", &[])?, "deactivated")?;
        site.run(&command("agents reactivate", &[])?)?;
        site.relaunch(&WEB_7, Kept::All)?;

        site.run_on("web-7", "systemctl kill --signal=USR1 mesoraft-agent")?;
        site.wait_for_log("web-7", &format!("{EXIT} 0"))?;
        site.relaunch(&WEB_7, Kept::Nothing)?;

        for removal in [
            command("agents gone", &["--yes"])?,
            command("agents drain", &["--mark_gone", "--wait"])?,
        ] {
            let exits = site.count_lines("web-7", EXIT)?;
            site.run(&removal)?;
            site.wait_for_lines("web-7", EXIT, exits + 1)?;
            site.expect_tasks(&WEB_7, Kept::Nothing)?;
            join_again(site, "web-7")?;
            site.relaunch(&WEB_7, Kept::Nothing)?;
        }

        site.run_on("web-7", &page.inline("mesoraft leave")?)?;
        site.expect_tasks(&WEB_7, Kept::Nothing)?;
        join_again(site, "web-7")?;
        site.relaunch(&WEB_7, Kept::Nothing)?;
        site.relaunch(&["web-8"], Kept::All)
    })
}

#[test]
#[ignore = "needs root, ip, jq and Python"]
fn machines_go_down_for_maintenance_and_return() -> Result<()> {
    site::run(Test::Maintenance, |site| {
        site.install()?;
        let page = section("agents.md", "Plan maintenance")?;
        let command = |start| edit(&page.synopsis(start, &[])?, "MACHINE…", "web-7 web-8");
        let schedule = page.block(0)?;
        site.expect(&schedule, "web-8")?;
        site.relaunch(&AGENTS, Kept::All)?;
        site.run(&command("maintenance cancel")?)?;
        site.relaunch(&AGENTS, Kept::All)?;

        // One machine is drained first, and the other has its tasks when it goes down.
        let [drain, _] = section("agents.md", "Drain or remove an agent")?.commands(0)?;
        site.run(&drain)?;
        site.run(&schedule)?;
        site.run(&command("maintenance start")?)?;
        for host in AGENTS {
            // The second exit follows a restart by systemd.
            site.wait_for_lines(host, &format!("{EXIT} 0"), 2)?;
        }
        site.expect_tasks(&AGENTS, Kept::Nothing)?;
        site.run(&command("maintenance stop")?)?;
        site.relaunch(&AGENTS, Kept::Nothing)
    })
}

#[test]
#[ignore = "needs root, ip, jq and Python"]
fn hosts_are_replaced_moved_and_cloned() -> Result<()> {
    site::run(Test::Hosts, |site| {
        site.install()?;
        site.run_on("m1", &section("resources.md", "Reservations and volumes")?.block(0)?)?;
        let (id, file) = (
            agent_id(site, "web-7")?,
            format!("{WORK_DIR}/volumes/roles/web/store/file"),
        );
        site.wait_on("web-7", &format!("echo kept > {file}"), "")?;
        let is_same_agent = |site: &Site| {
            ensure!(agent_id(site, "web-7")? == id, "the agent has a new id");
            site.expect("mesoraft api /slaves", r#""id":"store""#)?;
            site.expect_on("web-7", &format!("cat {file}"), "kept").map(drop)
        };

        // A new system, with the old disk.
        let old = site.discard("web-7")?;
        site.run_on(
            "web-7",
            &format!("mkdir {WORK_DIR}; mount --bind {old}{WORK_DIR} {WORK_DIR}"),
        )?;
        site.add_agent("web-7")?;
        site.relaunch(&WEB_7, Kept::Nothing)?;
        is_same_agent(site)?;

        site.machine("web-7")?.set_address("10.0.1.3")?;
        site.run_on("web-7", &section("agents.md", "Change an agent's address")?.block(0)?)?;
        site.relaunch(&WEB_7, Kept::Checkpointed)?;
        is_same_agent(site)?;

        // The image of a running machine boots at another address.
        let clone = "10.0.1.4";
        site.run_on(
            "web-8",
            &format!("tar -cf image.tar /etc/mesoraft /etc/systemd /etc/machine-id {WORK_DIR}"),
        )?;
        site.run_on(clone, "tar -C / -xf image.tar; systemctl default || true")?;
        let original = agent_id(site, "web-8")?;
        site.set(clone, "agent", &format!("MESOS_HOSTNAME={clone}"))?;
        join_again(site, clone)?;
        site.relaunch(&["web-8", clone], Kept::All)?;
        ensure!(agent_id(site, "web-8")? == original && agent_id(site, clone)? != original);

        // A new system, without the old disk.
        site.discard("web-8")?;
        site.add_agent("web-8")?;
        site.relaunch(&["web-8"], Kept::Nothing)
    })
}
