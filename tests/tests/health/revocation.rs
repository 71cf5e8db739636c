//! A removed secret or authority ends its sessions, and costs no task.

use std::fs;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::node::Node;
use cluster_tests::pki::Pki;
use cluster_tests::scripted_agent::scalar;
use cluster_tests::subscriber::{Subscriber, framework_info};
use cluster_tests::wait::wait_until;
use cluster_tests::{http, master};
use serde_json::{Value, json};

use crate::health::{ALL, logs_after, reload, status, status_becomes, status_clears};

/// `ops:old`
const OPS: &str = "Basic b3BzOm9sZA==";

/// A framework that loses its tasks to any disconnection, its own or an agent's.
fn fragile() -> Value {
    let mut info = framework_info("fragile");
    (info["checkpoint"], info["failover_timeout"]) = (json!(false), json!(0));
    info
}

fn launch(framework: &Subscriber) -> Result<()> {
    let (position, offer) = framework.wait_for_offer(0)?;
    let task = json!({"name": "t", "task_id": {"value": "t"}, "agent_id": offer["agent_id"],
        "resources": [scalar("cpus", 0.1), scalar("mem", 32.0)], "command": {"value": "sleep 600"}});
    framework.launch(&offer, &json!([task]))?;
    framework.follow("t", "TASK_RUNNING", position).map(drop)
}

/// Subscribes again. Only a task that has kept running can be killed.
fn kill_survivor(port: u16, former: &Subscriber) -> Result<()> {
    let mut info = fragile();
    info["id"] = former.framework_id()?;
    let framework = Subscriber::open(port, &info)?;
    framework.wait_for_offer(0)?;
    let tasks = master::tasks(port, "tasks", info["id"]["value"].as_str().context("no id")?)?;
    ensure!(tasks == [("t".to_owned(), "TASK_RUNNING".to_owned())], "{tasks:?}");
    framework.accepted(json!({"type": "KILL", "kill": {"task_id": {"value": "t"}}}))?;
    framework.follow("t", "TASK_KILLED", 0).map(drop)
}

/// Every master knows `hosts old` and `ops old`, from a file of its own.
fn authenticated(flag: &str) -> Result<Cluster> {
    let builder = Cluster::builder().agents(1).master_flag(flag);
    let mut cluster = builder
        .master_flag("--authenticate_agents")
        .master_flag("--authenticate_http_frameworks")
        .lay_out()?;
    let folder = cluster.folder().to_owned();
    let give = |node: &mut Node, flag: &str, text: &str| {
        let file = folder.join(format!("{}.{flag}", node.name()));
        node.set_flag(flag, &file.display().to_string());
        fs::write(file, text)
    };
    cluster
        .masters
        .iter_mut()
        .try_for_each(|it| give(it, "credentials", "hosts old\nops old"))?;
    give(&mut cluster.agents[0], "credential", "hosts old")?;
    give(&mut cluster.agents[0], "http_credentials", "ops old")?;
    cluster.agents[0].set_flag("authenticate_http_readwrite", "true");
    http::authorize(Some(OPS));
    cluster.start()?;
    Ok(cluster)
}

fn rewrite(node: &Node, flag: &str, text: &str) -> Result<()> {
    fs::write(node.flag(flag).context("no such flag")?, text)?;
    reload(node)
}

fn set_credentials(cluster: &Cluster, text: &str) -> Result<()> {
    cluster
        .masters
        .iter()
        .try_for_each(|it| rewrite(it, "credentials", text))
}

/// Starts `mesoraft tasks exec` as `ops`, and waits until its command runs.
fn exec(cluster: &Cluster) -> Result<Node> {
    let credential = cluster.folder().join("ops");
    fs::write(&credential, "ops old")?;
    let words = ["tasks", "exec", "t", "--", "sh", "-c", "echo inside; exec sleep 600"].map(str::to_owned);
    let mut session = Node::new("exec", binary()?, words.into(), cluster.folder().join("exec.log"))
        .env("MESOS_MASTER", cluster.addresses())
        .env("MESOS_CREDENTIAL", credential.display().to_string());
    session.start()?;
    wait_until("the session runs", PATIENCE, || {
        Ok(session.log_text().lines().any(|line| line == "inside"))
    })?;
    Ok(session)
}

