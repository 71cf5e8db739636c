//! ReregisterSlaveMessage: what of an agent's report is new, and what the agent does not know.
//!
//! Branches by where the books have the agent: admitted (also when it only has not come back to this leader yet),
//! unreachable, or unknown. Only differences are proposed; an unchanged agent costs no write.
//!
//! A task that is known here but missing in the report was not received when the report was made. It is sent again where
//! that cannot start it twice: to an agent that deduplicates launches always; to any other only if nothing that was
//! sent before can come late and still be heeded ([`Launch::may_come_late`](crate::registry::Launch::may_come_late)). Where neither
//! holds, the agent is asked about the task, and says itself that it does not have it.
//!
//! While the decision is on its way through the log, or a quorum is asked whether its master leads, others are committed: launches, kills and operations for an agent whose
//! former connection may be dead. [`Reregistration::bring_up_to_date`] takes them in.

mod connected;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use planted::Bug;
use proto::internal::{ReconcileTasksMessage, ReregisterSlaveMessage};
use proto::v1::task_status::{Reason, Source};
use proto::v1::{self, TaskStatus};

use super::facts::facts_of_reregistration;
use super::registration::says_the_same_otherwise;
use crate::command::{ReregisterAgent, ReturnsFrom};

use crate::effect::{SendKill, SendTasks};
use crate::encoded::Encoded;
use crate::ids::{AgentId, ExecutorId, FrameworkId, TaskId};
use crate::registry::{Agent, AgentRecord, Operation, Registry, Task, is_terminal};

/// Everything to do about a reregistration.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Reregistration {
    /// The agent must not come back: ShutdownMessage with this text, nothing else.
    pub refuse: Option<String>,
    /// To be committed before the agent is answered.
    pub command: Option<ReregisterAgent>,
    /// For SlaveReregisteredMessage: tasks known here that the agent must account for.
    pub reconcile: Vec<ReconcileTasksMessage>,
    /// Executors that the agent reports.
    running: BTreeSet<ExecutorKey>,
    /// Launches to send again.
    pub resend: Vec<SendTasks>,
    /// Kills to send again, as far as known when this was decided; see [`Reregistration::bring_up_to_date`].
    pub kill_again: Vec<SendKill>,
    /// Numbers of pending operations that the agent has not carried out: ApplyOperationMessage again, before any launch.
    pub missing_operations: BTreeSet<u64>,
    /// Operations with this number or a larger one were committed after this was decided.
    pub operations_after: u64,
    /// Frameworks that were removed meanwhile: ShutdownFrameworkMessage.
    pub shutdown_frameworks: Vec<FrameworkId>,
    /// Frameworks to tell it about: UpdateFrameworkMessage.
    pub framework_updates: Vec<FrameworkId>,
}

/// Decides about a validated report of the agent at `pid`; `master_pid` is the pid by which the agent knows this master.
///
/// `is_disconnected`: the agent's connection to this master broke, so that tasks and executors of frameworks that do not checkpoint may be on
/// their way out of the registry. What of them the agent still has is taken up again.
pub fn reregistration(
    registry: &Registry,
    report: &ReregisterSlaveMessage,
    pid: &str,
    master_pid: &str,
    is_disconnected: bool,
) -> Reregistration {
    decide(registry, (report, &[]), pid, master_pid, is_disconnected)
}

/// A message, and the tasks of the registry that were taken out of it because it confirms them.
type Sifted<'a> = (&'a ReregisterSlaveMessage, &'a [Arc<Task>]);

pub(super) fn decide(
    registry: &Registry,
    sifted @ (report, _): Sifted<'_>,
    pid: &str,
    master_pid: &str,
    is_disconnected: bool,
) -> Reregistration {
    let Some(agent_id) = report.slave.id.as_ref().map(AgentId::from) else {
        return Reregistration::default();
    };
    if registry.gone_agent(&agent_id).is_some() {
        return refused("Agent has been marked gone");
    }
    if let Err(refusal) = registry.check_machine(&facts_of_reregistration(report, pid)) {
        return refused(&refusal.to_string());
    }
    let known = registry.agent(&agent_id);
    let mut decision = Reregistration {
        operations_after: registry.cluster().next_entry,
        ..Reregistration::default()
    };
    decide_frameworks(registry, report, &mut decision);
    let is_behind = registry.operations_of_agent(&agent_id).next().is_some();
    if is_behind && let Some(record) = registry.last_record(&agent_id) {
        let facts = facts_of_reregistration(report, pid);
        let settlement = registry.settlement(record, &facts, &report.slave.resources);
        decision.missing_operations = settlement.missing.iter().map(|operation| operation.number).collect();
    }
    // Of one that a snapshot knows the whole report counts, too.
    match known.filter(|agent| !agent.is_restored()) {
        Some(agent) => {
            let sender = Sender { pid, is_disconnected };
            decide_admitted(registry, agent, sifted, sender, master_pid, &mut decision);
        }
        None => decide_returning(registry, &agent_id, report, pid, master_pid, &mut decision),
    }
    decision
}

