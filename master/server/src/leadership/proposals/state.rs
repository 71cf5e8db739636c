//! The table of commands and reads on their way through the log, and who waits for each.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use master_core::Timestamp;
use master_core::ids::{AgentId, FrameworkId, TaskId};
use tokio::time::Instant;

use super::retired::refuse;
use crate::leadership::frameworks::subscribe::Subscription;
use crate::leadership::{Pending, unknown_outcome};
use crate::replication::state_machine::ProposalId;

/// Proposals of one leadership under way at once; above it calls are answered 503 so that memory stays bounded.
pub(crate) const PROPOSALS_IN_FLIGHT: usize = 65_536;

/// Names a status update. The uuid comes first: it tells nearly all apart without a look at the texts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct UpdateKey {
    pub(crate) uuid: u128,
    pub(crate) framework_id: FrameworkId,
    pub(crate) task_id: TaskId,
}

#[derive(Debug)]
struct Waiting {
    since: Instant,
    pending: Pending,
}

/// The table of proposals under way.
#[derive(Debug)]
pub(crate) struct Proposals {
    /// The commands that were proposed, for tests to commit.
    #[cfg(test)]
    pub(crate) proposed: Vec<(u64, master_core::machine::CommandKind)>,

    term: u64,
    next: u64,
    waiting: BTreeMap<ProposalId, Waiting>,
    /// Never entered the log, with the reason. Empty between two inputs.
    rejected: VecDeque<(Pending, String)>,
    /// Reads for which the log has not been asked yet.
    unasked: Vec<ProposalId>,
    /// Launches that the log gave up waiting for. Their callers know that their fate is unknown, and they may still be applied.
    doubtful: BTreeMap<ProposalId, Pending>,
    /// Waiting and doubtful launches and operations, counted by agent.
    holding: BTreeMap<AgentId, usize>,
    /// Status updates under way, so that a resent one is not proposed twice.
    updates: BTreeSet<UpdateKey>,
    /// Of the last command that was proposed.
    latest_time: Timestamp,
}

impl Proposals {
    pub(crate) fn new(term: u64) -> Proposals {
        Proposals {
            #[cfg(test)]
            proposed: Vec::new(),
            term,
            next: 0,
            waiting: BTreeMap::new(),
            rejected: VecDeque::new(),
            unasked: Vec::new(),
            doubtful: BTreeMap::new(),
            holding: BTreeMap::new(),
            updates: BTreeSet::new(),
            latest_time: Timestamp::default(),
        }
    }

    /// Errors: too many are under way.
    pub(crate) fn insert(&mut self, pending: Pending) -> Result<ProposalId, Pending> {
        if self.waiting.len() >= PROPOSALS_IN_FLIGHT {
            return Err(pending);
        }
        self.next += 1;
        self.hold(&pending);
        let id = ProposalId {
            term: self.term,
            number: self.next,
        };
        self.waiting.insert(
            id,
            Waiting {
                since: Instant::now(),
                pending,
            },
        );
        Ok(id)
    }

    pub(crate) fn reject(&mut self, pending: Pending, reason: String) {
        self.rejected.push_back((pending, reason));
    }

    pub(crate) fn next_rejected(&mut self) -> Option<(Pending, String)> {
        self.rejected.pop_front()
    }

    pub(crate) fn ask_later(&mut self, read: ProposalId) {
        self.unasked.push(read);
    }

    pub(crate) fn take_unasked(&mut self) -> Vec<ProposalId> {
        std::mem::take(&mut self.unasked)
    }

    /// When this was proposed or asked, if it is waited for.
    pub(crate) fn made_at(&self, id: ProposalId) -> Option<Instant> {
        self.waiting.get(&id).map(|waiting| waiting.since)
    }

    pub(crate) fn take(&mut self, id: ProposalId) -> Option<Pending> {
        let waiting = self.waiting.remove(&id).map(|waiting| waiting.pending);
        let pending = waiting.or_else(|| self.doubtful.remove(&id))?;
        self.release(&pending);
        Some(pending)
    }

    fn hold(&mut self, pending: &Pending) {
        if let Some(agent_id) = pending.holds_resources_of() {
            *self.holding.entry(agent_id.clone()).or_default() += 1;
        }
    }

    fn release(&mut self, pending: &Pending) {
        if let Some(agent_id) = pending.holds_resources_of()
            && let Some(count) = self.holding.get_mut(agent_id)
        {
            *count -= 1;
            if *count == 0 {
                self.holding.remove(agent_id);
            }
        }
    }

