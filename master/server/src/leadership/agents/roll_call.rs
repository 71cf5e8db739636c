//! Who has come back to this leadership, and when that is written into the history of leaderships.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use master_core::Registry;
use master_core::command::RecordRecovery;
use master_core::ids::{AgentId, FrameworkId};
use master_core::registry::{Comeback, Recovery};
use tokio::time::Instant;

/// Pause between two reports, so that a fleet that comes back costs a few entries of the log.
const REPORT_PAUSE: Duration = Duration::from_secs(1);

/// Pause before a report is repeated that has not been committed.
const REPEAT_PAUSE: Duration = Duration::from_secs(10);

/// Agents reregister in a burst while so many have come within this time.
const BURST_AGENTS: usize = 256;
const BURST_TIME: Duration = Duration::from_millis(500);

/// Deferred offers are made in steps, with a pause for other inputs. Those of a whole fleet would block the actor for seconds.
const OFFERS_PER_STEP: usize = 512;
const OFFER_PAUSE: Duration = Duration::from_millis(5);

/// The count of one leadership.
#[derive(Debug)]
pub(crate) struct RollCall {
    term: u64,
    started: Instant,
    recovery: Recovery,
    missing_frameworks: BTreeSet<FrameworkId>,
    reported: Option<(Instant, Recovery)>,
    /// Agents whose offers wait until the others have been taken back.
    unoffered: BTreeSet<AgentId>,
    next_offers: Instant,
    /// When the latest agents came.
    arrivals: VecDeque<Instant>,
}

impl RollCall {
    /// `registry` is as of this leadership's announcement; `silence` is the time since this replica last heard from a leader.
    pub(crate) fn new(term: u64, registry: &Registry, silence: Option<Duration>) -> RollCall {
        // A replica that succeeds itself has heard from nobody while it led.
        let mut leaders = registry.leaderships().rev().map(|it| it.node_id);
        let has_followed = leaders
            .next()
            .zip(leaders.next())
            .is_some_and(|(own, former)| own != former);
        RollCall {
            term,
            started: Instant::now(),
            recovery: Recovery {
                leaderless: silence.filter(|_| has_followed),
                ..Recovery::awaiting(registry)
            },
            missing_frameworks: registry.frameworks().map(|it| it.id.clone()).collect(),
            reported: None,
            unoffered: BTreeSet::new(),
            next_offers: Instant::now(),
            arrivals: VecDeque::new(),
        }
    }

    /// A scheduler has subscribed; it counts if it is the first of a framework that was awaited.
    pub(crate) fn framework_subscribed(&mut self, framework_id: &FrameworkId) {
        if self.missing_frameworks.remove(framework_id) {
            count(&mut self.recovery.frameworks, self.started);
        }
    }

    /// An agent that a former leadership admitted is here for the first time.
    pub(crate) fn agent_back(&mut self) {
        count(&mut self.recovery.agents, self.started);
        self.arrivals.truncate(BURST_AGENTS - 1);
        self.arrivals.push_front(Instant::now());
    }

    /// The queue in this process can be short while most of the fleet waits in socket buffers.
    pub(crate) fn is_in_burst(&self, now: Instant) -> bool {
        self.arrivals
            .get(BURST_AGENTS - 1)
            .is_some_and(|at| now < *at + BURST_TIME)
    }

    /// When the latest of them came.
    pub(crate) fn latest_agent_at(&self) -> Option<Instant> {
        Some(self.started + self.recovery.agents.after?)
    }

    /// Whether some are still missing, and one has come since that moment.
    pub(crate) fn agents_keep_coming(&self, since: Instant) -> bool {
        let Comeback { back, expected, .. } = self.recovery.agents;
        back < expected && self.latest_agent_at().is_some_and(|at| at >= since)
    }

    pub(crate) fn offer_later(&mut self, agents: impl Iterator<Item = AgentId>) {
        self.unoffered.extend(agents);
    }

    pub(crate) fn has_unoffered(&self) -> bool {
        !self.unoffered.is_empty()
    }

    /// When the next deferred offers are considered, if there are any.
    pub(crate) fn offers_due(&self) -> Option<Instant> {
        self.has_unoffered().then_some(self.next_offers)
    }

    pub(crate) fn pause_offers(&mut self) {
        self.next_offers = Instant::now() + OFFER_PAUSE;
    }

    /// The agents of the next step.
    pub(crate) fn take_unoffered(&mut self) -> BTreeSet<AgentId> {
        std::iter::from_fn(|| self.unoffered.pop_first())
            .take(OFFERS_PER_STEP)
            .collect()
    }

    /// What to propose now, if the history lags behind.
    pub(crate) fn report(&mut self, registry: &Registry, now: Instant) -> Option<RecordRecovery> {
        let (term, recovery) = (self.term, self.recovery);
        let recorded = registry.leaderships().next_back().filter(|it| it.term == term)?;
        let pause = |last| if last == recovery { REPEAT_PAUSE } else { REPORT_PAUSE };
        if recorded.recovery == recovery || self.reported.is_some_and(|(at, last)| now < at + pause(last)) {
            return None;
        }
        self.reported = Some((now, recovery));
        Some(RecordRecovery { term, recovery })
    }
}

fn count(comeback: &mut Comeback, started: Instant) {
    if comeback.back < comeback.expected {
        comeback.back += 1;
        comeback.after = Some(started.elapsed());
    }
}

#[cfg(test)]
mod tests {
    use master_core::Encoded;
    use master_core::command::{AnnounceLeader, RaiseVersion};
    use master_core::fixture::Fixture;
    use master_core::version::{ClusterVersion, SUPPORTED};

    use super::*;

    const SILENCE: Option<Duration> = Some(Duration::from_millis(20));

    fn elect(log: &mut Fixture, node_id: u64, term: u64) -> RollCall {
        let to = ClusterVersion {
            number: SUPPORTED,
            raised_by: "test".into(),
        };
        log.apply(RaiseVersion { to });
        log.apply(AnnounceLeader {
            node_id,
            term,
            master: Encoded::new(&Default::default()),
            cluster_id: String::new(),
        });
        RollCall::new(term, &log.registry, SILENCE)
    }

    #[tokio::test(start_paused = true)]
    async fn news_is_reported_at_a_pace_and_until_it_is_committed() {
        let mut log = Fixture::new();
        let (framework, _absent) = (log.framework(&[]), log.framework(&[]));
        let mut roll = elect(&mut log, 7, 2);
        let start = Instant::now();
        assert_eq!(roll.report(&log.registry, start).unwrap().recovery.leaderless, SILENCE);
        tokio::time::advance(REPORT_PAUSE / 2).await;
        for id in [&framework, &framework, &log.framework(&[])] {
            roll.framework_subscribed(id);
        }
        assert_eq!(roll.report(&log.registry, Instant::now()), None);
        let report = roll.report(&log.registry, start + REPORT_PAUSE).unwrap();
        let Comeback { back, expected, after } = report.recovery.frameworks;
        assert_eq!((back, expected, after), (1, 2, Some(REPORT_PAUSE / 2)));
        assert_eq!(roll.report(&log.registry, start + REPEAT_PAUSE), None);
        log.apply(roll.report(&log.registry, start + 2 * REPEAT_PAUSE).unwrap());
        assert_eq!(roll.report(&log.registry, start + 4 * REPEAT_PAUSE), None);
    }

    #[test]
    fn a_leader_that_succeeds_itself_does_not_take_its_own_time_for_silence() {
        let mut log = Fixture::new();
        elect(&mut log, 7, 2);
        assert_eq!(elect(&mut log, 7, 3).recovery.leaderless, None);
    }
}
