//! Requests that a connected agent does not confirm, on default timers: how operators see them, and how they end.

use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::http;
use cluster_tests::scripted_agent::{ScriptedAgent, scalar};
use cluster_tests::subscriber::{Subscriber, framework_info};
use cluster_tests::wait::wait_until;
use serde_json::{Value, json};

fn metric(port: u16, name: &str) -> Result<Value> {
    Ok(http::get(port, "/metrics/snapshot", PATIENCE)?.json()?[name].take())
}

/// Reregisters, and ignores everything else.
fn report_when_asked(agent: &ScriptedAgent) -> Result<()> {
    for _ in 0..10 {
        if agent.next("PingSlaveMessage")?["connected"] != true {
            return agent.reregister().map(drop);
        }
    }
    bail!("the agent was not asked to reregister")
}

fn expect_shown(port: u16, agent_id: &str) -> Result<()> {
    let series = format!("mesoraft_master_stuck_requests{{agent=\"{agent_id}\"}} 2");
    ensure!(
        http::get(port, "/metrics", PATIENCE)?.text().contains(&series),
        "no {series}"
    );
    for (path, words) in [
        ("/", "are stuck, the oldest on deaf-host"),
        ("/ui/why-not", "The agent ignored the launch"),
    ] {
        let page = http::request(port, "GET", path, &[("Accept", "text/html")], b"", PATIENCE)?.text();
        ensure!(page.contains(words), "no '{words}' in {page}");
    }
    let output = Command::new(binary()?)
        .args(["explain", &format!("--master=127.0.0.1:{port}")])
        .output()?;
    let printed = String::from_utf8_lossy(&output.stdout);
    for subject in ["the-task", "RESERVE the-operation"] {
        let is_row = |row: &str| [subject, "waiting", agent_id].iter().all(|word| row.contains(word));
        ensure!(printed.lines().any(is_row), "no {subject} in {output:?}");
    }
    Ok(())
}

#[test]
fn a_launch_and_an_operation_that_an_agent_ignores_are_shown_and_end() -> Result<()> {
    let mut cluster = Cluster::builder().masters(1).agents(0).start()?;
    let port = cluster.leader_port()?;
    let mut agent = ScriptedAgent::new(port, "deaf-host")?;
    agent.description["deduplicates_launches"] = json!(true);
    agent.register()?;
    let mut info = framework_info("waiting");
    info["roles"] = json!(["web"]);
    let framework = Subscriber::open(port, &info)?;
    let (position, offer) = framework.wait_for_offer(0)?;
    let mut reserved = scalar("cpus", 1.0);
    reserved["reservations"] = json!([{"type": "DYNAMIC", "role": "web"}]);
    let task = json!({
        "name": "t", "task_id": {"value": "the-task"}, "agent_id": offer["agent_id"],
        "command": {"value": "true"}, "resources": [scalar("cpus", 1.0), scalar("mem", 512.0)],
    });
    framework.accepted(
        json!({"type": "ACCEPT", "accept": {"offer_ids": [offer["id"]], "operations": [
            {"type": "RESERVE", "id": {"value": "the-operation"}, "reserve": {"resources": [reserved]}},
            {"type": "LAUNCH", "launch": {"task_infos": [task]}},
        ]}}),
    )?;

    // The two may become overdue on either side of a check, and then take different numbers of reports.
    wait_until("both are stuck", PATIENCE, || {
        report_when_asked(&agent)?;
        Ok(metric(port, "master/stuck_requests")? == 2.0)
    })?;
    agent.next("RunTaskMessage")?;
    expect_shown(port, offer["agent_id"]["value"].as_str().context("no id")?)?;
    while metric(port, "master/requests_abandoned")? != 2.0 {
        report_when_asked(&agent)?;
    }

    let (_, status) = framework.wait_for_update("the-task", position)?;
    ensure!(
        status["state"] == "TASK_DROPPED" && status["message"] == "The agent ignored the launch",
        "{status}"
    );
    let (_, event) = framework.wait_for_type("UPDATE_OPERATION_STATUS", position)?;
    ensure!(
        event["update_operation_status"]["status"]["state"] == "OPERATION_DROPPED",
        "{event}"
    );
    ensure!(metric(port, "master/stuck_requests")? == 0.0 && metric(port, "master/cpus_used")? == 0.0);
    cluster.passed()
}

#[test]
fn a_task_that_starts_slowly_is_left_alone_and_offers_stay_valid() -> Result<()> {
    let mut cluster = Cluster::builder().masters(1).agents(1).start()?;
    let port = cluster.leader_port()?;
    let framework = Subscriber::open(port, &framework_info("patient"))?;
    let (position, offer) = framework.wait_for_offer(0)?;
    let task = |id: &str| {
        json!({
            "name": id, "task_id": {"value": id}, "agent_id": offer["agent_id"],
            "resources": [scalar("cpus", 0.1), scalar("mem", 32.0)],
        })
    };
    let (mut slow, mut next) = (task("slow"), task("next"));
    slow["executor"] = json!({"executor_id": {"value": "never-subscribes"}, "command": {"value": "exec sleep 600"}});
    next["command"] = json!({"value": "true"});
    framework.launch(&offer, &json!([slow]))?;
    let (position, rest) = framework.wait_for_offer(position)?;
    wait_until("the agent has reported", PATIENCE, || {
        Ok(metric(port, "master/slave_reregistrations")?.as_f64() >= Some(1.0))
    })?;
    framework.launch(&rest, &json!([next]))?;
    framework.follow("next", "TASK_FINISHED", position)?;
    for name in ["master/requests_missed", "master/stuck_requests"] {
        ensure!(metric(port, name)? == 0.0, "{name} is not 0");
    }
    framework.accepted(json!({"type": "KILL", "kill": {"task_id": {"value": "slow"}}}))?;
    framework.follow("slow", "TASK_KILLED", 0)?;
    cluster.passed()
}
