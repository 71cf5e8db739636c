//! ReregisterAgent: an agent is back, from wherever the books had it; what differs from them is recorded.

use std::sync::Arc;

use planted::Bug;
use proto::v1::task_status::Reason;
use proto::v1::{OperationState, TaskState};

use super::Changes;
use super::admit_agent::agent_record;
use super::changes::Verdict;
use super::restored_agent::Kills;
use crate::command::{AgentFacts, ReregisterAgent, ReturnsFrom};
use crate::effect::Effect;
use crate::encoded::Decoded;
use crate::event::Event;
use crate::ids::{AgentId, FrameworkId, TaskId};
use crate::machine::Outcome;
use crate::outcome::Rejection;
use crate::registry::{AgentRecord, Executor, Framework, Launch, Registry, Task, is_terminal};
use crate::resources::Resources;

/// Where the agent came from, as found when the command was applied.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Admitted,
    Unreachable,
    Unknown,
    /// In the snapshot with which the cluster began: whatever that says of it is outdated.
    Restored,
}

impl Registry {
    pub(super) fn reregister_agent(
        &mut self,
        command: &ReregisterAgent,
        changes: &mut Changes,
    ) -> Result<Outcome, Rejection> {
        let agent_id = &command.agent_id;
        if self.gone_agent(agent_id).is_some() {
            return Err(Rejection::AgentGone);
        }
        if let Some(facts) = &command.facts {
            self.check_machine(facts)?;
        }
        let younger_tasks = self.younger_tasks(command);
        let origin = self.record_agent(command, changes)?;
        if let Some(tasks) = younger_tasks {
            self.note_younger_agent(agent_id, origin == Origin::Restored, tasks);
        }
        self.recover_frameworks(command, changes);
        let kills = match origin {
            Origin::Restored => self.forget_outdated(command, changes),
            _ => Kills::new(),
        };
        self.put_reported_executors(command);
        for report in &command.tasks {
            if origin == Origin::Unreachable && Bug::UnreachableForever.is_injected() {
                break;
            }
            if let Ok(report) = report.decode() {
                self.put_reported_task(agent_id, &report, origin, changes);
            }
        }
        self.put_back_kills(kills);
        for (framework_id, executor_id) in &command.executors_gone {
            self.doubt_executor(agent_id, framework_id, executor_id);
        }
        self.record_senders(command);
        if matches!(origin, Origin::Unreachable | Origin::Restored) {
            // What was on it and is no longer reported will not come back.
            let verdict = Verdict {
                state: TaskState::TaskGone,
                reason: Reason::AgentReregistered,
                message: "Task is unknown to the agent that came back",
            };
            self.end_unreachable_tasks(agent_id, verdict, changes);
        }
        self.resume_drain(agent_id, changes);
        changes.effect(Effect::AgentTotalChanged {
            agent_id: agent_id.clone(),
        });
        Ok(Outcome::AgentReregistered {
            agent_id: agent_id.clone(),
        })
    }

    fn record_agent(&mut self, command: &ReregisterAgent, changes: &mut Changes) -> Result<Origin, Rejection> {
        let agent_id = &command.agent_id;
        let (origin, former) = if let Some(agent) = self.agent(agent_id) {
            (Origin::Admitted, Some(agent.record().clone()))
        } else if let Some(agent) = self.unreachable_agent(agent_id) {
            (Origin::Unreachable, Some(agent.record.clone()))
        } else {
            (Origin::Unknown, None)
        };
        let origin = match &former {
            Some(former) if former.is_restored() => Origin::Restored,
            _ => origin,
        };
        if command.returns_from == ReturnsFrom::Admitted && origin != Origin::Admitted {
            // Marked unreachable or removed in between: its report holds differences only, and it will report again.
            return Err(Rejection::AgentNotAdmitted(agent_id.clone()));
        }
        let record = match (&command.facts, &former) {
            (Some(facts), former) => {
                let mut record = agent_record(agent_id, facts, changes.now)?;
                if let Some(former) = former {
                    record.registered_at = former.registered_at;
                    self.settle_operations(former, &mut record, facts, changes);
                    if origin == Origin::Admitted {
                        record.oversubscribed.clone_from(&former.oversubscribed);
                        record.provider_resources.clone_from(&former.provider_resources);
                    }
                }
                record
            }
            (None, Some(former)) => (**former).clone(),
            (None, None) => return Err(Rejection::AgentNotAdmitted(agent_id.clone())),
        };
        let was_admitted = self.take_unreachable_agent(agent_id).is_none() && former.is_some();
        let mut record = record;
        record.reregistered_at = Some(changes.now);
        self.put_agent(record);
        if !was_admitted {
            self.tell_of_agent(agent_id, changes);
        }
        Ok(origin)
    }

