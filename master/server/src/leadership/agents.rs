//! Connections of agents: links, pings, disconnection, and marking the silent ones unreachable.

use std::collections::BTreeMap;

use libprocess::{Exited, Upid};
use master_core::Timestamp;
use master_core::allocator::AgentFacts;
use master_core::command::{LoseTasks, MarkAgentUnreachable};
use master_core::ids::{AgentId, FrameworkId};
use master_core::machine::CommandKind;
use master_core::resources::Resources;
use planted::{Bug, is_planted};
use proto::internal::PingSlaveMessage;
use proto::v1::task_status::Reason;
use proto::v1::{TaskState, agent_info};
use tokio::time::Instant;

use super::Leadership;
use super::proposals::Pending;
use super::timers::{Owner, Timer};
use crate::metrics::Event;

impl Leadership {
    /// The agent is registered, again or for the first time: links to it, offers its resources, starts to ping it.
    pub(super) fn agent_connected(&mut self, agent_id: &AgentId, pid: &Upid) {
        self.connect_agent(agent_id, pid, Instant::now());
    }

    /// The same with the time of the first ping.
    pub(super) fn connect_agent(&mut self, agent_id: &AgentId, pid: &Upid, first_ping: Instant) {
        let link = self.context.links.link(pid.address);
        let registered_at = self.context.seams.clock.now_micros();
        let connected = self.agents.connect(agent_id, pid, link, registered_at);
        if let Some(other) = connected.displaced {
            // An agent that was admitted twice came back as one of the two: nothing may be launched on the other.
            tracing::warn!(%agent_id, %other, %pid, "disconnecting another agent that was registered at this address");
            self.disconnect_agent(&other);
        }
        self.blackout.heard(Instant::now());
        self.provider_reports.outdate(agent_id);
        if connected.is_new {
            self.add_agent_to_allocator(agent_id);
        } else {
            self.agent_total_changed(agent_id);
        }
        self.offer_if_used(agent_id);
        self.note_unavailability(agent_id);
        self.timers
            .at(first_ping, Timer::Ping(agent_id.clone(), connected.registration));
    }

    /// Where the agent is, if the link stands over which it has got all that was sent since it registered.
    ///
    /// Launches and kills go nowhere else, and wait until the agent is back. A launch may be lost with the former link: told to kill that task, or asked
    /// about it, the agent says that there is none, and must not get the launch after that.
    pub(super) fn connected_at(&self, agent_id: &AgentId) -> Option<&Upid> {
        let agent = self.agents.get(agent_id)?;
        let stands = agent.is_connected() && agent.is_behind(self.context.links.link(agent.pid().address));
        (stands || is_planted(Bug::KillOvertakesLaunch)).then_some(agent.pid())
    }

