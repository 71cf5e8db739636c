//! What every task gets, with or without containerd: fetched files, process settings, limits and disk space.

mod descriptors;
mod disk;
mod fetcher;
mod limits;
mod output;
mod pods;
mod process;

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::containers::{Stage, resources, shell_task};
use cluster_tests::http;
use cluster_tests::wait::wait_until;
use nix::sched::{CloneFlags, unshare};
use serde_json::{Value, json};

fn stage(flags: &[&str]) -> Result<Stage> {
    let builder = Cluster::builder().masters(1).agents(1);
    Stage::new(
        flags
            .iter()
            .fold(builder, |builder, flag| builder.agent_flag(flag))
            .start()?,
    )
}

fn sh(directory: &Path, script: &str) -> Result<()> {
    let status = Command::new("sh")
        .args(["-ec", script])
        .current_dir(directory)
        .status()?;
    ensure!(status.success(), "{script}: {status}");
    Ok(())
}

/// Gives this thread, and the processes that it starts, mounts of their own.
fn enter_mount_namespace() -> Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    sh(Path::new("/"), "mount --make-rprivate /")
}

fn agent_json(stage: &Stage, path: &str) -> Result<Value> {
    http::get(stage.cluster.agent_port(0), path, PATIENCE)?.json()
}

fn ensure_fails(stage: &mut Stage, task: &str, text: &str) -> Result<Value> {
    let status = stage.until(task, "TASK_FAILED")?;
    ensure!(
        status["message"].as_str().is_some_and(|it| it.contains(text)),
        "{status}"
    );
    Ok(status)
}

fn sized(id: &str, command: &str, amounts: &[(&str, f64)]) -> Value {
    let mut task = shell_task(id, command);
    task["resources"] = resources(amounts).into();
    task
}
