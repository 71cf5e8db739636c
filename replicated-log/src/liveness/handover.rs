//! A leader that is much slower than another member would be hands over to it.
//!
//! From the members' reports the leader computes what a commit would take with each of them in the lead: the longer of its own sync
//! and the time in which enough others have received and synced an entry.
//!
//! Slowness may also come from leading itself, as when the load fills every member's uplink or all are short of CPU. The lead would
//! then go round for ever. So a member that hands over reports what a commit took as a *handicap* of the role, and any successor is
//! expected to be that slow. It withdraws that if its successor turns out to be fast, and otherwise after ten minutes.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use seams::Peek;
use tokio::time::{Instant, sleep, timeout};

use super::contact::election_time;
use super::majority;
use super::report::Report;
use crate::NodeId;
use crate::batcher::Pause;
use crate::log::Raft;
use crate::log::membership::transfer_leadership;
use crate::network::Peers;
use crate::network::server::Context;
use crate::status::Status;

/// How often the leader compares itself with the others.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How often it does so while it is slow.
const RECHECK_INTERVAL: Duration = Duration::from_millis(50);
/// How long it has to be slow without a break, unless the election timers are longer.
const PERSISTENCE: Duration = Duration::from_secs(3);
/// A write that is late by so many election timeouts hangs, and the leader does not wait for [`PERSISTENCE`].
const HANG_TIMEOUTS: u32 = 4;
/// How many times slower than the best other member it has to be.
const FACTOR: u32 = 3;
/// Time for the handover to begin. openraft's core is blocked once a disk that hangs has filled its queue.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after a handover until the successor's speed shows: its clients have to come back, and the measurements lag.
const SETTLING_TIME: Duration = Duration::from_secs(8);
/// How long a handicap lasts.
const HANDICAP_TIME: Duration = Duration::from_secs(600);

/// What this replica has to remember about handing over.
#[derive(Debug, Default)]
pub(crate) struct Handover(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The term, and the moment from which it no longer claims to lead in it.
    resigned: Option<(u64, Instant)>,
    /// The handicap and its end.
    handicap: Option<(Duration, Instant)>,
}

impl Handover {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn has_resigned(&self, term: u64) -> bool {
        let resigned = self.state().resigned;
        resigned.is_some_and(|(resigned, from)| resigned == term && from <= Instant::now())
    }

    pub(super) fn handicap(&self) -> Duration {
        let handicap = self.state().handicap.filter(|(_, until)| Instant::now() < *until);
        handicap.map(|(time, _)| time).unwrap_or_default()
    }
}

/// This replica has begun to hand over in `term`. openraft takes no write from then on, even if the successor never hears of it; so
/// after the time that an election takes, the followers are left to elect one themselves.
pub(crate) fn resign(peers: &Peers, term: u64) {
    let from = Instant::now() + election_time(peers.step_time());
    let mut state = peers.handover().state();
    if state.resigned.is_none_or(|(resigned, _)| resigned != term) {
        state.resigned = Some((term, from));
    }
}

/// The reports of the voters that the leader reaches, with its own.
struct Voters {
    count: usize,
    reports: BTreeMap<NodeId, Report>,
    /// Those of older releases: only the other end measures their links, and their disks are unknown.
    without_report: Vec<NodeId>,
}

/// A better leader.
#[derive(Debug, PartialEq)]
struct Verdict {
    successor: NodeId,
    /// What a commit takes now.
    commit_time: Duration,
    /// Whether that is due to the leader's disk, and not to its links.
    is_disk: bool,
    reason: String,
}

impl Voters {
    fn survey(peers: &Peers, status: &Status) -> Voters {
        let mut voters = Voters {
            count: status.voters.len(),
            reports: BTreeMap::from([(status.node_id, Report::own(peers, status))]),
            without_report: Vec::new(),
        };
        for (member, report) in peers.links().reports() {
            match report {
                _ if !status.voters.contains_key(&member) => {}
                Some(report) => drop(voters.reports.insert(member, report)),
                None => voters.without_report.push(member),
            }
        }
        voters
    }