    /// Reservations and volumes as the agent has them, with what it still has to carry out.
    fn settle_operations(
        &mut self,
        former: &AgentRecord,
        record: &mut AgentRecord,
        facts: &AgentFacts,
        changes: &mut Changes,
    ) {
        let settlement = self.settlement(former, facts, &record.info.resources);
        record.checkpointed_resources = settlement.checkpointed;
        for operation in settlement
            .carried_out
            .iter()
            .filter(|operation| operation.id().is_none())
        {
            // The agent repeats the status of the others until their frameworks have acknowledged it.
            self.take_operation(operation);
        }
        let message = "The agent came back with other reservations";
        self.end_operations(&settlement.lost, OperationState::OperationDropped, message, changes);
    }

    /// Before a launch is sent again it is on record who may have sent it.
    fn record_senders(&mut self, command: &ReregisterAgent) {
        for (framework_id, task_id) in &command.resent {
            let Some(task) = self
                .task(framework_id, task_id)
                .filter(|task| task.agent_id == command.agent_id)
            else {
                continue;
            };
            let Some(launch) = task
                .launch
                .as_ref()
                .filter(|launch| !launch.senders.contains(&command.master_pid))
            else {
                continue;
            };
            let mut launch = Launch::clone(launch);
            launch.add_sender(&command.master_pid);
            let task = Task {
                launch: Some(Arc::new(launch)),
                ..Task::clone(task)
            };
            self.put_task(task);
        }
    }

    /// Frameworks that only the agent knows become known, until they subscribe.
    fn recover_frameworks(&mut self, command: &ReregisterAgent, changes: &mut Changes) {
        for info in &command.frameworks {
            let Ok(info) = info.decode() else { continue };
            let Some(id) = info
                .id
                .as_ref()
                .filter(|id| !id.value.is_empty())
                .map(FrameworkId::from)
            else {
                continue;
            };
            if self.framework(&id).is_some() || self.is_completed_framework(&id) {
                continue;
            }
            self.note_younger_framework(&id);
            let framework = self.put_framework(Framework {
                id,
                info: Decoded::new(info),
                registered_at: changes.now,
                reregistered_at: None,
                recovered: true,
            });
            changes.event(Event::FrameworkAdded { framework });
        }
    }

    fn put_reported_executors(&mut self, command: &ReregisterAgent) {
        for encoded in &command.executors {
            let Ok(info) = encoded.decode() else { continue };
            let Some(framework_id) = info.framework_id.as_ref().map(FrameworkId::from) else {
                continue;
            };
            let Ok(resources) = Resources::from_proto(&info.resources) else {
                continue;
            };
            if self.framework(&framework_id).is_none() {
                continue;
            }
            self.put_executor(Executor {
                id: (&info.executor_id).into(),
                framework_id,
                agent_id: command.agent_id.clone(),
                info: encoded.clone(),
                resources: self.as_on_agent(&command.agent_id, resources),
                is_confirmed: true,
            });
        }
    }

