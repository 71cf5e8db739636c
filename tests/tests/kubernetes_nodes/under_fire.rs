//! 100 pods on 5 nodes, half of them in a rolling update, while everything around them is killed.

use std::collections::BTreeSet;
use std::io::Write;

use anyhow::{Context, Result, bail, ensure};
use cluster_tests::cluster::PATIENCE;
use cluster_tests::http;
use cluster_tests::kube::fleet::{Fleet, command_line, eventually, eventually_says, items, mesoraft, tasks, text};
use cluster_tests::kube::is_ready;
use cluster_tests::kube::stage::{restarts, uids};

use serde_json::{Value, json};

use crate::kubernetes_nodes::deployment;

const MACHINES: usize = 5;
const PODS_EACH: usize = 50;
const ROUNDS: usize = 10;
/// Status ports of the process that kube-scheduler asks, and of a second one.
const FIRST: u16 = 5255;
const SECOND: u16 = 6255;
const FORWARDED: u16 = 6080;
const VICTIMS: [&str; 5] = [
    "mesoraft agent ",
    "mesoraft kubernetes node",
    "kube-proxy",
    "kubelet",
    "containerd --config",
];

#[test]
#[ignore = "needs root, Go and containerd"]
fn pods_and_open_sessions_outlive_masters_frameworks_agents_and_kubelets() -> Result<()> {
    let fleet = Fleet::watched(MACHINES)?;
    let mut second = fleet.second_framework(&[format!("--status_port={SECOND}")])?;
    // These are placed through a standby.
    while leading()? != SECOND {
        fleet.kill("kubernetes")?;
    }
    let mut rolling = deployment("rolling", PODS_EACH, "24Mi");
    fleet.api.apply(&deployment("steady", PODS_EACH, "24Mi"))?;
    fleet.api.apply(&rolling)?;
    let (steady, old) = (
        ready_with_one_shim(&fleet, "steady")?,
        fleet.ready("rolling", PODS_EACH)?,
    );
    let (pod, spared) = (
        text(&steady[0]["metadata"]["name"]),
        text(&steady[0]["spec"]["nodeName"]),
    );
    let mut shell = fleet.spawn("exec", &fleet.api.kubectl_command(&["exec", "-i", pod, "--", "cat"])?)?;
    let _forward = fleet.spawn(
        "forward",
        &fleet
            .api
            .kubectl_command(&["port-forward", pod, &format!("{FORWARDED}:8080")])?,
    )?;

    rolling["spec"]["template"]["metadata"]["labels"]["version"] = json!("2");
    rolling["spec"]["strategy"] = json!({"rollingUpdate": {"maxSurge": 5, "maxUnavailable": 5}});
    fleet.api.apply(&rolling)?;
    for round in 0..ROUNDS {
        eventually("the update goes on", || {
            let pods = fleet.api.pods("rolling")?;
            ensure!(
                uids(&pods).difference(&uids(&old)).count() > 4 * round,
                "{}",
                examine_unready(&fleet, &pods)?
            );
            Ok(())
        })?;
        match leading()? {
            SECOND => second.kill9().and_then(|()| second.start())?,
            _ => fleet.kill("kubernetes")?,
        }
        fleet.kill_leader()?;
        // Sessions pass through kubelet and runtime.
        let machine = format!("agent-{}", round % MACHINES + 1);
        for victim in &VICTIMS[..if machine == spared { 3 } else { 4 + round / MACHINES }] {
            fleet.kill_on(&machine, victim)?;
        }
        eventually("another framework gets its task done", || {
            mesoraft("run --resources=cpus:0.5;mem:500 --command=true")
        })?;
        writeln!(shell.stdin()?, "round {round}")?;
        eventually_says(&format!("round {round}"), || Ok(shell.log_text()))?;
        eventually_says(pod, || Ok(http::get(FORWARDED, "/hostname", PATIENCE)?.text()))?;
    }

    eventually("the update finishes", || {
        let pods = fleet.api.pods("rolling")?;
        ensure!(
            pods.iter().all(is_ready) && uids(&pods).is_disjoint(&uids(&old)),
            "{}",
            examine_unready(&fleet, &pods)?
        );
        Ok(())
    })?;
    let (after, new) = (fleet.ready("steady", PODS_EACH)?, fleet.ready("rolling", PODS_EACH)?);
    ensure!(uids(&after) == uids(&steady), "untouched pods were replaced");
    for pod in &after {
        let (name, node) = (&pod["metadata"]["name"], &pod["spec"]["nodeName"]);
        ensure!(restarts(pod) == 0, "{name} was restarted on {node}");
    }
    ensure!(uids(&new).is_disjoint(&uids(&old)));
    eventually("there is one task for each pod and node", || {
        let count = tasks()?.len();
        ensure!(count == 2 * PODS_EACH + MACHINES, "there are {count}");
        Ok(())
    })?;
    fleet.passed()
}

