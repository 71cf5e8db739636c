//! Connections of agents: links, pings, disconnection, and marking the silent ones unreachable.

use std::collections::BTreeMap;

use libprocess::{Exited, Upid};
use master_core::allocator::AgentFacts;
use master_core::command::LoseTasks;
use master_core::ids::{AgentId, FrameworkId};
use master_core::machine::CommandKind;
use master_core::resources::Resources;
use proto::v1::task_status::Reason;
use proto::v1::{TaskState, agent_info};
use tokio::time::Instant;

use crate::leadership::handlers::AgentHandler;
use crate::leadership::timers::{Owner, Timer};
use crate::metrics::Event;

/// What tasks and executors of each framework use on an agent.
pub(crate) fn used_by_framework(registry: &master_core::Registry, agent_id: &AgentId) -> Vec<(FrameworkId, Resources)> {
    let mut used: BTreeMap<FrameworkId, Resources> = BTreeMap::new();
    for task in registry.tasks_of_agent(agent_id).filter(|task| !task.is_terminal()) {
        used.entry(task.framework_id.clone()).or_default().add(&task.resources);
    }
    if let Some(agent) = registry.agent(agent_id) {
        for ((framework_id, _), executor) in &agent.executors {
            used.entry(framework_id.clone()).or_default().add(&executor.resources);
        }
    }
    used.into_iter().collect()
}

