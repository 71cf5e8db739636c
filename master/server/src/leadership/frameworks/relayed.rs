//! Schedulers behind a [relay](crate::relay): who may resume a subscription, and what they missed meanwhile.

use libprocess::{PeerClosed, Upid};
use master_core::command::AcceptRelayed;
use master_core::ids::{AgentId, FrameworkId, TaskId};
use master_core::machine::CommandKind;
use master_core::registry::{Claim, RelaySession};
use proto::v1::scheduler::{Event, event};
use proto::v1::task_status::Reason;
use proto::v1::{TaskInfo, TaskState};

use super::reconcile::questions::Question;
use super::state::FrameworkConnection;
use super::stream::event;
use crate::leadership::Pending;
use crate::leadership::handlers::FrameworkHandler;
use crate::leadership::offers::accept::Pool;
use crate::relay::{Attempt, KnownTask, Rank};

/// A scheduler that subscribes through a relay.
#[derive(Debug)]
pub(crate) struct Relayed {
    /// The relay.
    pub(crate) node_id: u64,
    /// Set if it is a v0 driver.
    pub(crate) driver: Option<Upid>,
    pub(crate) claim: Claim,
    pub(crate) rank: Rank,
    pub(crate) attempt: Attempt,
    /// Closed when the scheduler itself has disconnected, as opposed to its relay.
    pub(crate) has_left: PeerClosed,
}

impl Relayed {
    pub(crate) fn session(&self) -> RelaySession {
        RelaySession::new(self.attempt.session, self.driver.as_ref().map(Upid::to_string))
    }

    /// Whether the framework stays with its last scheduler. A relay never takes it back from a later subscription.
    pub(super) fn yields_to(&self, last: &FrameworkConnection) -> bool {
        let own = last
            .relayed()
            .filter(|last| last.attempt.session == self.attempt.session);
        match self.claim {
            // Its relay has given this tunnel up, and uses a later one.
            _ if own.is_some_and(|own| own.attempt.number > self.attempt.number) => true,
            Claim::Takeover => false,
            Claim::Return => self.driver.as_ref().is_some_and(|pid| last.is_other_than(pid)),
            _ => last.subscribed_at().is_some() && last.relayed().is_none_or(|last| last.rank > self.rank),
        }
    }
}

impl FrameworkHandler<'_> {
    pub(super) fn is_current_stream(&self, framework_id: &FrameworkId, stream_id: Option<&str>) -> bool {
        let subscriber = self.frameworks.subscriber(framework_id);
        subscriber.is_some_and(|subscriber| subscriber.stream_id() == stream_id)
    }

    /// A relayed driver has aborted. `None` if the stream is not the framework's any more.
    pub(crate) fn deactivate_relayed(&mut self, framework_id: &FrameworkId, stream_id: &str) -> Option<()> {
        self.is_current_stream(framework_id, Some(stream_id))
            .then(|| self.deactivate_framework(framework_id))
    }

    /// Sends an update for each task whose state is not the one that the scheduler knows. Returns the tasks that are
    /// undecided for now, or `None` if the stream is not the framework's any more.
    ///
    /// No quorum has to confirm this: the relay has talked to no later leader, and the subscription was confirmed.
    pub(crate) fn verify_tasks(
        &mut self,
        framework_id: &FrameworkId,
        stream_id: &str,
        mut tasks: Vec<KnownTask>,
    ) -> Option<Vec<KnownTask>> {
        if !self.is_current_stream(framework_id, Some(stream_id)) {
            return None;
        }
        let mut awaited = None;
        tasks.retain(|known| {
            let (task_id, agent_id) = (TaskId::from(&known.task_id), known.agent_id.as_ref().map(AgentId::from));
            let registry = self.registry;
            let live = registry.task(framework_id, &task_id);
            // The agent repeats the real update, which has more than reconciliation would.
            if live.is_some_and(|task| task.reported_state().is_terminal()) {
                return true;
            }
            let is_recorded = live.is_some()
                || self.launches.has_task(framework_id, &task_id)
                || registry.unreachable_task(framework_id, &task_id).is_some()
                || registry.completed_task(framework_id, &task_id).is_some();
            if let (None, false, Some(agent_id)) = (known.state, is_recorded, &agent_id) {
                let task = TaskInfo {
                    task_id: known.task_id.clone(),
                    ..TaskInfo::default()
                };
                let message = "The task was not launched: its launch did not reach the leading master";
                self.events()
                    .drop_task(framework_id, agent_id, &task, Reason::MasterDisconnected, message);
                return false;
            }
            let question = Question {
                task_id,
                agent_id,
                is_implicit: false,
            };
            let Some(mut status) = self.answer_question(framework_id, &question, &mut awaited) else {
                return true;
            };
            if status.state != known.state.unwrap_or(TaskState::TaskStaging.into()) {
                status.timestamp.get_or_insert(self.context.wall_seconds());
                let update = Event {
                    update: Some(event::Update { status }),
                    ..event(event::Type::Update)
                };
                self.events().send_event(framework_id, &update);
            }
            false
        });
        Some(tasks)
    }

    /// Proposes the command for the pool's present operation.
    pub(crate) fn propose_accepted(&mut self, pool: &Pool, mut kind: CommandKind, pending: Pending) {
        let Some(step) = pool.step else {
            return self.proposer().propose(kind, pending);
        };
        self.frameworks.note_accept_step(&pool.framework_id, step);
        crate::security::secrets::encrypt(self.context, &mut kind);
        self.proposer().propose(
            AcceptRelayed {
                framework_id: pool.framework_id.clone(),
                step,
                operation: Box::new(kind),
            },
            pending,
        );
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::stream::{EventStream, MediaType};
    use super::super::subscriber::Subscriber;
    use super::*;
    use crate::leadership::frameworks::state::Frameworks;

    fn relayed(claim: Claim, term: u64, (session, number): (u64, u64)) -> Relayed {
        Relayed {
            node_id: 1,
            driver: None,
            claim,
            rank: Rank { term, number: 0 },
            attempt: Attempt { session, number },
            has_left: PeerClosed::new(),
        }
    }

    #[test]
    fn a_relay_yields_to_later_schedulers_and_to_its_own_later_tunnels() {
        let present = || Some(relayed(Claim::Resumption, 5, (1, 2)));
        for (last, next, yields) in [
            (present(), relayed(Claim::Resumption, 5, (1, 3)), false),
            (present(), relayed(Claim::Resumption, 5, (1, 1)), true),
            (present(), relayed(Claim::Takeover, 6, (1, 1)), true),
            (present(), relayed(Claim::Resumption, 4, (2, 9)), true),
            (present(), relayed(Claim::Resumption, 6, (2, 1)), false),
            (None, relayed(Claim::Resumption, 6, (2, 1)), true),
            (None, relayed(Claim::Takeover, 6, (2, 1)), false),
        ] {
            let (mut frameworks, id) = (Frameworks::default(), FrameworkId::from("f"));
            frameworks.await_scheduler(&id, None);
            assert!(!next.yields_to(frameworks.get(&id).unwrap()), "nobody has subscribed");
            let (stream, _) = EventStream::new(uuid::Uuid::nil(), MediaType::Json, 1);
            frameworks.connect(&id, Subscriber::Stream(stream), 1);
            frameworks.set_relayed(&id, last.map(Arc::new));
            assert_eq!(next.yields_to(frameworks.get(&id).unwrap()), yields, "{next:?}");
        }
    }
}
