//! Ends a leadership on purpose: for an operator, for a stop, or because the `autopilot` has decided so.

use std::sync::Arc;
use std::time::Duration;

use seams::{Clock, Peek};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::NodeId;
use crate::controls::{ControlStore, OPERATOR};
use crate::error::MembershipError;
use crate::liveness::endings;
use crate::liveness::monitor::Monitor;
use crate::membership::changes::{Changes, Tries, current};
use crate::proposals::batcher::Pause;
use crate::raft::Raft;
use crate::status::Status;
use crate::status::counters::{Counters, Event};
use crate::transport::proto;

/// Time for the handover to begin. openraft's core is blocked once a disk that hangs has filled its queue.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// Transfers this replica's leadership.
pub(crate) struct Handover {
    pub(crate) raft: Raft,
    pub(crate) pause: Pause,
    pub(crate) monitor: Monitor,
    pub(crate) changes: Changes,
    pub(crate) controls: ControlStore,
    pub(crate) counters: Counters,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) status: watch::Receiver<Status>,
}

impl Handover {
    /// Serves an operator's request. A successor that it names is recorded, so that the autopilot respects the choice.
    pub(crate) async fn answer(&self, to: Option<NodeId>) -> Result<(), MembershipError> {
        let successor = self.await_successor(to).await?;
        let status = self.status.peek().clone();
        if let Some(to) = to.filter(|to| status.is_leader() && status.voters.contains_key(to)) {
            let now = self.clock.now_micros();
            self.controls.update(|controls| {
                controls.transfer = Some(proto::Transfer { term: status.term, to });
                controls.record(now, OPERATOR, &format!("transfer the leadership to node {to}"), "");
            });
        }
        self.transfer_leadership(&status, Some(successor)).await
    }

    /// Ends this leadership, even if the successor never hears of it.
    pub(crate) async fn force(&self, status: &Status, successor: NodeId, reason: &str) {
        let (node_id, term) = (status.node_id, status.term);
        self.monitor.endings().record(term, reason);
        let transfer = self.transfer_leadership(status, Some(successor));
        match timeout(TRANSFER_TIMEOUT + 2 * self.monitor.step_time(), transfer).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::warn!(node_id, %error, "leadership transfer failed; followers will elect a leader")
            }
            Err(_) => tracing::warn!(node_id, "leadership transfer is blocked; followers will elect a leader"),
        }
        self.monitor.resign(term);
    }

    fn successor(&self, status: &Status, to: Option<NodeId>) -> Result<NodeId, MembershipError> {
        if !status.is_leader() {
            return Err(MembershipError::NotLeader { leader: status.leader });
        }
        to.or_else(|| self.most_up_to_date(status))
            .ok_or_else(|| MembershipError::Rejected {
                reason: "there is no other voter".into(),
            })
    }

    /// The successor for an operator's transfer, once it has shown that it could win. A leader accepts no write from the start of a
    /// transfer, so one that fails costs an election. A leader that has to go anyway does not wait for this.
    async fn await_successor(&self, to: Option<NodeId>) -> Result<NodeId, MembershipError> {
        let mut tries = Tries::begin();
        loop {
            let status = self.status.peek().clone();
            let to = self.successor(&status, to)?;
            // The transfer rejects a member that does not vote.
            if to == status.node_id
                || !status.voters.contains_key(&to)
                || planted::Bug::TransferToDeadVoter.is_injected()
            {
                return Ok(to);
            }
            match self.can_take_over(to, tries.start) {
                Ok(()) => return Ok(to),
                Err(error) => tries.again_or(&self.raft, error).await?,
            }
        }
    }

    fn can_take_over(&self, node_id: NodeId, since: Instant) -> Result<(), MembershipError> {
        let has_replied = self.monitor.links().silence(node_id) < since.elapsed();
        let obstacle = match self.monitor.links().reports().remove(&node_id).filter(|_| has_replied) {
            None => "does not respond",
            Some(Some(report)) if report.disk.is_stalled() => "has a full or hung disk",
            Some(Some(report)) if !report.can_lead => {
                "does not reach a majority of the voters, or is not ready to lead"
            }
            Some(_) => return self.changes.can_vote(node_id),
        };
        let reason = format!("node {node_id} {obstacle}");
        Err(MembershipError::Rejected { reason })
    }

    /// Begins a transfer to `to`, or to the most up-to-date follower.
    pub(crate) async fn transfer_leadership(&self, status: &Status, to: Option<NodeId>) -> Result<(), MembershipError> {
        let to = self.successor(status, to)?;
        if !current(&self.raft)
            .await?
            .membership()
            .voter_ids()
            .any(|voter| voter == to)
        {
            return Err(MembershipError::Rejected {
                reason: format!("node {to} is not a voter"),
            });
        }
        // From here on the core takes no entry: what is queued is refused once the pause ends.
        let _paused = self.pause.between_entries(self.monitor.step_time()).await;
        self.counters.count(Event::TransfersAsked);
        let asked = self.raft.trigger().transfer_leader(to).await;
        asked.map_err(|fatal| MembershipError::Fatal {
            reason: fatal.to_string(),
        })?;
        self.monitor.endings().record(status.term, endings::TRANSFERRED);
        self.monitor.resign(status.term);
        Ok(())
    }

    /// The other voter whose log reaches furthest, of those that answer and are fit if there are any; the lowest id among equals.
    fn most_up_to_date(&self, status: &Status) -> Option<NodeId> {
        let (reachable, reports) = (self.monitor.links().round_trips(), self.monitor.links().reports());
        let is_unfit = |id: &NodeId| reports.get(id).and_then(Option::as_ref).is_some_and(|it| it.is_unfit);
        let others = status.voters.keys().filter(|id| **id != status.node_id);
        others.copied().max_by_key(|id| {
            let matched = status.matched.get(id).copied().flatten();
            (
                reachable.contains_key(id),
                !is_unfit(id),
                matched,
                std::cmp::Reverse(*id),
            )
        })
    }
}
