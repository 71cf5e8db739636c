//! Operations through the masters' API: drain, deactivation, maintenance and marking gone, and the review after them.

use std::collections::BTreeSet;
use std::future::Future;

use client::OperatorError;
use proto::v1::maintenance::Window;
use proto::v1::master::response::GetFrameworks;
use proto::v1::master::response::get_agents::Agent;
use proto::v1::{DrainState, MachineId, TimeInfo, Unavailability};

use super::{Operation, Operator, Outcome};
use crate::lifecycle::checks::{MasterView, agent_id_of};
use crate::lifecycle::fleet::FleetError;
use crate::random::Random;

fn is_draining(agent: &Agent) -> bool {
    agent.drain_info.is_some_and(|it| it.state() == DrainState::Draining)
}

impl Operator {
    /// Retries a call until the masters accept or reject it.
    pub(super) async fn change<T, F>(&self, target: &str, what: &str, attempt: impl Fn() -> F) -> Outcome
    where
        F: Future<Output = Result<T, OperatorError>>,
    {
        let mut pauses = self.context.pauses();
        let mut is_unknown = false;
        loop {
            match attempt().await.map(drop) {
                Ok(()) => {
                    self.context.step(target, what);
                    return Ok(());
                }
                Err(OperatorError::Refused {
                    status: ..500, text, ..
                }) => {
                    self.context.step(target, format!("{what} is rejected: {text}"));
                    // The reason may be that an earlier attempt took effect, which the procedure then has to undo.
                    return if is_unknown {
                        Ok(())
                    } else {
                        Err(FleetError::Refused(text))
                    };
                }
                Err(OperatorError::Unavailable { .. }) => {}
                Err(_) => {
                    is_unknown = true;
                    if let Some(machine) = self.context.machine_named(target) {
                        self.context.ledger().machines[machine].has_unknown_call = true;
                    }
                }
            }
            pauses.wait().await;
        }
    }

    async fn read<T, F>(&self, attempt: impl Fn() -> F) -> T
    where
        F: Future<Output = Result<T, OperatorError>>,
    {
        let mut pauses = self.context.pauses();
        loop {
            if let Ok(value) = attempt().await {
                return value;
            }
            pauses.wait().await;
        }
    }

    pub(super) fn agent_id(&self, machine: usize) -> Result<String, FleetError> {
        let id = self.context.ledger().machines[machine].agent_id.clone();
        id.ok_or_else(|| FleetError::Refused("its agent has not been offered yet".to_owned()))
    }

    pub(super) async fn mark_gone(&self, machine: usize, agent: &str) {
        let entry = (agent.to_owned(), self.context.ledger().epoch);
        // A repetition would hide a call that had no effect.
        if !self.context.ledger().machines[machine].gone.insert(entry.clone()) {
            return;
        }
        let attempt = || self.context.api.mark_agent_gone(agent.into());
        let what = format!("MARK_AGENT_GONE {agent}");
        // It is rejected if the masters do not know the agent, which can still reregister afterwards.
        if self.change(self.hostname(machine), &what, attempt).await.is_err() {
            self.context.ledger().machines[machine].gone.remove(&entry);
        }
    }

    pub(super) async fn take_out_of_service(&self, operation: Operation, machine: usize, draw: &mut Random) -> Outcome {
        let (api, hostname) = (&self.context.api, self.hostname(machine));
        let id = self.agent_id(machine)?;
        if operation == Operation::Drain {
            let grace = draw.percent(50).then_some(self.context.settings.hold / 10);
            let attempt = || api.drain_agent(id.as_str().into(), grace, false);
            self.change(hostname, &format!("DRAIN_AGENT {id}"), attempt).await?;
        } else {
            let attempt = || api.deactivate_agent(id.as_str().into());
            self.change(hostname, &format!("DEACTIVATE_AGENT {id}"), attempt)
                .await?;
        }
        self.hold(draw).await;
        let mut pauses = self.context.pauses();
        loop {
            let agents = self.read(|| api.get_agents()).await.agents;
            let is_successor = |it: &Agent| it.active && it.agent_info.hostname == hostname && agent_id_of(it) != id;
            match agents.iter().find(|it| agent_id_of(it) == id) {
                Some(agent) if !agent.deactivated() => return Ok(()),
                Some(agent) if !is_draining(agent) && self.reactivate(machine, &id).await.is_ok() => return Ok(()),
                _ if agents.iter().any(is_successor) => return Ok(()),
                _ => {}
            }
            // A drain waits for acknowledgements, also from frameworks that a restore has brought back without a scheduler.
            if self.context.ledger().epoch > 0 {
                self.review_frameworks(&self.read(|| api.get_frameworks()).await).await;
            }
            pauses.wait().await;
        }
    }

    async fn reactivate(&self, machine: usize, id: &str) -> Outcome {
        let attempt = || self.context.api.reactivate_agent(id.into());
        let what = format!("REACTIVATE_AGENT {id}");
        self.change(self.hostname(machine), &what, attempt).await
    }

    fn machine_id(&self, machine: usize) -> MachineId {
        MachineId {
            hostname: Some(self.hostname(machine).to_owned()),
            ip: None,
        }
    }

