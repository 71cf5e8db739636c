//! Metrics that mesos_exporter reads exist from the start, and follow what happens in the cluster.

use anyhow::{Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::http;
use cluster_tests::subscriber::{Subscriber, framework_info};
use cluster_tests::wait::wait_until;
use serde_json::{Value, json};

fn snapshot(port: u16) -> Result<Value> {
    http::get(port, "/metrics/snapshot", PATIENCE)?.json()
}

fn wait_for_values(port: u16, expected: &[(&str, f64)]) -> Result<()> {
    wait_until("the metrics have their values", PATIENCE, || {
        let metrics = snapshot(port)?;
        for (name, value) in expected {
            ensure!(metrics[name] == *value, "{name} is {}, expected {value}", metrics[name]);
        }
        Ok(true)
    })
}

#[test]
fn exporters_find_every_metric_and_see_the_workload() -> Result<()> {
    let mut cluster = Cluster::builder().masters(1).agents(1).start()?;
    let (master, agent) = (cluster.leader_port()?, cluster.agent_port(0));
    for (port, names) in [
        (master, include_str!("metrics/master.txt")),
        (agent, include_str!("metrics/agent.txt")),
    ] {
        let metrics = snapshot(port)?;
        let missing = Vec::from_iter(names.split_whitespace().filter(|name| !metrics[name].is_number()));
        ensure!(missing.is_empty(), "missing: {missing:?}");
    }

    let mut info = framework_info("measured");
    info["labels"] = json!({"labels": [{"key": "large", "value": "x".repeat(20_000)}]});
    let framework = Subscriber::open(master, &info)?;
    let (position, offer) = framework.wait_for_offer(0)?;
    std::fs::write(cluster.folder().join("present"), "")?;
    let tasks = ["present", "absent"].map(|id| {
        json!({
            "name": id, "task_id": {"value": id}, "agent_id": offer["agent_id"],
            "command": {"value": "exec sleep 1000", "uris": [{"value": cluster.folder().join(id)}]},
            "resources": [{"name": "cpus", "type": "SCALAR", "scalar": {"value": 1}}],
        })
    });
    framework.accepted(json!({"type": "SUPPRESS"}))?;
    framework.accepted(json!({"type": "ACCEPT", "accept": {
        "offer_ids": [offer["id"]], "filters": {"refuse_seconds": 3600},
        "operations": [{"type": "LAUNCH", "launch": {"task_infos": tasks}}],
    }}))?;
    framework.follow("present", "TASK_RUNNING", position)?;
    framework.follow("absent", "TASK_FAILED", position)?;
    wait_for_values(
        master,
        &[
            ("master/messages_register_framework", 1.0),
            ("master/messages_reregister_framework", 0.0),
            ("master/messages_launch_tasks", 1.0),
            ("master/messages_suppress_offers", 1.0),
            ("allocator/mesos/resources/cpus/offered_or_allocated", 1.0),
            ("allocator/mesos/roles/*/shares/dominant", 0.25),
            ("allocator/mesos/offer_filters/roles/*/active", 1.0),
        ],
    )?;
    wait_for_values(
        agent,
        &[
            ("containerizer/fetcher/task_fetches_succeeded", 1.0),
            ("containerizer/fetcher/task_fetches_failed", 1.0),
            ("slave/task_failed/source_agent/reason_container_launch_failed", 1.0),
            ("gc/path_removals_pending", 1.0),
        ],
    )?;
    for (port, name, above) in [
        (master, "registrar/registry_size_bytes", 20_000.0),
        (master, "registrar/state_fetch_ms", 0.0),
        (master, "registrar/state_store_ms/p50", 0.0),
        (agent, "slave/recovery_time_secs", 0.0),
    ] {
        wait_until(name, PATIENCE, || Ok(snapshot(port)?[name].as_f64() > Some(above)))?;
    }

    cluster.agents[0].kill9()?;
    cluster.masters[0].kill9()?;
    cluster.masters[0].set_flag("agent_reregister_timeout", "1secs");
    cluster.masters[0].start()?;
    wait_for_values(
        master,
        &[
            ("master/recovery_slave_removals", 1.0),
            ("master/slave_removals", 1.0),
            ("master/slave_removals/reason_unhealthy", 1.0),
        ],
    )?;
    cluster.passed()
}
