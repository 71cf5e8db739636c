//! Every type of libprocess message, sent in the name of a master, an agent and a driver.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::framework::{Framework, Library};
use cluster_tests::http::{self, TIMEOUT};
use cluster_tests::subscriber::Subscriber;
use cluster_tests::wait::{wait_for_slowly, wait_until};
use cluster_tests::{master, network};
use serde_json::json;

use crate::impostors::forgery::{Ids, Impostor, message_names};
use crate::impostors::{TASK, audited, credential_file, launch, secured};

/// Anybody may ask for these: a challenge, and that an agent looks for the leader. They are not audited.
const OPEN_AT_MASTER: &str = "mesos.internal.AuthenticateMessage";
const OPEN_AT_AGENT: &str = "mesos.internal.PingSlaveMessage";

const WRONG_TOKEN: &str = "0123456789abcdef0123456789abcdef";

fn run_task(cluster: &mut Cluster) -> Result<(Subscriber, Ids)> {
    let subscriber = launch(cluster, "command", json!({"value": "exec sleep 100000"}))?;
    let (_, status) = subscriber.follow(TASK, "TASK_RUNNING", 0)?;
    let text = |id: &serde_json::Value| id["value"].as_str().map(str::to_owned).context("no id");
    let ids = Ids {
        agent: text(&status["agent_id"])?,
        framework: text(&subscriber.framework_id()?)?,
        task: TASK,
    };
    Ok((subscriber, ids))
}

/// The pids of the leader and the agent.
fn pids(cluster: &mut Cluster) -> Result<(String, String)> {
    let (master, agent) = (cluster.leader_port()?, cluster.agent_port(0));
    Ok((
        format!("master@127.0.0.1:{master}"),
        format!("slave(1)@127.0.0.1:{agent}"),
    ))
}

/// Sends every type of message, and waits until the receiver has audited each as rejected.
fn expect_rejections(impostor: &Impostor<'_>, to: &str, log: &Path, ids: &Ids, open: &str) -> Result<()> {
    let earlier = audited(log)?.len();
    let mut missing = message_names()?;
    ensure!(missing.len() > 50, "only {} types were found", missing.len());
    impostor.send(to, open, &ids.body(open)?)?;
    missing.retain(|name| name != open);
    // The audit log drops rejections beyond a hundred a second, so some may have to be sent again.
    wait_for_slowly(
        &format!("{to} rejects every message of {}", impostor.from),
        PATIENCE,
        || {
            for entry in audited(log)?.iter().skip(earlier) {
                let is_rejection = entry["allowed"] == false && entry["object"]["from"] == impostor.from;
                missing.retain(|name| !(is_rejection && entry["object"]["name"] == **name));
            }
            for name in &missing {
                impostor.send(to, name, &ids.body(name)?)?;
            }
            ensure!(missing.is_empty(), "not rejected: {missing:?}");
            Ok(Some(()))
        },
    )
}

/// As a task on their host would try it, with no token or with one of its own.
fn impersonate_master_and_agent(cluster: &mut Cluster, ids: &Ids, token: Option<&str>) -> Result<()> {
    let (master, agent) = pids(cluster)?;
    let leader = cluster.wait_for_leader()?;
    let source = "127.0.0.1";
    for (from, to, log, open) in [
        (&master, &agent, cluster.agents[0].log(), OPEN_AT_AGENT),
        (&agent, &master, cluster.masters[leader].log(), OPEN_AT_MASTER),
    ] {
        expect_rejections(&Impostor { from, source, token }, to, log, ids, open)?;
    }
    cluster.wait_for_agents(1)?;
    let port = cluster.port(leader);
    ensure!(master::active_agents(port)? == [ids.agent.as_str()]);
    ensure!(master::tasks(port, "tasks", &ids.framework)? == [(TASK.to_owned(), "TASK_RUNNING".to_owned())]);
    Ok(())
}

