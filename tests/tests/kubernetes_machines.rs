//! Pods whose machines are cut off, given up or emptied.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::journal::wait_for_starts;
use cluster_tests::kube::is_ready;
use cluster_tests::kube::stage::{Stage, condition, maker, restarts, uids};
use cluster_tests::processes::Trace;
use cluster_tests::wait::{wait_for_slowly, wait_until};
use serde_json::{Value, json};

/// The agent behind a node, counted from 0.
fn agent_of(stage: &Stage, node: &str) -> Result<usize> {
    let port = node.rsplit('-').next().and_then(|port| port.parse().ok());
    let port: u16 = port.with_context(|| format!("{node} names no port"))?;
    let mut agents = 0..stage.cluster.agents.len();
    agents
        .find(|index| stage.cluster.agent_port(*index) == port)
        .with_context(|| format!("no agent of {node}"))
}

fn node_of(pod: &Value) -> Result<String> {
    Ok(pod["spec"]["nodeName"]
        .as_str()
        .context("a pod without a node")?
        .to_owned())
}

/// The processes in which the pod's container was started.
fn processes_of(stage: &Stage, pod: &Value) -> Result<Vec<Trace>> {
    let uid = pod["metadata"]["uid"].as_str().context("a pod without uid")?;
    wait_for_starts(&stage.pids, &format!("{uid}.main"))
}

