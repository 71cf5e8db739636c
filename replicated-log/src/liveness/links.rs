//! What this replica knows about its link to each other member, from the replies to its probes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::majority;
use super::report::Report;
use crate::NodeId;
use crate::config::Timers;
use crate::status::Status;
use crate::storage::log_store::DiskSpeed;
use crate::types::recent::Recent;
use crate::types::type_config::Vote;

/// Interval of the probes to members other than the leader, unless the heartbeat interval is longer.
const SLOW_INTERVAL: Duration = Duration::from_millis(200);
/// Silence after which a member is unreachable, at least: TCP needs 600 ms to repair two losses in a row.
const SILENCE_MIN: Duration = Duration::from_secs(1);
/// Stands for the round trip of a link that is still being opened.
const ROUND_TRIP_UNKNOWN: Duration = Duration::from_millis(250);

/// The links to all other members.
#[derive(Debug)]
pub(crate) struct Links {
    links: Mutex<BTreeMap<NodeId, Link>>,
    /// The old and the new voters during a swap; otherwise empty.
    joint: Mutex<Vec<BTreeSet<NodeId>>>,
    slow_interval: Duration,
    silence_max: Duration,
}

#[derive(Debug)]
struct Link {
    added: Instant,
    /// The last reply of any kind; before the first one, when probing began.
    replied: Instant,
    /// When probing began or last failed.
    interrupted: Instant,
    round_trips: Recent<15>,
    /// Why the last probe failed, until the next reply.
    error: Option<String>,
    /// `None` before the first reply, and for releases that send no reports.
    report: Option<Report>,
    /// From the current probe stream; see `standing`.
    evidence: String,
    sent_bytes: usize,
}

impl Links {
    pub(crate) fn new(timers: Timers) -> Self {
        let slow_interval = timers.heartbeat.max(SLOW_INTERVAL);
        Links {
            links: Mutex::default(),
            joint: Mutex::default(),
            slow_interval,
            silence_max: SILENCE_MIN.max(timers.election_max + slow_interval),
        }
    }

    fn links(&self) -> MutexGuard<'_, BTreeMap<NodeId, Link>> {
        self.links.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn slow_interval(&self) -> Duration {
        self.slow_interval
    }

    pub(super) fn add(&self, member: NodeId) {
        let link = Link {
            added: Instant::now(),
            replied: Instant::now(),
            interrupted: Instant::now(),
            round_trips: Recent::default(),
            error: None,
            report: None,
            evidence: String::new(),
            sent_bytes: 0,
        };
        self.links().insert(member, link);
    }

    pub(super) fn remove(&self, member: NodeId) {
        self.links().remove(&member);
    }

    /// The member has answered a request other than a probe.
    pub(crate) fn replied(&self, member: NodeId) {
        if let Some(link) = self.links().get_mut(&member) {
            (link.replied, link.error) = (Instant::now(), None);
        }
    }

    /// The member has answered a probe.
    pub(super) fn probed(&self, member: NodeId, round_trip: Duration, report: Report) {
        if let Some(link) = self.links().get_mut(&member) {
            (link.replied, link.error, link.report) = (Instant::now(), None, Some(report));
            link.round_trips.push(round_trip);
        }
    }

    /// A probe has failed.
    pub(super) fn failed(&self, member: NodeId, reason: String) {
        if let Some(link) = self.links().get_mut(&member) {
            (link.error, link.interrupted) = (Some(reason), Instant::now());
            link.evidence.clear();
        }
    }

    pub(super) fn set_evidence(&self, member: NodeId, evidence: String) {
        if let Some(link) = self.links().get_mut(&member) {
            link.evidence = evidence;
        }
    }

    /// The last evidence of each member that answers probes.
    pub(crate) fn evidence(&self) -> BTreeMap<NodeId, String> {
        let links = self.links();
        let up = links
            .iter()
            .filter(|(_, link)| !self.is_down(link) && !link.evidence.is_empty());
        up.map(|(member, link)| (*member, link.evidence.clone())).collect()
    }

    /// So many bytes of entries are being sent to the member.
    pub(crate) fn sending(&self, member: NodeId, bytes: usize) {
        if let Some(link) = self.links().get_mut(&member) {
            link.sent_bytes = link.sent_bytes.saturating_add(bytes);
        }
    }

