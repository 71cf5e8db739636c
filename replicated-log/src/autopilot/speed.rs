//! How fast each voter would be as the leader.
//!
//! From the members' reports the leader computes what a commit would take with each of them in the lead: the longer of its own sync
//! and the time in which enough others have received and synced an entry.
//!
//! Slowness may also come from leading itself, as when the load fills every member's uplink or all are short of CPU. The lead would
//! then go round for ever. So a member that hands over reports what a commit took as a *handicap* of the role, and any successor is
//! expected to be that slow. It withdraws that if its successor turns out to be fast, and otherwise after ten minutes.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::NodeId;
use crate::liveness::majority;
use crate::liveness::monitor::Monitor;
use crate::liveness::report::Report;
use crate::status::Status;

/// How many times slower than another member a slow leader is.
pub(super) const FACTOR: u32 = 3;

/// The reports of the voters that the leader reaches, with its own.
#[derive(Clone)]
pub(super) struct Voters {
    pub(super) count: usize,
    pub(super) reports: BTreeMap<NodeId, Report>,
}

impl Voters {
    pub(super) fn survey(monitor: &Monitor, status: &Status) -> Voters {
        let others = monitor
            .links()
            .reports()
            .into_iter()
            .filter(|(member, _)| status.voters.contains_key(member));
        let others = others.filter_map(|(member, report)| Some((member, report?)));
        Voters {
            count: status.voters.len(),
            reports: others.chain([(status.node_id, monitor.report(status))]).collect(),
        }
    }

    /// The time until enough others have synced what `leader` sends; `None` if it reaches too few.
    fn replication_time(&self, leader: NodeId) -> Option<Duration> {
        let round_trips = &self.reports.get(&leader)?.round_trips;
        // A member that is often paused sees short round trips itself, and only the other end sees the pauses.
        let reporting = self.reports.iter().filter_map(|(follower, report)| {
            let round_trip = round_trips.get(follower)?.max(report.round_trips.get(&leader)?);
            Some(*round_trip + report.disk.current())
        });
        let mut times: Vec<Duration> = reporting.chain([Duration::ZERO]).collect();
        times.sort_unstable();
        times.get(majority(self.count) - 1).copied()
    }

    pub(super) fn commit_time(&self, leader: NodeId) -> Option<Duration> {
        Some(
            self.replication_time(leader)?
                .max(self.reports.get(&leader)?.disk.current()),
        )
    }

    /// The voters that could take over, each with its commit time.
    pub(super) fn candidates(&self) -> impl Iterator<Item = (Duration, NodeId)> {
        let able = self.reports.iter().filter(|(_, report)| report.can_lead);
        able.filter_map(|(id, _)| Some((self.commit_time(*id)?, *id)))
    }

    pub(super) fn handicap(&self) -> Duration {
        self.reports
            .values()
            .map(|report| report.handicap)
            .max()
            .unwrap_or_default()
    }
}

/// See [`ReplicatedLog::hand_over_to`](crate::ReplicatedLog::hand_over_to).
pub(crate) fn fastest_of(candidates: &[NodeId], monitor: &Monitor, status: &Status) -> Option<NodeId> {
    let fastest = Voters::survey(monitor, status)
        .candidates()
        .filter(|(_, id)| candidates.contains(id))
        .min();
    fastest.map(|(_, successor)| successor)
}