    /// The time until enough others have synced what `leader` sends; `None` if it reaches too few.
    fn replication_time(&self, leader: NodeId) -> Option<Duration> {
        let round_trips = &self.reports.get(&leader)?.round_trips;
        // A member that is often paused sees short round trips itself, and only the other end sees the pauses.
        let reporting = self.reports.iter().filter_map(|(follower, report)| {
            let round_trip = round_trips.get(follower)?.max(report.round_trips.get(&leader)?);
            Some(*round_trip + report.disk.current())
        });
        let older = self.without_report.iter().filter_map(|older| round_trips.get(older));
        let mut times: Vec<Duration> = reporting.chain(older.copied()).chain([Duration::ZERO]).collect();
        times.sort_unstable();
        times.get(majority(self.count) - 1).copied()
    }

    fn commit_time(&self, leader: NodeId) -> Option<Duration> {
        Some(
            self.replication_time(leader)?
                .max(self.reports.get(&leader)?.disk.current()),
        )
    }

    /// The eligible voter with the shortest commit time.
    fn fastest(&self, is_eligible: impl Fn(NodeId, &Report) -> bool) -> Option<(Duration, NodeId)> {
        let candidates = self
            .reports
            .iter()
            .filter(|(id, report)| report.can_lead && is_eligible(**id, report));
        candidates
            .filter_map(|(id, _)| Some((self.commit_time(*id)?, *id)))
            .min()
    }

    /// Whom `leader` should hand over to, if to anybody. Differences below `noise` do not count.
    fn judge(&self, leader: NodeId, noise: Duration) -> Option<Verdict> {
        let commit_time = self.commit_time(leader)?;
        // An unfit member would hand the lead back, unless this one cannot take it.
        let fit = self.fastest(|_, report| !report.is_unfit);
        let is_stalled = self.reports.get(&leader)?.disk.is_stalled();
        let (best, successor) = fit.or_else(|| self.fastest(|_, _| is_stalled))?;
        let handicap = self.reports.values().map(|report| report.handicap).max()?;
        let is_disk = commit_time == self.reports.get(&leader)?.disk.current();
        let cause = if is_disk {
            "its disk was slow"
        } else {
            "its network or CPU was slow"
        };
        (commit_time > FACTOR * best.max(handicap) + noise).then(|| Verdict {
            successor,
            commit_time,
            is_disk,
            reason: format!(
                "{cause}: a commit took {} ms, and would take {} ms on member {successor}",
                commit_time.as_millis(),
                best.as_millis().max(1)
            ),
        })
    }
}

/// Runs on every replica; acts while it leads.
pub(crate) async fn run(context: Context) {
    let Context { peers, store, .. } = &context;
    let timers = peers.contact().timers();
    let election_timeout = timers.election_max + timers.election_min;
    let persistence = PERSISTENCE.max(election_timeout);
    let mut status = context.status.clone();
    let mut slow_since: Option<(u64, Instant)> = None;
    while status.wait_for(Status::is_leader).await.is_ok() {
        peers
            .tick(slow_since.map_or(CHECK_INTERVAL, |_| RECHECK_INTERVAL))
            .await;
        let now = status.peek().clone();
        let verdict = Voters::survey(peers, &now).judge(now.node_id, timers.heartbeat * 2 / 3);
        // A snapshot may fill the uplink, and the next leader would have to send it again.
        let is_excused = |verdict: &Verdict| !verdict.is_disk && peers.is_sending_snapshot();
        let Some(verdict) = verdict.filter(|verdict| now.is_leader() && !is_excused(verdict)) else {
            slow_since = None;
            continue;
        };
        slow_since = slow_since.filter(|(term, _)| *term == now.term);
        let hangs = verdict.is_disk && store.disk_speed().is_late_by(HANG_TIMEOUTS * election_timeout);
        if slow_since.get_or_insert((now.term, Instant::now())).1.elapsed() < persistence && !hangs {
            // The verdict must not rest on old samples of an idle disk.
            store.sample_disk().await;
            continue;
        }
        hand_over(&context, &now, verdict).await;
        slow_since = None;
    }
}

async fn hand_over(context: &Context, status: &Status, verdict: Verdict) {
    let Context { raft, pause, peers, .. } = context;
    let (node_id, term, successor) = (status.node_id, status.term, verdict.successor);
    tracing::warn!(
        node_id,
        term,
        successor,
        reason = verdict.reason,
        "transferring leadership to a faster member"
    );
    peers.handover().state().handicap = Some((verdict.commit_time, Instant::now() + HANDICAP_TIME));
    transfer(raft, pause, peers, status, successor, &verdict.reason).await;
    sleep(SETTLING_TIME).await;
    let now = context.status.peek().clone();
    let commit_time = now
        .leader
        .and_then(|leader| Voters::survey(peers, &now).commit_time(leader));
    if commit_time.is_some_and(|time| FACTOR * time < verdict.commit_time) {
        peers.handover().state().handicap = None;
    }
}