fn refused(text: &str) -> Reregistration {
    Reregistration {
        refuse: Some(text.to_owned()),
        ..Reregistration::default()
    }
}

/// Whether a report comes from another host than the one where the registry has the agent: its machine got another address, or its
/// work directory was copied to another machine. On one host an agent may change its port.
pub fn has_moved(agent: &Agent, hostname: &str, pid: &str) -> bool {
    is_elsewhere(agent, hostname, pid)
}

pub(super) fn is_elsewhere(agent: &AgentRecord, hostname: &str, pid: &str) -> bool {
    fn address(pid: &str) -> Option<(&str, &str)> {
        pid.split_once('@')?.1.split_once(':')
    }
    let (former, present) = (address(&agent.pid), address(pid));
    former != present && (former.map(|of| of.0) != present.map(|of| of.0) || agent.hostname() != hostname)
}

fn decide_frameworks(registry: &Registry, report: &ReregisterSlaveMessage, decision: &mut Reregistration) {
    for info in &report.frameworks {
        let Some(id) = info.id.as_ref().map(FrameworkId::from) else {
            continue;
        };
        if registry.is_completed_framework(&id) {
            decision.shutdown_frameworks.push(id);
        } else {
            decision.framework_updates.push(id);
        }
    }
}

/// Unreachable or unknown: the whole report counts.
fn decide_returning(
    registry: &Registry,
    agent_id: &AgentId,
    report: &ReregisterSlaveMessage,
    pid: &str,
    master_pid: &str,
    decision: &mut Reregistration,
) {
    let from_unreachable = registry.unreachable_agent(agent_id).is_some();
    decision.command = Some(ReregisterAgent {
        agent_id: agent_id.clone(),
        returns_from: if from_unreachable {
            ReturnsFrom::Unreachable
        } else {
            ReturnsFrom::Unknown
        },
        facts: Some(facts_of_reregistration(report, pid)),
        frameworks: unknown_frameworks(registry, report),
        tasks: report.tasks.iter().map(Encoded::new).collect(),
        executors: report.executor_infos.iter().map(Encoded::new).collect(),
        executors_gone: Vec::new(),
        resent: Vec::new(),
        master_pid: master_pid.into(),
    });
}

fn unknown_frameworks(registry: &Registry, report: &ReregisterSlaveMessage) -> Vec<Encoded<v1::FrameworkInfo>> {
    let unknown = |info: &&v1::FrameworkInfo| {
        info.id
            .as_ref()
            .map(FrameworkId::from)
            .is_some_and(|id| registry.framework(&id).is_none() && !registry.is_completed_framework(&id))
    };
    report.frameworks.iter().filter(unknown).map(Encoded::new).collect()
}

/// Who reports.
#[derive(Clone, Copy, Debug)]
struct Sender<'a> {
    pid: &'a str,
    is_disconnected: bool,
}

impl Sender<'_> {
    /// Whether what the registry has of this framework on the agent may be on its way out.
    fn may_lose(self, registry: &Registry, framework_id: &FrameworkId) -> bool {
        self.is_disconnected && registry.ends_with_connection(framework_id)
    }
}

