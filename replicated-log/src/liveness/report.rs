//! What a member says about itself when it is probed or polled.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::NodeId;
use crate::storage::log_store::DiskSpeed;
use crate::transport::{proto, wire};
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
