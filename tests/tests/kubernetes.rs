//! Kubernetes on Mesos agents: a stock control plane, our framework, and masters that die under it.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::http;
use cluster_tests::journal::wait_for_starts;
use cluster_tests::kube::is_ready;
use cluster_tests::kube::stage::{Stage, condition, maker, pod, restarts, uids};
use cluster_tests::node::Node;
use cluster_tests::processes::{self, signal};
use cluster_tests::wait::{wait_for_slowly, wait_until};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

/// A pod that writes to its log, with a ConfigMap where no host has a directory.
fn talker(stage: &Stage) -> Value {
    let mut container = stage.container("main", "echo one; echo two; echo three; exec sleep 100000");
    container["env"] = json!([container["env"][0], {"name": "WHO", "value": "me"}]);
    container["volumeMounts"] = json!([
        {"name": "words", "mountPath": "/etc/talker"}, {"name": "token", "mountPath": "/run/secrets/talker"},
    ]);
    let token = json!({"name": "token", "projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}});
    let words = json!({"name": "words", "configMap": {"name": "words"}});
    let mut pod = pod("talker", "Always", &container);
    pod["spec"]["serviceAccountName"] = json!("default");
    pod["spec"]["volumes"] = json!([words, token]);
    let words =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "words"}, "data": {"greeting": "hello"}});
    json!({"apiVersion": "v1", "kind": "List", "items": [words, pod]})
}

/// A slow API server may carry out a binding after the framework has given it up, and so has launched nothing.
fn a_pod_that_is_bound_late_runs(stage: &Stage, neighbour: &Value) -> Result<()> {
    let mut late = pod("late", "Always", &stage.container("main", "exec sleep 100000"));
    // Or the framework would bind it first.
    late["spec"]["schedulerName"] = json!("nobody");
    stage.control_plane.create_pod(&late)?;
    let agent = &neighbour["metadata"]["annotations"]["mesoraft/agent"];
    let binding = json!({
        "apiVersion": "v1",
        "kind": "Binding",
        "metadata": {"name": "late", "annotations": {"mesoraft/attempt": "1", "mesoraft/agent": agent}},
        "target": {"kind": "Node", "name": neighbour["spec"]["nodeName"]},
    });
    stage
        .control_plane
        .kubectl_with(&["create", "-f", "-"], &binding.to_string())?;
    stage.check_processes(&stage.control_plane.wait_for_ready("late", 1)?)?;
    stage.control_plane.kubectl(&["delete", "pod/late"]).map(drop)
}

#[test]
#[ignore = "needs root and Go"]
fn pods_notice_nothing_of_dying_masters_and_frameworks() -> Result<()> {
    let mut stage = Stage::set(Cluster::builder().agents(3))?;
    stage.control_plane.apply(&stage.deployment("web", 6, "1"))?;
    let first = stage.control_plane.wait_for_ready("web", 6)?;
    stage.check_processes(&first)?;
    let mut per_node: BTreeMap<String, usize> = BTreeMap::new();
    for pod in &first {
        *per_node.entry(pod["spec"]["nodeName"].to_string()).or_default() += 1;
    }
    ensure!(per_node.len() == 3, "not spread: {per_node:?}");
    a_pod_that_is_bound_late_runs(&stage, &first[0])?;

    stage.control_plane.apply(&talker(&stage))?;
    stage.control_plane.wait_for_ready("talker", 1)?;
    let logs = |arguments: &[&str]| {
        stage
            .control_plane
            .kubectl(&[&["logs", "pod/talker"], arguments].concat())
    };
    wait_until(
        "its log is complete",
        PATIENCE,
        || Ok(logs(&[])? == "one\ntwo\nthree\n"),
    )?;
    ensure!(logs(&["--tail=1"])? == "three\n", "not the last line");
    let exec = |script: &str| {
        let arguments = ["exec", "pod/talker", "--", "/bin/sh", "-c", script];
        stage.control_plane.kubectl(&arguments)
    };
    ensure!(
        exec("echo $WHO; cat /etc/talker/greeting")? == "me\nhello",
        "exec says something else"
    );
    let token = exec("cat /run/secrets/talker/token")?;
    ensure!(token.split('.').count() == 3, "no token: {token:?}");
    let failed = exec("exit 3");
    ensure!(
        failed.is_err_and(|error| error.to_string().contains("exit code 3")),
        "no exit code"
    );

    // Masters die while it grows.
    for replicas in [9, 12, 15] {
        stage
            .control_plane
            .kubectl(&["scale", "deployment/web", &format!("--replicas={replicas}")])?;
        stage.kill_leader()?;
        let pods = stage.control_plane.wait_for_ready("web", replicas)?;
        ensure!(uids(&first).is_subset(&uids(&pods)), "pods were replaced");
        stage.check_processes(&pods)?;
    }
    // The framework dies and comes back as itself.
    let before = stage.control_plane.pods("web")?;
    stage.framework.kill9()?;
    stage
        .control_plane
        .kubectl(&["scale", "deployment/web", "--replicas=16"])?;
    stage.framework.start()?;
    let pods = stage.control_plane.wait_for_ready("web", 16)?;
    ensure!(uids(&before).is_subset(&uids(&pods)), "pods were replaced");
    stage.check_processes(&pods)?;

    // A rolling update under a dying master: in the end only the new version runs, each pod once.
    stage.control_plane.apply(&stage.deployment("web", 4, "2"))?;
    stage.kill_leader()?;
    wait_for_slowly("only the new version runs", 3 * PATIENCE, || {
        let pods = stage.control_plane.pods("web")?;
        let is_new = |pod: &Value| pod["metadata"]["labels"]["version"] == "2" && is_ready(pod);
        Ok((pods.len() == 4 && pods.iter().all(is_new)).then_some(()))
    })?;
    stage.check_processes(&stage.control_plane.pods("web")?)?;
    wait_until("nothing of the old version runs", PATIENCE, || Ok(stage.live()?.1 == 5))?;

    stage
        .control_plane
        .kubectl(&["delete", "deployment/web", "--wait=false"])?;
    wait_until(
        "every pod is gone, and its process, but for the other one",
        PATIENCE,
        || Ok(stage.control_plane.pods("web")?.is_empty() && stage.live()?.1 == 1),
    )?;
    stage.cluster.passed()
}

