//! The records of the frameworks and the operator, which the checks compare with the cluster.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use proto::v1::{TaskState, TaskStatus};
use tokio::time::Instant;

use super::report::{Check, Report, Step, Violation};
use super::script::{Script, WRONG_TOKEN};

/// The target of steps that concern the whole cluster.
pub(super) const MASTERS: &str = "masters";
/// Steps that are cited with a violation.
const STEPS_CITED: usize = 16;
/// Violations of one check that are kept.
const VIOLATIONS_MAX: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TaskKind {
    Command,
    Group,
    Custom,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kill {
    No,
    Wanted,
    /// The masters have accepted it, so it is not repeated: a repetition would hide a kill that was dropped.
    Accepted,
}

/// A task, as its framework knows it.
#[derive(Clone, Debug)]
pub(super) struct Task {
    /// The framework's name, which its successors share.
    pub(super) framework: String,
    pub(super) framework_id: String,
    pub(super) machine: usize,
    pub(super) agent_id: String,
    pub(super) kind: TaskKind,
    pub(super) executor: String,
    pub(super) script: Script,
    pub(super) volume: Option<String>,
    /// Whether it was launched by the checks.
    pub(super) is_probe: bool,
    /// [`Ledger::epoch`] at its launch.
    pub(super) epoch: u32,
    /// `None` before the first update.
    pub(super) state: Option<TaskState>,
    /// Whether the framework is waiting for reconciliation.
    pub(super) is_in_doubt: bool,
    pub(super) kill: Kill,
    /// The starts that a custom executor has reported.
    pub(super) starts: BTreeSet<Bytes>,
    pub(super) history: Vec<String>,
}

impl Task {
    /// Whether the framework has written it off. A lost task can still return.
    pub(super) fn has_ended(&self) -> bool {
        self.state
            .is_some_and(|state| state.is_terminal() || state == TaskState::TaskUnknown)
    }

    fn may_return(&self) -> bool {
        use TaskState::{TaskGoneByOperator, TaskLost, TaskUnknown};
        matches!(self.state, Some(TaskLost | TaskUnknown | TaskGoneByOperator))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum VolumeState {
    Requested,
    /// It holds its id as the token, and must keep it.
    Written,
    /// The framework wants it destroyed, or its machine was reinstalled.
    Discarded,
}

#[derive(Clone, Debug)]
pub(super) struct Volume {
    /// The framework's name, and the role of the reservation.
    pub(super) framework: String,
    pub(super) machine: usize,
    /// The id of the task that writes the token.
    pub(super) writer: String,
    pub(super) state: VolumeState,
}

#[derive(Clone, Debug, Default)]
pub(super) struct MachineRecord {
    pub(super) hostname: String,
    /// The agent of the last offer.
    pub(super) agent_id: Option<String>,
    /// The agents of all offers.
    pub(super) agent_ids: BTreeSet<String>,
    /// The agents that were marked gone, each with the [`Ledger::epoch`] in which that began.
    pub(super) gone: BTreeSet<(String, u32)>,
    pub(super) added_cpus: u32,
    /// In MB; `None` if `--resources` has the disk.
    pub(super) detected_disk: Option<u32>,
    pub(super) runs_previous_release: bool,
    /// The error of the last attempt to start the agent.
    pub(super) start_error: Option<String>,
    /// Whether an operator call had an unknown outcome, and so may take effect after its procedure has ended.
    pub(super) has_unknown_call: bool,
}

/// A violation, if it lasts.
#[derive(Clone, Debug)]
pub(super) struct Problem {
    pub(super) check: Check,
    pub(super) what: String,
    /// The targets whose steps are cited.
    pub(super) targets: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Ledger {
    began: Instant,
    pub(super) machines: Vec<MachineRecord>,
    pub(super) tasks: BTreeMap<String, Task>,
    pub(super) volumes: BTreeMap<String, Volume>,
    /// The current id of each framework, by name.
    pub(super) framework_ids: BTreeMap<String, String>,
    /// The ids of frameworks that were torn down or removed.
    pub(super) removed: BTreeSet<String>,
    /// Increases when a restore ends. A restore loses launches and kills that the masters had accepted.
    pub(super) epoch: u32,
    pub(super) report: Report,
}

impl Ledger {
    pub(super) fn new(hostnames: impl Iterator<Item = String>) -> Ledger {
        let record = |hostname| MachineRecord {
            hostname,
            ..MachineRecord::default()
        };
        Ledger {
            began: Instant::now(),
            machines: hostnames.map(record).collect(),
            tasks: BTreeMap::new(),
            volumes: BTreeMap::new(),
            framework_ids: BTreeMap::new(),
            removed: BTreeSet::new(),
            epoch: 0,
            report: Report::default(),
        }
    }

    pub(super) fn count(&mut self, name: impl Into<String>) {
        *self.report.counts.entry(name.into()).or_default() += 1;
    }

    pub(super) fn step(&mut self, target: &str, what: String) {
        tracing::info!(on = target, what, "lifecycle step");
        self.report.steps.push(Step {
            at: self.began.elapsed(),
            target: target.to_owned(),
            what,
        });
    }

    pub(super) fn violated(&mut self, problem: Problem) {
        let Problem { check, what, targets } = problem;
        let earlier = self.report.violations.iter().filter(|it| it.check == check);
        if earlier.count() >= VIOLATIONS_MAX {
            return;
        }
        let concerns = |step: &Step| step.target == MASTERS || targets.contains(&step.target);
        let all = self.report.steps.iter().enumerate().rev();
        let cited = all.filter(|(_, step)| concerns(step)).take(STEPS_CITED);
        let mut steps: Vec<usize> = cited.map(|(index, _)| index).collect();
        steps.reverse();
        self.report.violations.push(Violation { check, what, steps });
    }

    /// Whether its framework still exists and expects to hear of it.
    pub(super) fn is_live(&self, task: &Task) -> bool {
        !task.has_ended() && !self.removed.contains(&task.framework_id)
    }

    /// Adds a line to a task's history.
    pub(super) fn note(&mut self, id: &str, what: &str) {
        tracing::debug!(task = id, what, "lifecycle task");
        let seconds = self.began.elapsed().as_secs_f64();
        if let Some(task) = self.tasks.get_mut(id) {
            task.history.push(format!("{seconds:.3}s {what}"));
        }
    }

    pub(super) fn machine_problem(&self, check: Check, machine: usize, what: &str) -> Problem {
        let hostname = &self.machines[machine].hostname;
        Problem {
            check,
            what: format!("{hostname}: {what}"),
            targets: vec![hostname.clone()],
        }
    }

    pub(super) fn task_problem(&self, check: Check, id: &str, what: &str) -> Problem {
        let task = &self.tasks[id];
        let hostname = &self.machines[task.machine].hostname;
        let Task {
            kind,
            script,
            framework_id,
            agent_id,
            ..
        } = task;
        let history = task.history.join("; ");
        Problem {
            check,
            what: format!(
                "task {id} ({kind:?}, {script:?}) of framework {framework_id} on {hostname} (agent {agent_id}): \
                 {what}. Its framework saw: {history}"
            ),
            targets: vec![hostname.clone(), task.framework.clone()],
        }
    }

    /// Records a status update.
    pub(super) fn update(&mut self, status: &TaskStatus) {
        let (id, state) = (&status.task_id.value, status.state());
        let Some(task) = self.tasks.get_mut(id) else {
            return;
        };
        task.is_in_doubt = state == TaskState::TaskUnreachable;
        if task.kind == TaskKind::Custom && state == TaskState::TaskRunning {
            task.starts.extend(status.data.clone());
        }
        // After a restore, the masters report tasks as running that have ended since the backup.
        if task.state == Some(state) || (task.has_ended() && !task.may_return()) {
            return;
        }
        // An agent resends old updates until they are acknowledged, also after reconciliation has told a later state.
        let is_early = matches!(state, TaskState::TaskStaging | TaskState::TaskStarting);
        if is_early && task.state == Some(TaskState::TaskRunning) {
            return;
        }
        let had_ended = task.has_ended();
        task.state = Some(state);
        if had_ended && !task.has_ended() {
            // A real framework has replaced it by now.
            task.kill = Kill::Wanted;
        }
        let reason = status.reason.map_or("", |_| status.reason().as_str_name());
        let line = format!("{} {reason} {}", state.as_str_name(), status.message());
        self.note(id, line.trim_end());
        self.count(format!("update/{}", state.as_str_name()));
        self.check_result(id, status);
    }

    /// Compares the end of a task with its script.
    fn check_result(&mut self, id: &str, status: &TaskStatus) {
        let task = &self.tasks[id];
        let has_finished = status.state() == TaskState::TaskFinished;
        if has_finished && !task.script.can_finish() {
            let problem = self.task_problem(
                Check::Agreement,
                id,
                "it is reported as finished, but never exits with 0",
            );
            return self.violated(problem);
        }
        let Some(volume) = task.volume.as_ref().and_then(|it| self.volumes.get_mut(it)) else {
            return;
        };
        let lacks_token = status.message().ends_with(&format!("status {WRONG_TOKEN}"));
        match volume.state {
            VolumeState::Requested if has_finished => {
                volume.state = VolumeState::Written;
                self.count("volume/written");
            }
            VolumeState::Written if has_finished => self.count("volume/verified"),
            VolumeState::Written if lacks_token => {
                let problem = self.task_problem(Check::Resources, id, "its volume has lost its data");
                self.violated(problem);
            }
            _ => {}
        }
    }
}
