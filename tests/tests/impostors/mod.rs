//! Nobody is obeyed in the name of another: not of a master, an agent, a driver, an executor, or a user at a browser.

mod cross_origin;
mod executors;
mod forgery;
mod messages;
mod open_ports;

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::Result;
use cluster_tests::cluster::{Builder, Cluster};
use cluster_tests::http;
use cluster_tests::subscriber::{Subscriber, framework_info};
use serde_json::{Value, json};

const CREDENTIAL: &str = "ops secret";
const AUTHORIZATION: &str = "Basic b3BzOnNlY3JldA==";

/// The id of the task that [`launch`] starts.
const TASK: &str = "victim";

/// Starts a cluster with one agent in which everybody authenticates, as docs/install.md sets it up but for TLS.
fn secured(builder: Builder) -> Result<Cluster> {
    let mut cluster = builder.agents(1).lay_out()?;
    let credential = credential_file(&cluster);
    std::fs::write(&credential, CREDENTIAL)?;
    std::fs::set_permissions(&credential, Permissions::from_mode(0o600))?;
    let credential = credential.display().to_string();
    for node in cluster.masters.iter_mut().chain(&mut cluster.agents) {
        node.set_flag("audit_log", &audit_file(node.log()).display().to_string());
        node.set_flag("authenticate_http_readonly", "true");
        node.set_flag("authenticate_http_readwrite", "true");
    }
    for master in &mut cluster.masters {
        master.set_flag("credentials", &credential);
        for flag in [
            "authenticate_agents",
            "authenticate_frameworks",
            "authenticate_http_frameworks",
        ] {
            master.set_flag(flag, "true");
        }
        master.start()?;
    }
    let agent = &mut cluster.agents[0];
    agent.set_flag("credential", &credential);
    agent.set_flag("http_credentials", &credential);
    agent.set_flag("authenticate_http_executors", "true");
    agent.start()?;
    http::authorize(Some(AUTHORIZATION));
    cluster.wait_for_agents(1)?;
    Ok(cluster)
}

fn credential_file(cluster: &Cluster) -> PathBuf {
    cluster.folder().join("credential")
}

/// The audit log of the process with this log.
fn audit_file(log: &Path) -> PathBuf {
    log.with_extension("audit")
}

/// Its entries that are complete.
fn audited(log: &Path) -> Result<Vec<Value>> {
    let text = std::fs::read_to_string(audit_file(log))?;
    let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    Ok(lines.map(serde_json::from_str).collect::<Result<_, _>>()?)
}

/// Subscribes a framework and launches [`TASK`] with this value of `command` or `executor`.
fn launch(cluster: &mut Cluster, field: &str, value: Value) -> Result<Subscriber> {
    let subscriber = Subscriber::open_with_leader(cluster, &framework_info("owner"))?;
    let (_, offer) = subscriber.wait_for_offer(0)?;
    let scalar = |name, value| json!({"name": name, "type": "SCALAR", "scalar": {"value": value}});
    let mut task = json!({
        "name": TASK, "task_id": {"value": TASK}, "agent_id": offer["agent_id"],
        "resources": [scalar("cpus", 0.1), scalar("mem", 64.0)],
    });
    task[field] = value;
    subscriber.launch(&offer, &json!([task]))?;
    Ok(subscriber)
}
