//! RegisterSlaveMessage and ReregisterSlaveMessage.
//!
//! Every drop is silent, as in Mesos: the agent tries again. Nothing is answered before what it says is committed. An agent that
//! comes back with nothing new costs no write, but a quorum has to confirm that this replica leads: one that was deposed and has
//! not noticed would take the agent back from the next leader, with a registry that does not know what the agent did for that one.

use libprocess::{Message, Upid};
use master_core::command::{AdmitAgent, KillTask};
use master_core::decide::TaskDigest;
use master_core::ids::AgentId;
use master_core::machine::CommandKind;
use master_core::registry::uuid_bytes;
use master_core::{decide, validate};
use proto::internal::{RegisterSlaveMessage, ReregisterSlaveMessage, SlaveRegisteredMessage, SlaveReregisteredMessage};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use crate::leadership::handlers::RegistrationHandler;
use crate::leadership::proposals::Pending;
use crate::metrics::Event;

/// The pid of a framework that speaks HTTP.
pub(crate) const NO_PID: &str = "@0.0.0.0:0";

/// A reregistration on its way through the log.
#[derive(Debug)]
pub(crate) struct Reregistering {
    pub(crate) agent_id: AgentId,
    pub(crate) pid: Upid,
    pub(crate) decision: decide::Reregistration,
    /// Whether a former leadership knew the agent, and this one has not seen it yet.
    pub(super) is_recovered: bool,
    /// The same agent process has been connected all along, and its report changes neither its resources nor their use.
    pub(crate) keeps_resources: bool,
    /// Of the report.
    digest: u64,
}