    /// Whether a launch or an operation on this agent is in flight.
    pub(crate) fn hold_resources_of(&self, agent_id: &AgentId) -> bool {
        self.holding.contains_key(agent_id)
    }

    /// The time of the next command. Later than that of every other command in the log, of which `applied` is the latest, also when
    /// another leader's clock was ahead: two launches of one task id differ by it.
    pub(crate) fn next_time(&mut self, now: Timestamp, applied: Timestamp) -> Timestamp {
        let latest = self.latest_time.max(applied);
        self.latest_time = now.max(Timestamp(latest.0.saturating_add(1)));
        self.latest_time
    }

    /// False if this status update is under way already.
    pub(crate) fn begin_update(&mut self, update: &UpdateKey) -> bool {
        self.updates.insert(update.clone())
    }

    /// It is committed, or nothing came of it.
    pub(crate) fn end_update(&mut self, update: &UpdateKey) {
        self.updates.remove(update);
    }

    /// Keeps a launch that the log gave up waiting for, until its fate is known.
    pub(crate) fn doubt(&mut self, id: ProposalId, launch: Pending) {
        self.hold(&launch);
        self.doubtful.insert(id, launch);
    }

    /// The doubtful launches before a command that has been applied. The log keeps the order of proposals: they are not in it.
    pub(crate) fn overtaken_by(&mut self, applied: ProposalId) -> impl Iterator<Item = Pending> + use<> {
        let later = self.doubtful.split_off(&applied);
        let overtaken = std::mem::replace(&mut self.doubtful, later);
        overtaken.values().for_each(|launch| self.release(launch));
        overtaken.into_values()
    }

    /// A doubtful launch behind which nothing is on its way that would settle it.
    pub(crate) fn unsettled(&self) -> Option<&Pending> {
        let (doubtful, pending) = self.doubtful.last_key_value()?;
        let latest = self.waiting.last_key_value();
        latest.is_none_or(|(latest, _)| latest < doubtful).then_some(pending)
    }

    /// Everything that is still waited for, when the leadership ends.
    pub(crate) fn retire(&mut self) -> impl Iterator<Item = (ProposalId, Pending)> + use<> {
        let waiting = std::mem::take(&mut self.waiting);
        waiting.into_iter().map(|(id, waiting)| (id, waiting.pending))
    }

    /// Whether a scheduler that subscribes as this framework waits for its answer.
    pub(crate) fn subscribes(&self, framework_id: &FrameworkId) -> bool {
        self.subscriptions(framework_id).next().is_some()
    }

    pub(crate) fn subscriptions(&self, framework_id: &FrameworkId) -> impl Iterator<Item = &Subscription> {
        self.waiting.values().filter_map(move |waiting| match &waiting.pending {
            Pending::Subscribe(it) if it.framework_id.as_ref() == Some(framework_id) => Some(&**it),
            _ => None,
        })
    }

    /// How many are under way.
    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Tells callers that have waited longer than `limit` that the outcome is unknown. Their entries stay: the command
    /// may still be applied.
    pub(crate) fn sweep(&mut self, now: Instant, limit: Duration) {
        for waiting in self.waiting.values_mut() {
            if now.duration_since(waiting.since) < limit {
                // Ordered by age: the rest is younger.
                break;
            }
            match &mut waiting.pending {
                Pending::Launch { reply, .. } => reply.fail(unknown_outcome()),
                Pending::Operation(operation) => operation.reply.fail(unknown_outcome()),
                Pending::OperatorOperation(operation) => operation.give_up(),
                // A driver waits for as long as it takes.
                Pending::Subscribe(subscription) if !subscription.reply.is_heard() => {}
                Pending::Call(_)
                | Pending::Answered(..)
                | Pending::Reconcile(..)
                | Pending::ReconcileOperations(..)
                | Pending::Subscribe(_) => refuse(std::mem::replace(&mut waiting.pending, Pending::Nobody), false),
                Pending::Register { .. }
                | Pending::Admitted(..)
                | Pending::Providers(_)
                | Pending::Refused(..)
                | Pending::Reregister(_)
                | Pending::Unreachable(_)
                | Pending::StatusUpdate(..)
                | Pending::DriverCall(_)
                | Pending::AgentMessage(_)
                | Pending::Nobody => {}
            }
        }
    }
}