    /// Their sum since the last call.
    pub(super) fn take_sent_bytes(&self, member: NodeId) -> usize {
        let mut links = self.links();
        links
            .get_mut(&member)
            .map_or(0, |link| std::mem::take(&mut link.sent_bytes))
    }

    /// Time since the last reply of a member.
    pub(crate) fn silence(&self, member: NodeId) -> Duration {
        self.links()
            .get(&member)
            .map(|link| link.replied.elapsed())
            .unwrap_or_default()
    }

    /// Whether a member has last reported a full or hung disk.
    pub(crate) fn is_stalled(&self, member: NodeId) -> bool {
        self.links()
            .get(&member)
            .and_then(|link| link.report.as_ref())
            .is_some_and(|report| report.disk.is_stalled())
    }

    /// The last known round trip to a member, also if it no longer answers.
    pub(crate) fn round_trip(&self, member: NodeId) -> Duration {
        self.links().get(&member).map(Link::round_trip).unwrap_or_default()
    }

    /// When the first probe should have returned, while the link is being opened. TCP, TLS, the stream and the probe each take a round
    /// trip.
    pub(super) fn first_reply_due(&self, member: NodeId) -> Option<Instant> {
        let links = self.links();
        let link = links.get(&member)?;
        (link.round_trips.last().is_none() && link.error.is_none()).then(|| link.added + 4 * ROUND_TRIP_UNKNOWN)
    }

    fn is_down(&self, link: &Link) -> bool {
        let silence = link.replied.elapsed();
        link.error.is_some() || (silence > self.silence_max && silence > self.silence_max + 4 * link.round_trip())
    }

    /// The last report of each member that answers probes.
    pub(crate) fn reports(&self) -> BTreeMap<NodeId, Option<Report>> {
        let links = self.links();
        let up = links.iter().filter(|(_, link)| !self.is_down(link));
        up.map(|(member, link)| (*member, link.report.clone())).collect()
    }

    /// The round trip to each member that answers probes.
    pub(crate) fn round_trips(&self) -> BTreeMap<NodeId, Duration> {
        let links = self.links();
        let up = links.iter().filter(|(_, link)| !self.is_down(link));
        up.filter_map(|(member, link)| Some((*member, link.round_trips.median()?)))
            .collect()
    }

    /// The other members, each with the reason.
    pub(crate) fn unreachable(&self) -> BTreeMap<NodeId, String> {
        let links = self.links();
        let reasons = links.iter().filter_map(|(member, link)| {
            let reason = match &link.error {
                Some(error) => error.clone(),
                None if link.round_trips.last().is_none() => "no reply yet".to_owned(),
                None if self.is_down(link) => format!("no reply for {} s", link.replied.elapsed().as_secs()),
                None => return None,
            };
            Some((*member, reason))
        });
        reasons.collect()
    }

    pub(crate) fn set_voters(&self, sets: &[BTreeSet<NodeId>]) {
        *self.joint.lock().unwrap_or_else(PoisonError::into_inner) =
            if sets.len() > 1 { sets.to_vec() } else { Vec::new() };
    }

    /// During a swap, the voters that stay are a quorum, although they may be no majority of all.
    pub(super) fn is_quorum(&self, status: &Status, includes: &dyn Fn(NodeId) -> bool) -> bool {
        let is_majority = |voters: &mut dyn ExactSizeIterator<Item = &NodeId>| {
            majority(voters.len()) <= voters.filter(|voter| includes(**voter)).count()
        };
        match &self.joint.lock().unwrap_or_else(PoisonError::into_inner)[..] {
            [] => is_majority(&mut status.voters.keys()),
            sets => sets.iter().all(|voters| is_majority(&mut voters.iter())),
        }
    }

    /// Whether this replica reaches a majority of the voters. A link that is only being opened counts as working.
    pub(crate) fn has_quorum(&self, status: &Status) -> bool {
        let links = self.links();
        self.is_quorum(status, &|voter| {
            links.get(&voter).is_none_or(|link| !self.is_down(link))
        })
    }

    /// Whether every member has been reachable for a while, and follows the leader with this vote.
    pub(crate) fn all_follow(&self, vote: Option<Vote>) -> bool {
        let follows = |report: &Report| report.vote == vote && !report.wants_election;
        let is_steady = |link: &Link| !self.is_down(link) && link.interrupted.elapsed() > SILENCE_MIN;
        let links = self.links();
        links
            .values()
            .all(|link| is_steady(link) && link.report.as_ref().is_some_and(follows))
    }