/// See [`ReplicatedLog::hand_over_to`](crate::ReplicatedLog::hand_over_to).
pub(crate) fn fastest_of(candidates: &[NodeId], peers: &Peers, status: &Status) -> Option<NodeId> {
    let fastest = Voters::survey(peers, status).fastest(|id, _| candidates.contains(&id));
    fastest.map(|(_, successor)| successor)
}

/// Ends this leadership, even if the successor never hears of it.
pub(crate) async fn transfer(
    raft: &Raft,
    pause: &Pause,
    peers: &Peers,
    status: &Status,
    successor: NodeId,
    reason: &str,
) {
    let (node_id, term) = (status.node_id, status.term);
    peers.endings().record(term, reason);
    let transfer = transfer_leadership(raft, pause, peers, status, Some(successor));
    match timeout(TRANSFER_TIMEOUT + 2 * peers.step_time(), transfer).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!(node_id, %error, "leadership transfer failed; followers will elect a leader"),
        Err(_) => tracing::warn!(node_id, "leadership transfer is blocked; followers will elect a leader"),
    }
    resign(peers, term);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log_store::DiskSpeed;

    /// Member 1 leads. Each member has a sync time, and a delay that it adds to each of its links, in milliseconds.
    fn voters(members: &[(u64, u64)]) -> Voters {
        let all = || (1..).zip(members.iter().copied());
        let report = |id: NodeId, (sync, delay): (u64, u64)| Report {
            can_lead: id != 1,
            disk: DiskSpeed {
                typical: Some(Duration::from_millis(sync)),
                pending: Duration::ZERO,
            },
            round_trips: all()
                .filter(|(other, _)| *other != id)
                .map(|(other, (_, theirs))| (other, Duration::from_millis(delay + theirs)))
                .collect(),
            ..Report::default()
        };
        Voters {
            count: members.len(),
            reports: all().map(|(id, member)| (id, report(id, member))).collect(),
            without_report: Vec::new(),
        }
    }

    fn reason(voters: &Voters) -> Option<String> {
        voters.judge(1, Duration::from_millis(10)).map(|verdict| verdict.reason)
    }

    #[test]
    fn a_leader_hands_over_only_if_another_member_would_be_much_faster() {
        let stays: [&[(u64, u64)]; 5] = [
            &[(500, 150), (500, 150), (500, 150)],
            &[(1, 0), (1, 0), (500, 300)],
            &[(1, 5), (1, 0), (1, 0)],
            // Every quorum includes one of the slow disks.
            &[(500, 0), (500, 0), (1, 0)],
            &[(500, 0)],
        ];
        for members in stays {
            assert_eq!(reason(&voters(members)), None, "{members:?}");
        }
        assert_eq!(
            reason(&voters(&[(1, 16), (1, 0), (1, 0)])).unwrap(),
            "its network or CPU was slow: a commit took 17 ms, and would take 1 ms on member 2"
        );
        assert_eq!(
            reason(&voters(&[(80, 0), (1, 300), (2, 0), (1, 0), (2, 0)])).unwrap(),
            "its disk was slow: a commit took 80 ms, and would take 2 ms on member 3"
        );
    }

    #[test]
    fn a_slow_leader_does_not_hand_over_to_an_unfit_member() {
        let mut voters = voters(&[(80, 0), (1, 0), (2, 0)]);
        voters.reports.get_mut(&2).unwrap().is_unfit = true;
        assert!(reason(&voters).unwrap().ends_with("member 3"));
        voters.reports.get_mut(&3).unwrap().is_unfit = true;
        assert_eq!(reason(&voters), None);
    }

    #[test]
    fn a_leader_that_is_about_as_slow_as_its_predecessor_stays() {
        let mut voters = voters(&[(1, 100), (1, 0), (1, 0)]);
        voters.reports.get_mut(&2).unwrap().handicap = Duration::from_millis(20);
        assert!(reason(&voters).is_some());
        voters.reports.get_mut(&2).unwrap().handicap = Duration::from_millis(90);
        assert_eq!(reason(&voters), None);
    }
}