/// Waits until the only pod of an app is as it should be.
fn wait_for_pod(stage: &Stage, app: &str, what: &str, is_so: impl Fn(&Value) -> bool) -> Result<()> {
    wait_for_slowly(&format!("{app}: {what}"), 2 * PATIENCE, || {
        let pods = stage.control_plane.pods(app)?;
        let [pod] = &pods[..] else { return Ok(None) };
        ensure!(is_so(pod), "{}", pod["status"]);
        Ok(Some(()))
    })
}

#[test]
#[ignore = "needs root and Go"]
fn controllers_and_failures_meet_what_they_know() -> Result<()> {
    let mut stage = Stage::set(Cluster::builder().agents(3))?;
    let stays = stage.container("main", "exec sleep 100000");
    let control_plane = &stage.control_plane;

    // What cannot run says why.
    let mut refused = pod("refused", "Always", &stays);
    refused["spec"]["initContainers"] = json!([{"name": "first", "image": "host", "command": ["true"]}]);
    control_plane.apply(&refused)?;
    let mut big = pod("big", "Always", &stays);
    big["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "100"}});
    control_plane.apply(&big)?;
    // What fails is started again, what is done stays so.
    control_plane.apply(&pod("fails", "Always", &stage.container("main", "exit 7")))?;
    control_plane.apply(&pod("done", "Never", &stage.container("main", "exit 0")))?;
    control_plane.apply(&pod("gives-up", "Never", &stage.container("main", "exit 5")))?;
    // Stock controllers of every kind.
    let mut job = maker(
        "batch/v1",
        "Job",
        "job",
        &stage.container("main", "exit 0"),
        &json!({"completions": 2}),
    );
    job["spec"]["template"]["spec"]["restartPolicy"] = json!("Never");
    job["spec"]
        .as_object_mut()
        .context("a job without spec")?
        .remove("selector");
    control_plane.apply(&job)?;
    control_plane.apply(&maker("apps/v1", "DaemonSet", "each", &stays, &json!({})))?;
    let replicas = json!({"replicas": 2, "serviceName": "state"});
    control_plane.apply(&maker("apps/v1", "StatefulSet", "state", &stays, &replicas))?;

    let says = |pod: &Value, text: &str| {
        let message = condition(pod, "PodScheduled")["message"].as_str().map(str::to_owned);
        message.is_some_and(|message| message.contains(text))
    };
    wait_for_pod(&stage, "refused", "it says why", |pod| {
        says(pod, "init containers are not supported")
    })?;
    wait_for_pod(&stage, "big", "it says why", |pod| {
        says(pod, "3 without enough cpus (100")
    })?;
    wait_for_pod(&stage, "done", "it has succeeded", |pod| {
        pod["status"]["phase"] == "Succeeded"
    })?;
    wait_for_pod(&stage, "fails", "it was started again", |pod| {
        let status = &pod["status"]["containerStatuses"][0];
        status["restartCount"].as_u64() >= Some(1) && status["lastState"]["terminated"]["exitCode"] == 7
    })?;
    control_plane.kubectl(&["wait", "--for=condition=complete", "--timeout=120s", "job/job"])?;
    let each = control_plane.wait_for_ready("each", 3)?;
    let nodes: BTreeSet<String> = each.iter().map(|pod| pod["spec"]["nodeName"].to_string()).collect();
    ensure!(nodes.len() == 3, "not one on each node: {nodes:?}");
    let state = control_plane.wait_for_ready("state", 2)?;
    let mut names: Vec<&str> = state
        .iter()
        .filter_map(|pod| pod["metadata"]["name"].as_str())
        .collect();
    names.sort_unstable();
    ensure!(names == ["state-0", "state-1"], "{names:?}");

    wait_for_pod(&stage, "gives-up", "it has failed for good", |pod| {
        pod["status"]["phase"] == "Failed" && restarts(pod) == 0
    })?;

    lose_an_executor(&stage)?;
    lose_the_api_server(&mut stage)?;
    let standby = take_over(&mut stage)?;
    remove_framework(&mut stage, standby)?;
    stage.cluster.passed()
}

/// Whoever looks after a container dies: nothing of the pod is left, and it is started again.
fn lose_an_executor(stage: &Stage) -> Result<()> {
    let child = "sleep 100000 & exec sleep 100000";
    stage
        .control_plane
        .apply(&pod("orphaned", "Always", &stage.container("main", child)))?;
    let pods = stage.control_plane.wait_for_ready("orphaned", 1)?;
    let uid = pods[0]["metadata"]["uid"].as_str().context("a pod without uid")?;
    let process = wait_for_starts(&stage.pids, &format!("{uid}.main"))?[0];
    wait_until("its shell has started both processes", PATIENCE, || {
        Ok(std::fs::read_to_string(format!("/proc/{}/comm", process.pid))? == "sleep\n")
    })?;
    let all = processes::descendants(process.pid);
    ensure!(all.len() == 2, "{all:?} run instead of two");
    signal(processes::parent(process.pid).context("no parent")?, Signal::SIGKILL)?;
    wait_until("nothing of it is left", PATIENCE, || {
        Ok(!all.iter().any(|pid| processes::is_alive(*pid)))
    })?;
    wait_for_pod(stage, "orphaned", "it was started again", |pod| {
        restarts(pod) == 1 && is_ready(pod)
    })
}

/// The API server is away while a container ends and a leader dies: nothing is lost of it.
fn lose_the_api_server(stage: &mut Stage) -> Result<()> {
    let before = stage.control_plane.wait_for_ready("state", 2)?;
    let uid = before[0]["metadata"]["uid"].as_str().context("a pod without uid")?;
    let victim = wait_for_starts(&stage.pids, &format!("{uid}.main"))?;
    stage.control_plane.api_server.kill9()?;
    signal(victim[0].pid, Signal::SIGKILL)?;
    stage.kill_leader()?;
    stage.cluster.wait_for_leader()?;
    stage.control_plane.restart_api_server()?;
    wait_for_slowly(
        "the container that ended was started again, the other not",
        2 * PATIENCE,
        || {
            let pods = stage.control_plane.pods("state")?;
            let ours = pods
                .iter()
                .find(|pod| pod["metadata"]["uid"] == uid)
                .context("the pod was replaced")?;
            ensure!(uids(&pods) == uids(&before), "pods were replaced");
            let sum: u64 = pods.iter().map(restarts).sum();
            Ok((restarts(ours) == 1 && sum == 1 && pods.iter().all(is_ready)).then_some(()))
        },
    )?;
    Ok(())
}

/// A second process waits, and takes over.
fn take_over(stage: &mut Stage) -> Result<Node> {
    let mut standby = stage.framework("standby")?;
    standby.start()?;
    wait_until("the second process waits", PATIENCE, || {
        Ok(standby.log_text().contains("waiting"))
    })?;
    stage.framework.kill9()?;
    stage
        .control_plane
        .kubectl(&["scale", "statefulset/state", "--replicas=3"])?;
    stage.control_plane.wait_for_ready("state", 3)?;
    Ok(standby)
}

/// Whoever removes the framework at the master ends it for good, and hears what to do.
fn remove_framework(stage: &mut Stage, mut standby: Node) -> Result<()> {
    let frameworks = http::get(stage.cluster.leader_port()?, "/master/frameworks", http::TIMEOUT)?.json()?;
    let id = frameworks["frameworks"][0]["id"]
        .as_str()
        .context("no framework")?
        .to_owned();
    let path = "/master/teardown";
    let form = [("Content-Type", "application/x-www-form-urlencoded")];
    let body = format!("frameworkId={id}");
    let torn_down = http::request(
        stage.cluster.leader_port()?,
        "POST",
        path,
        &form,
        body.as_bytes(),
        http::TIMEOUT,
    )?;
    ensure!(torn_down.status == 200, "teardown: {}", torn_down.text());
    let ended = standby.wait_for_exit(PATIENCE)?;
    ensure!(
        !ended.success() && standby.log_text().contains("delete the ConfigMap"),
        "it ended with {ended}"
    );
    Ok(())
}
