//! `--follower_mode=proxy`: a framework that knows one master only works through it, whoever leads.

use anyhow::{Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::subscriber::{End, Subscriber, framework_info};
use cluster_tests::wait::wait_until;
use cluster_tests::{http, master};
use serde_json::json;

#[test]
fn a_framework_works_through_a_follower_and_is_seen_to_leave() -> Result<()> {
    let mut cluster = Cluster::builder()
        .agents(1)
        .master_flag("--follower_mode=proxy")
        .start()?;
    let leader = cluster.wait_for_leader()?;
    let follower = (leader + 1) % 3;
    let port = cluster.port(follower);

    // The stream insists on one record per chunk; the calls go through the follower too.
    let framework = Subscriber::open(port, &framework_info("indirect"))?;
    ensure!(!framework.stream_id.is_empty(), "no stream id: {:?}", framework.head);
    let id = framework.framework_id()?;
    let (position, offer) = framework.wait_for_offer(0)?;
    framework.launch(
        &offer,
        &json!([{
            "name": "one", "task_id": {"value": "one"}, "agent_id": offer["agent_id"], "command": {"value": "true"},
            "resources": [{"name": "cpus", "type": "SCALAR", "scalar": {"value": 0.1}}],
        }]),
    )?;
    framework.follow("one", "TASK_FINISHED", position)?;
    let state = http::get(port, "/state", http::TIMEOUT)?;
    ensure!(state.status == 200, "/state answered {}", state.status);
    let leads = format!("master@127.0.0.1:{}", cluster.port(leader));
    ensure!(state.json()?["leader"] == leads, "not the state of the leader");
    // Who asks for the leader is told, not served.
    ensure!(
        master::leader_port(port)? == Some(cluster.port(leader)),
        "/redirect does not redirect"
    );

    // A client may have lost a leader that lives.
    let location = http::get(port, "/redirect", PATIENCE)?
        .header("location")
        .unwrap_or_default()
        .to_owned();
    let lost = [("Mesoraft-Lost", location.trim_start_matches('/'))];
    ensure!(
        http::request(port, "GET", "/redirect", &lost, b"", PATIENCE)?.header("location") == Some(location.as_str())
    );

    // The death of the leader ends the stream as if it had been a direct one.
    cluster.masters[leader].kill9()?;
    ensure!(
        matches!(framework.wait_for_end()?, End::Broken(_)),
        "the stream of a dead leader ended in order"
    );
    let mut info = framework_info("indirect");
    info["id"] = id.clone();
    let framework = Subscriber::open(port, &info)?;
    ensure!(framework.framework_id()? == id, "another framework id");

    // The leader sees the client of the other master leave.
    framework.close();
    let id = id["value"].as_str().unwrap_or_default().to_owned();
    wait_until("the framework counts as disconnected", PATIENCE, || {
        let entry = master::framework(port, "frameworks", &id)?;
        Ok(entry.is_some_and(|entry| entry["connected"] == json!(false)))
    })?;
    cluster.passed()
}
