//! The services of `mesoraft local` have no authentication, and a pod is not their owner.

use anyhow::{Result, ensure};
use cluster_tests::kube::fleet::{Fleet, ask_leader, text};
use serde_json::{Value, json};

/// Where the machines reach the masters.
const HOST: &str = "10.213.0.1";

fn agent_port() -> Result<Value> {
    let (_, response) = ask_leader(&json!({"type": "GET_AGENTS"}))?;
    Ok(response["get_agents"]["agents"][0]["agent_info"]["port"].clone())
}

#[test]
#[ignore = "needs root, Go and containerd"]
fn a_pod_can_neither_launch_a_task_nor_use_an_agent() -> Result<()> {
    let fleet = Fleet::start(1)?;
    for (name, has_host_network) in [("own", false), ("shared", true)] {
        let overrides = format!(r#"{{"spec":{{"hostNetwork":{has_host_network}}}}}"#);
        fleet.kubectl(&format!(
            "run {name} --image=host --labels=app={name} --overrides={overrides} -- sleep 100000"
        ))?;
        let pods = fleet.ready(name, 1)?;
        let agent = format!("{}:{}/api/v1", text(&pods[0]["status"]["hostIP"]), agent_port()?);
        let of_masters = ["5050/api/v1/scheduler", "5051/api/v1", "5052/state"].map(|it| format!("{HOST}:{it}"));
        for url in of_masters.into_iter().chain([agent]) {
            let response = fleet.kubectl(&format!("exec {name} -- curl --silent --max-time 30 --data x {url}"))?;
            ensure!(
                response.contains("serves only root and its own user"),
                "{name}, {url}: {response}"
            );
        }
    }
    fleet.passed()
}
