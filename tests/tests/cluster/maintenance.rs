//! A machine that is scheduled for maintenance, taken down and up again, while leaders change.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::http;
use cluster_tests::master;
use cluster_tests::subscriber::{Subscriber, framework_info};
use cluster_tests::wait::wait_until;
use serde_json::{Value, json};

/// What `mesoraft maintenance …` prints.
fn maintenance(cluster: &Cluster, arguments: &[&str]) -> Result<String> {
    let output = Command::new(binary()?)
        .arg("maintenance")
        .args(arguments)
        .arg(format!("--master={}", cluster.addresses()))
        .output()
        .context("cannot start mesoraft")?;
    let said = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "maintenance {arguments:?}: {said}");
    Ok(said.trim_end().to_owned())
}

/// Waits for the inverse offer that the framework gets for the only agent.
fn inverse_offer(framework: &Subscriber) -> Result<Value> {
    let (_, event) = framework.wait_for_type("INVERSE_OFFERS", 0)?;
    let offer = event["inverse_offers"]["inverse_offers"][0].clone();
    ensure!(
        offer["unavailability"]["duration"]["nanoseconds"] == 1_800_000_000_000_i64,
        "{offer}"
    );
    Ok(offer)
}

#[test]
fn a_machine_is_scheduled_taken_down_and_up_again_whoever_leads() -> Result<()> {
    let mut cluster = Cluster::builder().agents(1).start()?;
    let old = cluster.wait_for_leader()?;
    let agent = master::active_agents(cluster.port(old))?.pop().context("no agent")?;
    let mut info = framework_info("asked");
    let framework = Subscriber::open(cluster.port(old), &info)?;
    info["id"] = framework.framework_id()?;
    let (position, offer) = framework.wait_for_offer(0)?;
    ensure!(offer.get("unavailability").is_none(), "{offer}");
    let task = json!([{
        "name": "t", "task_id": {"value": "t"}, "agent_id": offer["agent_id"], "command": {"value": "sleep 1000"},
        "resources": [
            {"name": "cpus", "type": "SCALAR", "scalar": {"value": 0.1}},
            {"name": "mem", "type": "SCALAR", "scalar": {"value": 32.0}},
        ],
    }]);
    framework.launch(&offer, &task)?;
    framework.follow("t", "TASK_RUNNING", position)?;

    let said = maintenance(&cluster, &["schedule", "127.0.0.1", "--in=2hrs", "--duration=30mins"])?;
    ensure!(said == "1 machines are scheduled", "{said}");
    let asked = inverse_offer(&framework)?;
    framework.wait_for("an offer that tells of it", position, |event| {
        event["offers"]["offers"][0]["unavailability"] == asked["unavailability"]
    })?;
    framework.accepted(json!({"type": "ACCEPT_INVERSE_OFFERS", "accept_inverse_offers": {
        "inverse_offer_ids": [asked["id"]], "filters": {"refuse_seconds": 3600.0},
    }}))?;
    let status = http::get(cluster.port(old), "/maintenance/status", http::TIMEOUT)?.json()?;
    let machine = &status["draining_machines"][0];
    ensure!(
        machine["id"] == json!({"ip": "127.0.0.1"}) && machine["statuses"][0]["status"] == "ACCEPT",
        "{status}"
    );
    let drain = json!({"type": "DRAIN_AGENT", "drain_agent": {"agent_id": {"value": agent}}});
    let refused = http::post_json(cluster.port(old), "/api/v1", &drain, &[])?;
    ensure!(
        refused.status == 400
            && refused
                .text()
                .contains("is part of a maintenance schedule under Machine"),
        "{}",
        refused.text()
    );

    cluster.masters[old].kill9()?;
    let new = cluster.wait_for_other_leader(old)?;
    let framework = Subscriber::open_with_leader(&mut cluster, &info)?;
    inverse_offer(&framework)?;

    maintenance(&cluster, &["start", "127.0.0.1"])?;
    let (_, lost) = framework.wait_for_update("t", 0)?;
    ensure!(
        lost["state"] == "TASK_LOST" && lost["message"] == "Agent 127.0.0.1 removed: Operator initiated 'Machine DOWN'",
        "{lost}"
    );
    cluster.agents[0].wait_for_exit(PATIENCE)?;
    // It is refused until the machine is up.
    cluster.agents[0].start()?;
    cluster.agents[0].wait_for_exit(PATIENCE)?;
    let listed = maintenance(&cluster, &["list"])?;
    ensure!(listed.contains("127.0.0.1  down"), "{listed}");
    maintenance(&cluster, &["stop", "127.0.0.1"])?;
    cluster.agents[0].start()?;
    wait_until("the agent is back", PATIENCE, || {
        Ok(master::active_agents(cluster.port(new))?.len() == 1)
    })?;
    let schedule = master::operator(cluster.port(new), "GET_MAINTENANCE_SCHEDULE")?;
    ensure!(schedule == json!({"schedule": {}}), "{schedule}");
    cluster.passed()
}
