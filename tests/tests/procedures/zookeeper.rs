//! zookeeper-store.md, relay.md, running-frameworks.md, and the ZooKeeper clients of finding-the-leader.md.
//!
//! Stand-ins: `mesoraft agent` for `mesos-agent`, another cluster's store for the ensemble, and the checkpointing
//! framework for Marathon and Singularity. `cluster::zk_commands` and `singularity` run the real ones.

use anyhow::{Result, ensure};
use cluster_tests::cluster::{PATIENCE, binary};
use cluster_tests::node::Node;
use cluster_tests::page::{edit, section};
use cluster_tests::wait::wait_for;
use cluster_tests::zookeeper::Session;
use cluster_tests::zookeeper::wire::mode;

use crate::procedures::coverage::Test;
use crate::procedures::masters::{change_each, wait_for_member};
use crate::procedures::site::{self, AGENTS, Kept, MASTER_LIST, Site};

const PAGE: &str = "zookeeper-store.md";
/// On loopback, where [`Session`] looks for it, and at the test's own address, which is zk1 and zk2.
const ENSEMBLE: &str = "master --node_id=1 --initial_cluster=1=127.0.0.1:5150 --ip=0.0.0.0 --advertise_ip=127.0.0.1 \
                        --zk_port=2181 --zk_store --insecure";

#[test]
#[ignore = "needs root, ip, jq and Python"]
fn detection_and_the_store_are_enabled_and_state_moves_there_and_back() -> Result<()> {
    site::run(Test::ZooKeeper, |site| {
        site.install()?;
        let detection = section("finding-the-leader.md", "ZooKeeper clients")?;
        change_each(site, &detection.block(0)?)?;
        for host in AGENTS {
            site.set(host, "agent", &format!("MESOS_MASTER={}", detection.inline("zk://")?))?;
            site.restart(host, "agent")?;
        }
        site.relaunch(&AGENTS, Kept::Checkpointed)?;

        let enable = section(PAGE, "Enable it")?;
        change_each(
            site,
            &format!("{}\nsystemctl restart mesoraft-master", enable.block(0)?),
        )?;
        let list = enable.inline("mesoraft zk ls")?;
        site.wait_for(&list, "zookeeper")?;
        site.expect(&list, "mesos")?;
        site.relaunch(&AGENTS, Kept::All)?;
        move_state(site)?;
        use_a_relay(site)
    })
}

fn use_a_relay(site: &mut Site) -> Result<()> {
    let page = section("relay.md", "Set it up")?;
    let join = site.with_token("m1", &page.inline("mesoraft tokens")?, &page.block(0)?)?;
    site.run_on("m4", &join)?;
    wait_for_member(site, "10.0.0.4:5150 learner")?;
    site.checkpointing.restart(&page.inline("10.0.0.4:5050")?);
    site.relaunch(&AGENTS, Kept::All)?;
    let subscriptions = site.checkpointing.subscriptions();
    site.run(&page.inline("mesoraft members transfer-leader")?)?;
    site.relaunch(&AGENTS, Kept::All)?;
    ensure!(
        site.checkpointing.subscriptions() == subscriptions,
        "the framework has noticed the failover"
    );

    let page = section("running-frameworks.md", "With a relay")?;
    let join = site.with_token("m1", &page.inline("mesoraft tokens")?, &page.block(0)?)?;
    site.run_on("m4", &join)?;
    site.run_on("m4", "curl -sSf --noproxy '*' http://10.0.0.4:5050/state")?;
    site.run_on("m4", &section("running-frameworks.md", "With a password")?.block(0)?)?;
    site.run_on(
        "m4",
        "curl -sSf --noproxy '*' -u batch:$(cat batch/password) http://10.0.0.4:5050/state",
    )?;
    site.relaunch(&AGENTS, Kept::All)?;
    site.wait_until_healthy().map(drop)
}

fn move_state(site: &mut Site) -> Result<()> {
    let mut arguments = Vec::from_iter(ENSEMBLE.split_whitespace().map(str::to_owned));
    arguments.push(format!("--work_dir={}", site.path("ensemble").display()));
    let mut server = Node::new("ensemble", binary()?, arguments, site.path("../logs/ensemble"));
    server.start()?;
    let mut ensemble = wait_for("the ensemble accepts writes", PATIENCE, || {
        let mut session = Session::open(2181)?;
        session.create("/marathon", b"", mode::PERSISTENT)?;
        Ok(Some(session))
    })?;
    for path in ["/marathon/state", "/singularity", "/kafka", "/kafka/controller"] {
        ensemble.create(path, b"stored", mode::PERSISTENT)?;
    }
    drop(ensemble);

    site.checkpointing.restart("");
    let import = section(PAGE, "Migrate from an ensemble")?.block(0)?;
    site.run(&import)?;
    site.run(&section(PAGE, "Singularity")?.inline("mesoraft zk import")?)?;
    site.run(&edit(&import, "/marathon", "/kafka")?)?;
    site.checkpointing.restart(MASTER_LIST);
    site.relaunch(&AGENTS, Kept::All)?;
    let frameworks = section("marathon.md", "3. Move Marathon")?.inline("mesoraft frameworks list")?;
    site.expect(&frameworks, &site.checkpointing.id()?)?;
    let [list, get, stat, sessions] = section(PAGE, "Inspect it")?.commands(0)?;
    for (command, wanted) in [(list, "state"), (get, "stored"), (stat, "world"), (sessions, "")] {
        site.expect(&command, wanted)?;
    }

    site.checkpointing.restart("");
    Session::open(2181)?.set("/marathon/state", b"outdated")?;
    site.run(&section(PAGE, "Move back")?.block(0)?)?;
    ensure!(Session::open(2181)?.get("/marathon/state")? == b"stored");
    site.checkpointing.restart(MASTER_LIST);
    site.relaunch(&AGENTS, Kept::All)
}