fn decide_admitted(
    registry: &Registry,
    agent: &Agent,
    (report, unchanged): Sifted<'_>,
    sender: Sender<'_>,
    master_pid: &str,
    decision: &mut Reregistration,
) {
    let facts = facts_of_reregistration(report, sender.pid);
    let settlement = registry.settlement(agent, &facts, &report.slave.resources);
    let changed = !says_the_same_otherwise(agent, &facts) || settlement.is_news(&agent.checkpointed_resources);
    // Looked up once: a failover brings tens of thousands of reports at the same time.
    let known: Vec<&Task> = registry.tasks_of_agent(&agent.id).map(|task| &**task).collect();
    let reported: BTreeSet<(&str, &str)> = report.tasks.iter().map(names_in_report).collect();
    let unchanged: BTreeSet<*const Task> = unchanged.iter().map(Arc::as_ptr).collect();
    let tasks: Vec<Encoded<v1::Task>> = report
        .tasks
        .iter()
        .filter(
            |task| match known.binary_search_by(|known| names(known).cmp(&names_in_report(task))) {
                Ok(at) => differs(known[at], task) || sender.may_lose(registry, &known[at].framework_id),
                Err(_) => is_new(registry, task),
            },
        )
        .map(Encoded::new)
        .collect();
    let missing: Vec<&Task> = known
        .iter()
        .copied()
        // Ended ones too: an agent that forgot one says so, and its framework can acknowledge that.
        .filter(|task| !unchanged.contains(&std::ptr::from_ref(*task)) && !reported.contains(&names(task)))
        .collect();
    let running: BTreeSet<ExecutorKey> = report.executor_infos.iter().filter_map(executor_key).collect();
    let resend = if registry.drain(&agent.id).is_some() {
        // It is asked about them instead, and says that it does not have them.
        Vec::new()
    } else {
        redeliverable(agent, &missing, &running, master_pid, facts.deduplicates_launches)
    };
    let (executors, executors_gone) = executor_differences(registry, agent, report, sender, &running, &resend);
    let frameworks = unknown_frameworks(registry, report);
    // An agent that deduplicates may get them from anybody at any time: nothing to remember.
    let resent: Vec<(FrameworkId, TaskId)> = resend
        .iter()
        .filter(|_| !facts.deduplicates_launches)
        .flat_map(|launch| {
            launch
                .tasks
                .iter()
                .map(|task| (task.framework_id.clone(), task.id.clone()))
        })
        .collect();
    // Nothing is sent again before what the agent has said until now is committed: it may have said that it does not know the
    // task. Nor does a deposed leader that has not noticed send anything again.
    let nothing_new = resend.is_empty()
        && !changed
        && tasks.is_empty()
        && executors.is_empty()
        && executors_gone.is_empty()
        && frameworks.is_empty();
    if !nothing_new {
        decision.command = Some(ReregisterAgent {
            agent_id: agent.id.clone(),
            returns_from: ReturnsFrom::Admitted,
            facts: changed.then_some(facts),
            frameworks,
            tasks,
            executors,
            executors_gone,
            resent,
            master_pid: master_pid.into(),
        });
    }
    decision.reconcile = reconciliations(registry, &missing, &resend);
    decision.resend = resend;
    decision.running = running;
    decision.kill_again = kills_of(known);
}

/// A task's framework and its own id: how the tasks of an agent are ordered.
pub(super) fn names(task: &Task) -> (&str, &str) {
    (task.framework_id.as_str(), task.id.as_str())
}

pub(super) fn names_in_report(task: &v1::Task) -> (&str, &str) {
    (&task.framework_id.value, &task.task_id.value)
}

/// Every kill that was asked for and whose task has not ended.
fn kills_of<'a>(tasks: impl IntoIterator<Item = &'a Task>) -> Vec<SendKill> {
    tasks
        .into_iter()
        .filter(|task| !task.is_terminal())
        .filter_map(|task| {
            task.kill.as_ref().map(|kill| SendKill {
                agent_id: task.agent_id.clone(),
                framework_id: task.framework_id.clone(),
                task_id: task.id.clone(),
                kill_policy: kill.policy.clone(),
            })
        })
        .collect()
}

impl Reregistration {
    /// The operations to send once `command` was applied, in order: what the agent has reported and these give the list of
    /// the registry. No operation is sent to an agent between its report and the answer, for it would come without those before
    /// it that the agent has missed. Operations on resource providers are never sent again.
    pub fn operations_to_send(&self, registry: &Registry, agent_id: &AgentId) -> Vec<Arc<Operation>> {
        registry
            .operations_of_agent(agent_id)
            .filter(|operation| operation.is_pending() && operation.provider().is_none())
            .filter(|operation| {
                let is_newer = operation.number >= self.operations_after;
                is_newer || self.missing_operations.contains(&operation.number)
            })
            .cloned()
            .collect()
    }

