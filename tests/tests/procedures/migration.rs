//! migrating-from-mesos.md, whose new masters are configured by hand.
//!
//! Stand-ins: a mesoraft master and agents for those of Apache Mesos. `cluster::import` replays the real ones.

use anyhow::{Result, ensure};

use crate::procedures::by_hand;
use crate::procedures::coverage::Test;
use crate::procedures::page::{edit, section};
use crate::procedures::site::{self, AGENTS, Kept, MASTERS, Site};

const PAGE: &str = "migrating-from-mesos.md";
const OLD: &str = "10.0.9.1:5050";
const OLD_MASTER: &str =
    "mesoraft master --node_id=1 --ip=10.0.9.1 --initial_cluster=1=10.0.9.1:5150 --work_dir=/var/lib/mesos";

#[test]
#[ignore = "needs root, ip, curl and jq"]
fn a_fleet_is_migrated_rolled_back_and_migrated_for_good() -> Result<()> {
    site::run(Test::Migration, |site| {
        site.start("OLD", OLD_MASTER)?;
        by_hand::start_agents(site, OLD)?;
        site.run("mesoraft weights set web=2 --master=OLD:5050")?;
        let prepare = section(PAGE, "Prepare")?;
        site.expect_failure(&prepare.block(0)?, "a framework does not checkpoint")?;

        let detection = migrate(site)?;
        MASTERS.into_iter().try_for_each(|host| site.stop(host))?;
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

        for host in MASTERS {
            site.run_on(host, "rm -r /var/lib/mesoraft")?;
        }
        migrate(site)?;
        let flags = "--initial_state=state.json --agent_reregister_timeout=6hrs";
        by_hand::remove_flags(site, flags)?;
        site.expect("mesoraft weights list", "web")?;
        site.relaunch(&AGENTS, Kept::All)
    })
}

/// Steps 1 to 7. Returns the agents' new `--master` flag.
fn migrate(site: &mut Site) -> Result<String> {
    let page = section(PAGE, "Migrate")?;
    let new = page.inline("m1:5050")?;
    let at_new = |command: String| edit(&command, "NEW", &new);
    site.run(&page.block(0)?)?;
    site.expect(&page.block(1)?, "2 agents")?;

    by_hand::start_masters(
        site,
        &edit(&page.block(2)?, "…", "--ip=10.0.0.1 --work_dir=/var/lib/mesoraft")?,
    )?;
    let (status, compare) = (at_new(page.inline("mesoraft status")?)?, at_new(page.block(3)?)?);
    site.run(&status)?;
    let differences = site.expect_failure(&compare, "web-7")?;
    ensure!(differences.lines().count() == 1 + AGENTS.len(), "{differences}");

    site.stop("OLD")?;
    site.expect_failure(&page.inline("curl")?, "")?;

    let detection = page.inline("--master=zk://")?;
    for host in AGENTS {
        site.reconfigure(
            host,
            &edit(&site.command(host)?, &format!("--master={OLD}"), &detection)?,
        )?;
        site.wait_for(
            &at_new(page.inline("mesoraft tasks list")?)?,
            &format!("checkpointing.{host}"),
        )?;
    }
    site.wait_for(&compare, &page.inline("no differences")?)?;

    site.restart_frameworks(site::MASTER_LIST);
    site.expect_tasks(&AGENTS, Kept::Checkpointed)?;
    // As the dry run warns, restarting the agents has ended the tasks of the framework without checkpointing.
    let ended = site.run(&page.block(4)?)?;
    let are_expected = ended.lines().all(|task| task.starts_with("defaults."));
    ensure!(are_expected && ended.lines().count() == AGENTS.len(), "{ended}");
    site.relaunch(&AGENTS, Kept::Checkpointed)?;
    Ok(detection)
}