#[test]
#[ignore = "needs curl"]
fn nobody_speaks_for_a_master_or_an_agent_also_after_a_failover() -> Result<()> {
    let mut cluster = secured(Cluster::builder())?;
    let (subscriber, ids) = run_task(&mut cluster)?;
    impersonate_master_and_agent(&mut cluster, &ids, None)?;

    let old = cluster.wait_for_leader()?;
    cluster.masters[old].kill9()?;
    cluster.wait_for_other_leader(old)?;
    cluster.wait_for_agents(1)?;
    impersonate_master_and_agent(&mut cluster, &ids, Some(WRONG_TOKEN))?;

    // The real ones still hear each other.
    let mut info = cluster_tests::subscriber::framework_info("owner");
    info["id"] = subscriber.framework_id()?;
    let subscriber = Subscriber::open_with_leader(&mut cluster, &info)?;
    subscriber.accepted(json!({"type": "KILL", "kill": {"task_id": {"value": TASK}}}))?;
    subscriber.follow(TASK, "TASK_KILLED", 0)?;
    cluster.passed()
}

/// Shows that the forged messages would have had an effect.
#[test]
#[ignore = "needs curl"]
fn a_cluster_without_authentication_obeys_the_same_messages() -> Result<()> {
    let mut cluster = Cluster::builder().masters(1).agents(1).start()?;
    let (subscriber, ids) = run_task(&mut cluster)?;
    let (master, agent) = pids(&mut cluster)?;
    let forge = |from: &str, to: &str, name: &str| {
        let (source, token) = ("127.0.0.9", None);
        Impostor { from, source, token }.send(to, name, &ids.body(name)?)
    };
    forge(&master, &agent, "mesos.internal.KillTaskMessage")?;
    subscriber.follow(TASK, "TASK_KILLED", 0)?;
    forge(&agent, &master, "mesos.internal.UnregisterSlaveMessage")?;
    wait_until("the agent is removed", PATIENCE, || {
        Ok(!master::active_agents(cluster.port(0))?.contains(&ids.agent))
    })?;
    cluster.passed()
}

/// Waits until the warnings of `mesoraft status` have these words, or do not.
fn expect_warning(cluster: &Cluster, words: &str, is_expected: bool) -> Result<()> {
    let mut status = Command::new(binary()?);
    status.args(["status", "--master", &cluster.addresses(), "--credential"]);
    status.arg(credential_file(cluster));
    wait_for_slowly(&format!("status says '{words}': {is_expected}"), PATIENCE, || {
        let output = status.output()?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(
            text.contains("warning") && text.contains(words) == is_expected,
            "{text}"
        );
        Ok(Some(()))
    })
}

#[test]
#[ignore = "needs root, curl and Go"]
fn no_other_host_speaks_for_a_driver_and_status_names_what_stays_open() -> Result<()> {
    // A master on a loopback address gives no warnings.
    network::enter_own("192.0.2.1")?;
    let builder = Cluster::builder().masters(1).detection();
    let mut cluster = secured(builder.master_flag("--advertise_ip=127.0.0.1"))?;
    cluster.masters[0].open_at("0.0.0.0");
    cluster.restart_master(0)?;
    cluster.wait_for_agents(1)?;
    let credential = format!("--credential={}", credential_file(&cluster).display());
    let options = [&credential, "--long=1", "--agents=1"];
    let driver = Framework::start_on(
        Library::MesosGo("v0"),
        &cluster,
        &cluster.directory(),
        "driver",
        &options,
    )?;
    driver.wait_for_running(1)?;

    let state = http::get(cluster.port(0), "/state", TIMEOUT)?.json()?;
    let text = |value: &serde_json::Value| value.as_str().map(str::to_owned).context("not in /state");
    let from = text(&state["frameworks"][0]["pid"])?;
    let ids = Ids {
        agent: text(&state["slaves"][0]["id"])?,
        framework: text(&state["frameworks"][0]["id"])?,
        task: TASK,
    };
    let (master, agent) = pids(&mut cluster)?;
    let impostor = Impostor {
        from: &from,
        source: "127.0.0.9",
        token: None,
    };
    expect_rejections(&impostor, &master, cluster.masters[0].log(), &ids, OPEN_AT_MASTER)?;
    expect_rejections(&impostor, &agent, cluster.agents[0].log(), &ids, OPEN_AT_AGENT)?;
    ensure!(master::framework(cluster.port(0), "frameworks", &ids.framework)?.is_some_and(|it| it["active"] == true));
    driver.check_long()?;

    expect_warning(&cluster, &format!("only the source address identifies {from}:"), true)?;
    let executors = format!("any client can impersonate the executors of {agent}");
    expect_warning(&cluster, &executors, false)?;
    cluster.agents[0].kill9()?;
    cluster.agents[0].remove_flag("authenticate_http_executors");
    cluster.agents[0].start()?;
    expect_warning(&cluster, &executors, true)?;
    cluster.passed()
}
