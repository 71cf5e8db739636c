//! A master and an agent that demand a proof of everybody, with a framework, a task, an executor and an operation to look at.
//! Each of them has a user of its own, so that a check of the wrong one shows.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use base64::prelude::{BASE64_STANDARD, Engine};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::http;
use cluster_tests::subscriber::{Subscriber, framework_info};
use cluster_tests::wait::wait_until;
use serde_json::{Value, json};

use crate::authorization::row::typed;
use crate::authorization::rules::Side;

/// May do everything.
pub(crate) const ADMIN: &str = "admin";
/// Of every principal; also in the commands and environments of tasks.
pub(crate) const SECRET: &str = "hV7cQ2mXw9Lz";
pub(crate) const ROLE: &str = "shop";
pub(crate) const FRAMEWORK_USER: &str = "framework-user";
pub(crate) const TASK_USER: &str = "task-user";
pub(crate) const EXECUTOR_USER: &str = "executor-user";
pub(crate) const SESSION_USER: &str = "session-user";

pub(crate) struct Stage {
    /// Its second agent is not started.
    pub(crate) cluster: Cluster,
    pub(crate) framework_id: String,
    pub(crate) agent_id: String,
    /// That of `the-task`.
    pub(crate) container_id: Value,
}

impl Stage {
    pub(crate) fn start() -> Result<Stage> {
        act_as(Some(ADMIN));
        let cluster = start_cluster()?;
        let framework = Subscriber::open(cluster.port(0), &framework("the-framework"))?;
        let (_, offer) = framework.wait_for_offer(0)?;
        let mut waiting = task("waiting", &offer, TASK_USER);
        waiting["command"] = Value::Null;
        waiting["executor"] = json!({"executor_id": {"value": "the-executor"}, "name": "name-of-executor",
            "command": command(EXECUTOR_USER), "resources": waiting["resources"]});
        let mut reserve = typed("RESERVE", json!({"resources": [reserved("mem", 1, ADMIN)]}));
        reserve["id"] = json!({"value": "the-operation"});
        let launch = typed(
            "LAUNCH",
            json!({"task_infos": [waiting, task("the-task", &offer, TASK_USER)]}),
        );
        accept(&framework, &offer, &[reserve, launch])?;
        let (_, running) = framework.follow("the-task", "TASK_RUNNING", 0)?;
        // The framework disconnects here, and holds no offers from now on.
        Ok(Stage {
            cluster,
            framework_id: id_text(&framework.framework_id()?)?,
            agent_id: id_text(&offer["agent_id"])?,
            container_id: running["container_status"]["container_id"].clone(),
        })
    }

    pub(crate) fn port(&self, side: Side) -> u16 {
        match side {
            Side::Master => self.cluster.port(0),
            Side::Agent => self.cluster.agent_port(0),
        }
    }

    pub(crate) fn sandbox(&self, executor: &str) -> String {
        format!("/frameworks/{}/executors/{executor}/runs/latest", self.framework_id)
    }

    pub(crate) fn audit(&self, side: Side) -> Result<Vec<Value>> {
        audit_lines(&audit_file(self.cluster.folder(), side))
    }

    pub(crate) fn wait_for_audit(&self, side: Side, after: usize, principal: &str, allowed: bool) -> Result<()> {
        let is_wanted = |line: &Value| line["principal"] == principal && line["allowed"] == allowed;
        wait_until(&format!("the audit log names {principal}"), PATIENCE, || {
            Ok(self.audit(side)?[after..].iter().any(is_wanted))
        })
    }
}

