//! How long the leader has been silent, and how long is too long.
//!
//! A sign of life is a reply to a probe in which the leader says that it can commit, or a commit index that has advanced. A leader that
//! is cut off from its quorum or has resigned gives none. Probes leave every heartbeat interval, or less often while the leader is
//! near and punctual. The timeout runs from the last sign of life, so rarer probes never delay detection.
//!
//! The timeout is what the timers say plus time for a lost packet, or twice the longest gap between two replies in the last minute or
//! two if that is more. So jitter, retransmissions and a busy leader raise it by themselves, as in an accrual failure detector
//! (Hayashibara et al. 2004). Time in which this process did not run is no silence of the leader (Dadgar et al. 2018, Lifeguard).

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::NodeId;
use crate::config::Timers;
use crate::types::ticks::Ticks;
use crate::types::type_config::Vote;

/// Silence after which a leader is no longer named, in longest election timeouts: time for the others to elect and announce another,
/// some times over, so that a slow machine does not forget a leader that is there.
const SILENCE_ELECTIONS: u32 = 5;
/// A gap is remembered for one to two of these.
const GAP_MEMORY: Duration = Duration::from_secs(60);
/// A longer gap was an outage, and says nothing about the next one. Round trips are added.
const GAP_MAX: Duration = Duration::from_secs(1);
/// TCP repeats a lost packet after at most this time plus one round trip, and the poll before an election takes that round trip.
const RETRANSMISSION_MAX: Duration = Duration::from_millis(200);
/// Time for one election on a fast network and fast disks. Three steps are added.
const ELECTION_TIME: Duration = Duration::from_millis(50);

/// What the timeouts depend on, at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Conditions {
    pub(crate) node_id: NodeId,
    /// The stored vote.
    pub(crate) vote: Option<Vote>,
    /// When it was stored; now, while one is being stored; later, while the link to its leader is being opened.
    pub(crate) voted_at: Instant,
    /// To the member that the vote names.
    pub(crate) round_trip: Duration,
    /// One round trip and one sync of the slowest reachable member.
    pub(crate) step_time: Duration,
}

/// Time that an election may take before another one is begun.
pub(super) fn election_time(step_time: Duration) -> Duration {
    ELECTION_TIME + 3 * step_time
}

/// Between two probes of a leader that is near and punctual. It leaves the leader `election_max` to reply.
pub(super) fn quiet_interval(timers: Timers) -> Duration {
    timers.election_min.min(4 * timers.heartbeat)
}

/// A silence beside its timeouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Silence {
    /// Since the last sign of life of the leader, or the last change of the vote.
    pub(super) elapsed: Duration,
    /// From here on this replica agrees to an election. Less than `timeout`, because the followers did not all hear the leader last
    /// at the same moment.
    agreement: Duration,
    /// From here on it asks the others for one.
    pub(super) timeout: Duration,
}

impl Silence {
    pub(crate) fn allows_election(self) -> bool {
        self.elapsed >= self.agreement
    }
}

/// The failure detector of one replica.
#[derive(Debug)]
pub(crate) struct LeaderContact {
    timers: Timers,
    started: Instant,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The last message of any kind from a leader.
    heard: Option<Instant>,
    /// The vote of the leader that gave the last sign of life.
    confirmed: Option<Vote>,
    silent_since: Instant,
    /// The last moment at which this process is known to have run.
    ticked: Instant,
    /// The longest gap since `gaps_since`, and in the period before.
    gaps: [Duration; 2],
    gaps_since: Instant,
    /// By how much the next probe is later than a heartbeat interval.
    unprobed: Duration,
    /// The vote of a leader whose process is gone, until there is a next one: the timers need not be waited for.
    dead: Option<Vote>,
    /// Elections that this replica has asked for since there was a leader.
    attempts: u32,
}

impl State {
    fn silence(&mut self, timers: Timers, voted_at: Instant) -> Duration {
        let now = Instant::now();
        let paused = now.saturating_duration_since(self.ticked + quiet_interval(timers) + timers.heartbeat);
        self.ticked = now;
        self.silent_since = (self.silent_since + paused).max(voted_at).min(now);
        if now - self.gaps_since >= GAP_MEMORY {
            (self.gaps, self.gaps_since) = ([Duration::ZERO, self.gaps[0]], now);
        }
        now - self.silent_since
    }

