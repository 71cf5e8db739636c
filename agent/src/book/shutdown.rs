//! The end of a framework on this agent: its teardown, the agent's own shutdown, or a restart without checkpointing.
//!
//! In each case the master has already ended the tasks, so their runs are *abandoned*: they are stopped, and no updates
//! are sent. That is a property of those runs alone. Only a teardown says something about later launches, and only for
//! as long as one can be in flight.

use planted::Bug;

use super::recent::Recent;
use super::{Book, Effect};

/// When each framework was removed, by the clock of the launches; `None` if the master did not say. Not stored: a launch that
/// was sent before a restart has an outdated resource version.
#[derive(Debug, Default)]
pub(super) struct Teardowns(Recent<String, Option<u64>>);

/// How a launch relates to a teardown of its framework.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lateness {
    /// There was none, or the launch was accepted after it, for example by masters that were restored from a backup.
    Current,
    /// It was accepted before the teardown, which has ended its tasks.
    Late,
    /// The master did not date both.
    Unknown,
}

impl Teardowns {
    pub(super) fn lateness(&self, framework: &str, launched_at: Option<u64>, now: u64) -> Lateness {
        let Some(removed_at) = self.0.get(framework, now) else {
            return Lateness::Current;
        };
        match (launched_at, *removed_at) {
            (Some(launched_at), Some(removed_at)) if launched_at > removed_at => Lateness::Current,
            (Some(_), Some(_)) => Lateness::Late,
            _ => Lateness::Unknown,
        }
    }

    /// The master has announced the framework as subscribed. Without dates, that is the only sign that it exists again.
    pub(super) fn subscribed(&mut self, framework: &String, now: u64) {
        if self.0.get(framework, now) == Some(&None) {
            self.0.remove(framework);
        }
    }
}

impl Book {
    /// The master has removed a framework.
    pub(crate) fn tear_down(&mut self, framework: &str, removed_at: Option<u64>) {
        let now = self.seams.clock.now_micros();
        self.teardowns.0.insert(framework.to_owned(), removed_at, now);
        self.loose.retain(|(owner, _), _| owner != framework);
        let effects = self.effects.len();
        self.abandon_framework(framework);
        if Bug::AgentProcessLeft.is_injected() {
            self.effects.truncate(effects);
        }
    }

    /// The agent is to exit, and everything on it ends.
    pub(crate) fn shut_down_everything(&mut self) {
        self.loose.clear();
        let frameworks: Vec<String> = self.frameworks.keys().cloned().collect();
        for framework in frameworks {
            self.abandon_framework(&framework);
        }
    }

    /// The next agent of this work directory registers as a new one, with the reservations and volumes of this one.
    pub(crate) fn forget_registration(&mut self) {
        let (agent_id, left) = (self.agent_id().unwrap_or_default(), self.processes.len());
        if left > 0 {
            tracing::warn!(left, "some processes did not exit; the next start kills them again");
        }
        tracing::info!(agent_id, "cleaned up; the next start registers a new agent");
        self.forget_id();
    }

    fn abandon_framework(&mut self, framework: &str) {
        let Some(known) = self.frameworks.get(framework) else {
            return;
        };
        let executors: Vec<String> = known.executors.keys().cloned().collect();
        for executor in executors {
            self.abandon(framework, &executor);
        }
    }

    /// Stops a run and discards its updates.
    pub(super) fn abandon(&mut self, framework: &str, executor: &str) {
        let Some(run) = self.executor_mut(framework, executor) else {
            return;
        };
        run.is_abandoned = true;
        let mut changed = Vec::new();
        for (id, entry) in run.tasks.iter_mut().filter(|(_, entry)| !entry.stream.is_empty()) {
            entry.stream = Default::default();
            changed.push(id.clone());
        }
        for task in changed {
            self.save_task(framework, &task);
        }
        self.save_executor(framework, executor);
        self.shut_down_executor(framework, executor);
        self.complete_executor(framework, executor);
        self.drain_may_end();
    }

    /// Kills the processes of abandoned runs without a grace period: a previous agent has left them behind.
    pub(super) fn kill_abandoned(&mut self) {
        let processes = self.abandoned_processes();
        let directories: Vec<_> = processes.filter_map(|process| self.directory_of(process)).collect();
        let kill = |directory| Effect::Kill { directory, grace_ms: 0 };
        self.effects.extend(directories.into_iter().map(kill));
    }

    /// Whether a process still holds resources that the master counts as free.
    pub(crate) fn has_abandoned_processes(&self) -> bool {
        self.abandoned_processes().next().is_some()
    }

    fn abandoned_processes(&self) -> impl Iterator<Item = &String> {
        self.processes.iter().filter_map(|(process, owner)| {
            let run = self.frameworks.get(&owner.framework)?.executors.get(&owner.executor)?;
            run.is_abandoned.then_some(process)
        })
    }
}