#[test]
#[ignore = "needs root and Go"]
fn pods_outlive_silence_and_are_replaced_when_their_machine_is_gone() -> Result<()> {
    let cluster = Cluster::builder().agents(4);
    let impatient = cluster
        .master_flag("--agent_ping_timeout=1secs")
        .master_flag("--max_agent_ping_timeouts=2");
    let mut stage = Stage::set(impatient)?;
    let stays = stage.container("main", "exec sleep 100000");
    // Evicted soon, where others wait for five minutes.
    let replicas = json!({"replicas": 2, "serviceName": "state"});
    let mut state = maker("apps/v1", "StatefulSet", "state", &stays, &replicas);
    let soon = json!({"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 1});
    state["spec"]["template"]["spec"]["tolerations"] = json!([soon]);
    stage.control_plane.apply(&state)?;
    stage.control_plane.apply(&stage.deployment("web", 4, "1"))?;
    let pods = stage.control_plane.wait_for_ready("state", 2)?;
    let web = stage.control_plane.wait_for_ready("web", 4)?;

    let lost = pods
        .iter()
        .find(|pod| pod["metadata"]["name"] == "state-0")
        .context("no state-0")?;
    let (node, process) = (node_of(lost)?, processes_of(&stage, lost)?);
    let agent = agent_of(&stage, &node)?;
    stage.cluster.agents[agent].pause()?;
    let of_node = |pods: &[Value]| -> Vec<Value> {
        pods.iter()
            .filter(|pod| pod["spec"]["nodeName"] == node)
            .cloned()
            .collect()
    };
    let neighbours = of_node(&web);
    ensure!(
        !neighbours.is_empty(),
        "no pod of the Deployment beside {}",
        lost["metadata"]["name"]
    );
    wait_until("the pods beside it are not ready, and why", PATIENCE, || {
        let pods = of_node(&stage.control_plane.pods("web")?);
        Ok(pods
            .iter()
            .all(|pod| condition(pod, "Ready")["reason"] == "AgentUnreachable"))
    })?;
    // Evicted, it can neither end nor have a successor: nobody knows whether it runs.
    let evicted = wait_for_slowly("state-0 is evicted", PATIENCE, || {
        let pods = stage.control_plane.pods("state")?;
        Ok(pods
            .into_iter()
            .find(|pod| pod["metadata"]["deletionTimestamp"].is_string()))
    })?;
    ensure!(
        evicted["metadata"]["uid"] == lost["metadata"]["uid"],
        "another pod was evicted: {evicted}"
    );
    stage
        .control_plane
        .kubectl(&["scale", "statefulset/state", "--replicas=3"])?;
    ensure!(
        processes_of(&stage, lost)? == process && process[0].is_alive(),
        "its process is gone"
    );

    // The machine is back before anybody gave it up: what ran on it still does, but for what was evicted.
    stage.cluster.agents[agent].resume()?;
    let again = stage.control_plane.wait_for_ready("web", 4)?;
    ensure!(uids(&web) == uids(&again), "pods were replaced");
    stage.check_processes(&again)?;
    let state = stage.control_plane.wait_for_ready("state", 3)?;
    ensure!(
        !uids(&state).contains(lost["metadata"]["uid"].as_str().unwrap_or_default()),
        "it was not evicted"
    );
    ensure!(!process[0].is_alive(), "the evicted container runs on");

    // Silent again, and now declared dead: everything of it runs elsewhere, and nothing there when it turns up.
    let lost = state
        .iter()
        .find(|pod| pod["metadata"]["name"] == "state-1")
        .context("no state-1")?;
    let (node, process) = (node_of(lost)?, processes_of(&stage, lost)?);
    let agent = agent_of(&stage, &node)?;
    stage.cluster.agents[agent].pause()?;
    let taint = "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute";
    stage.control_plane.kubectl(&["taint", "node", &node, taint])?;
    for (app, count) in [("state", 3), ("web", 4)] {
        wait_for_slowly(&format!("{app} runs elsewhere"), 3 * PATIENCE, || {
            let pods = stage.control_plane.pods(app)?;
            let live: Vec<&Value> = pods
                .iter()
                .filter(|pod| is_ready(pod) && pod["spec"]["nodeName"] != node)
                .collect();
            ensure!(live.len() == count, "{} of {count}", live.len());
            Ok(Some(()))
        })?;
    }
    stage.cluster.agents[agent].resume()?;
    wait_until("nothing runs on the machine that was given up", PATIENCE, || {
        Ok(!process[0].is_alive())
    })?;
    let (twice, _) = stage.live()?;
    ensure!(twice.is_empty(), "more than one process: {twice:?}");
    stage.cluster.passed()
}

/// What `kubectl drain` says, or why not.
fn drain(stage: &Stage, node: &str) -> Result<String> {
    let arguments = [
        "drain",
        node,
        "--ignore-daemonsets",
        "--delete-emptydir-data",
        "--timeout=150s",
    ];
    stage.control_plane.kubectl(&arguments)
}

#[test]
#[ignore = "needs root and Go"]
fn machines_are_emptied_with_as_many_pods_ready_as_promised() -> Result<()> {
    let stage = Stage::set(Cluster::builder().agents(3))?;
    stage.control_plane.apply(&stage.deployment("web", 3, "1"))?;
    let stays = stage.container("main", "exec sleep 100000");
    stage
        .control_plane
        .apply(&maker("apps/v1", "DaemonSet", "each", &stays, &json!({})))?;
    stage.control_plane.apply(&json!({
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": {"name": "web"},
        "spec": {"minAvailable": 3, "selector": {"matchLabels": {"app": "web"}}},
    }))?;
    let pods = stage.control_plane.wait_for_ready("web", 3)?;
    let each = stage.control_plane.wait_for_ready("each", 3)?;
    let node = node_of(&pods[0])?;
    wait_until("the budget is known", PATIENCE, || {
        let budget = stage
            .control_plane
            .get("/apis/policy/v1/namespaces/default/poddisruptionbudgets/web")?;
        Ok(budget["status"]["currentHealthy"] == 3)
    })?;
    // All three have to be ready, so none may go.
    let refused = stage
        .control_plane
        .kubectl(&["drain", &node, "--ignore-daemonsets", "--timeout=3s"]);
    let refused = format!("{:#}", refused.err().context("the budget was ignored")?);
    ensure!(refused.contains("disruption budget"), "{refused}");
    ensure!(
        uids(&stage.control_plane.pods("web")?) == uids(&pods),
        "a pod was evicted"
    );

    // One more, and they move one at a time.
    stage
        .control_plane
        .kubectl(&["scale", "deployment/web", "--replicas=4"])?;
    stage.control_plane.wait_for_ready("web", 4)?;
    drain(&stage, &node)?;
    let moved = stage.control_plane.wait_for_ready("web", 4)?;
    ensure!(
        moved.iter().all(|pod| pod["spec"]["nodeName"] != node),
        "a pod is still on {node}"
    );
    stage.check_processes(&moved)?;
    ensure!(
        uids(&stage.control_plane.pods("each")?) == uids(&each),
        "the DaemonSet was touched"
    );
    stage.control_plane.kubectl(&["uncordon", &node])?;

    // The agent's own drain takes everything, for whoever it runs; the pods are replaced elsewhere.
    let other = node_of(&moved[0])?;
    let info = stage.control_plane.get(&format!("/api/v1/nodes/{other}"))?;
    let agent = info["metadata"]["annotations"]["mesoraft/agent"]
        .as_str()
        .context("a node without an agent")?;
    let drained = Command::new(binary()?)
        .args(["agents", "drain", agent])
        .arg(format!("--master={}", stage.cluster.addresses()))
        .status()?;
    ensure!(drained.success(), "the agent was not drained");
    wait_for_slowly("everything runs elsewhere", 2 * PATIENCE, || {
        let pods = stage.control_plane.pods("web")?;
        let live: Vec<&Value> = pods
            .iter()
            .filter(|pod| is_ready(pod) && pod["spec"]["nodeName"] != other)
            .collect();
        ensure!(live.len() == 4, "{} of 4", live.len());
        let ended: Vec<&Value> = pods.iter().filter(|pod| pod["spec"]["nodeName"] == other).collect();
        ensure!(ended.iter().all(|pod| pod["status"]["phase"] == "Failed"), "{ended:?}");
        Ok(Some(()))
    })?;
    let pods = stage.control_plane.pods("web")?;
    let ended = pods.iter().find(|pod| pod["spec"]["nodeName"] == other);
    ensure!(
        ended.is_none_or(|pod| pod["status"]["reason"] == "AgentDrained"),
        "{ended:?}"
    );
    ensure!(pods.iter().all(|pod| restarts(pod) == 0), "a pod was started again");
    stage.cluster.passed()
}