    fn put_reported_task(
        &mut self,
        agent_id: &AgentId,
        report: &proto::v1::Task,
        origin: Origin,
        changes: &mut Changes,
    ) {
        let framework_id = FrameworkId::from(&report.framework_id);
        let task_id = TaskId::from(&report.task_id);
        // Tasks of completed frameworks are shut down by their agent, see `decide::reregistration`.
        let Some(framework) = self.framework(&framework_id) else {
            return;
        };
        let framework_id = framework.id.clone();
        let Ok(mut reported) = Task::reported(framework_id.clone(), agent_id.clone(), report, changes.now) else {
            return;
        };
        if let Some(resources) = self.descriptions_on(agent_id).translate(&reported.resources) {
            reported.resources = Arc::new(resources);
        }
        self.forget_outdated_namesake(&framework_id, &task_id, agent_id);
        if let Some(known) = self.task(&framework_id, &task_id).cloned() {
            if known.agent_id != *agent_id || known.is_terminal() {
                return;
            }
            reported.kill.clone_from(&known.kill);
            reported.launched_at = known.launched_at;
            if reported.resources != known.resources && reported.resources.is_empty() {
                reported.resources = known.resources.clone();
            }
            // Still queued at the agent: it knows the task, so that the launch need not be sent again.
            reported.launch = None;
            let task = self.put_task(reported);
            tell_of_progress(&known, &task, changes);
            return;
        }
        let unreachable = self.take_unreachable_task(&framework_id, &task_id);
        if let Some(unreachable) = &unreachable {
            reported.launched_at = unreachable.launched_at;
        }
        // A name may have been used again after the snapshot was taken that has its former task.
        let completed = self.completed_task(&framework_id, &task_id);
        let completed = completed.filter(|_| origin != Origin::Restored);
        let here = completed.filter(|completed| completed.agent_id == *agent_id);
        // Its agent told of the end since: the report was long on its way.
        let is_late = here.is_some_and(|completed| completed.status_update_state.is_some_and(is_terminal));
        if unreachable.is_none() && (is_late || (reported.is_terminal() && completed.is_some())) {
            // Acknowledged, or told by the master; the agent's own update settles the rest.
            return;
        }
        // A kill that was asked for before is still wanted, also if the master had given the task up since.
        reported.kill = unreachable.as_ref().or(here).and_then(|known| known.kill.clone());
        let stays_ended = reported.kill.is_some() || here.is_some_and(|ended| ended.was_declared_gone());
        let task = self.put_task(reported);
        changes.event(Event::TaskAdded { task: task.clone() });
        let message = match origin {
            // Of a task that has ended the agent tells itself, with a uuid: its framework hears of the end once.
            _ if task.is_terminal() => return,
            // The leader kills it.
            Origin::Admitted if stays_ended => return,
            // Its framework has last heard that it was lost with the agent's connection, and the agent has no new update.
            Origin::Admitted => "Disconnected agent reregistered",
            // The spelling is the one tools know.
            Origin::Unreachable => "Unreachable agent re-reregistered",
            Origin::Unknown | Origin::Restored => "Unknown agent reregistered",
        };
        let status = changes.status(&task, task.state, Reason::AgentReregistered, message);
        changes.tell(&task, status);
    }
}

/// Operators are told of every state that the task went through since it was last heard of.
fn tell_of_progress(known: &Task, task: &Task, changes: &mut Changes) {
    let mut statuses = task.statuses();
    // An agent need not report how its task came to be where it is.
    let latest = statuses.last().cloned().unwrap_or_else(|| {
        let message = "Known from the report of its agent";
        changes.status(task, task.state, Reason::AgentReregistered, message)
    });
    statuses.retain(|status| !known.went_through(status.state()));
    if statuses.is_empty() && task.state != known.state {
        statuses.push(latest);
    }
    for status in statuses {
        changes.event(Event::TaskUpdated {
            framework_id: task.framework_id.clone(),
            user: task.user(),
            status: Box::new(status),
            state: task.state,
        });
    }
}
