//! What the agent knows of its frameworks, executors and tasks, and what follows from each event.
//!
//! The rules of the agent without its edges: every event is a method that changes the book, notes which records must
//! reach the disk ([`Book::changes`]) and which effects follow once they have ([`Book::take_effects`]). Must never
//! touch sockets, files or processes itself; `boundary.rs` checks that, and what it imports. Start reading at `launch.rs`.

mod authorization;
#[cfg(test)]
mod boundary;
mod checks;
mod containerd;
mod containers;
mod denied;
mod disk;
mod executor_calls;
mod executor_tokens;
mod garbage;
mod identity;
mod ignored;
mod isolation;
mod kill;
mod launch;
mod limits;
mod metrics;
mod model;
mod operations;
mod process;
mod process_spec;
mod recent;
mod records;
mod repeated;
mod report;
mod restore;
mod secrets;
mod setup;
mod shutdown;
pub(crate) mod stream;
mod task_volumes;
#[cfg(test)]
mod tests;
mod updates;
pub(crate) mod view;
mod volumes;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::Arc;

use ::authorization::Acls;
use arc_swap::ArcSwapOption;
use bytes::Bytes;
use denied::Denied;
use model::LooseStream;
use proto::internal::ExitedExecutorMessage;
use proto::v1::{AgentInfo, DrainConfig, Resource};
use seams::Seams;
use tokio::time::Instant;

use crate::cgroup::Groups;
use crate::config::AgentConfig;
use crate::store::{Changes, Layout, record};
pub(crate) use authorization::Ownership;
pub use containerd::check_container;
pub(crate) use containers::{ListedContainer, TaskContainer};
pub(crate) use disk::DiskQuota;
pub(crate) use executor_calls::Refusal;
pub(crate) use executor_tokens::Proof;
pub(crate) use model::{
    Effect, Executor, ExecutorKind, ExecutorState, Framework, StartProcess, TaskEntry, Timer, is_terminal,
};
pub(crate) use process_spec::environment_of;
pub(crate) use task_volumes::VolumeLinks;

/// Which task a process runs, or which executor it is.
#[derive(Clone, Debug)]
struct ProcessOwner {
    framework: String,
    executor: String,
    task: Option<String>,
}

/// Everything the agent knows.
#[derive(Debug)]
pub(crate) struct Book {
    config: Arc<AgentConfig>,
    /// Those of the settings and of the port.
    pub(crate) warnings: Vec<String>,
    pub(crate) principals: Arc<::authorization::PrincipalCheck>,
    /// Shared with the port, and replaced on SIGHUP.
    pub(crate) acls: Arc<ArcSwapOption<Acls>>,
    layout: Layout,
    seams: Seams,
    /// Own address as text, e.g. `slave(1)@10.0.0.7:5051`.
    pid: String,
    /// What was or will be registered; `id` is set once a master has given one.
    info: AgentInfo,
    /// What was registered last, as it is on disk: the next start is compared with it.
    registered_info: Option<AgentInfo>,
    /// Reservations and volumes made by operations.
    checkpointed_resources: Vec<Resource>,
    operations: operations::Operations,
    /// Changes with the resources; launches made for another version are refused.
    resource_version: Bytes,
    drain: Option<DrainConfig>,
    /// Whether a master has sent the drain since this agent last asked to reregister.
    is_drain_current: bool,
    /// Whether a master has (re)registered this agent: only then are updates sent.
    is_connected: bool,
    /// From the first report to a master until its answer: exits of executors, which that master would ignore for now.
    held_exits: Option<Vec<ExitedExecutorMessage>>,
    frameworks: BTreeMap<String, Framework>,
    /// Executor id of every task that has an entry: (framework, task) to executor.
    task_index: HashMap<(String, String), String>,
    /// Tasks of executors that are over, by (framework, task).
    completed_tasks: HashMap<(String, String), repeated::Past>,
    loose: BTreeMap<(String, String), LooseStream>,
    denied: Denied,
    teardowns: shutdown::Teardowns,
    /// Container ids of recovered runs; empty unless [`planted::Bug::AgentKillIgnored`] is injected.
    recovered_runs: BTreeSet<String>,
    disk: disk::DiskState,
    processes: HashMap<String, ProcessOwner>,
    timers: BTreeSet<(Instant, Timer)>,
    changes: Changes,
    effects: Vec<Effect>,
    /// Control groups, as far as the host allows them.
    pub(crate) groups: Groups,
    counts: metrics::Counts,
    /// Whether the agent runs as root.
    is_root: bool,
    /// Whether executors have to show their tokens.
    authenticates_executors: bool,
}