impl RegistrationHandler<'_> {
    pub(crate) fn register(&mut self, from: &Upid, message: RegisterSlaveMessage) {
        let _span = crate::leadership::spans::registration(from, None);
        let pid = from.to_string();
        if self.agents.is_registering(from) {
            return;
        }
        if !self.may_register(from, &message.slave, false) {
            return;
        }
        if let Err(problem) = validate::register_agent(&message) {
            tracing::warn!(%from, problem, "dropping the registration of an agent");
            return;
        }
        let facts = decide::facts_of_registration(&message, &pid);
        if let Some(agent_id) = self.agents.at(from)
            && self.agents.is_connected(agent_id)
            && let Some(agent) = self.registry.agent(agent_id)
            && decide::describes_itself_the_same(agent, &facts)
        {
            self.answer_registration(agent_id, from);
            return;
        }
        match decide::registration(self.registry, &facts) {
            decide::Registration::Known(agent_id) => {
                // Admitted before, but never told so.
                self.agents.begin_registration(from);
                self.proposer().confirm(Pending::Admitted(agent_id, from.clone()));
            }
            decide::Registration::Refused(refusal) => {
                tracing::warn!(%from, refusal, "rejecting the registration of an agent");
                self.agents.begin_registration(from);
                self.proposer().confirm(Pending::Refused(from.clone(), refusal));
            }
            decide::Registration::Admit { replaces } => {
                self.agents.begin_registration(from);
                let command = AdmitAgent { facts, replaces };
                self.proposer().propose(
                    CommandKind::AdmitAgent(command),
                    Pending::Register { pid: from.clone() },
                );
            }
        }
    }

    /// The agent is in the registry, and does not know it yet.
    pub(super) fn admitted(&mut self, agent_id: &AgentId, pid: &Upid) {
        let _span = crate::leadership::spans::registration(pid, Some(agent_id));
        self.agents.end_registration(pid);
        tracing::info!(%agent_id, %pid, "agent registered");
        self.context.metrics.event(Event::AgentRegistered);
        self.agent_handler().agent_connected(agent_id, pid);
        self.answer_registration(agent_id, pid);
    }

    fn answer_registration(&self, agent_id: &AgentId, pid: &Upid) {
        let answer = SlaveRegisteredMessage {
            slave_id: agent_id.to_proto(),
            connection: self.messenger().connection(),
        };
        self.messenger().send_admission(pid, &answer, self.tenure.term());
    }

    /// ReregisterSlaveMessage. Agents that wait in a long line ask again; serving that too would make the line longer still.
    pub(crate) fn report(&mut self, message: &Message) {
        let digest = xxh3_64(&message.body);
        let is_repeated = |from| self.agents.is_registering(from) || self.agents.has_crossed_answer(from, digest);
        if !message.from.as_ref().is_some_and(is_repeated) {
            let read = decide::Report::read_limited(self.registry, &message.body, |id| self.has_lost(id));
            if let Some((from, report)) = self.messenger().with_sender(message, read) {
                self.reregister(from, report, message, digest);
            }
        }
    }

    /// Whether the agent was connected to this leadership, and is not any more.
    fn has_lost(&self, agent_id: &AgentId) -> bool {
        self.agents.get(agent_id).is_some_and(|agent| !agent.is_connected())
    }

    fn reregister(&mut self, from: &Upid, mut report: decide::Report, sent: &Message, digest: u64) {
        let (pid, message) = (from.to_string(), &mut report.message);
        let agent_id = message.slave.id.as_ref().map(AgentId::from);
        let _span = crate::leadership::spans::registration(from, agent_id.as_ref());
        // Shared with the registry, it is compared by its address.
        let known_id = agent_id
            .as_ref()
            .and_then(|id| Some(self.registry.agent(id)?.id.clone()));
        if !self.may_register(from, &message.slave, known_id.is_some()) {
            return;
        }
        if let Err(problem) = validate::reregister_agent(message) {
            tracing::warn!(%from, problem, "dropping the reregistration of an agent");
            return;
        }
        let Some(agent_id) = known_id.or(agent_id) else { return };
        let is_short = sent.name == TaskDigest::MESSAGE;
        if is_short && !self.resolve_digest(&agent_id, from, &mut report, &sent.body) {
            return;
        }
        if !self.may_come_from(&agent_id, from, &report, sent) {
            return;
        }
        let message = &mut report.message;
        self.launch_handler().forget_former(message);
        let kills = self.kills_of_revived_tasks(&agent_id, message);
        let version = uuid_bytes(message.resource_version_uuid.as_ref().map(|uuid| &*uuid.value));
        let is_continuous = self.messenger().connected_at(&agent_id) == Some(from)
            && (self.registry.agent(&agent_id)).is_some_and(|agent| agent.resource_version == version);
        let master = Upid::new(self.names.known_to(from), self.context.pid.address);
        let decision = report.decide(self.registry, &pid, &master.to_string(), self.has_lost(&agent_id));
        if let Some(refusal) = &decision.refuse {
            tracing::warn!(%agent_id, %from, refusal, "rejecting the reregistration of an agent");
            self.agents.begin_registration(from);
            self.proposer().confirm(Pending::Refused(from.clone(), refusal.clone()));
            return;
        }
        let command = decision.command.clone();
        let reregistering = Box::new(Reregistering {
            is_recovered: self.registry.agent(&agent_id).is_some() && !self.agents.contains(&agent_id),
            keeps_resources: is_continuous
                && !self.unconfirmed.is_abandoning(&agent_id)
                && decision.keeps_resources(self.registry),
            agent_id,
            pid: from.clone(),
            decision,
            digest,
        });
        if is_continuous {
            self.agents.begin_repeated_registration(from);
        } else {
            self.agents.begin_registration(from);
        }
        match command {
            Some(command) => self.proposer().propose(command, Pending::Reregister(reregistering)),
            None => self.proposer().confirm(Pending::Reregister(reregistering)),
        }
        for kill in kills {
            tracing::warn!(%from, task_id = %kill.task_id, "killing a task that runs although it was declared terminal");
            self.proposer().propose_unattended(kill);
        }
    }

    /// Completes the report from the registry, or else asks the agent for the full one and returns false.
    fn resolve_digest(&self, agent_id: &AgentId, from: &Upid, report: &mut decide::Report, body: &[u8]) -> bool {
        if report.resolve_digest(self.registry, body, self.has_lost(agent_id)) {
            self.context.metrics.event(Event::DigestMatched);
            return true;
        }
        self.context.metrics.event(Event::DigestRejected);
        self.messenger()
            .send_named(from, TaskDigest::MISMATCH, bytes::Bytes::new());
        false
    }

    /// Kills of the reported tasks whose frameworks were promised that they do not run: a report can be older than a launch that
    /// reaches the agent after all. After a restore, the id may belong to a later launch.
    fn kills_of_revived_tasks(&self, agent_id: &AgentId, report: &ReregisterSlaveMessage) -> Vec<KillTask> {
        let registry = self.registry;
        if registry.last_record(agent_id).is_none_or(|record| record.is_restored()) {
            return Vec::new();
        }
        let kill = |task: &proto::v1::Task| {
            let (framework_id, task_id) = ((&task.framework_id).into(), (&task.task_id).into());
            let ended = registry.completed_task(&framework_id, &task_id)?;
            let is_current = registry.task(&framework_id, &task_id).is_some()
                || registry.unreachable_task(&framework_id, &task_id).is_some();
            // A kill that is on record is sent with the answer.
            let needs_kill = ended.was_declared_gone() && ended.kill.is_none();
            (needs_kill && !is_current && ended.agent_id == *agent_id).then_some(KillTask {
                framework_id,
                task_id,
                kill_policy: None,
            })
        };
        let live = report.tasks.iter().filter(|task| !task.state().is_terminal());
        live.filter_map(kill).collect()
    }

    /// What the agent said is in the registry: it is told so, and gets whatever it missed.
    pub(super) fn reregistered(&mut self, reregistering: Reregistering) {
        let Reregistering {
            agent_id,
            pid,
            mut decision,
            is_recovered,
            keeps_resources,
            digest,
        } = reregistering;
        let _span = crate::leadership::spans::registration(&pid, Some(&agent_id));
        let is_connected = self.messenger().connected_at(&agent_id) == Some(&pid);
        decision.bring_up_to_date(self.registry, &agent_id);
        if self.messenger().is_apache(&agent_id) {
            let link = self.context.links.link(pid.address);
            self.operation_handler()
                .fence_operations(&agent_id, link, &mut decision);
        }
        self.confirmations()
            .conclude_from_report(&agent_id, &mut decision, Instant::now());
        self.confirmations().expect_all(&agent_id, &decision);
        self.agents.end_registration(&pid);
        tracing::info!(%agent_id, %pid, "agent reregistered");
        let was_here = self.agents.contains(&agent_id);
        if is_recovered && !was_here {
            self.roll_call.agent_back(&agent_id);
        }
        if is_connected && (keeps_resources || decision.command.is_none()) {
            // Requested, or repeated because the answer took long: what it is offered and how it is pinged stay as they are.
            self.agents.pong(&pid);
        } else {
            self.agent_handler().agent_connected(&agent_id, &pid);
            self.agents.answer_report(&agent_id, digest);
        }
        if !was_here {
            self.messenger().send_drain(&agent_id);
        }
        let answer = SlaveReregisteredMessage {
            slave_id: agent_id.to_proto(),
            reconciliations: std::mem::take(&mut decision.reconcile),
            connection: self.messenger().connection(),
        };
        self.messenger().send_admission(&pid, &answer, self.tenure.term());
        if was_here {
            self.messenger().send_drain(&agent_id);
        }
        for framework_id in &decision.shutdown_frameworks {
            self.messenger().shut_down_framework_at(&agent_id, &pid, framework_id);
        }
        for framework_id in &decision.framework_updates {
            self.framework_handler().await_framework(framework_id);
            if let Some(update) = self.messenger().framework_update(framework_id) {
                self.messenger().send_to_pid(&pid, &update);
            }
        }
        let metrics = &self.context.metrics;
        metrics.event(Event::AgentReregistered);
        metrics.events(Event::RecoveredAgentReregistered, usize::from(is_recovered));
        metrics.events(
            Event::LaunchRedelivered,
            decision.resend.iter().map(|launch| launch.tasks.len()).sum(),
        );
        metrics.events(Event::KillRedelivered, decision.kill_again.len());
        // Before the launches, which may need what they make.
        let operations = decision.operations_to_send(self.registry, &agent_id);
        self.operation_handler()
            .bring_reservations_up_to_date(&agent_id, &operations);
        let sends_again = !decision.resend.is_empty();
        for launch in decision.resend {
            self.operation_handler().deliver_launch(&launch);
        }
        if sends_again {
            // Drained since that was decided: an agent that had nothing before has ignored it.
            self.messenger().send_drain(&agent_id);
        }
        for kill in decision.kill_again {
            self.messenger().send_kill(&kill);
        }
        self.launch_handler().flush_executor_messages(&agent_id);
    }
}