    /// Whether the member that this vote names responds, and has last reported that it leads with it.
    pub(super) fn claims_to_lead(&self, vote: Vote) -> bool {
        let links = self.links();
        let link = links.get(&vote.leader_id.voted_for).filter(|link| !self.is_down(link));
        link.and_then(|link| link.report.as_ref())
            .is_some_and(|report| report.leads && report.vote == Some(vote))
    }

    /// Whether a member is in a later term than this one.
    pub(crate) fn knows_term_after(&self, term: u64) -> bool {
        let links = self.links();
        let mut votes = links.values().filter_map(|link| link.report.as_ref()?.vote);
        votes.any(|vote| vote.leader_id.term > term)
    }

    /// The longest round trip to a member that answers, plus the longest typical sync of those members and this replica.
    pub(crate) fn step_time(&self, own: DiskSpeed) -> Duration {
        let (mut round_trip, mut sync) = (Duration::ZERO, own.typical.unwrap_or_default());
        for link in self.links().values().filter(|link| !self.is_down(link)) {
            round_trip = round_trip.max(link.round_trip());
            let theirs = link.report.as_ref().and_then(|report| report.disk.typical);
            sync = sync.max(theirs.unwrap_or_default());
        }
        round_trip + sync
    }

    /// The round trip to the follower that completes the fastest quorum, and its typical sync. Zero without one.
    pub(crate) fn quorum_delays(&self, status: &Status) -> (Duration, Duration) {
        let links = self.links();
        let up = links
            .iter()
            .filter(|(member, link)| status.voters.contains_key(member) && !self.is_down(link));
        let delays = up.filter_map(|(_, link)| {
            let sync = link.report.as_ref().and_then(|report| report.disk.typical);
            Some((link.round_trips.median()?, sync.unwrap_or_default()))
        });
        let mut delays = Vec::from_iter(delays.chain([Default::default()]));
        delays.sort_unstable_by_key(|(round_trip, sync)| *round_trip + *sync);
        delays
            .get(majority(status.voters.len()) - 1)
            .copied()
            .unwrap_or_default()
    }

    /// The shortest round trip to a member, plus the shortest typical sync of one. What was never measured counts as zero.
    pub(crate) fn shortest_step_time(&self) -> Duration {
        let links = self.links();
        let round_trips = links.values().map(|link| link.round_trips.median());
        let syncs = links.values().map(|link| link.report.as_ref()?.disk.typical);
        round_trips.min().flatten().unwrap_or_default() + syncs.min().flatten().unwrap_or_default()
    }
}

impl Link {
    fn round_trip(&self) -> Duration {
        match (self.round_trips.median(), &self.error) {
            (Some(measured), _) => measured,
            (None, None) => ROUND_TRIP_UNKNOWN,
            (None, Some(_)) => Duration::ZERO,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_distant_member_may_be_silent_for_longer_and_an_error_counts_at_once() {
        let links = Links::new(Timers::default());
        let status = Status {
            voters: [1, 2, 3].map(|id| (id, String::new())).into(),
            ..Status::default()
        };
        links.add(2);
        links.add(3);
        assert!(links.has_quorum(&status));
        assert_eq!(links.unreachable()[&2], "no reply yet");

        links.probed(3, Duration::from_millis(300), Report::default());
        assert_eq!(links.shortest_step_time(), Duration::ZERO);
        links.probed(2, Duration::from_millis(1), Report::default());
        assert_eq!(links.shortest_step_time(), Duration::from_millis(1));
        let own = DiskSpeed {
            typical: Some(Duration::from_millis(2)),
            pending: Duration::ZERO,
        };
        assert_eq!(links.step_time(own), Duration::from_millis(302));
        advance(Duration::from_secs(2)).await;
        assert_eq!(links.unreachable(), [(2, "no reply for 2 s".to_owned())].into());
        assert!(links.round_trips().keys().eq(&[3]));
        assert!(links.has_quorum(&status));

        links.failed(3, "refused".into());
        assert!(!links.has_quorum(&status));
        links.replied(2);
        assert!(links.has_quorum(&status));
    }
}
