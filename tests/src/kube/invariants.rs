//! Compares, again and again, what the kernel says of pods with what the master says of tasks.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::{Value, json};

use super::fleet::{ask_leader, items, text};
use crate::http;

const INTERVAL: Duration = Duration::from_millis(500);
/// Of a node's task, what is not for pods.
const DAEMONS_MEGABYTES: f64 = 256.0;

/// A thread that samples until it is finished.
pub struct Sampler {
    stop: SyncSender<()>,
    thread: JoinHandle<Result<usize>>,
}

/// The control group `pods` of one node.
struct Group {
    megabytes_max: f64,
    /// Uids of the pods that have a process.
    running: Vec<String>,
}

impl Sampler {
    /// `local` is the pid of `mesoraft local`, after which the groups of its machines are named.
    pub fn start(local: u32, api_port: u16) -> Result<Self> {
        let own = fs::read_to_string("/proc/self/cgroup")?;
        let version_1 = own.lines().find_map(|line| line.split_once(":memory:"));
        let parent = PathBuf::from(version_1.map_or("/sys/fs/cgroup".to_owned(), |(_, path)| {
            format!("/sys/fs/cgroup/memory{path}")
        }));
        let (stop, stopped) = sync_channel(0);
        let thread = std::thread::spawn(move || {
            let (mut before, mut compared) = (Value::Null, 0);
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let (bound, groups) = (bound_tasks(api_port).unwrap_or_default(), groups(&parent, local));
                // Tests kill masters and API servers.
                let Ok((_, mut after)) = ask_leader(&json!({"type": "GET_TASKS"})) else {
                    continue;
                };
                compared += compare(&before, &bound, &groups, &after["get_tasks"])
                    .inspect_err(|error| println!("BROKEN: {error}"))?;
                before = after["get_tasks"].take();
            }
            Ok(compared)
        });
        Ok(Sampler { stop, thread })
    }

    /// Errors: an invariant was broken, or no node with a pod was ever seen.
    pub fn finish(self) -> Result<()> {
        drop(self.stop);
        let compared = self.thread.join().map_err(|_| anyhow!("the sampler has panicked"))??;
        println!("the invariants held in {compared} samples of nodes");
        ensure!(compared > 0, "no pod was ever seen in a control group");
        Ok(())
    }
}

/// The tasks that pods were bound with.
fn bound_tasks(port: u16) -> Result<Vec<String>> {
    let accept = [(
        "Accept",
        "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1",
    )];
    let pods = http::request(port, "GET", "/api/v1/pods", &accept, b"", 10 * INTERVAL)?.json()?;
    let task = |pod: &Value| Some(pod["metadata"]["annotations"]["mesoraft/task"].as_str()?.to_owned());
    Ok(items(&pods["items"]).iter().filter_map(task).collect())
}

/// The folders in `parent` whose names begin with `prefix`, and the rest of their names.
fn below(parent: &Path, prefix: &str) -> Vec<(PathBuf, String)> {
    let entries = fs::read_dir(parent).into_iter().flatten().flatten();
    let folders = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    folders
        .filter_map(|entry| {
            Some((
                entry.path(),
                entry.file_name().to_str()?.strip_prefix(prefix)?.to_owned(),
            ))
        })
        .collect()
}

fn groups(parent: &Path, local: u32) -> Vec<Group> {
    let machines = below(parent, &format!("mesoraft-local-{local}-")).into_iter();
    let containers = machines
        .flat_map(|(it, _)| below(&it, "mesoraft-agent-"))
        .flat_map(|(it, _)| below(&it, ""));
    let has_process = |(container, _): &(PathBuf, String)| {
        fs::read(container.join("cgroup.procs")).is_ok_and(|pids| !pids.is_empty())
    };
    let group = |root: PathBuf| {
        let pods = ["", "burstable", "besteffort"]
            .iter()
            .flat_map(|class| below(&root.join("kubepods").join(class), "pod"));
        let running = pods
            .filter(|(pod, _)| below(pod, "").iter().any(has_process))
            .map(|(_, uid)| uid)
            .collect();
        let limit = ["memory.limit_in_bytes", "memory.max"]
            .iter()
            .find_map(|file| fs::read_to_string(root.join(file)).ok())?;
        Some(Group {
            megabytes_max: limit.trim().parse().unwrap_or(f64::INFINITY) / 1_048_576.0,
            running,
        })
    };
    containers
        .filter_map(|(container, _)| group(container.join("pods")))
        .collect()
}

/// The sample was taken between two answers of the master, so a task counts unless the first knew of its end. Returns how many
/// nodes were compared.
fn compare(before: &Value, bound: &[String], groups: &[Group], after: &Value) -> Result<usize> {
    fn id(task: &Value) -> &str {
        text(&task["task_id"]["value"])
    }
    // A master takes the tasks of a framework that is torn down, or of an agent that is given up, off its books before the agent
    // has heard of it.
    let has_ended = |task: &&Value| {
        items(&task["statuses"])
            .last()
            .is_some_and(|status| status["source"] != "SOURCE_MASTER" && status["state"] == task["state"])
    };
    let ended: BTreeSet<&str> = items(&before["completed_tasks"])
        .iter()
        .filter(has_ended)
        .map(id)
        .collect();
    let all: Vec<&Value> = ["tasks", "unreachable_tasks", "completed_tasks"]
        .iter()
        .flat_map(|list| items(&after[list]))
        .collect();
    for task in bound {
        ensure!(
            all.iter().any(|known| id(known) == task),
            "a pod is bound with {task}, which the master never had"
        );
    }
    let live = || all.iter().filter(|task| !ended.contains(id(task)));
    let mut compared = 0;
    for group in groups {
        let mut executor = None;
        // A pod that came past the scheduler gets its first task afterwards.
        for uid in group
            .running
            .iter()
            .filter(|uid| all.iter().any(|task| id(task).contains(*uid)))
        {
            let task = live()
                .filter(|task| id(task).contains(uid))
                .max_by_key(|task| bound.iter().any(|it| it == id(task)));
            let task = task.with_context(|| format!("pod {uid} runs although its task has ended"))?;
            executor = executor.or(bound.iter().any(|it| it == id(task)).then_some(&task["executor_id"]));
        }
        let Some(executor) = executor else { continue };
        let resources = live()
            .filter(|task| task["executor_id"] == *executor)
            .flat_map(|task| items(&task["resources"]));
        let given: f64 = resources
            .filter(|it| it["name"] == "mem")
            .filter_map(|it| it["scalar"]["value"].as_f64())
            .sum();
        ensure!(
            group.megabytes_max + DAEMONS_MEGABYTES <= given,
            "pods of {executor} may use {} MB, but its tasks have {given}",
            group.megabytes_max
        );
        compared += 1;
    }
    Ok(compared)
}
