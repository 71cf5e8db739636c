//! A leadership with one framework and one connected agent, which does only what the test says. Time passes in rounds.

use libprocess::{Message, StreamItem};
use master_core::Encoded;
use master_core::command::{AgentFacts, ApplyOperation, KillTask};
use master_core::fixture::{Fixture, dynamic, launch, reserve, status, task_info, understanding, uuid_of};
use master_core::ids::{AgentId, FrameworkId};
use master_core::machine::CommandKind;
use prost::Message as _;
use proto::internal::{PingSlaveMessage, ReregisterSlaveMessage, ShutdownMessage};
use proto::v1::framework_info::capability::Type;
use proto::v1::{self, TaskState};
use replicated_log::ProposeError;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::agents::unconfirmed::CONFIRMATION_TIMEOUT;
use super::fixture::{Led, Listening, TERM, admitted, master, record_in, reregistration, status_update};
use super::frameworks::stream::MediaType;
use super::{Completion, ProposalId};
use crate::Master;

/// Stands for a ping that asks the agent to reregister.
pub(super) const REQUEST_FOR_REPORT: &str = "request for a report";

pub(super) const NOTHING: [&str; 0] = [];

pub(super) struct Scenario {
    pub(super) led: Led,
    pub(super) agent: Listening,
    pub(super) agent_id: AgentId,
    pub(super) framework_id: FrameworkId,
    pub(super) responds_to_pings: bool,
    pub(crate) now: Instant,
    deduplicates: bool,
    events: mpsc::Receiver<StreamItem>,
    master: Master,
}

impl Scenario {
    /// Our agents deduplicate launches and operations, those of Apache Mesos do not.
    pub(super) async fn start(deduplicates: bool) -> Scenario {
        let (agent, mut log) = (Listening::start().await, Fixture::new());
        let framework_id = log.framework(&[Type::PartitionAware]);
        let facts = AgentFacts {
            deduplicates_launches: deduplicates,
            ..understanding(0)
        };
        let agent_id = admitted(&mut log, &agent, facts);
        let master = master().await;
        let mut led = Led::new(master.context(), log);
        let events = led.events_of(&framework_id, MediaType::Json);
        led.leadership.agent_handler().agent_connected(&agent_id, &agent.pid);
        led.leadership.framework_handler().framework_to_allocator(&framework_id);
        Scenario {
            led,
            agent,
            agent_id,
            framework_id,
            responds_to_pings: true,
            now: Instant::now(),
            deduplicates,
            events,
            master,
        }
    }

    pub(crate) async fn end(self) {
        self.master.shutdown(false).await;
    }

    /// Replaces the leadership with a new one, to which the agent has not reregistered.
    pub(super) fn fail_over(&mut self) {
        self.led.leadership = Led::new(self.master.context(), self.led.log.clone()).leadership;
        self.events = self.led.events_of(&self.framework_id, MediaType::Json);
    }

    pub(super) fn commit(&mut self, command: impl Into<CommandKind>) {
        self.led.commit([(0, command.into())]);
    }

    /// Commits what the leadership has proposed, and confirms its reads.
    pub(super) fn settle(&mut self) {
        for read in self.led.leadership.proposals.take_unasked() {
            self.led.confirm(read.number);
        }
        while !self.led.leadership.proposals.proposed.is_empty() {
            let proposed = std::mem::take(&mut self.led.leadership.proposals.proposed);
            self.led.commit(proposed);
        }
    }

    /// Has the log reject what the leadership has proposed.
    pub(super) fn reject(&mut self) {
        for (number, _) in std::mem::take(&mut self.led.leadership.proposals.proposed) {
            let error = ProposeError::Unavailable {
                reason: "test".to_owned(),
            };
            let failed = Completion::Failed(ProposalId { term: TERM, number }, error);
            self.led.leadership.completion(failed);
        }
    }

    pub(super) fn launch_task(&mut self, task: v1::TaskInfo) {
        let mut command = launch(&self.framework_id, &self.agent_id, vec![task]);
        command.master_pid = self.led.leadership.tenure.pid();
        self.commit(command);
    }

    pub(super) fn launch(&mut self, task_id: &str) {
        self.launch_task(task_info(&self.agent_id, task_id, 1.0));
    }

    pub(crate) fn status(&mut self, task_id: &str, state: TaskState, uuid: u8) {
        self.commit(status(&self.framework_id, &self.agent_id, task_id, state, uuid));
    }

