//! migrating-from-mesos.md, for a fleet without TLS and credentials.
//!
//! Stand-ins: a mesoraft master and agents for those of Apache Mesos. `identities::apache_migration` runs the real ones.

use anyhow::{Result, ensure};
use cluster_tests::page::{edit, section};

use crate::procedures::by_hand;
use crate::procedures::coverage::Test;
use crate::procedures::installed::token_in;
use crate::procedures::site::{self, AGENTS, Kept, MASTER_LIST, MASTERS, Site};

const PAGE: &str = "migrating-from-mesos.md";
const OLD: &str = "10.0.9.1:5050";
const OLD_MASTER: &str =
    "mesoraft master --node_id=1 --ip=10.0.9.1 --initial_cluster=1=10.0.9.1:5150 --work_dir=/var/lib/mesos --insecure";

#[test]
#[ignore = "needs root, ip, curl and jq"]
fn a_fleet_is_migrated_rolled_back_migrated_again_and_secured() -> Result<()> {
    site::run(Test::Migration, |site| {
        site.start("OLD", OLD_MASTER)?;
        by_hand::start_agents(site, OLD)?;
        site.run("mesoraft weights set web=2 --master=OLD:5050")?;
        let prepare = section(PAGE, "Prepare")?;
        site.expect_failure(&prepare.block(0)?, "a framework does not checkpoint")?;

        let detection = migrate(site)?;
        for host in MASTERS {
            site.run_on(host, &section(PAGE, "Roll back")?.inline("mesoraft leave")?)?;
        }
        site.start_again("OLD")?;
        for host in AGENTS {
            site.reconfigure(
                host,
                &edit(&site.command(host)?, &detection, &format!("--master={OLD}"))?,
            )?;
        }
        site.wait_for("mesoraft status --master=OLD:5050", "2 active")?;
        site.restart_frameworks(OLD);
        site.relaunch(&AGENTS, Kept::Checkpointed)?;

        migrate(site)?;
        site.expect_on("m1", "mesoraft weights list", "web")?;
        secure(site)
    })
}

/// Steps 1 to 7. Returns the agents' new `--master` flag.
fn migrate(site: &mut Site) -> Result<String> {
    let page = section(PAGE, "Migrate")?;
    site.run_on("m1", &page.block(0)?)?;
    site.expect_on("m1", &page.block(1)?, "2 agents")?;

    let [init, join] = page.commands(2)?;
    let printed = site.expect_on("m1", &init, "mesoraft join --agent=false")?;
    for host in &MASTERS[1..] {
        site.run_on(host, &edit(&join, "TOKEN", token_in(&printed)?)?)?;
    }
    site.wait_on(
        "m1",
        &page.inline("mesoraft status")?,
        "is not connected to these masters",
    )?;
    let compare = page.block(3)?;
    let differences = site.expect_on("m1", &format!("! ({compare})"), "web-7")?;
    ensure!(differences.lines().count() == 1 + AGENTS.len(), "{differences}");

    site.stop("OLD")?;
    site.expect_failure(&page.inline("curl")?, "")?;

    let detection = page.inline("--master=zk://")?;
    for host in AGENTS {
        site.reconfigure(
            host,
            &edit(&site.command(host)?, &format!("--master={OLD}"), &detection)?,
        )?;
        let tasks = page.inline("mesoraft tasks list")?;
        site.wait_on("m1", &tasks, &format!("checkpointing.{host}"))?;
    }
    site.wait_on("m1", &compare, &page.inline("no differences")?)?;

    site.restart_frameworks(MASTER_LIST);
    site.expect_tasks(&AGENTS, Kept::Checkpointed)?;
    // As the dry run warns, restarting the agents has ended the tasks of the framework without checkpointing.
    let ended = site.run_on("m1", &page.block(4)?)?;
    let are_expected = ended.lines().all(|task| task.starts_with("defaults."));
    ensure!(are_expected && ended.lines().count() == AGENTS.len(), "{ended}");
    site.relaunch(&AGENTS, Kept::Checkpointed)?;
    Ok(detection)
}

/// Steps 9 to 12.
fn secure(site: &mut Site) -> Result<()> {
    let page = section(PAGE, "Secure the fleet")?;
    let ([create, join], finish) = (page.commands(0)?, page.block(1)?);
    let refusal = format!("! {finish}");
    let anonymous = "curl -sL -o /dev/null -w '%{http_code}' 10.0.0.2:5050/state";
    site.expect(anonymous, "200")?;
    site.wait_on("m1", "mesoraft status", "a client at 10.0.8.1 uses plain text")?;

    let (credential, variables) = (
        page.inline("--credential")?,
        page.inline("/etc/mesos/identity/libprocess")?,
    );
    for host in AGENTS {
        let named = format!("the agent \"{host}\" at {}:5051 uses plain text", site::address(host));
        site.expect_on("m1", &refusal, &named)?;
        site.run_on(host, &site.with_token("m1", &create, &join)?)?;
        site.reconfigure(
            host,
            &format!("env $(cat {variables}) {} {credential}", site.command(host)?),
        )?;
    }
    site.relaunch(&AGENTS, Kept::Checkpointed)?;
    let left = site.expect_on("m1", &refusal, "does not authenticate")?;
    ensure!(
        left.matches("the framework").count() == 2 && !left.contains("the agent \""),
        "{left}"
    );

    // Without a failover timeout, a framework does not outlast its restart.
    site.defaults.restart("");
    let framework = &site.checkpointing;
    framework.launch("before", "web-7")?;
    framework.expect_running("before")?;
    site.run_on(
        "m1",
        "mesoraft tokens create framework checkpointing --roles=web --users=root --dir=identity",
    )?;
    framework.authenticate(&site.path("identity"))?;
    framework.restart(MASTER_LIST);
    site.wait_on("m1", &format!("{finish} {}", page.inline("--dry_run")?), "")?;
    site.expect(anonymous, "200")?;
    site.expect_on("m1", &finish, "a client at 10.0.8.1")?;
    site.wait_for(anonymous, "426")?;
    framework.launch("after", "web-8")?;
    framework.expect_running("after")?;
    framework.expect_running("before")?;
    framework.kill("before")
}