#[test]
fn a_rotation_disconnects_nobody_and_a_mistake_costs_no_task_even_across_a_failover() -> Result<()> {
    let mut cluster = authenticated("--follower_mode=redirect")?;
    let leader = cluster.wait_for_leader()?;
    let framework = Subscriber::open(cluster.port(leader), &fragile())?;
    launch(&framework)?;

    set_credentials(&cluster, "hosts old\nhosts new\nops old")?;
    rewrite(&cluster.agents[0], "credential", "hosts new")?;
    logs_after(&[&cluster.masters[leader]], "agent reregistered", || {
        set_credentials(&cluster, "hosts new\nops old")
    })?;
    ensure!(!cluster.masters[leader].log_text().contains("agent disconnected") && framework.end().is_none());

    set_credentials(&cluster, "hosts typo\nops typo")?;
    framework.wait_for_end()?;
    status_becomes(
        &cluster,
        ALL,
        1,
        &["its secret for 'hosts' is not in --credentials", "its tasks are kept"],
    )?;
    ensure!(master::active_agents(cluster.port(leader))?.is_empty());
    cluster.terminate_master(leader)?;
    cluster.masters[leader].start()?;
    status_becomes(
        &cluster,
        ALL,
        1,
        &["its secret is not in --credentials", "its tasks are kept"],
    )?;

    set_credentials(&cluster, "hosts new\nops old")?;
    kill_survivor(cluster.leader_port()?, &framework)?;
    status_clears(&cluster, ALL, "secret")?;
    cluster.passed()
}

#[test]
fn a_relay_and_an_agent_end_the_streams_of_a_secret_that_only_they_have_lost() -> Result<()> {
    let mut cluster = authenticated("--follower_mode=relay")?;
    let leader = cluster.wait_for_leader()?;
    let relay = (leader + 1) % 3;
    let framework = Subscriber::open(cluster.port(relay), &fragile())?;
    launch(&framework)?;

    let mut session = exec(&cluster)?;
    rewrite(&cluster.agents[0], "http_credentials", "ops new")?;
    ensure!(!session.wait_for_exit(PATIENCE)?.success());

    rewrite(&cluster.masters[relay], "credentials", "hosts old")?;
    framework.wait_for_end()?;
    status_becomes(&cluster, ALL, 0, &["its tasks are kept"])?;
    kill_survivor(cluster.port(leader), &framework)?;
    cluster.passed()
}

#[test]
fn the_rotation_of_an_authority_disconnects_only_the_agent_that_is_left_out() -> Result<()> {
    // The test's framework speaks plain text.
    let builder = Cluster::builder()
        .tls()
        .agents(2)
        .master_flag("--ssl_support_downgrade=true");
    let mut cluster = builder.agent_flag("--ssl_require_client_cert=true").lay_out()?;
    http::trust(None)?;
    let (old, new) = (
        cluster.pki().cloned().context("no TLS")?,
        Pki::new(&cluster.folder().join("new"))?,
    );
    old.certs(&["issue", "agent", "lost", "--hosts=127.0.0.1"])?;
    cluster.agents[1].set_flag("tls_dir", &old.path("lost"));
    cluster
        .masters
        .iter_mut()
        .chain(&mut cluster.agents[..1])
        .try_for_each(Node::start)?;
    let port = cluster.leader_port()?;
    let framework = Subscriber::open(port, &fragile())?;
    launch(&framework)?;
    let kept = master::active_agents(port)?;
    cluster.agents[1].start()?;
    cluster.wait_for_agents(2)?;
    let term = || anyhow::Ok(serde_json::from_str::<Value>(&status(&cluster, ALL, "json")?.1)?["term"].clone());
    let before = term()?;

    let (masters, agent) = (Vec::from_iter(&cluster.masters), [&cluster.agents[0]]);
    let holders = [
        ("agent/", &agent[..]),
        ("master/", &masters),
        ("master/raft-", &masters),
        ("operator/", &[]),
    ];
    for (files, appends) in [
        (&["ca.pem"][..], true),
        (&["cert.pem", "key.pem"], false),
        (&["ca.pem"], false),
    ] {
        for (prefix, nodes) in holders {
            let install = |file: &&str| {
                let [from, to] = [&new, &old].map(|pki| pki.path(&format!("{prefix}{file}")));
                let former = if appends { fs::read(&to)? } else { Vec::new() };
                Ok(fs::write(to, [former, fs::read(from)?].concat())?)
            };
            logs_after(nodes, "certificates reloaded", || files.iter().try_for_each(install))?;
        }
    }
    wait_until("one agent is left", PATIENCE, || {
        Ok(master::active_agents(port)? == kept)
    })?;
    kill_survivor(port, &framework)?;
    status_becomes(&cluster, ALL, 0, &[])?;
    ensure!(term()? == before, "there was an election");
    cluster.passed()
}
