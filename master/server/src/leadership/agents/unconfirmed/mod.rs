//! Ends every launch, kill and operation that a connected agent does not confirm.
//!
//! Silence proves nothing: an image may take long to pull, and a task long to stop. So the leader asks the agent to reregister,
//! the only way to learn what any Mesos agent has. The report confirms a request or shows that it is missing, and the rules of
//! a reregistration say whether it can be sent again. Only a report makes the leader end a request, never a timeout.
//!
//! An Apache Mesos agent drops its executors' messages while it reregisters, so it is first asked about a launch without that.

mod state;
pub(crate) mod stuck;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use master_core::command::{KillTask, LoseTasks, UpdateOperationStatus};
use master_core::decide::Reregistration;
use master_core::effect::SendKill;
use master_core::ids::{AgentId, FrameworkId, TaskId};
use master_core::registry::{Operation, Task};
use master_core::{Effect, Encoded};
use proto::internal::{ReconcileTasksMessage, SlaveReregisteredMessage, StatusUpdate, UpdateOperationStatusMessage};
use proto::v1::task_status::Reason;
use proto::v1::{OperationState, OperationStatus, TaskState, TaskStatus};
use tokio::time::Instant;

pub(crate) use self::state::{CONFIRMATION_TIMEOUT, Request, Unconfirmed};
use self::state::{Overdue, Subject, TaskRun, Watch};
use crate::leadership::handlers::UnconfirmedHandler;
use crate::leadership::operations::delivery::state::{Deliveries, Delivery};
use crate::leadership::operations::uuid;
use crate::leadership::timers::Timer;
use crate::metrics::Event;

/// So many waiting messages keep the actor busy for a tenth of a second, if they are reports of agents.
const LONG_LINE: usize = 1_000;

/// Requests that are looked up in one turn of the actor.
const LOOKUPS_PER_SWEEP: usize = 20_000;

/// Reports without a launch after which the agent is asked about it instead of getting it again.
const MISSES_TO_RECONCILE: u32 = 2;

/// Reports without a request after which the leader ends it.
const MISSES_TO_ABANDON: u32 = 3;

/// Longest pause between two attempts for a task that outlives its kill.
const BACKOFF_MAX: Duration = Duration::from_secs(600);

/// The grace period of a task's kill. Without a kill policy, the agent's default fits into [`CONFIRMATION_TIMEOUT`].
pub(crate) fn grace_period(task: &Task) -> Duration {
    let requested = task.kill.as_ref().and_then(|kill| kill.policy.as_ref()?.decode().ok());
    let period = requested.and_then(|policy| policy.grace_period);
    let period = period.or_else(|| task.details()?.kill_policy?.grace_period);
    Duration::from_nanos(period.map_or(0, |period| period.nanoseconds.max(0).unsigned_abs()))
}

fn kill_of(task: &Task) -> SendKill {
    SendKill {
        agent_id: task.agent_id.clone(),
        framework_id: task.framework_id.clone(),
        task_id: task.id.clone(),
        kill_policy: task.kill.as_ref().and_then(|kill| kill.policy.clone()),
    }
}

/// Whether this leader delays the request, which the agent then cannot have missed.
pub(super) fn is_held(deliveries: &Deliveries, subject: &Subject, now: Instant) -> bool {
    match subject {
        Subject::Launch(task) => deliveries.is_launch_held(&task.agent_id, &task.framework_id, &task.id),
        Subject::Kill(_) => false,
        Subject::Operation(operation) => match deliveries.get(operation) {
            Some(Delivery::Unsent) => true,
            Some(Delivery::Fenced { until }) => now < until,
            Some(Delivery::Sent { .. }) | None => false,
        },
    }
}

