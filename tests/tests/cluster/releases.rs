//! An agent finds again what its program of an earlier release has stored. `tests/releases/` says what that is; the masters' data
//! are compared record by record in `master-server`.

use anyhow::{Result, ensure};
use cluster_tests::cluster::{Builder, Cluster, PATIENCE};
use cluster_tests::master;
use cluster_tests::releases::unpack;
use cluster_tests::wait::{wait_for, wait_until};
use cluster_tests::zookeeper::wire::mode;
use cluster_tests::zookeeper::{self, Session};
use serde_json::json;

/// Ids in the stored data: that of the agent, and that of the framework with five tasks.
struct Ids {
    agent: String,
    framework: String,
}

const CLUSTER_0_1: &str = "33f63c2f-f9fc-46c6-a3b3-6fe8621cba96";
const CLUSTER_0_2: &str = "ee0a59f0-9e73-4997-bcac-efae388b1784";

/// Up to 0.6.0, ids begin with that of the cluster.
fn ids_in(cluster_id: &str) -> Ids {
    Ids {
        agent: format!("{cluster_id}-S0"),
        framework: format!("{cluster_id}-0002"),
    }
}

/// The commits of the releases with a ZooKeeper store: 0.3.0 to 0.7.0.
fn with_store() -> [(&'static str, Ids); 5] {
    let of_0_7_0 = Ids {
        agent: "7c2f8da8-d2d6-6649-10ca-1bca8d977013-S0".to_owned(),
        framework: "7c2f8da8-d2d6-6649-10ce-a9a16358b202-0002".to_owned(),
    };
    [
        ("1ae2161", ids_in("38593b86-3efd-42a3-aebf-119a7919ecca")),
        ("1feb3f0", ids_in("8cfab9ec-2374-4f9e-894a-22c7bc0bbf85")),
        ("13fa515", ids_in("78a23ed3-bd3c-4193-bd39-872eccbf3598")),
        ("e640d85", ids_in("167770e6-42ea-4d78-b772-3ea56809e42f")),
        ("0e515520", of_0_7_0),
    ]
}

#[test]
fn master_and_agent_of_0_1_0_resume() -> Result<()> {
    let cluster = with_agent("stored-by-8f52d2f-agent.tar.gz")?;
    unpack("stored-by-8f52d2f-log.tar.gz", &cluster.master_folder(0))?;
    agent_reregisters(cluster, &ids_in(CLUSTER_0_1))
}

#[test]
fn master_and_agent_of_0_2_0_resume() -> Result<()> {
    let cluster = with_agent("stored-by-ce03902-agent.tar.gz")?;
    unpack("stored-by-ce03902-log.tar.gz", &cluster.master_folder(0))?;
    agent_reregisters(cluster, &ids_in(CLUSTER_0_2))
}

#[test]
fn a_backup_of_0_2_0_is_restored() -> Result<()> {
    let mut cluster = with_agent("stored-by-ce03902-agent.tar.gz")?;
    let backup = concat!(env!("CARGO_MANIFEST_DIR"), "/releases/stored-by-ce03902.backup");
    cluster.masters[0].set_flag("initial_state", backup);
    agent_reregisters(cluster, &ids_in(CLUSTER_0_2))
}

#[test]
fn masters_and_agents_since_0_3_0_resume() -> Result<()> {
    with_store().into_iter().try_for_each(|(commit, ids)| {
        let cluster = with_agent_and_store(commit)?;
        unpack(&format!("stored-by-{commit}-log.tar.gz"), &cluster.master_folder(0))?;
        resumes_with_tree(cluster, &ids)
    })
}

#[test]
fn snapshots_since_0_3_0_are_served() -> Result<()> {
    with_store().into_iter().try_for_each(|(commit, _)| {
        let mut cluster = zookeeper::store().masters(1).lay_out()?;
        unpack(
            &format!("stored-by-{commit}-snapshot.tar.gz"),
            &cluster.master_folder(0),
        )?;
        cluster.masters[0].set_flag("cluster", "gold");
        cluster.masters[0].start()?;
        check_tree(&cluster)?;
        cluster.passed()
    })
}

#[test]
fn backups_since_0_3_0_are_restored() -> Result<()> {
    with_store().into_iter().try_for_each(|(commit, ids)| {
        let mut cluster = with_agent_and_store(commit)?;
        let backup = format!("{}/releases/stored-by-{commit}.backup", env!("CARGO_MANIFEST_DIR"));
        cluster.masters[0].set_flag("initial_state", &backup);
        resumes_with_tree(cluster, &ids)
    })
}

fn with_agent_and_store(commit: &str) -> Result<Cluster> {
    lay_out(zookeeper::store(), &format!("stored-by-{commit}-agent.tar.gz"))
}

fn resumes_with_tree(mut cluster: Cluster, ids: &Ids) -> Result<()> {
    check_agent(&mut cluster, ids)?;
    check_tree(&cluster)?;
    cluster.passed()
}

/// The ZooKeeper store has its data, versions, ACLs and sequence counters.
fn check_tree(cluster: &Cluster) -> Result<()> {
    let mut session = wait_for("the store accepts writes", PATIENCE, || {
        let mut session = Session::open(cluster.zk_port(0))?;
        session.set("/", b"")?;
        Ok(Some(session))
    })?;
    ensure!(session.get("/app/config")? == b"two");
    ensure!(session.stat("/app/config")?.map(|stat| stat.version) == Some(1));
    ensure!(session.get("/app/large")?.len() == 200_000);
    ensure!(session.children("/app/queue")?.len() == 3);
    ensure!(session.create("/app/queue/n-", b"", mode::SEQUENTIAL)? == "/app/queue/n-0000000003");
    ensure!(session.get("/app/private").is_err(), "its ACL is lost");
    session.authenticate("ops:pw")?;
    ensure!(session.get("/app/private")? == b"secret");
    Ok(())
}

fn with_agent(archive: &str) -> Result<Cluster> {
    lay_out(Cluster::builder(), archive)
}

fn lay_out(builder: Builder, archive: &str) -> Result<Cluster> {
    let cluster = builder
        .masters(1)
        .agents(1)
        .agent_flag("--hostname=web-7")
        .agent_flag("--attributes=rack:r1")
        .lay_out()?;
    unpack(archive, &cluster.folder().join("agent-1"))?;
    Ok(cluster)
}

fn agent_reregisters(mut cluster: Cluster, ids: &Ids) -> Result<()> {
    check_agent(&mut cluster, ids)?;
    cluster.passed()
}

/// The agent keeps its id and its reservation, and reports the tasks that were killed with it.
fn check_agent(cluster: &mut Cluster, ids: &Ids) -> Result<()> {
    cluster.masters[0].set_flag("cluster", "gold");
    cluster.agents[0].set_flag("resources", "cpus:8;mem:8192;disk:20000;ports:[31000-32000]");
    cluster.masters[0].start()?;
    let port = cluster.leader_port()?;
    cluster.agents[0].start()?;
    // Since 0.6.0 an agent knows that it is on another machine, and waits a ping timeout for the original.
    wait_until("the agent is active", 3 * PATIENCE, || {
        Ok(!master::active_agents(port)?.is_empty())
    })?;
    ensure!(master::active_agents(port)? == [ids.agent.as_str()]);
    let agents = master::operator(port, "GET_AGENTS")?;
    let reserved = agents["agents"][0]["total_resources"].as_array().into_iter().flatten();
    let reserved: Vec<_> = reserved
        .filter(|resource| resource["reservations"][0]["role"] == "web")
        .collect();
    ensure!(
        reserved.len() == 1 && reserved[0]["name"] == "disk" && reserved[0]["scalar"]["value"] == json!(500.0),
        "reserved for web: {reserved:?}"
    );
    wait_until(
        "the tasks that were killed with the agent have failed",
        PATIENCE,
        || {
            let tasks = master::tasks(port, "tasks", &ids.framework)?;
            let failed = tasks.iter().filter(|(_, state)| state == "TASK_FAILED").count();
            ensure!((tasks.len(), failed) == (5, 5), "{tasks:?}");
            Ok(true)
        },
    )
}