    fn gap_allowance(&self) -> Duration {
        2 * self.gaps[0].max(self.gaps[1])
    }
}

impl LeaderContact {
    /// Counts from now.
    pub(crate) fn new(timers: Timers) -> Self {
        let now = Instant::now();
        let state = State {
            heard: None,
            confirmed: None,
            silent_since: now,
            ticked: now,
            gaps: Default::default(),
            gaps_since: now,
            unprobed: Duration::ZERO,
            dead: None,
            attempts: 0,
        };
        LeaderContact {
            timers,
            started: now,
            state: Mutex::new(state),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn timers(&self) -> Timers {
        self.timers
    }

    pub(super) fn ticks(&self) -> Ticks {
        Ticks(self.started)
    }

    /// Whether this round trip is short, and no recent delay has raised the timeout.
    pub(super) fn is_quiet(&self, round_trip: Duration) -> bool {
        let timers = self.timers;
        round_trip < timers.heartbeat / 3 && self.state().gap_allowance() <= timers.election_min + timers.election_max
    }

    /// When the next probe is due after a sign of life, if it may be later than a heartbeat interval.
    pub(super) fn defer_probe(&self, round_trip: Duration) -> Option<Instant> {
        let timers = self.timers;
        self.is_quiet(round_trip).then(|| {
            let due = self.ticks().next(quiet_interval(timers));
            self.state().unprobed = due.saturating_duration_since(Instant::now() + timers.heartbeat);
            due
        })
    }

    /// Whether the last sign of life is at least a heartbeat interval old.
    pub(super) fn is_confirmation_due(&self) -> bool {
        self.state().silent_since.elapsed() >= self.timers.heartbeat
    }

    /// Something came from a leader.
    pub(crate) fn heard(&self) {
        self.state().heard = Some(Instant::now());
    }

    /// The leader that the stored vote names can commit. It may be this replica.
    pub(super) fn confirmed(&self, conditions: Conditions) {
        let mut state = self.state();
        let silence = state.silence(self.timers, conditions.voted_at);
        // The time for which nothing was asked is no delay of the leader.
        let gap = silence.saturating_sub(std::mem::take(&mut state.unprobed));
        let is_same_leader = std::mem::replace(&mut state.confirmed, conditions.vote) == conditions.vote;
        if is_same_leader && gap <= GAP_MAX + 4 * conditions.round_trip {
            state.gaps[0] = state.gaps[0].max(gap);
        }
        (state.silent_since, state.dead, state.attempts) = (state.ticked, None, 0);
    }

    /// This replica leads and can commit. Called every [`quiet_interval`].
    pub(super) fn leads(&self, conditions: Conditions) {
        self.confirmed(conditions);
        self.state().unprobed = quiet_interval(self.timers) - self.timers.heartbeat;
    }

    /// The process of the leader with this vote is gone.
    pub(super) fn found_dead(&self, leader: Vote) {
        let mut state = self.state();
        // Otherwise its successor was faster than this news.
        if state.confirmed.is_none_or(|confirmed| confirmed <= leader) {
            state.dead = Some(leader);
        }
    }

    pub(super) fn is_dead(&self) -> bool {
        self.state().dead.is_some()
    }

    pub(super) fn attempts(&self) -> u32 {
        self.state().attempts
    }

    /// This replica has asked for an election. Returns how many it has asked for since there was a leader.
    pub(super) fn count_attempt(&self) -> u32 {
        let mut state = self.state();
        state.attempts = state.attempts.saturating_add(1);
        state.attempts
    }

    /// The silence now. Has to be called every [`quiet_interval`]: a longer time between two calls counts as a pause of this process.
    pub(crate) fn assess(&self, conditions: Conditions) -> Silence {
        let Timers {
            election_min,
            election_max,
            ..
        } = self.timers;
        let mut state = self.state();
        let elapsed = state.silence(self.timers, conditions.voted_at);
        let follows = |vote: Vote| vote.committed && vote.leader_id.voted_for != conditions.node_id;
        let (configured, election) = (election_max + election_min, election_time(conditions.step_time));
        let (timeout, margin) = if conditions.vote.is_some_and(follows) && conditions.vote != state.dead {
            let retransmission = (4 * conditions.round_trip).min(RETRANSMISSION_MAX);
            let timeout = (configured + retransmission).max(state.gap_allowance());
            (timeout, election_min + retransmission / 4)
        } else {
            let timeout = if state.dead.is_some() {
                election
            } else {
                election.max(configured)
            };
            (timeout, timeout / 3)
        };
        Silence {
            elapsed,
            agreement: timeout - margin,
            timeout,
        }
    }

    /// For how long nothing has come from a leader; `None` if nothing ever has.
    pub(crate) fn silence(&self) -> Option<Duration> {
        self.state().heard.map(|heard| heard.elapsed())
    }

    /// Whether nothing has come for so long that the last leader is not to be named any more. A follower that is cut off would
    /// otherwise send its clients there for ever: without a quorum it can neither campaign nor learn of another leader.
    pub(crate) fn is_lost(&self, round_trip: Duration) -> bool {
        let state = self.state();
        let limit = (self.limit() + 4 * round_trip).max(2 * state.gap_allowance());
        state.heard.unwrap_or(self.started).elapsed() > limit
    }

    /// How long such a silence has to last on a fast network.
    pub(crate) fn limit(&self) -> Duration {
        self.timers.election_max * SILENCE_ELECTIONS
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;
    use crate::types::type_config::vote;

    const fn millis(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    fn follower(round_trip: Duration) -> (LeaderContact, Conditions) {
        let conditions = Conditions {
            node_id: 2,
            vote: Some(vote(1, 1, true)),
            voted_at: Instant::now(),
            round_trip,
            step_time: round_trip,
        };
        let contact = LeaderContact::new(Timers::default());
        contact.confirmed(conditions);
        (contact, conditions)
    }

    /// Lets time pass while this process runs.
    async fn run_for(contact: &LeaderContact, conditions: Conditions, time: Duration) -> Silence {
        for _ in 0..time.as_millis() / 10 {
            advance(millis(10)).await;
            contact.assess(conditions);
        }
        contact.assess(conditions)
    }

    #[tokio::test(start_paused = true)]
    async fn the_timeout_is_that_of_the_timers_plus_time_for_a_retransmission() {
        for (round_trip, timeout) in [(0, 150), (30, 270), (300, 350)] {
            let (contact, conditions) = follower(millis(round_trip));
            assert_eq!(contact.assess(conditions).timeout, millis(timeout));
        }
        let (contact, conditions) = follower(Duration::ZERO);
        assert!(!run_for(&contact, conditions, millis(90)).await.allows_election());
        assert!(run_for(&contact, conditions, millis(10)).await.allows_election());
    }

    #[tokio::test(start_paused = true)]
    async fn a_gap_raises_the_timeout_for_a_while_and_an_outage_does_not() {
        let (contact, conditions) = follower(Duration::ZERO);
        for (gap, timeout) in [(5000, 150), (220, 440)] {
            run_for(&contact, conditions, millis(gap)).await;
            contact.confirmed(conditions);
            assert_eq!(contact.assess(conditions).timeout, millis(timeout));
        }
        assert_eq!(run_for(&contact, conditions, 2 * GAP_MEMORY).await.timeout, millis(150));
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_near_and_punctual_leader_is_probed_less_often_and_its_timeout_stays() {
        let (contact, conditions) = follower(Duration::ZERO);
        assert_eq!(contact.defer_probe(millis(30)), None);
        for (delay, timeout) in [(0, 150), (50, 150), (80, 190)] {
            assert_eq!(contact.defer_probe(millis(1)), Some(Instant::now() + millis(50)));
            run_for(&contact, conditions, millis(50 + delay)).await;
            contact.confirmed(conditions);
            assert_eq!(contact.assess(conditions).timeout, millis(timeout));
        }
        assert_eq!(contact.defer_probe(millis(1)), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_of_this_process_is_no_silence_of_the_leader() {
        let (contact, conditions) = follower(Duration::ZERO);
        advance(Duration::from_secs(5)).await;
        assert!(!contact.assess(conditions).allows_election());
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_is_lost_after_five_election_timeouts_of_silence_and_found_when_heard_again() {
        let (contact, _) = follower(Duration::ZERO);
        advance(millis(500)).await;
        assert!(!contact.is_lost(Duration::ZERO));
        advance(millis(1)).await;
        assert!(contact.is_lost(Duration::ZERO));
        assert!(!contact.is_lost(millis(300)));
        contact.heard();
        assert!(!contact.is_lost(Duration::ZERO));
    }
}