/// The reason why a connected agent does not have a task.
pub(super) fn launch_failure(context: &crate::actor::Context, task: &Task) -> String {
    let keys = &context.config.secrets_keys;
    let problem = task.launch.as_ref().and_then(|launch| {
        let executor = || keys.open(&task.framework_id, &launch.group.as_ref()?.executor).err();
        keys.open(&task.framework_id, &launch.task).err().or_else(executor)
    });
    match problem {
        Some(problem) => format!("The launch cannot be sent to the agent: {problem}"),
        None => "The agent ignored the launch".to_owned(),
    }
}

impl UnconfirmedHandler<'_> {
    pub(crate) fn expect_launches(&mut self, tasks: &[Arc<Task>]) {
        for task in tasks {
            self.unconfirmed
                .sent(&task.agent_id, Request::Launch(TaskRun::of(task)));
        }
    }

    pub(crate) fn expect_kill(&mut self, kill: &SendKill) {
        if let Some(task) = self.registry.task(&kill.framework_id, &kill.task_id) {
            self.unconfirmed.sent(&task.agent_id, Request::Kill(TaskRun::of(task)));
        }
    }

    /// Expects everything that is open when an agent has reregistered, whichever leader sent it first.
    pub(super) fn expect_all(&mut self, agent_id: &AgentId, decision: &Reregistration) {
        for (framework_id, task_id) in missing_tasks(decision) {
            if let Some(task) = self.registry.task(&framework_id, &task_id) {
                self.unconfirmed.sent(agent_id, Request::Launch(TaskRun::of(task)));
            }
        }
        for kill in &decision.kill_again {
            self.expect_kill(kill);
        }
        // The list of providers, which follows, accounts for their operations.
        for operation in self
            .registry
            .operations_of_agent(agent_id)
            .filter(|it| !self.registry.is_for_provider(it))
        {
            self.unconfirmed.sent(agent_id, Request::operation(operation));
        }
    }

    fn watch(&mut self, agent_id: &AgentId, now: Instant) -> &mut Watch {
        let (watch, first_check) = self.unconfirmed.watch(agent_id, now);
        if let Some(at) = first_check {
            self.timers.at(at, Timer::CheckAgent(agent_id.clone()));
        }
        watch
    }

    /// Has the agent reregister, because the registry lacks something that only a report can supply.
    pub(crate) fn require_report(&mut self, agent_id: &AgentId) {
        self.watch(agent_id, Instant::now()).needs_report = true;
    }

    /// Starts to watch the requests that were not confirmed in time.
    pub(crate) fn sweep_unconfirmed(&mut self, now: Instant) {
        for _ in 0..LOOKUPS_PER_SWEEP {
            let Some((since, agent_id, request)) = self.unconfirmed.pop_expired(now) else {
                return;
            };
            if request.subject(self.registry, &agent_id).is_some() {
                self.watch(&agent_id, now).requests.entry(request).or_insert(Overdue {
                    since,
                    due: now,
                    attempts: 0,
                    awaits_report: false,
                    is_probed: false,
                    misses: 0,
                });
            }
        }
    }

    pub(crate) fn check_agent(&mut self, agent_id: &AgentId, now: Instant) {
        let Some(mut watch) = self.unconfirmed.take(agent_id) else {
            return;
        };
        watch
            .requests
            .retain(|request, _| request.subject(self.registry, agent_id).is_some());
        // An agent that was removed and returns is expected to confirm everything from scratch.
        if !self.agents.contains(agent_id) || (watch.requests.is_empty() && !watch.needs_report) {
            return;
        }
        match self.messenger().connected_at(agent_id) {
            // It reregisters by itself, or is marked unreachable.
            None => (watch.asked_at, watch.ignored) = (None, 0),
            // The confirmations may be in the backlog, and reports would make that longer.
            Some(pid) if self.agents.is_registering(pid) || self.context.mailbox.messages_waiting() >= LONG_LINE => {}
            Some(_) => self.follow_up(agent_id, &mut watch, now),
        }
        self.unconfirmed.put_back(agent_id, watch);
        self.timers
            .at(now + CONFIRMATION_TIMEOUT, Timer::CheckAgent(agent_id.clone()));
    }

    fn follow_up(&mut self, agent_id: &AgentId, watch: &mut Watch, now: Instant) {
        if let Some(asked_at) = watch.asked_at {
            // A silent agent is left to the ping timeout, which operators may have raised on purpose.
            if !self.agents.get(agent_id).is_some_and(|it| it.was_heard_since(asked_at)) {
                return;
            }
            watch.ignored += 1;
            if CONFIRMATION_TIMEOUT * watch.ignored >= self.context.config.agent_reregister_timeout {
                let why = "agent neither confirms requests nor reregisters";
                // If the rate limit delays that, the next check tries again.
                self.removals().mark_unreachable(agent_id, why, now).ok();
            }
        } else {
            let mut needs_report = watch.needs_report;
            for (request, overdue) in &mut watch.requests {
                needs_report |= overdue.due <= now && self.attempt(agent_id, request, overdue, now);
            }
            if !needs_report {
                return;
            }
            tracing::info!(%agent_id, unconfirmed = watch.requests.len(), "asking a connected agent to reregister");
            watch.first_asked_at = Some(now);
            for overdue in watch.requests.values_mut() {
                overdue.awaits_report = true;
            }
        }
        if let Some(pid) = self.messenger().connected_at(agent_id) {
            // Compared with the time of a pong, which timers do not supply.
            watch.asked_at = Some(Instant::now());
            self.messenger().nudge(pid);
        }
    }

    /// Acts on a request that is due. Returns whether that takes a report.
    fn attempt(&self, agent_id: &AgentId, request: &Request, overdue: &mut Overdue, now: Instant) -> bool {
        let subject = request.subject(self.registry, agent_id);
        if subject.as_ref().is_some_and(|it| is_held(self.deliveries, it, now)) {
            return false;
        }
        overdue.attempts = overdue.attempts.saturating_add(1);
        let task = match subject {
            Some(Subject::Kill(task)) => task,
            Some(Subject::Launch(task)) if overdue.attempts == 1 && self.messenger().is_apache(agent_id) => {
                self.ask_about(&task);
                (overdue.due, overdue.is_probed) = (now + BACKOFF_MAX, true);
                return false;
            }
            _ => return true,
        };
        if overdue.attempts > 1 {
            let backoff = CONFIRMATION_TIMEOUT.saturating_mul(2_u32.saturating_pow(overdue.attempts - 2));
            overdue.due = now + backoff.min(BACKOFF_MAX);
            return true;
        }
        // A kill is idempotent and does not restart the grace period, so one that was lost need not wait for its end.
        if task.state != TaskState::TaskKilling {
            self.context.metrics.event(Event::KillRedelivered);
            self.messenger().send_kill(&kill_of(&task));
        }
        overdue.due = now.max(overdue.since + grace_period(&task) + CONFIRMATION_TIMEOUT);
        false
    }

    /// A registered Apache Mesos agent accepts another answer to its reregistration, and denies the task if it lacks it.
    fn ask_about(&self, task: &Task) {
        let question = SlaveReregisteredMessage {
            slave_id: task.agent_id.to_proto(),
            reconciliations: vec![ReconcileTasksMessage {
                framework_id: task.framework_id.to_proto(),
                statuses: vec![TaskStatus {
                    task_id: task.id.to_proto(),
                    state: task.state.into(),
                    ..TaskStatus::default()
                }],
                framework: (self.registry.framework(&task.framework_id)).map(|it| it.info.message().as_ref().clone()),
                launched_at: Vec::new(),
            }],
            connection: self.messenger().connection(),
        };
        self.messenger().send_to_agent(&task.agent_id, &question);
    }

    /// Draws the conclusions from a committed report, and takes out of `decision` what is not to be sent again.
    pub(super) fn conclude_from_report(&mut self, agent_id: &AgentId, decision: &mut Reregistration, now: Instant) {
        let Some(mut watch) = self.unconfirmed.take(agent_id) else {
            return;
        };
        (watch.asked_at, watch.ignored, watch.needs_report) = (None, 0, false);
        watch.requests.retain(|request, _| {
            !matches!(request.subject(self.registry, agent_id), Some(Subject::Operation(it)) if self.registry.is_for_provider(&it))
        });
        let (missing, mut abandoned) = (missing_tasks(decision), Vec::new());
        for (request, overdue) in &mut watch.requests {
            let is_conclusive = std::mem::take(&mut overdue.awaits_report);
            let subject = request.subject(self.registry, agent_id);
            let Some(subject) = subject.filter(|it| is_conclusive && !is_held(self.deliveries, it, now)) else {
                continue;
            };
            if let Subject::Launch(task) | Subject::Kill(task) = &subject
                && !missing.contains(&(task.framework_id.clone(), task.id.clone()))
            {
                overdue.misses = 0;
                continue;
            }
            (overdue.misses, overdue.due) = (overdue.misses + 1, now);
            if overdue.misses == 1 {
                tracing::warn!(%agent_id, request = %subject, "a connected agent has missed a request");
                self.context.metrics.event(Event::RequestMissed);
            } else if overdue.misses >= MISSES_TO_ABANDON {
                abandoned.push(subject);
            }
        }
        // The agent's denial ends the task, and makes our agents reject any late copy of its launch.
        decision.reconcile_instead_of_resending(self.registry, |task| {
            let overdue = watch.requests.get(&Request::Launch(TaskRun::of(task)));
            overdue.is_some_and(|overdue| overdue.misses >= MISSES_TO_RECONCILE)
        });
        self.unconfirmed.put_back(agent_id, watch);
        self.abandon(agent_id, &abandoned, decision);
    }

    fn abandon(&mut self, agent_id: &AgentId, subjects: &[Subject], decision: &mut Reregistration) {
        let ending: BTreeSet<TaskRun> = subjects.iter().filter_map(Subject::task).map(TaskRun::of).collect();
        // A later operation may build on an earlier one, and is undone first.
        for subject in subjects.iter().rev() {
            tracing::warn!(%agent_id, request = %subject, "ending a request that its agent ignores");
            self.context.metrics.event(Event::RequestAbandoned);
            match subject {
                Subject::Launch(task) | Subject::Kill(task) => self.abandon_task(task, &ending),
                Subject::Operation(operation) => {
                    let is_missing = decision.missing_operations.remove(&operation.number);
                    self.abandon_operation(operation, is_missing);
                }
            }
        }
    }

    fn abandon_task(&mut self, task: &Task, ending: &BTreeSet<TaskRun>) {
        let (agent_id, framework_id) = (&task.agent_id, &task.framework_id);
        if task.kill.is_none() {
            // It stays on record, and applies if the task starts after all.
            let kill = KillTask {
                framework_id: framework_id.clone(),
                task_id: task.id.clone(),
                kill_policy: None,
            };
            self.proposer().propose_unattended(kill);
        }
        let is_unused = |executor_id: &&_| {
            let executor = self.registry.executor(agent_id, framework_id, executor_id);
            let mut live = self.registry.tasks_of_agent(agent_id).filter(|it| !it.is_terminal());
            let uses_it = |it: &Task| it.framework_id == *framework_id && it.executor_id == task.executor_id;
            executor.is_some_and(|executor| !executor.is_confirmed)
                && !live.any(|it| uses_it(it) && !ending.contains(&TaskRun::of(it)))
        };
        let executor = task.executor_id.as_ref().filter(is_unused);
        let (state, message) = match task.launch {
            Some(_) => (TaskState::TaskDropped, launch_failure(self.context, task)),
            None => (
                TaskState::TaskGone,
                "The agent no longer has the task and does not respond to its kill".to_owned(),
            ),
        };
        let command = LoseTasks {
            agent_id: agent_id.clone(),
            tasks: vec![(framework_id.clone(), task.id.clone())],
            executors: Vec::from_iter(executor.map(|id| (framework_id.clone(), id.clone()))),
            state,
            reason: Reason::Reconciliation,
            message,
        };
        self.proposer().propose_unattended(command);
    }

    /// Reports in the agent's place what its reservations and volumes show.
    fn abandon_operation(&mut self, operation: &Operation, is_missing: bool) {
        let (state, message) = match is_missing {
            true => (OperationState::OperationDropped, "The agent ignored the operation"),
            false => (
                OperationState::OperationFinished,
                "The agent applied the operation without reporting it",
            ),
        };
        let update = UpdateOperationStatusMessage {
            status: OperationStatus {
                operation_id: operation.id(),
                state: state.into(),
                message: Some(message.to_owned()),
                agent_id: Some(operation.agent_id.to_proto()),
                ..OperationStatus::default()
            },
            operation_uuid: Some(uuid(&operation.uuid)),
            ..UpdateOperationStatusMessage::default()
        };
        let command = UpdateOperationStatus {
            agent_id: operation.agent_id.clone(),
            update: Encoded::new(&update),
        };
        self.proposer().propose_unattended(command);
    }

    /// Adds the cause to an agent's denial of a task whose launch it has missed; the agent does not know it.
    pub(crate) fn add_cause(&self, agent_id: &AgentId, update: &mut StatusUpdate) {
        let status = &mut update.status;
        if status.reason == Some(Reason::Reconciliation.into())
            && let Some(watch) = self.unconfirmed.get(agent_id)
            && let Some(task) = (self.registry).task(&(&update.framework_id).into(), &(&status.task_id).into())
            && let Some(overdue) = watch.requests.get(&Request::Launch(TaskRun::of(task)))
            && (overdue.misses > 0 || overdue.is_probed)
        {
            status.message = Some(format!("{} ({})", launch_failure(self.context, task), status.message()));
        }
    }

    /// An agent that has stopped a run without telling anyone reports its tasks when asked, but never the executor's exit. The
    /// registry takes that answer for a sign of the executor, so only another report releases its resources.
    pub(crate) fn check_executor_after_restart(&mut self, agent_id: &AgentId, update: &StatusUpdate) {
        let framework_id = FrameworkId::from(&update.framework_id);
        if update.status.reason == Some(Reason::AgentRestarted.into())
            && let Some(task) = self.registry.task(&framework_id, &(&update.status.task_id).into())
            && let Some(executor_id) = &task.executor_id
            && self.registry.executor(agent_id, &framework_id, executor_id).is_some()
        {
            self.require_report(agent_id);
        }
    }

    /// Handles the effects of an update about a task that the registry does not have on that agent. If the task lives, the
    /// agent's report brings it back, so that its resources count again.
    pub(crate) fn unknown_task_updated(&mut self, effects: &[Effect]) {
        for effect in effects {
            if let Effect::ForwardStatus { framework_id, update } = effect
                && let Some(agent_id) = update.slave_id.as_ref().map(AgentId::from)
                && !update.status.state().is_terminal()
                && !update.latest_state().is_terminal()
            {
                self.require_report(&agent_id);
                let ended = (self.registry).completed_task(framework_id, &(&update.status.task_id).into());
                if let Some(task) = ended.filter(|task| task.agent_id == agent_id && task.kill.is_some()) {
                    self.messenger().send_kill(&kill_of(task));
                }
            }
        }
    }
}

/// The tasks of the registry that a report lacks.
fn missing_tasks(decision: &Reregistration) -> BTreeSet<(FrameworkId, TaskId)> {
    let resent = decision.resend.iter().flat_map(|launch| &launch.tasks);
    let mut missing = BTreeSet::from_iter(resent.map(|task| (task.framework_id.clone(), task.id.clone())));
    for asked in &decision.reconcile {
        let ids = asked.statuses.iter().map(|status| TaskId::from(&status.task_id));
        missing.extend(ids.map(|id| (FrameworkId::from(&asked.framework_id), id)));
    }
    missing
}

#[cfg(test)]
mod tests;
