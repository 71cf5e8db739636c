//! The planner's input, and how the leader collects it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use seams::{Clock, Peek};
use tokio::time::Instant;

use super::board::{Board, Placement};
use super::speed::Voters;
use super::{Certainty, Defect};
use crate::NodeId;
use crate::config::{ReplicaConfig, Timers};
use crate::controls::ControlStore;
use crate::liveness::monitor::Monitor;
use crate::membership::changes::Changes;
use crate::raft::view::CoreView;
use crate::replication::client::SnapshotsInFlight;
use crate::status::Status;

#[derive(Clone, Debug, Default)]
pub(super) struct Member {
    pub(super) votes: bool,
    /// It was started as a spare, whether it votes now or not.
    pub(super) is_spare: bool,
    /// A spare has taken its place, or is taking it.
    pub(super) is_replaced: bool,
    /// `None` without one, or if this leader has never heard from it.
    pub(super) zone: Option<String>,
    /// The leader's time without a reply, if no member reaches it.
    pub(super) dead_for: Option<Duration>,
    /// It responds, can write, and has caught up.
    pub(super) is_ready: bool,
    pub(super) defects: Vec<Defect>,
}

#[derive(Clone)]
pub(super) struct Observation {
    pub(super) now: Instant,
    pub(super) leader: NodeId,
    pub(super) members: BTreeMap<NodeId, Member>,
    pub(super) speeds: Voters,
    pub(super) timers: Timers,
    pub(super) replace_voter_after: Duration,
    pub(super) is_paused: bool,
    /// An operator has transferred the leadership to this member.
    pub(super) is_chosen: bool,
    /// An earlier step is still in flight.
    pub(super) is_busy: bool,
    pub(super) is_joint: bool,
    pub(super) is_sending_snapshot: bool,
    /// A wave of clients keeps the CPUs busy.
    pub(super) is_admitting: bool,
    /// The voter and the spare of a swap within `replace_voter_after`.
    pub(super) recent_swap: Option<(NodeId, NodeId)>,
}

impl Observation {
    pub(super) fn voters(&self) -> impl Iterator<Item = (NodeId, &Member)> {
        self.members.iter().map(|(id, it)| (*id, it)).filter(|(_, it)| it.votes)
    }

    pub(super) fn spares(&self) -> impl Iterator<Item = (NodeId, &Member)> {
        let members = self.members.iter().map(|(id, it)| (*id, it));
        members.filter(|(_, it)| !it.votes && (it.is_spare || it.is_replaced))
    }
}

/// Collects observations.
pub(crate) struct Observer {
    pub(crate) config: Arc<ReplicaConfig>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) board: Arc<Board>,
    pub(crate) core: CoreView,
    pub(crate) controls: ControlStore,
    pub(crate) monitor: Monitor,
    pub(crate) snapshots: Arc<SnapshotsInFlight>,
    pub(crate) changes: Changes,
}

impl Observer {
    /// The learners that may replace a voter.
    pub(crate) fn spares(&self, status: &Status) -> Vec<NodeId> {
        self.observe(status, false).spares().map(|(id, _)| id).collect()
    }

    pub(super) fn observe(&self, status: &Status, is_busy: bool) -> Observation {
        let (config, links) = (&self.config, self.monitor.links());
        let (membership, replaced, reports) = (self.core.membership(), self.core.annotations().spares, links.reports());
        let mut defects = self.board.defects.peek().clone();
        let member = |(id, _): (NodeId, &str)| {
            let (is_own, Placement { is_spare, zone }) = (id == status.node_id, self.board.placement_of(id));
            let is_reached = is_own
                || reports.contains_key(&id)
                || reports.values().flatten().any(|it| it.round_trips.contains_key(&id));
            let report = reports.get(&id).and_then(Option::as_ref);
            // For an application that ranks no defects.
            let unfit = report
                .filter(|it| it.is_unfit)
                .map(|_| Defect::new(1, Certainty::Observed, "it is unfit to lead"));
            let member = Member {
                votes: membership.membership().voter_ids().any(|voter| voter == id),
                is_spare,
                is_replaced: replaced.contains(&id),
                zone: Some(zone).filter(|zone| !zone.is_empty()),
                dead_for: (!is_reached).then(|| links.silence(id)),
                is_ready: is_own || (reports.contains_key(&id) && self.changes.can_vote(id).is_ok()),
                defects: defects.remove(&id).unwrap_or_else(|| Vec::from_iter(unfit)),
            };
            (id, member)
        };
        let (is_paused, transfer, swap) = self.controls.read(|it| (it.is_paused(), it.transfer, it.swap));
        let age = |at| Duration::from_micros(self.clock.now_micros().abs_diff(at));
        Observation {
            now: Instant::now(),
            leader: status.node_id,
            members: status.members().map(member).collect(),
            speeds: Voters::survey(&self.monitor, status),
            timers: config.timers,
            replace_voter_after: config.replace_voter_after,
            is_paused,
            is_chosen: transfer.is_some_and(|it| (it.term + 1, it.to) == (status.term, status.node_id)),
            is_busy,
            is_joint: membership.membership().get_joint_config().len() > 1,
            is_sending_snapshot: self.snapshots.any(),
            is_admitting: self.board.is_admitting.load(Ordering::Relaxed),
            recent_swap: swap
                .filter(|it| age(it.at) < config.replace_voter_after)
                .map(|it| (it.voter, it.spare)),
        }
    }
}
