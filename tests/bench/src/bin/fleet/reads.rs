//! The time of each command, page and endpoint that reads the cluster, while many frameworks run labelled tasks.

use std::process::Stdio;
use std::time::Instant;

use anyhow::{Context, Result};
use bench::spread::{median, show};
use bench::table::Table;
use cluster_tests::cluster::binary;
use futures_util::future::try_join_all;
use libprocess::Request;
use serde_json::json;
use tokio::process::Command;

use crate::framework::{Board, Framework, LASTING, SMALL};
use crate::system::System;
use crate::until;
use crate::work::{call, tear_down};

const TASKS_PER_AGENT: usize = 20;
const FRAMEWORKS: usize = 25;
const TASKS_PER_LAUNCH: usize = 10;
const REPETITIONS: usize = 3;

/// A path, a call of the operator API, or a command. The capital words in the paths and commands are ids.
const READS: &[&str] = &[
    "status",
    "agents list",
    "agents show AGENT",
    "frameworks list",
    "frameworks show FRAMEWORK",
    "tasks list",
    "tasks list -o json",
    "tasks show TASK",
    "explain",
    "explain --role=team-0/service-0 --resources=cpus:63.99",
    "roles",
    "quota list",
    "weights list",
    "maintenance list",
    "members list",
    "identities list",
    "tokens list",
    "autopilot",
    "snapshot save SCRATCH",
    "/",
    "/ui/masters",
    "/ui/failovers",
    "/ui/agents",
    "/ui/agent?id=AGENT",
    "/ui/frameworks",
    "/ui/framework?id=FRAMEWORK",
    "/ui/tasks",
    "/ui/tasks?q=77&sort=name",
    "/ui/tasks-by-name",
    "/ui/roles",
    "/ui/why-not?role=team-0/service-0&resources=cpus:63.99",
    "/ui/events",
    "/state",
    "/state-summary",
    "/slaves",
    "/slaves?slave_id=AGENT",
    "/frameworks",
    "/frameworks?framework_id=FRAMEWORK",
    "/tasks",
    "/tasks?task_id=TASK",
    "/roles",
    "/quota",
    "/registrar(1)/registry",
    "/raft/status",
    "/health",
    "/metrics/snapshot",
    "/metrics",
    "GET_STATE",
    "GET_AGENTS",
    "GET_FRAMEWORKS",
    "GET_EXECUTORS",
    "GET_OPERATIONS",
    "GET_TASKS",
    "GET_ROLES",
    "GET_METRICS",
];

/// Returns the bytes of the answer.
async fn read(system: &System, what: &str) -> Result<usize> {
    let mut body = if what.starts_with('/') {
        system.operator.download(what).await?
    } else if what.starts_with("GET_") {
        let mut request = Request::new("POST", "/api/v1").header("Content-Type", "application/json");
        request.body = json!({"type": what, "get_metrics": {}}).to_string().into();
        system.operator.request(request).await?
    } else {
        let mut command = Command::new(binary()?);
        command.env("MESORAFT_CONFIG", system.site.path("admin/config.toml"));
        let ran = command.args(what.split(' ')).stdin(Stdio::null()).output().await?;
        anyhow::ensure!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
        return Ok(ran.stdout.len());
    };
    let mut bytes = 0;
    while let Some(chunk) = body.chunk().await? {
        bytes += chunk.len();
    }
    Ok(bytes)
}

/// The roles form a tree, whose inner nodes have quotas.
async fn fill(system: &System) -> Result<Vec<Framework>> {
    let quota = |team| json!({"role": format!("team-{team}"), "limits": {"cpus": {"value": 1e6}}});
    let configs = Vec::from_iter((0..FRAMEWORKS.isqrt()).map(quota));
    call(
        system,
        &json!({"type": "UPDATE_QUOTA", "update_quota": {"quota_configs": configs}}),
    )
    .await?;
    let (masters, mut frameworks) = (system.masters("greedy")?, Vec::new());
    let launches = system.agents.count as usize * TASKS_PER_AGENT / TASKS_PER_LAUNCH / FRAMEWORKS;
    // One at a time, so that each gets offers from the whole fleet.
    for number in 0..FRAMEWORKS {
        let role = format!("team-{}/service-{number}", number % FRAMEWORKS.isqrt());
        let framework = Framework::start(&masters, &role, launches, Board::default())?.with_labels();
        let launch = async |_| {
            while framework.launch(TASKS_PER_LAUNCH, SMALL, LASTING).await?.is_none() {}
            anyhow::Ok(())
        };
        try_join_all((0..launches).map(launch)).await?;
        framework.suppress().await?;
        let tasks = (launches * TASKS_PER_LAUNCH) as u64;
        until("the tasks run", || framework.board.lock().running >= tasks).await?;
        frameworks.push(framework);
    }
    Ok(frameworks)
}

pub(crate) async fn run(system: &System) -> Result<()> {
    let frameworks = fill(system).await?;
    let task = system.operator.get_tasks().await?.tasks.pop().context("no task runs")?;
    let ids = [
        ("AGENT", task.agent_id.value),
        ("FRAMEWORK", task.framework_id.value),
        ("TASK", task.task_id.value),
    ];
    // Until then, `status` names the frameworks that have filled the cluster.
    system.site.run("eventually mesoraft status")?;
    let mut table = Table::new(&["read", "ms", "kB"]);
    for (number, name) in READS.iter().enumerate() {
        let (mut times, mut bytes) = (Vec::new(), 0);
        for repetition in 0..REPETITIONS {
            let scratch = system.site.path(&format!("scratch-{number}-{repetition}"));
            let mut what = name.replace("SCRATCH", &scratch.display().to_string());
            for (word, id) in ids.iter().filter(|_| !name.starts_with("GET_")) {
                what = what.replace(word, id);
            }
            let began = Instant::now();
            bytes = read(system, &what).await.with_context(|| what.clone())?;
            times.push(began.elapsed().as_secs_f64() * 1000.0);
        }
        table.row([(*name).to_owned(), show(median(&times)), show(bytes as f64 / 1000.0)]);
    }
    table.print(&format!("reads with {} agents", system.agents.count));
    tear_down(system, frameworks.iter().map(|it| &it.scheduler)).await
}
