//! What a member says about itself when it is probed or polled.

use std::collections::BTreeMap;
use std::time::Duration;

use super::contact::Conditions;
use crate::NodeId;
use crate::network::{Peers, proto, wire};
use crate::status::Status;
use crate::storage::log_store::DiskSpeed;
use crate::types::type_config::Vote;

/// The state of one member at one moment.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Report {
    /// Its stored vote.
    pub(crate) vote: Option<Vote>,
    /// It leads, reaches a majority, and has not resigned.
    pub(crate) leads: bool,
    /// It has no working leader, and no election is in flight.
    pub(crate) wants_election: bool,
    /// It votes, does not lead, reaches a majority, and its disk works.
    pub(crate) can_lead: bool,
    /// The application would rather have another leader; see `standing`.
    pub(crate) is_unfit: bool,
    pub(crate) disk: DiskSpeed,
    /// To each member that it reaches.
    pub(crate) round_trips: BTreeMap<NodeId, Duration>,
    /// What a commit took when it last handed over, unless its successor was fast; see `autopilot::speed`.
    pub(crate) handicap: Duration,
}

/// What the timeouts of this replica depend on now.
pub(crate) fn conditions(peers: &Peers) -> Conditions {
    let (vote, voted_at) = peers.store().vote_and_time();
    let round_trip = vote.map(|vote| peers.links().round_trip(vote.leader_id.voted_for));
    // A new member gets the leader's entries before it can probe. That time is not silence.
    let first_reply_due = vote
        .filter(|vote| vote.committed)
        .and_then(|vote| peers.links().first_reply_due(vote.leader_id.voted_for))
        .filter(|_| peers.contact().silence().is_some());
    Conditions {
        node_id: peers.node_id(),
        vote,
        voted_at: first_reply_due.map_or(voted_at, |due| due.max(voted_at)),
        round_trip: round_trip.unwrap_or_default(),
        step_time: peers.step_time(),
    }
}

impl Report {
    /// Of this replica.
    pub(crate) fn own(peers: &Peers, status: &Status) -> Report {
        let conditions = conditions(peers);
        let disk = peers.store().disk_speed();
        let has_quorum = peers.links().has_quorum(status);
        let leads = status.is_leader() && has_quorum && !peers.handover().has_resigned(status.term);
        let is_silent = peers.contact().assess(conditions).allows_election();
        let is_voter = status.running && status.voters.contains_key(&status.node_id);
        // The status says that it follows, but the core may still lead and would ignore a nomination.
        let is_superseded = status.vote.committed
            && status.vote.node_id == status.node_id
            && peers.links().knows_term_after(status.term);
        Report {
            vote: conditions.vote,
            leads,
            wants_election: !leads && is_silent,
            can_lead: is_voter && !status.is_leader() && !is_superseded && has_quorum && !disk.is_stalled(),
            is_unfit: peers.standing().is_unfit(),
            disk,
            round_trips: peers.links().round_trips(),
            handicap: peers.handover().handicap(),
        }
    }
}

/// The longest time that is believed of a peer; sums and multiples of it cannot overflow.
const TIME_MAX: Duration = Duration::from_secs(3600);

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

fn time(micros: u64) -> Duration {
    Duration::from_micros(micros).min(TIME_MAX)
}

impl From<Report> for proto::Report {
    fn from(report: Report) -> Self {
        let round_trips = report.round_trips.into_iter();
        proto::Report {
            vote: report.vote.as_ref().map(wire::vote),
            leads: report.leads,
            wants_election: report.wants_election,
            can_lead: report.can_lead,
            is_unfit: report.is_unfit,
            sync_micros: report.disk.typical.map(micros),
            pending_sync_micros: micros(report.disk.pending),
            round_trip_micros: round_trips.map(|(member, time)| (member, micros(time))).collect(),
            handicap_micros: micros(report.handicap),
        }
    }
}

impl From<proto::Report> for Report {
    fn from(report: proto::Report) -> Self {
        let round_trips = report.round_trip_micros.into_iter();
        Report {
            vote: wire::parse_vote(report.vote).ok(),
            leads: report.leads,
            wants_election: report.wants_election,
            can_lead: report.can_lead,
            is_unfit: report.is_unfit,
            disk: DiskSpeed {
                typical: report.sync_micros.map(time),
                pending: time(report.pending_sync_micros),
            },
            round_trips: round_trips.map(|(member, micros)| (member, time(micros))).collect(),
            handicap: time(report.handicap_micros),
        }
    }
}
