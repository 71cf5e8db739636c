//! The JSON log can be filtered by leadership, agent, framework and task.

use anyhow::{Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::subscriber::{Subscriber, framework_info};
use cluster_tests::wait::wait_until;
use serde_json::{Value, json};

#[test]
fn json_lines_carry_their_spans_and_text_lines_do_not() -> Result<()> {
    let mut cluster = Cluster::builder()
        .masters(1)
        .agents(1)
        .master_flag("--log_format=json")
        .master_flag("--logging_level=DEBUG")
        .start()?;
    let framework = Subscriber::open(cluster.leader_port()?, &framework_info("spans"))?;
    let (agent_id, framework_id) = (
        framework.wait_for_offer(0)?.1["agent_id"].take(),
        framework.framework_id()?,
    );
    framework.accepted(json!({"type": "KILL", "kill": {"task_id": {"value": "the-task"}}}))?;
    for (name, field, value) in [
        ("registration", "agent_id", &agent_id["value"]),
        ("call", "framework_id", &framework_id["value"]),
        ("call", "task_id", &json!("the-task")),
    ] {
        wait_until(&format!("a line has {field} in the span {name}"), PATIENCE, || {
            let log = cluster.masters[0].log_text();
            let mut lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            Ok(lines
                .any(|it| it["spans"][0]["term"].is_u64() && it["span"]["name"] == name && it["span"][field] == *value))
        })?;
    }

    cluster.masters[0].set_flag("log_format", "text");
    cluster.restart_master(0)?;
    let log = || cluster.masters[0].log_text();
    wait_until("the agent is back", PATIENCE, || {
        Ok(log().contains("agent reregistered agent_id="))
    })?;
    ensure!(!log().contains("leadership{"));
    cluster.passed()
}
