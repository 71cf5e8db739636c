//! Compares, again and again, what the kernel says of pods with what the master says of tasks.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use serde_json::{Value, json};

use super::fleet::{ask_leader, items, text};
use crate::http;

const INTERVAL: Duration = Duration::from_millis(500);

/// A thread that samples until it is finished.
pub struct Sampler {
    stop: SyncSender<()>,
    thread: JoinHandle<Result<usize>>,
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
            let mut containers = BTreeSet::new();
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let bound = bound_tasks(api_port).unwrap_or_default();
                // A kubelet tries to restart a stopped pod until it is deleted. The executor kills each attempt in less than an
                // interval, so only containers that are in two samples count.
                let earlier = std::mem::replace(&mut containers, running_containers(&parent, local));
                let mut running: Vec<String> = containers.intersection(&earlier).map(|(uid, _)| uid.clone()).collect();
                running.dedup();
                // Tests kill masters and API servers.
                let Ok((_, mut after)) = ask_leader(&json!({"type": "GET_TASKS"})) else {
                    continue;
                };
                compared += compare(&before, &bound, &running, &after["get_tasks"])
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
        println!("the invariants held in {compared} samples of pods");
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

/// The cgroups of the containers that have a process, each after the uid of its pod.
fn running_containers(parent: &Path, local: u32) -> BTreeSet<(String, PathBuf)> {
    let machines = below(parent, &format!("mesoraft-local-{local}-")).into_iter();
    let containers = machines
        .flat_map(|(it, _)| below(&it, "mesoraft-agent-"))
        .flat_map(|(it, _)| below(&it, ""));
    let has_process = |(_, container): &(String, PathBuf)| {
        fs::read(container.join("cgroup.procs")).is_ok_and(|pids| !pids.is_empty())
    };
    let classes = containers
        .flat_map(|(it, _)| ["", "burstable", "besteffort"].map(|class| it.join("pods/kubepods").join(class)));
    classes
        .flat_map(|class| below(&class, "pod"))
        .flat_map(|(pod, uid)| {
            below(&pod, "")
                .into_iter()
                .map(move |(container, _)| (uid.clone(), container))
        })
        .filter(has_process)
        .collect()
}

/// The sample was taken between two answers of the master, so a task counts unless the first knew of its end. Returns how many
/// pods were compared.
fn compare(before: &Value, bound: &[String], running: &[String], after: &Value) -> Result<usize> {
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
    // A pod that came past the scheduler gets its first task afterwards.
    for uid in running
        .iter()
        .filter(|uid| all.iter().any(|task| id(task).contains(*uid)))
    {
        ensure!(
            live().any(|task| id(task).contains(uid)),
            "pod {uid} runs although its task has ended"
        );
        compared += 1;
    }
    Ok(compared)
}