    pub(super) fn kill(&mut self, task_id: &str, grace_seconds: i64) {
        let grace_period = Some(v1::DurationInfo {
            nanoseconds: grace_seconds * 1_000_000_000,
        });
        self.commit(KillTask {
            framework_id: self.framework_id.clone(),
            task_id: task_id.into(),
            kill_policy: Some(Encoded::new(&v1::KillPolicy { grace_period })),
        });
    }

    /// The framework reserves 100 MB of disk, and asks for feedback.
    pub(super) fn reserve(&mut self, uuid: u8) {
        let mut operation = reserve(vec![dynamic("disk", 100.0, "web")], false);
        operation.id = Some(v1::OperationId {
            value: uuid.to_string(),
        });
        self.commit(ApplyOperation {
            agent_id: self.agent_id.clone(),
            framework_id: Some(self.framework_id.clone()),
            operation: Encoded::new(&operation),
            uuid: uuid_of(uuid),
        });
    }

    /// A message from the agent.
    pub(crate) fn message<M: prost::Message + prost::Name>(&self, message: &M) -> Message {
        Message {
            name: M::full_name(),
            body: message.encode_to_vec().into(),
            ..status_update(&self.agent_id, &self.agent.pid)
        }
    }

    pub(crate) fn send<M: prost::Message + prost::Name>(&mut self, message: &M) {
        let message = self.message(message);
        self.led.leadership.message(&message);
    }

    /// The report of an agent that has these tasks as the registry has them, and no reservations.
    pub(super) fn report_of(&self, task_ids: &[&str]) -> ReregisterSlaveMessage {
        let registry = &self.led.log.registry;
        let task = |id: &&str| registry.task(&self.framework_id, &(*id).into()).unwrap().to_proto();
        let framework = registry.framework(&self.framework_id).unwrap();
        ReregisterSlaveMessage {
            deduplicates_launches: Some(self.deduplicates),
            tasks: task_ids.iter().map(task).collect(),
            frameworks: vec![framework.info.message().as_ref().clone()],
            ..ReregisterSlaveMessage::decode(reregistration(&self.agent_id, &self.agent.pid).body).unwrap()
        }
    }

    /// The agent reregisters. Returns what follows.
    pub(super) async fn report(&mut self, report: &ReregisterSlaveMessage) -> Vec<String> {
        self.send(report);
        self.settle();
        self.received().await
    }

    /// The agent has these tasks. Expects to be asked for a report, and returns what follows it.
    pub(super) async fn round_with(&mut self, task_ids: &[&str]) -> Vec<String> {
        assert_eq!(self.round().await, [REQUEST_FOR_REPORT]);
        self.report(&self.report_of(task_ids)).await
    }

    /// Lets the confirmation timeout pass. Returns what the agent gets.
    pub(super) async fn round(&mut self) -> Vec<String> {
        self.now = self.now.max(Instant::now()) + CONFIRMATION_TIMEOUT + std::time::Duration::from_millis(10);
        self.led.leadership.run_timers(self.now);
        if self.responds_to_pings {
            self.led.leadership.agents.pong(&self.agent.pid);
        }
        self.received().await
    }

    /// The names of the messages about tasks and operations since the last call.
    pub(super) async fn received(&mut self) -> Vec<String> {
        // Messages to one agent arrive in order, so this one marks the end.
        (self.led.leadership)
            .messenger()
            .send_to_pid(&self.agent.pid, &ShutdownMessage::default());
        let mut names = Vec::new();
        loop {
            let message = self.agent.next().await;
            let name = match message.name.trim_start_matches("mesos.internal.") {
                "ShutdownMessage" => return names,
                "UpdateFrameworkMessage" => continue,
                "PingSlaveMessage" => match PingSlaveMessage::decode(message.body).unwrap().connected {
                    true => continue,
                    false => REQUEST_FOR_REPORT,
                },
                "SlaveReregisteredMessage" => {
                    let response = proto::internal::SlaveReregisteredMessage::decode(message.body).unwrap();
                    if response.reconciliations.is_empty() {
                        continue;
                    }
                    "reconciliation"
                }
                name => name.trim_end_matches("Message"),
            };
            names.push(name.to_owned());
        }
    }

    /// The framework's events since the last call, as JSON.
    pub(super) fn events(&mut self) -> String {
        let records = std::iter::from_fn(|| self.events.try_recv().ok()).map(record_in);
        records.map(|it| String::from_utf8_lossy(&it).into_owned()).collect()
    }

    /// The causes of the stuck requests.
    pub(super) fn stuck(&self) -> Vec<String> {
        let stuck = self.led.leadership.view().stuck(self.now);
        stuck.into_iter().map(|it| it.cause).collect()
    }
}