impl AgentHandler<'_> {
    /// The agent is registered, again or for the first time: links to it, offers its resources, starts to ping it.
    pub(crate) fn agent_connected(&mut self, agent_id: &AgentId, pid: &Upid) {
        let link = self.context.links.link(pid.address);
        let registered_at = self.context.seams.clock.now_micros();
        let connected = self.agents.connect(agent_id, pid, link, registered_at);
        if let Some(other) = connected.displaced {
            // An agent that was admitted twice came back as one of the two: nothing may be launched on the other.
            tracing::warn!(%agent_id, %other, %pid, "disconnecting another agent that was registered at this address");
            self.disconnect_agent(&other);
        }
        self.provider_reports.outdate(agent_id);
        if connected.is_new {
            self.add_agent_to_allocator(agent_id);
        } else {
            self.agent_total_changed(agent_id);
        }
        self.offering().offer_if_used(agent_id);
        self.offering().note_unavailability(agent_id);
        self.timers
            .at(Instant::now(), Timer::Ping(agent_id.clone(), connected.registration));
    }

    pub(crate) fn add_agent_to_allocator(&mut self, agent_id: &AgentId) {
        let Some(agent) = self.registry.agent(agent_id).cloned() else {
            return;
        };
        let capabilities: Vec<agent_info::Capability> = agent
            .capabilities
            .iter()
            .map(|number| agent_info::Capability { r#type: Some(*number) })
            .collect();
        let facts = AgentFacts::from_info(&agent.info, &capabilities);
        let (total, used) = (self.offerable(&agent), used_by_framework(self.registry, agent_id));
        self.allocator.add_agent(agent_id.clone(), facts, total, &used);
    }

    /// Totals or uses changed other than by a launch or a recovery: the allocator counts the agent anew, once everything
    /// that was committed together is taken in.
    pub(crate) fn agent_total_changed(&mut self, agent_id: &AgentId) {
        self.agents.recount_later(agent_id);
    }

    /// Makes the books of those agents anew from the registry.
    pub(crate) fn recount_agents(&mut self) {
        self.agents
            .release_withheld(|agent_id| !self.proposals.hold_resources_of(agent_id));
        while let Some(agent_id) = self.agents.next_to_recount() {
            self.recount_agent(&agent_id);
        }
    }

    fn recount_agent(&mut self, agent_id: &AgentId) {
        if !self.agents.contains(agent_id) {
            return;
        }
        self.offering().rescind_offers_of_agent(agent_id);
        if self.proposals.hold_resources_of(agent_id) {
            // The registry has those resources as free. Offered twice, they would get the second launch rejected.
            self.agents.withhold(agent_id);
        }
        self.allocator.remove_agent(agent_id);
        self.add_agent_to_allocator(agent_id);
        self.offering().offer_if_used(agent_id);
    }

    pub(crate) fn ping_due(&mut self, agent_id: &AgentId, generation: u64, now: Instant) {
        let config = &self.context.config;
        let (interval, allowed) = (config.agent_ping_timeout, config.max_agent_ping_timeouts);
        let Some(agent) = self.agents.ping(agent_id, generation) else {
            return;
        };
        let connected = agent.is_connected();
        let silent = agent.missed_pings() >= allowed;
        self.messenger().ping(agent_id, connected);
        self.timers
            .at(now + interval, Timer::Ping(agent_id.clone(), generation));
        if silent {
            // If that has to wait, the next ping asks again, unless the agent answers.
            self.removals()
                .mark_unreachable(agent_id, "health check timed out", now)
                .ok();
        }
    }

    /// The outbound connection broke: every agent behind that address is disconnected.
    pub(crate) fn agent_connection_exited(&mut self, exited: &Exited) {
        let ids = Vec::from_iter(self.agents.behind(exited.generation).cloned());
        let has_timed_out = self.context.links.take_timeout(exited);
        for agent_id in ids {
            // Neither silence nor the rotation of a CA shows that the agent has exited, so its pings decide about its tasks.
            let linked_at = self.agents.get(&agent_id).map(|agent| agent.linked_at());
            match has_timed_out || linked_at.is_some_and(|at| self.context.health.has_new_authorities_since(at)) {
                true => self.await_reregistration(&agent_id),
                false => self.disconnect_agent(&agent_id),
            }
        }
    }

    pub(crate) fn disconnect_agent(&mut self, agent_id: &AgentId) {
        if self.agents.contains(agent_id) {
            self.await_reregistration(agent_id);
            self.lose_tasks_without_checkpoint(agent_id);
        }
    }

    pub(crate) fn await_reregistration(&mut self, agent_id: &AgentId) {
        let Some((disconnection, pid)) = self.agents.disconnect(agent_id) else {
            return;
        };
        tracing::info!(%agent_id, %pid, "agent disconnected");
        self.offering().forget_condition(agent_id);
        self.offering().rescind_offers_of_agent(agent_id);
        self.offering().rescind_inverse_offers(agent_id);
        self.allocator.deactivate_agent(agent_id);
        let deadline = Instant::now() + self.context.config.agent_reregister_timeout;
        self.timers
            .at(deadline, Timer::ReregisterTimeout(agent_id.clone(), disconnection));
        // The break may be on this side alone, and what was sent last is lost: an agent that lives comes back for it at once.
        if let Some(pid) = self.agents.own_pid(agent_id) {
            self.messenger().nudge(pid);
        }
    }

    /// Tasks of frameworks that do not checkpoint die with the connection.
    fn lose_tasks_without_checkpoint(&mut self, agent_id: &AgentId) {
        let tasks: Vec<_> = self
            .registry
            .tasks_of_agent(agent_id)
            .filter(|task| !task.state.is_terminal() && self.registry.ends_with_connection(&task.framework_id))
            .map(|task| (task.framework_id.clone(), task.id.clone()))
            .collect();
        let executors: Vec<_> = self.registry.agent(agent_id).map_or_else(Vec::new, |agent| {
            agent
                .executors
                .keys()
                .filter(|(framework_id, _)| self.registry.ends_with_connection(framework_id))
                .cloned()
                .collect()
        });
        if tasks.is_empty() && executors.is_empty() {
            return;
        }
        let command = LoseTasks {
            agent_id: agent_id.clone(),
            tasks,
            executors,
            state: TaskState::TaskLost,
            reason: Reason::AgentDisconnected,
            message: "Slave disconnected".to_owned(),
        };
        self.proposer().propose_unattended(CommandKind::LoseTasks(command));
    }

    pub(crate) fn reregister_timeout(&mut self, agent_id: &AgentId, disconnection: u64, now: Instant) {
        let late = self
            .agents
            .get(agent_id)
            .is_some_and(|agent| agent.is_away_since(disconnection));
        let why = "agent did not reregister within agent_reregister_timeout";
        if late {
            // Again for as long as it is admitted: the proposal may fail, and an agent that responds to pings has no other timer.
            let next = self.removals().mark_unreachable(agent_id, why, now).err();
            let next = next.unwrap_or(now + self.context.config.agent_ping_timeout);
            self.timers
                .at(next, Timer::ReregisterTimeout(agent_id.clone(), disconnection));
        }
    }

    /// The agent is no longer admitted.
    pub(crate) fn forget_agent(&mut self, agent_id: &AgentId) {
        self.offering().rescind_offers_of_agent(agent_id);
        self.offering().rescind_inverse_offers(agent_id);
        self.offering().forget_condition(agent_id);
        self.provider_reports.forget(agent_id);
        self.timers.cancel(&Owner::Agent(agent_id.clone()));
        let is_there = self.agents.own_pid(agent_id).is_some();
        if let Some(agent) = self.agents.remove(agent_id) {
            self.context.metrics.event(Event::AgentRemoved);
            if agent.is_removing() {
                self.context.metrics.event(Event::UnreachableCompleted);
            }
            if is_there && self.registry.unreachable_agent(agent_id).is_some() {
                // One that merely stood still finds this behind the pings that it has not answered, and comes back.
                self.messenger().nudge(agent.pid());
            }
            self.messenger().release_link(agent.pid().address);
        }
        self.allocator.remove_agent(agent_id);
        self.offering().note_unavailability(agent_id);
    }
}

#[cfg(test)]
mod tests;