impl Book {
    /// An empty book of an agent that announces `info` and listens as `pid`.
    pub(crate) fn new(
        config: Arc<AgentConfig>,
        layout: Layout,
        seams: Seams,
        pid: String,
        info: AgentInfo,
        groups: Groups,
        is_root: bool,
    ) -> Self {
        let resource_version = Bytes::copy_from_slice(&seams.random_uuid());
        Book {
            acls: Arc::new(config.acls.clone().into()),
            authenticates_executors: config.authenticate_http_executors,
            config,
            warnings: Vec::new(),
            principals: Arc::default(),
            layout,
            seams,
            pid,
            info,
            registered_info: None,
            checkpointed_resources: Vec::new(),
            operations: operations::Operations::default(),
            resource_version,
            drain: None,
            is_drain_current: false,
            is_connected: false,
            held_exits: None,
            frameworks: BTreeMap::new(),
            task_index: HashMap::new(),
            completed_tasks: HashMap::new(),
            loose: BTreeMap::new(),
            denied: Denied::default(),
            teardowns: shutdown::Teardowns::default(),
            recovered_runs: BTreeSet::new(),
            disk: disk::DiskState::default(),
            processes: HashMap::new(),
            timers: BTreeSet::new(),
            changes: Changes::default(),
            effects: Vec::new(),
            groups,
            counts: metrics::Counts::new(),
            is_root,
        }
    }

    fn may_switch_user(&self) -> bool {
        self.is_root && self.config.switch_user
    }

    /// The id a master gave, if any.
    pub(crate) fn agent_id(&self) -> Option<&str> {
        self.info.id.as_ref().map(|id| id.value.as_str())
    }

    /// Changes that must be committed before [`Book::take_effects`] is acted upon.
    pub(crate) fn changes(&mut self) -> &mut Changes {
        if let Some(denied) = self.denied.take_changed() {
            self.changes.write(self.layout.denied(), record::encode(&denied));
        }
        &mut self.changes
    }

    /// Says that a task is not here: whatever comes of this launch later is refused.
    fn deny(&mut self, framework: &str, task: &str, launched_at: Option<u64>) {
        let now = self.seams.clock.now_micros();
        self.denied.insert(framework, task, launched_at, now);
    }

    /// What is to be done now that the changes are on disk, in order.
    pub(crate) fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// When the book wants to be woken next.
    pub(crate) fn next_timer(&self) -> Option<Instant> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// Acts on every timer that is due.
    pub(crate) fn fire_timers(&mut self) {
        let now = Instant::now();
        while let Some((at, _)) = self.timers.first() {
            if *at > now {
                return;
            }
            let Some((_, timer)) = self.timers.pop_first() else {
                return;
            };
            match timer {
                Timer::Retry(framework, task) => self.retry(&framework, &task, now),
                Timer::Operations => self.operations_due(),
                Timer::Registration(framework, container) => self.registration_timed_out(&framework, &container),
                Timer::Shutdown(framework, container) => self.shutdown_timed_out(&framework, &container),
            }
        }
    }

    fn wake_at(&mut self, at: Instant, timer: Timer) {
        self.timers.insert((at, timer));
    }

    fn tell_master(&mut self, name: &'static str, message: &impl prost::Message) {
        self.effects.push(Effect::ToMaster {
            name,
            body: message.encode_to_vec().into(),
        });
    }

    /// Seconds since 1970, as statuses carry them.
    fn timestamp(&self) -> f64 {
        // Microseconds of this century are far below 2^53: exact.
        self.seams.clock.now_micros() as f64 / 1e6
    }

    fn uuid(&self) -> Bytes {
        Bytes::copy_from_slice(&self.seams.random_uuid())
    }

    fn uuid_text(&self) -> String {
        uuid::Uuid::from_bytes(self.seams.random_uuid()).to_string()
    }

    /// Every process that is believed to run: (name, supervisor's directory).
    pub(crate) fn live_processes(&self) -> Vec<(String, PathBuf)> {
        self.processes
            .iter()
            .filter_map(|(process, owner)| Some((process.clone(), self.process_directory(process, owner)?)))
            .collect()
    }

    /// The supervisor's directory of a process that is believed to run.
    pub(crate) fn directory_of(&self, process: &str) -> Option<PathBuf> {
        self.process_directory(process, self.processes.get(process)?)
    }

    fn process_directory(&self, process: &str, owner: &ProcessOwner) -> Option<PathBuf> {
        let executor = self.frameworks.get(&owner.framework)?.executors.get(&owner.executor)?;
        Some(self.layout.process(&owner.framework, &executor.container_id, process))
    }

    fn executor_mut(&mut self, framework: &str, executor: &str) -> Option<&mut Executor> {
        self.frameworks.get_mut(framework)?.executors.get_mut(executor)
    }

    /// The entry of a task, with its run.
    fn task(&self, framework: &str, task: &str) -> Option<(&Executor, &TaskEntry)> {
        let executor = self.task_index.get(&(framework.to_owned(), task.to_owned()))?;
        let run = self.frameworks.get(framework)?.executors.get(executor)?;
        Some((run, run.tasks.get(task)?))
    }

    /// Whether the master will get an update of this task without asking.
    fn will_report(&self, framework: &str, task: &str) -> bool {
        self.task(framework, task)
            .is_some_and(|(run, entry)| !run.is_abandoned && !entry.completed)
    }

    fn task_mut(&mut self, framework: &str, task: &str) -> Option<&mut TaskEntry> {
        let executor = self.task_index.get(&(framework.to_owned(), task.to_owned()))?;
        self.frameworks
            .get_mut(framework)?
            .executors
            .get_mut(executor)?
            .tasks
            .get_mut(task)
    }
}