    /// What is still to be sent once `command` was applied, or the lead confirmed: other commands may have come in between, and a launch sent
    /// behind its kill would live.
    pub fn bring_up_to_date(&mut self, registry: &Registry, agent_id: &AgentId) {
        let waits = |task: &Arc<Task>| {
            registry
                .task(&task.framework_id, &task.id)
                .is_some_and(|known| known.launch.is_some() && !known.is_terminal() && known.agent_id == *agent_id)
        };
        self.resend.retain(|launch| launch.tasks.iter().all(waits));
        // The shutdown of a framework that was removed meanwhile did not reach an agent that was not connected.
        let updates = &mut self.framework_updates;
        let removed = updates.extract_if(.., |id| registry.is_completed_framework(id));
        self.shutdown_frameworks.extend(removed);
        let tasks: Vec<&Task> = registry.tasks_of_agent(agent_id).map(|task| &**task).collect();
        if let Some(agent) = registry.agent(agent_id) {
            self.add_late_launches(registry, agent, &tasks);
        }
        self.kill_again = kills_of(tasks);
        if Bug::LosePendingKill.is_injected() {
            self.kill_again.clear();
        }
        if Bug::LoseLaunch.is_injected() {
            self.resend.clear();
        }
    }

    /// Launches committed between the decision and `command`, or the confirmation, went to the agent's former connection, if they went anywhere.
    fn add_late_launches(&mut self, registry: &Registry, agent: &Agent, tasks: &[&Task]) {
        let sent_again = self.resend.iter().flat_map(|launch| &launch.tasks);
        let mut known: BTreeSet<(FrameworkId, TaskId)> = sent_again
            .map(|task| (task.framework_id.clone(), task.id.clone()))
            .collect();
        for asked in &self.reconcile {
            let of = |status: &TaskStatus| (FrameworkId::from(&asked.framework_id), TaskId::from(&status.task_id));
            known.extend(asked.statuses.iter().map(of));
        }
        let late: Vec<&Task> = tasks
            .iter()
            .copied()
            .filter(|task| task.launch.is_some() && !task.is_terminal())
            .filter(|task| !known.contains(&(task.framework_id.clone(), task.id.clone())))
            .collect();
        if late.is_empty() {
            return;
        }
        if agent.deduplicates_launches {
            let mut running = self.running.clone();
            let expected = self.resend.iter().flat_map(|launch| &launch.tasks);
            running.extend(expected.filter_map(|task| executor_of(task)));
            self.resend.extend(redeliverable(agent, &late, &running, "", true));
            return;
        }
        // Those committed behind the command are on their way on the new connection.
        let is_confirmed = self.command.is_none();
        let earlier = |task: &&Task| is_confirmed || agent.reregistered_at.is_some_and(|at| task.launched_at < at);
        let late: Vec<&Task> = late.into_iter().filter(earlier).collect();
        self.reconcile.extend(reconciliations(registry, &late, &[]));
    }
}

fn executor_of(task: &Task) -> Option<ExecutorKey> {
    task.executor_id.clone().map(|id| (task.framework_id.clone(), id))
}

/// Whether the report says of a task something that the registry does not hold.
fn differs(known: &Task, report: &v1::Task) -> bool {
    // A launch the agent has confirmed by its report is confirmed in the registry, or its payload stays for ever.
    !known.is_terminal() && (known.launch.is_some() || known.state as i32 != report.state)
}

/// Whether a task that the books do not have on this agent is to be taken up.
fn is_new(registry: &Registry, report: &v1::Task) -> bool {
    let framework_id = FrameworkId::from(&report.framework_id);
    let task_id = TaskId::from(&report.task_id);
    if registry.is_completed_framework(&framework_id) || registry.task(&framework_id, &task_id).is_some() {
        return false;
    }
    let ended = v1::TaskState::try_from(report.state).is_ok_and(is_terminal);
    !(ended && registry.completed_task(&framework_id, &task_id).is_some())
}