#[cfg(test)]
mod tests {
    use libprocess::Message;
    use master_core::fixture::{Fixture, understanding};
    use proto::internal::UpdateSlaveMessage;
    use proto::v1::Uuid;

    use crate::leadership::fixture::{Led, Listening, admitted, master, reregistration};

    #[tokio::test]
    async fn a_report_that_crosses_its_answer_is_served_once_and_a_later_one_again() {
        let (mut agent, mut log) = (Listening::start().await, Fixture::new());
        let report = reregistration(&admitted(&mut log, &agent, understanding(0)), &agent.pid);
        let master = master().await;
        let mut led = Led::new(master.context(), log);
        let under_way_after_report = |led: &mut Led| {
            led.leadership.message(&report);
            led.leadership.view().soft_state().proposals
        };
        assert_eq!(
            [under_way_after_report(&mut led), under_way_after_report(&mut led)],
            [1, 1]
        );
        led.confirm(1);
        assert_eq!(agent.next().await.name, "mesos.internal.SlaveReregisteredMessage");
        assert_eq!(under_way_after_report(&mut led), 0);
        led.leadership.agents.pong(&agent.pid);
        assert_eq!(under_way_after_report(&mut led), 1);
        master.shutdown(false).await;
    }

    #[tokio::test]
    async fn a_restarted_agent_that_took_the_answer_to_its_predecessor_is_asked_for_its_own_report() {
        let (mut agent, mut log) = (Listening::start().await, Fixture::new());
        let mut facts = understanding(0);
        facts.deduplicates_launches = true;
        let id = admitted(&mut log, &agent, facts);
        let master = master().await;
        let mut led = Led::new(master.context(), log);
        led.leadership.agent_handler().agent_connected(&id, &agent.pid);
        let update = UpdateSlaveMessage {
            slave_id: id.to_proto(),
            resource_version_uuid: Some(Uuid {
                value: vec![0xee; 16].into(),
            }),
            ..Default::default()
        };
        led.leadership.message(&Message {
            name: "mesos.internal.UpdateSlaveMessage".to_owned(),
            body: prost::Message::encode_to_vec(&update).into(),
            ..reregistration(&id, &agent.pid)
        });
        assert!(!agent.ping().await);
        master.shutdown(false).await;
    }
}