    pub(super) fn add_agent_to_allocator(&mut self, agent_id: &AgentId) {
        let Some(agent) = self.registry.agent(agent_id).cloned() else {
            return;
        };
        let capabilities: Vec<agent_info::Capability> = agent
            .capabilities
            .iter()
            .map(|number| agent_info::Capability { r#type: Some(*number) })
            .collect();
        let facts = AgentFacts::from_info(&agent.info, &capabilities);
        let (total, used) = (self.offerable(&agent), self.used_by_framework(agent_id));
        self.allocator.add_agent(agent_id.clone(), facts, total, &used);
    }

    /// What tasks and executors of each framework use on an agent.
    pub(super) fn used_by_framework(&self, agent_id: &AgentId) -> Vec<(FrameworkId, Resources)> {
        let mut used: BTreeMap<FrameworkId, Resources> = BTreeMap::new();
        for task in self
            .registry
            .tasks_of_agent(agent_id)
            .filter(|task| !task.is_terminal())
        {
            used.entry(task.framework_id.clone()).or_default().add(&task.resources);
        }
        if let Some(agent) = self.registry.agent(agent_id) {
            for ((framework_id, _), executor) in &agent.executors {
                used.entry(framework_id.clone()).or_default().add(&executor.resources);
            }
        }
        used.into_iter().collect()
    }

    /// Totals or uses changed other than by a launch or a recovery: the allocator counts the agent anew, once everything
    /// that was committed together is taken in.
    pub(super) fn agent_total_changed(&mut self, agent_id: &AgentId) {
        self.agents.recount_later(agent_id);
    }

    /// Makes the books of those agents anew from the registry.
    pub(super) fn recount_agents(&mut self) {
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
        self.rescind_offers_of_agent(agent_id);
        if self.proposals.hold_resources_of(agent_id) {
            // The registry has those resources as free. Offered twice, they would get the second launch rejected.
            self.agents.withhold(agent_id);
        }
        self.allocator.remove_agent(agent_id);
        self.add_agent_to_allocator(agent_id);
        self.offer_if_used(agent_id);
    }

    /// Sends a message to a registered agent; returns whether there is one to send to.
    pub(super) fn send_to_agent<M: prost::Message + prost::Name>(&self, agent_id: &AgentId, message: &M) -> bool {
        let Some(connection) = self.agents.get(agent_id) else {
            return false;
        };
        self.send_to_pid(connection.pid(), message);
        connection.is_connected()
    }

    /// Sends a message from the master, under the name by which its reader knows it.
    pub(super) fn send_to_pid<M: prost::Message + prost::Name>(&self, pid: &Upid, message: &M) {
        self.send_encoded::<M>(self.names.known_to(pid), pid, message.encode_to_vec());
    }

    pub(crate) fn token_of(&self, pid: &Upid) -> Option<libprocess::Token> {
        self.senders.token(pid)
    }

    pub(super) fn send_encoded<M: prost::Name>(&self, actor: &str, pid: &Upid, body: Vec<u8>) {
        let (links, token) = (&self.context.links, self.senders.token(pid));
        links.send_with_token(actor, pid, &M::full_name(), body.into(), token);
    }

    pub(super) fn ping_due(&mut self, agent_id: &AgentId, generation: u64, now: Instant) {
        let config = &self.context.config;
        let (interval, allowed) = (config.agent_ping_timeout, config.max_agent_ping_timeouts);
        let Some(agent) = self.agents.ping(agent_id, generation) else {
            return;
        };
        let connected = agent.is_connected();
        let silent = agent.missed_pings() >= allowed;
        self.send_to_agent(agent_id, &PingSlaveMessage { connected });
        self.timers
            .at(now + interval, Timer::Ping(agent_id.clone(), generation));
        if silent
            && !self
                .blackout
                .holds(&self.context.config, self.registry.agent_count(), now)
        {
            // If that has to wait, the next ping asks again, unless the agent answers.
            self.mark_unreachable(agent_id, "health check timed out", now).ok();
        }
    }

    /// The outbound connection broke: every agent behind that address is disconnected.
    pub(super) fn agent_connection_exited(&mut self, exited: &Exited) {
        let ids: Vec<AgentId> = self
            .agents
            .iter()
            .filter(|(_, agent)| agent.is_behind(exited.generation))
            .map(|(id, _)| id.clone())
            .collect();
        let has_timed_out = self.context.links.take_timeout(exited);
        for agent_id in ids {
            // Silence does not show that the agent has exited, so its pings decide about its tasks.
            match has_timed_out {
                true => self.await_reregistration(&agent_id),
                false => self.disconnect_agent(&agent_id),
            }
        }
    }

    pub(super) fn disconnect_agent(&mut self, agent_id: &AgentId) {
        if self.agents.contains(agent_id) {
            self.await_reregistration(agent_id);
            self.lose_tasks_without_checkpoint(agent_id);
        }
    }

    fn await_reregistration(&mut self, agent_id: &AgentId) {
        let Some((disconnection, pid)) = self.agents.disconnect(agent_id) else {
            return;
        };
        tracing::info!(%agent_id, %pid, "agent disconnected");
        self.forget_condition(agent_id);
        self.rescind_offers_of_agent(agent_id);
        self.rescind_inverse_offers(agent_id);
        self.allocator.deactivate_agent(agent_id);
        let deadline = Instant::now() + self.context.config.agent_reregister_timeout;
        self.timers
            .at(deadline, Timer::ReregisterTimeout(agent_id.clone(), disconnection));
        // The break may be on this side alone, and what was sent last is lost: an agent that lives comes back for it at once.
        if let Some(pid) = self.agents.own_pid(agent_id) {
            self.nudge(pid);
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
        self.propose(CommandKind::LoseTasks(command), Pending::Nobody);
    }

    pub(super) fn reregister_timeout(&mut self, agent_id: &AgentId, disconnection: u64, now: Instant) {
        let late = self
            .agents
            .get(agent_id)
            .is_some_and(|agent| agent.is_away_since(disconnection));
        let why = "agent did not reregister within agent_reregister_timeout";
        if late {
            // Again for as long as it is admitted: the proposal may fail, and an agent that responds to pings has no other timer.
            let next = self.mark_unreachable(agent_id, why, now).err();
            let next = next.unwrap_or(now + self.context.config.agent_ping_timeout);
            self.timers
                .at(next, Timer::ReregisterTimeout(agent_id.clone(), disconnection));
        }
    }

    /// Errors: too many agents were marked lately; the next may be then.
    pub(super) fn mark_unreachable(&mut self, agent_id: &AgentId, why: &str, now: Instant) -> Result<(), Instant> {
        if self.agents.get(agent_id).is_some_and(|agent| agent.is_removing()) {
            return Ok(());
        }
        if let Some(limit) = self.context.config.agent_removal_rate_limit {
            self.agents.pace_removal(limit.interval(), now)?;
        }
        self.agents.set_removing(agent_id, true);
        tracing::info!(%agent_id, why, "marking agent unreachable");
        self.context.metrics.event(Event::UnreachableScheduled);
        let since = Timestamp(self.context.seams.clock.now_micros());
        let command = MarkAgentUnreachable {
            agent_id: agent_id.clone(),
            since,
        };
        self.propose(
            CommandKind::MarkAgentUnreachable(command),
            Pending::Unreachable(agent_id.clone()),
        );
        Ok(())
    }

    /// The proposal failed; the next missed ping or timeout tries again.
    pub(super) fn unreachable_not_marked(&mut self, agent_id: &AgentId) {
        self.context.metrics.event(Event::UnreachableCanceled);
        self.agents.set_removing(agent_id, false);
    }

    /// The agent is no longer admitted.
    pub(super) fn forget_agent(&mut self, agent_id: &AgentId) {
        self.rescind_offers_of_agent(agent_id);
        self.rescind_inverse_offers(agent_id);
        self.forget_condition(agent_id);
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
                self.nudge(agent.pid());
            }
            self.release_link(agent.pid().address);
        }
        self.allocator.remove_agent(agent_id);
        self.note_unavailability(agent_id);
    }
}

#[cfg(test)]
mod tests;