fn start_cluster() -> Result<Cluster> {
    let mut cluster = Cluster::builder()
        .masters(1)
        .agents(2)
        .master_flag(&format!("--zk_port={}", local_cluster::ports::free_port()))
        .master_flag("--zk_store")
        .master_flag("--authenticate_agents")
        .master_flag("--authenticate_http_frameworks")
        .master_flag("--allocation_interval=50ms")
        .agent_flag("--switch_user=false")
        .agent_flag("--registration_backoff_factor=50ms")
        .agent_flag("--executor_registration_timeout=1hrs")
        .lay_out()?;
    let folder = cluster.folder().to_owned();
    let principals = Side::Master
        .principals()
        .chain(Side::Agent.principals())
        .chain([ADMIN.to_owned()]);
    let all = credentials(&folder, "all", principals)?;
    let (master, agent) = (&mut cluster.masters[0], &mut cluster.agents[0]);
    master.add_argument(&format!("--credentials={all}"));
    master.add_argument(&format!("--external_log_file={}", master.log().display()));
    agent.add_argument(&format!("--http_credentials={all}"));
    agent.add_argument(&format!("--credential={}", credentials(&folder, ADMIN, [ADMIN])?));
    for (side, node, scheme) in [(Side::Master, master, ""), (Side::Agent, agent, "file://")] {
        let acls = folder.join(format!("{side:?}.json"));
        fs::write(&acls, side.acls().to_string())?;
        node.add_argument(&format!("--acls={scheme}{}", acls.display()));
        node.add_argument(&format!("--audit_log={}", audit_file(&folder, side).display()));
        node.add_argument("--authenticate_http_readonly");
        node.add_argument("--authenticate_http_readwrite");
        node.start()?;
    }
    cluster.wait_for_agents(1)?;
    Ok(cluster)
}

/// Writes a file of credentials and returns its path.
pub(crate) fn credentials(
    folder: &Path,
    name: &str,
    principals: impl IntoIterator<Item: AsRef<str>>,
) -> Result<String> {
    let path = folder.join(format!("{name}.credentials"));
    let lines = principals.into_iter().map(|it| format!("{} {SECRET}\n", it.as_ref()));
    fs::write(&path, lines.collect::<String>())?;
    Ok(path.display().to_string())
}

fn audit_file(folder: &Path, side: Side) -> PathBuf {
    folder.join(format!("{side:?}.audit"))
}

/// The lines that are complete by now.
pub(crate) fn audit_lines(path: &Path) -> Result<Vec<Value>> {
    let text = fs::read_to_string(path)?;
    let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    Ok(lines.map(serde_json::from_str).collect::<Result<_, _>>()?)
}

pub(crate) fn act_as(principal: Option<&str>) {
    let header = principal.map(|name| format!("Basic {}", BASE64_STANDARD.encode(format!("{name}:{SECRET}"))));
    http::authorize(header.as_deref());
}

pub(crate) fn id_text(id: &Value) -> Result<String> {
    Ok(id["value"].as_str().context("no id")?.to_owned())
}

pub(crate) fn framework(name: &str) -> Value {
    let mut info = framework_info(name);
    info["user"] = json!(FRAMEWORK_USER);
    info["roles"] = json!([ROLE]);
    info
}

pub(crate) fn command(user: &str) -> Value {
    let environment = json!({"variables": [{"name": "TOKEN", "value": SECRET}]});
    json!({"value": format!("sleep 3600 # {SECRET}"), "user": user, "environment": environment})
}

pub(crate) fn task(id: &str, offer: &Value, user: &str) -> Value {
    json!({"name": format!("name-of-{id}"), "task_id": {"value": id}, "agent_id": offer["agent_id"], "command": command(user),
        "resources": [scalar("cpus", 0.1), scalar("mem", 32), scalar("disk", 1)]})
}

pub(crate) fn scalar(name: &str, amount: impl Into<f64>) -> Value {
    json!({"name": name, "type": "SCALAR", "scalar": {"value": amount.into()}})
}

pub(crate) fn reserved(name: &str, amount: u32, principal: &str) -> Value {
    let mut resource = scalar(name, amount);
    let labels = json!({"labels": [{"key": "token", "value": SECRET}]});
    resource["reservations"] = json!([{"type": "DYNAMIC", "role": ROLE, "principal": principal, "labels": labels}]);
    resource
}

pub(crate) fn accept(framework: &Subscriber, offer: &Value, operations: &[Value]) -> Result<()> {
    framework.accepted(typed(
        "ACCEPT",
        json!({"offer_ids": [offer["id"]], "operations": operations}),
    ))
}
