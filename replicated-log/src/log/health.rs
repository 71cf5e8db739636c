//! What the members measure about their links and disks, for operators.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use seams::Peek;

use super::ReplicatedLog;
use crate::NodeId;
use crate::integrity::Integrity;
use crate::liveness::report::Report;
use crate::status::Status;
use crate::types::history::History;
use crate::types::state_machine::StateMachine;

/// Leaderships in [`ReplicatedLog::history`].
const HISTORY_SPANS: usize = 16;

/// How one member sees its disk and the other members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// The recent time of one write and sync of its log; one that hangs counts with its age. `None` before the first.
    pub sync_time: Option<Duration>,
    /// The round trip to each other member that answers its probes.
    pub round_trips: BTreeMap<NodeId, Duration>,
    /// The other members that do not, or have not since it was started, each with the reason.
    pub unreachable: BTreeMap<NodeId, String>,
    /// The leader that it has heard from lately, or itself if it leads.
    pub leader: Option<NodeId>,
    /// Damage and repairs.
    pub integrity: Integrity,
}

impl Health {
    fn new(
        report: Report,
        unreachable: BTreeMap<NodeId, String>,
        leader: Option<NodeId>,
        integrity: Integrity,
    ) -> Health {
        Health {
            sync_time: Some(report.disk.current()).filter(|time| report.disk.typical.is_some() || !time.is_zero()),
            round_trips: report.round_trips,
            unreachable,
            leader,
            integrity,
        }
    }
}

impl<S: StateMachine> ReplicatedLog<S> {
    /// How this replica sees its disk and the other members.
    pub fn health(&self) -> Health {
        let (base, status) = (&self.0.base, self.0.base.status.peek());
        Health::new(
            base.monitor.report(&status),
            base.monitor.links().unreachable(),
            base.monitor.heard_leader(&status),
            base.guard.integrity(base.seams.clock.now_micros()),
        )
    }

    /// The same of this replica and of all members that answer within `timeout`.
    pub async fn health_of_members(&self, timeout: Duration) -> BTreeMap<NodeId, Health> {
        let (transport, status) = (&self.0.base.transport, self.0.base.status.peek().clone());
        let others = status.members().filter(|(member, _)| *member != status.node_id);
        let questions = others.map(|(member, address)| async move {
            let reply = transport.identify_member(member, address, timeout).await.ok()?;
            Some((
                member,
                Health::new(
                    reply.report?.into(),
                    reply.unreachable,
                    reply.heard_leader,
                    reply.integrity.unwrap_or_default().into(),
                ),
            ))
        });
        let answers = join_all(questions).await.into_iter().flatten();
        answers.chain([(status.node_id, self.health())]).collect()
    }

    /// One round trip and one sync of the slowest reachable member, as measured lately. A write takes about one of these steps and a
    /// change of leader about four, so timeouts that wait for them should grow with it.
    pub fn step_time(&self) -> Duration {
        self.0.base.monitor.step_time()
    }

    /// One round trip and one sync of the fastest other member. To replace this leader, the others wait for the election timeout and
    /// at least two such round trips, and then sync a vote and an entry.
    pub fn shortest_step_time(&self) -> Duration {
        self.0.base.monitor.links().shortest_step_time()
    }

    /// Shares what the application has observed with the other members. While `is_unfit`, elections and transfers prefer
    /// another voter.
    pub fn set_evidence(&self, evidence: String, is_unfit: bool) {
        self.0.base.monitor.standing().set(evidence, is_unfit);
    }

    /// What the other voters have shared, of those that respond.
    pub fn evidence(&self) -> BTreeMap<NodeId, String> {
        let mut evidence = self.0.base.monitor.links().evidence();
        evidence.retain(|member, _| self.0.base.status.peek().voters.contains_key(member));
        evidence
    }

    /// The same of all other members, including learners.
    pub fn evidence_of_members(&self) -> BTreeMap<NodeId, String> {
        self.0.base.monitor.links().evidence()
    }

    /// Ends this leadership in favour of the candidate that would commit fastest, and records the reason. Returns false if this
    /// replica does not lead, or no candidate can. This bypasses the autopilot; prefer [`ReplicatedLog::set_defects`].
    pub async fn hand_over_to(&self, candidates: &[NodeId], reason: &str) -> bool {
        let (monitor, status) = (&self.0.base.monitor, self.0.base.status.peek().clone());
        let Some(successor) = crate::autopilot::fastest_of(candidates, monitor, &status).filter(|_| status.is_leader())
        else {
            return false;
        };
        let Status { node_id, term, .. } = status;
        tracing::warn!(
            node_id,
            term,
            successor,
            reason,
            "transferring leadership to a healthier member"
        );
        self.0.subjects.handover.force(&status, successor, reason).await;
        true
    }

    /// Of the last applied entries, for a comparison with other members.
    pub fn history(&self) -> History {
        self.0.base.published.hashes.history().latest(HISTORY_SPANS)
    }

    /// Why the latest leaderships ended, by term, as far as a member has seen it.
    pub fn leadership_endings(&self) -> BTreeMap<u64, String> {
        self.0.base.monitor.endings().watch().peek().clone()
    }
}
