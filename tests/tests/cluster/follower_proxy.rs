//! `--follower_mode=proxy`: a framework that knows one master only works through it, whoever leads.

use std::io::Write;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::subscriber::{End, Subscriber, framework_info, subscribe_call};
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

/// Subscribes with JSON, asks for events in `accept`, and reads the first one.
fn subscribe(port: u16, accept: &str) -> Result<http::Reader> {
    let body = subscribe_call(&framework_info(accept)).to_string();
    let length = body.len().to_string();
    let headers = [
        ("Content-Type", "application/json"),
        ("Accept", accept),
        ("Content-Length", &length),
    ];
    let mut socket = http::connect(port, PATIENCE)?;
    socket.write_all(
        &[
            &http::head(port, "POST", "/api/v1/scheduler", &headers)[..],
            b"\r\n",
            body.as_bytes(),
        ]
        .concat(),
    )?;
    let mut reader = http::Reader::new(socket, Instant::now() + PATIENCE);
    ensure!(
        reader.response_head()?.status == 200 && reader.chunk()?.is_some(),
        "not subscribed"
    );
    Ok(reader)
}

#[test]
fn only_json_streams_get_a_final_chunk_when_their_follower_or_the_leader_behind_it_stops() -> Result<()> {
    let mut cluster = Cluster::builder().master_flag("--follower_mode=proxy").start()?;
    for stops_leader in [false, true] {
        let leader = cluster.wait_for_leader()?;
        let follower = (leader + 1) % 3;
        let json = subscribe(cluster.port(follower), "application/json")?;
        let protobuf = subscribe(cluster.port(follower), "application/x-protobuf")?;
        let stopped = if stops_leader { leader } else { follower };
        cluster.terminate_master(stopped)?;
        let [json, protobuf] = [json, protobuf].map(|mut reader| -> Result<()> {
            while reader.chunk()?.is_some() {}
            Ok(())
        });
        json.context("the JSON stream has no final chunk")?;
        let error = protobuf.err().context("the protobuf stream has a final chunk")?;
        ensure!(
            format!("{error:#}").contains("closed"),
            "the protobuf stream stays open: {error:#}"
        );
        cluster.masters[stopped].start()?;
        cluster.wait_until_follows(stopped)?;
    }
    cluster.passed()
}
