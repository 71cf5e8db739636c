//! Restarts of the agent and of containerd, and crashes of supervisors.

use std::fs;
use std::time::{Duration, Instant};

use cluster_tests::processes::{descendants, is_alive, parent, signal};
use nix::sys::signal::Signal;

use super::*;

#[test]
#[ignore = "needs root and containerd"]
fn containers_and_exit_statuses_survive_the_agent_and_containerd() -> Result<()> {
    let mut host = Host::enter()?;
    let (mut stage, image) = (Stage::on(&host, &[])?, host.busybox());
    let script = "trap 'echo bye; exit 42' TERM; echo ready; sleep 1000 & wait";
    let mut survivor = docker_task("survivor", &image, script);
    survivor["health_check"] = json!({
        "type": "COMMAND", "command": {"value": "true"}, "delay_seconds": 0, "interval_seconds": 0.5,
        "grace_period_seconds": 0, "consecutive_failures": 1,
    });
    stage.launch(&[
        survivor,
        bridged_task("exits", &host, 31_000, script),
        docker_task("killed", &image, script),
    ])?;
    let pid = pid_of(&stage.until("exits", "TASK_RUNNING")?)?;
    for task in ["survivor", "exits", "killed"] {
        stage.until(task, "TASK_RUNNING")?;
        until_printed(&stage, task, "ready")?;
    }

    host.containerd.kill9()?;
    stage.launch(&[docker_task("late", &image, "true")])?;
    stop(&mut stage, "killed")?;
    expect_failure(
        &mut stage,
        "late",
        "containerd is not available at /run/containerd/containerd.sock",
    )?;
    stage.kill_agent()?;
    signal(pid, Signal::SIGTERM)?;
    until_printed(&stage, "exits", "bye")?;
    host.start_containerd()?;
    stage.start_agent()?;

    let status = stage.until("exits", "TASK_FAILED")?;
    ensure!(status["message"] == "Command exited with status 42", "{status}");
    ensure!(output_of(&mut exec(&stage, &[], "survivor", "echo alive")?)? == "alive\n");
    let status = stop(&mut stage, "survivor")?;
    ensure!(status["message"] == "Command exited with status 42", "{status}");
    passed(host, stage)
}

#[test]
#[ignore = "needs root and containerd"]
fn an_agent_is_impaired_while_containerd_is_down() -> Result<()> {
    let mut host = Host::enter()?;
    let mut stage = Stage::on(&host, &[])?;
    let port = stage.cluster.port(0);
    let until_reported = |expected: bool| {
        wait_until(&format!("the master reports an outage: {expected}"), PATIENCE, || {
            let status = cluster_tests::http::get(port, "/raft/status", PATIENCE)?.text();
            Ok(status.contains("is not offered: containerd is not available") == expected)
        })
    };
    stage.agent_id()?;
    host.containerd.kill9()?;
    until_reported(true)?;
    stage.scheduler.wait_for_type("RESCIND", 0)?;
    host.start_containerd()?;
    until_reported(false)?;
    stage.launch(&[docker_task("next", &host.busybox(), "true")])?;
    stage.until("next", "TASK_FINISHED")?;
    passed(host, stage)
}

/// Whether a subdirectory of `directory` has `file`.
fn any_has(directory: &Path, file: &str) -> bool {
    names_in(directory)
        .iter()
        .any(|name| directory.join(name).join(file).exists())
}

fn kill_supervisors(agent: u32) -> Result<()> {
    let mut children = descendants(agent).into_iter().filter(|pid| parent(*pid) == Some(agent));
    children.try_for_each(|pid| signal(pid, Signal::SIGKILL))
}

#[test]
#[ignore = "needs root and containerd"]
fn nothing_leaks_after_a_crash_at_any_step() -> Result<()> {
    let mut host = Host::enter()?;
    let mut stage = Stage::on(&host, &[])?;
    let agent = stage.cluster.agents[0].pid().context("no agent")?;
    let state = stage.cluster.folder().join("agent-1/meta/runtime");
    let (networks, containers) = (state.join("networks"), state.join("containers"));
    let bundles = Path::new("/run/containerd/io.containerd.runtime.v2.task/k8s.io").to_owned();
    // Each file marks the beginning of a step.
    let steps = [
        (&networks, "chains.json", "supervisor"),
        (&networks, "eth0", "supervisor"),
        (&containers, "cgroup.json", "supervisor"),
        (&containers, "staging", "supervisor"),
        (&bundles, "config.json", "supervisor"),
        (&bundles, "log.json", "supervisor"),
        (&bundles, "init.pid", "supervisor"),
        (&bundles, "log.json", "containerd"),
    ];
    for (port, (directory, file, victim)) in (31_000..).zip(steps) {
        let id = format!("{victim}-{file}");
        stage.launch(&[with_parameters(
            bridged_task(&id, &host, port, "sleep 1000"),
            "volume=/data stop-signal=KILL",
        )])?;
        let began = Instant::now();
        // `wait_until` polls too slowly to catch a step.
        while !any_has(directory, file) {
            ensure!(began.elapsed() < PATIENCE, "{id} did not reach its step");
            std::thread::sleep(Duration::from_millis(1));
        }
        if victim == "supervisor" {
            kill_supervisors(agent)?;
        } else {
            host.containerd.kill9()?;
            host.start_containerd()?;
            stage.kill(&id)?;
        }
        stage.until_status(&id, "over", |status| {
            status["state"] == "TASK_FAILED" || status["state"] == "TASK_KILLED"
        })?;
        wait_until(&format!("{id} is removed"), PATIENCE, || {
            Ok([&networks, &containers, &bundles]
                .iter()
                .all(|directory| names_in(directory).is_empty()))
        })?;
    }

    // A power failure may lose the lease of a container.
    stage.launch(&[docker_task("unknown", &host.busybox(), "sleep 1000")])?;
    let pid = pid_of(&stage.until("unknown", "TASK_RUNNING")?)?;
    stage.cluster.agents[0].pause()?;
    kill_supervisors(agent)?;
    stage.kill_agent()?;
    fs::remove_dir_all(&containers)?;
    stage.start_agent()?;
    wait_until("the container has ended", PATIENCE, || Ok(!is_alive(pid)))?;
    passed(host, stage)
}
