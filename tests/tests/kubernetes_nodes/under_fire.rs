//! 100 pods on 5 nodes, half of them in a rolling update, while everything around them is killed.

use std::io::Write;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::PATIENCE;
use cluster_tests::http;
use cluster_tests::kube::fleet::{Fleet, eventually, eventually_says, mesoraft, tasks, text};
use cluster_tests::kube::stage::{restarts, uids};

use serde_json::json;

use crate::deployment;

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
    let (steady, old) = (fleet.ready("steady", PODS_EACH)?, fleet.ready("rolling", PODS_EACH)?);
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
            ensure!(uids(&fleet.api.pods("rolling")?).difference(&uids(&old)).count() > 4 * round);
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

    fleet.kubectl("rollout status deployment/rolling --timeout=7m")?;
    let (after, new) = (fleet.ready("steady", PODS_EACH)?, fleet.ready("rolling", PODS_EACH)?);
    ensure!(
        uids(&after) == uids(&steady) && after.iter().all(|pod| restarts(pod) == 0),
        "untouched pods have noticed"
    );
    ensure!(uids(&new).is_disjoint(&uids(&old)));
    eventually("there is one task for each pod and node", || {
        let count = tasks()?.len();
        ensure!(count == 2 * PODS_EACH + MACHINES, "there are {count}");
        Ok(())
    })?;
    fleet.passed()
}

/// The status port of the process that leads and is subscribed.
fn leading() -> Result<u16> {
    let leads = |port: &u16| http::get(*port, "/health", PATIENCE).is_ok_and(|answer| answer.text() == "leading\n");
    eventually("a process leads", || {
        [FIRST, SECOND].into_iter().find(leads).context("none does")
    })
}
