//! The commands with which operators look into a cluster, typed as a person or a script would.

mod api;
mod bundle;
mod cluster;
mod files;
mod private;
mod run;
mod tasks;
mod text;

use std::process::{Command, Output};

use anyhow::{Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::node::Node;
use cluster_tests::wait::wait_for_slowly;
use serde_json::Value;

/// A shell in the cluster's folder, with `mesoraft` in its path and the masters in its environment.
fn shell(cluster: &Cluster, line: &str) -> Result<Command> {
    let path = format!("{}:/usr/bin:/bin", binary()?.with_file_name("").display());
    let mut command = Command::new("sh");
    command.args(["-ec", line]).current_dir(cluster.folder()).env_clear();
    command
        .env("PATH", path)
        .env("HOME", cluster.folder())
        .env("MESOS_MASTER", cluster.addresses());
    Ok(command)
}

/// Standard output and error of a line that must end with `code`.
fn ends_with(code: i32, cluster: &Cluster, line: &str) -> Result<(String, String)> {
    let Output { status, stdout, stderr } = shell(cluster, line)?.output()?;
    let (said, errors) = (String::from_utf8(stdout)?, String::from_utf8(stderr)?);
    ensure!(status.code() == Some(code), "{line}: {status}\n{said}{errors}");
    Ok((said, errors))
}

fn said(cluster: &Cluster, line: &str) -> Result<String> {
    Ok(ends_with(0, cluster, line)?.0)
}

fn json(cluster: &Cluster, line: &str) -> Result<Value> {
    Ok(serde_json::from_str(&said(cluster, &format!("{line} -o json"))?)?)
}

fn eventually(cluster: &Cluster, line: &str) -> Result<String> {
    wait_for_slowly(line, PATIENCE, || said(cluster, line).map(Some))
}

fn refused(code: i32, cluster: &Cluster, line: &str, reason: &str) -> Result<()> {
    has(&ends_with(code, cluster, line)?.1, &[reason])
}

fn has(text: &str, parts: &[&str]) -> Result<()> {
    for part in parts {
        ensure!(text.contains(part), "{part:?} is not in:\n{text}");
    }
    Ok(())
}

/// Runs `command` as the tasks of a framework, and waits until they run.
fn launch(cluster: &Cluster, name: &str, instances: usize, command: &str) -> Result<Node> {
    let arguments = vec![
        "run".to_owned(),
        format!("--master={}", cluster.addresses()),
        format!("--name={name}"),
        format!("--instances={instances}"),
        format!("--command={command}"),
    ];
    let mut run = Node::new(name, binary()?, arguments, cluster.folder().join(format!("{name}.log")));
    run.start()?;
    wait_for_slowly("the tasks run", PATIENCE, || {
        let running = json(
            cluster,
            &format!("mesoraft tasks list --state=running --framework='{name}'"),
        )?;
        Ok((running["total"] == instances).then_some(()))
    })?;
    Ok(run)
}