    pub(super) async fn maintain(&self, machine: usize, draw: &mut Random) -> Outcome {
        let outcome = async {
            self.set_scheduled(machine, true).await?;
            self.hold(draw).await;
            let attempt = || self.context.api.start_maintenance(vec![self.machine_id(machine)]);
            self.change(self.hostname(machine), "START_MAINTENANCE", attempt).await
        };
        let outcome = outcome.await;
        self.hold(draw).await;
        self.end_maintenance(machine).await;
        outcome
    }

    async fn set_scheduled(&self, machine: usize, is_scheduled: bool) -> Outcome {
        let (api, id) = (&self.context.api, self.machine_id(machine));
        let _guard = self.schedule.lock().await;
        let mut schedule = self.read(|| api.get_maintenance_schedule()).await;
        schedule.windows.retain(|window| !window.machine_ids.contains(&id));
        if is_scheduled {
            let nanoseconds = i64::try_from(self.context.seams.clock.now_micros() * 1000).unwrap_or(i64::MAX);
            schedule.windows.push(Window {
                machine_ids: vec![id],
                unavailability: Unavailability {
                    start: TimeInfo { nanoseconds },
                    duration: None,
                },
            });
        }
        let what = if is_scheduled { "schedule" } else { "unschedule" };
        let attempt = || api.update_maintenance_schedule(schedule.clone());
        let outcome = self.change(self.hostname(machine), what, attempt).await;
        // A schedule that arrives late affects every machine.
        let machines = &mut self.context.ledger().machines;
        if machines[machine].has_unknown_call {
            machines.iter_mut().for_each(|it| it.has_unknown_call = true);
        }
        outcome
    }

    /// Brings a machine up and off the schedule, from whichever state it is in.
    async fn end_maintenance(&self, machine: usize) {
        let (api, id) = (&self.context.api, self.machine_id(machine));
        let mut pauses = self.context.pauses();
        loop {
            let status = self.read(|| api.get_maintenance_status()).await;
            let outcome = if status.down_machines.contains(&id) {
                let _guard = self.schedule.lock().await;
                let attempt = || api.stop_maintenance(vec![id.clone()]);
                self.change(self.hostname(machine), "STOP_MAINTENANCE", attempt).await
            } else if status.draining_machines.iter().any(|it| it.id == id) {
                self.set_scheduled(machine, false).await
            } else {
                Ok(())
            };
            if outcome.is_ok() {
                return;
            }
            pauses.wait().await;
        }
    }

    /// Marks the former agents of a machine gone. After a restore or a call with an unknown outcome, and only then, it
    /// also repeats what may have been undone, as the manual says. `current` is the id that the running agent reports.
    pub(in crate::lifecycle) async fn review_machine(&self, machine: usize, current: Option<&str>, view: &MasterView) {
        let (is_in_doubt, offered) = {
            let ledger = self.context.ledger();
            let record = &ledger.machines[machine];
            (ledger.epoch > 0 || record.has_unknown_call, record.agent_ids.clone())
        };
        if is_in_doubt {
            self.end_maintenance(machine).await;
        }
        let Some(agent) = current.and_then(|id| view.agent(id)) else {
            return;
        };
        if is_in_doubt && agent.deactivated() && !is_draining(agent) {
            // The next review tries again.
            drop(self.reactivate(machine, agent_id_of(agent)).await);
        }
        if !agent.active {
            return;
        }
        let infos = view.agents.agents.iter().map(|it| &it.agent_info);
        let infos = infos.chain(&view.agents.recovered_agents);
        let listed = infos.filter(|it| it.hostname == self.hostname(machine));
        let unreachable = view.tasks.unreachable_tasks.iter().map(|task| &task.agent_id);
        let known = listed.filter_map(|it| it.id.as_ref());
        let known = known.chain(unreachable.filter(|id| offered.contains(&id.value)));
        let mut former: BTreeSet<String> = known.map(|id| id.value.clone()).collect();
        {
            // Frameworks also wait for tasks that the masters do not list: those lost in a restore, and those whose launch
            // never reached the log.
            let ledger = self.context.ledger();
            let waiting = ledger
                .tasks
                .values()
                .filter(|it| it.epoch != ledger.epoch || it.state == Some(proto::v1::TaskState::TaskUnreachable));
            let waiting = waiting.filter(|it| it.machine == machine && ledger.is_live(it));
            former.extend(waiting.map(|it| it.agent_id.clone()));
        }
        for id in former.iter().filter(|id| Some(id.as_str()) != current) {
            self.mark_gone(machine, id).await;
        }
    }

    /// Tears down the frameworks that a restore has brought back.
    pub(in crate::lifecycle) async fn review_frameworks(&self, listed: &GetFrameworks) {
        for info in listed.frameworks.iter().map(|it| &it.framework_info) {
            let id = info.id.clone().unwrap_or_default().value;
            let is_back = {
                let ledger = self.context.ledger();
                ledger.epoch > 0 && ledger.removed.contains(&id)
            };
            if is_back {
                self.tear_down(&info.name, &id).await;
            }
        }
    }
}