/// Missing launches that may be sent again, one entry per task or group.
fn redeliverable(
    agent: &Agent,
    missing: &[&Task],
    running: &BTreeSet<ExecutorKey>,
    master_pid: &str,
    deduplicates: bool,
) -> Vec<SendTasks> {
    let mut groups: BTreeMap<(FrameworkId, TaskId), Vec<&Task>> = BTreeMap::new();
    for task in missing {
        let Some(launch) = &task.launch else { continue };
        let may_start_twice = !deduplicates && launch.may_come_late(master_pid) && !Bug::LaunchSentTwice.is_injected();
        if task.is_terminal() || may_start_twice {
            continue;
        }
        let first = launch
            .group
            .as_ref()
            .and_then(|group| group.task_ids.first())
            .unwrap_or(&task.id);
        groups
            .entry((task.framework_id.clone(), first.clone()))
            .or_default()
            .push(task);
    }
    let mut resend = Vec::with_capacity(groups.len());
    let mut started: BTreeSet<ExecutorKey> = BTreeSet::new();
    for ((framework_id, _), mut tasks) in groups {
        let Some(launch) = tasks[0].launch.clone() else {
            continue;
        };
        if let Some(group) = &launch.group {
            if tasks.len() != group.task_ids.len() {
                // The agent has some of the group: it has seen the group, and answers for the rest.
                continue;
            }
            let places: BTreeMap<_, usize> = group.task_ids.iter().zip(0..).collect();
            tasks.sort_by_key(|task| places.get(&task.id));
        }
        // The books have the executor since the launch was committed; the agent has it only if it reports it. The first
        // of several launches that were all missed starts it.
        let launch_executor = match &tasks[0].executor_id {
            None => true,
            Some(id) => {
                let key = (framework_id.clone(), id.clone());
                !running.contains(&key) && started.insert(key)
            }
        };
        resend.push(SendTasks {
            agent_id: agent.id.clone(),
            framework_id,
            tasks: tasks.into_iter().map(|task| task.clone().into()).collect(),
            group: launch.group.as_ref().map(|group| group.executor.clone()),
            launch_executor,
        });
    }
    resend
}

/// An executor is named by framework and id.
type ExecutorKey = (FrameworkId, ExecutorId);

fn executor_key(info: &v1::ExecutorInfo) -> Option<ExecutorKey> {
    info.framework_id
        .as_ref()
        .map(|id| (FrameworkId::from(id), ExecutorId::from(&info.executor_id)))
}

type ExecutorDifferences = (Vec<Encoded<v1::ExecutorInfo>>, Vec<ExecutorKey>);

/// Executors the report has and the books do not, and the reverse. Executors of launches that are sent again stay.
fn executor_differences(
    registry: &Registry,
    agent: &Agent,
    report: &ReregisterSlaveMessage,
    sender: Sender<'_>,
    running: &BTreeSet<ExecutorKey>,
    resend: &[SendTasks],
) -> ExecutorDifferences {
    let expected: BTreeSet<ExecutorKey> = resend
        .iter()
        .flat_map(|launch| launch.tasks.iter())
        .filter_map(|task| executor_of(task))
        .collect();
    let new = report
        .executor_infos
        .iter()
        .filter(|info| {
            executor_key(info).is_some_and(|key| {
                let is_new = !agent.executors.contains_key(&key) || sender.may_lose(registry, &key.0);
                is_new && !registry.is_completed_framework(&key.0)
            })
        })
        .map(Encoded::new)
        .collect();
    let gone = agent
        .executors
        .keys()
        .filter(|key| !running.contains(key) && !expected.contains(key))
        .cloned()
        .collect();
    (new, gone)
}

/// Tasks that are missing and not sent again: the agent answers for each.
fn reconciliations(registry: &Registry, missing: &[&Task], resend: &[SendTasks]) -> Vec<ReconcileTasksMessage> {
    let resent: BTreeSet<_> = resend
        .iter()
        .flat_map(|launch| launch.tasks.iter().map(|sent| (&launch.framework_id, &sent.id)))
        .collect();
    let mut by_framework: BTreeMap<&FrameworkId, (Vec<TaskStatus>, Vec<u64>)> = BTreeMap::new();
    for task in missing
        .iter()
        .filter(|task| !resent.contains(&(&task.framework_id, &task.id)))
    {
        let (statuses, launched_at) = by_framework.entry(&task.framework_id).or_default();
        let agent = registry.agent(&task.agent_id);
        if agent.is_some_and(|agent| agent.deduplicates_launches) {
            launched_at.push(task.launched_at.0);
        }
        statuses.push(TaskStatus {
            task_id: task.id.to_proto(),
            state: task.reported_state() as i32,
            source: Some(Source::Master as i32),
            reason: Some(Reason::Reconciliation as i32),
            message: Some("Reconciliation request".to_owned()),
            agent_id: Some(task.agent_id.to_proto()),
            ..TaskStatus::default()
        });
    }
    by_framework
        .into_iter()
        .map(|(framework_id, (statuses, launched_at))| ReconcileTasksMessage {
            framework_id: framework_id.to_proto(),
            statuses,
            launched_at,
            framework: registry
                .framework(framework_id)
                .map(|framework| framework.info.message().as_ref().clone()),
        })
        .collect()
}