/// Waits for the app's pods, and replaces those that no restart of containerd would spare, with or without Mesos.
///
/// A container joins the shim of its pod if it can connect within 100 ms. Otherwise a second shim takes over the socket, and the next
/// containerd finds no sandbox there. Source: containerd 1.6, `CanConnect` in `runtime/v2/shim` and `Start` in `runtime/v2/runc/manager`.
fn ready_with_one_shim(fleet: &Fleet, app: &str) -> Result<Vec<Value>> {
    eventually("each pod has one shim", || {
        let pods = fleet.ready(app, PODS_EACH)?;
        let mut arguments = BTreeSet::new();
        for number in 1..=MACHINES {
            let shims = fleet.processes_on(&format!("agent-{number}"), "containerd-shim")?;
            arguments.extend(shims.into_iter().flat_map(command_line));
        }
        let has_second_shim = |pod: &&Value| {
            let container = text(&pod["status"]["containerStatuses"][0]["containerID"]);
            arguments.contains(container.trim_start_matches("containerd://"))
        };
        if let Some(pod) = pods.iter().find(has_second_shim) {
            let name = text(&pod["metadata"]["name"]);
            fleet.kubectl(&format!("delete pod {name}"))?;
            bail!("{name} had two");
        }
        Ok(pods)
    })
}

/// Describes the pods that hold up the update, and deletes those that containerd will never start, as an operator would.
///
/// After a restart, containerd can keep the name of a container reserved, and then rejects each of the kubelet's attempts (its issue
/// 10515). That happens with or without Mesos. Any other pod that stays stuck fails the test.
fn examine_unready(fleet: &Fleet, pods: &[Value]) -> Result<String> {
    let events = fleet
        .api
        .get("/api/v1/namespaces/default/events?fieldSelector=type%3DWarning")?;
    let mut descriptions = Vec::new();
    for pod in pods.iter().filter(|pod| !is_ready(pod)) {
        let description = describe(pod, items(&events["items"]));
        let is_rejected = ["container", "sandbox"]
            .iter()
            .any(|kind| description.contains(&format!("failed to reserve {kind} name")));
        if is_rejected && pod["metadata"]["deletionTimestamp"].is_null() {
            println!("deleting a pod: {description}");
            fleet.kubectl(&format!("delete pod --wait=false {}", text(&pod["metadata"]["name"])))?;
        }
        descriptions.push(description);
    }
    Ok(descriptions.join("\n"))
}

/// Why a pod is not ready or not gone, in a few lines.
fn describe(pod: &Value, warnings: &[Value]) -> String {
    let (metadata, status) = (&pod["metadata"], &pod["status"]);
    let name = text(&metadata["name"]);
    let events = warnings.iter().filter(|it| it["involvedObject"]["name"] == name);
    let events: Vec<_> = events.map(|it| text(&it["message"])).collect();
    format!(
        "{name} on {} is {}, deleted at {}: {}\n{}",
        pod["spec"]["nodeName"],
        status["phase"],
        metadata["deletionTimestamp"],
        status["containerStatuses"][0]["state"],
        events[events.len().saturating_sub(5)..].join("\n")
    )
}

/// The status port of the process that leads and is subscribed.
fn leading() -> Result<u16> {
    let leads = |port: &u16| http::get(*port, "/health", PATIENCE).is_ok_and(|answer| answer.text() == "leading\n");
    eventually("a process leads", || {
        [FIRST, SECOND].into_iter().find(leads).context("none does")
    })
}
