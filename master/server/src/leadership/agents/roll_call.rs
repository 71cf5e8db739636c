//! Who has come back to this leadership, and when that is written into the history of leaderships.

use std::collections::BTreeSet;
use std::time::Duration;

use master_core::Registry;
use master_core::command::RecordRecovery;
use master_core::ids::{AgentId, FrameworkId};
use master_core::registry::{Comeback, Recovery};
use tokio::time::Instant;

use super::calls::Calls;

/// Pause between two reports, so that a fleet that comes back costs a few entries of the log.
const REPORT_PAUSE: Duration = Duration::from_secs(1);

/// Pause before a report is repeated that has not been committed.
const REPEAT_PAUSE: Duration = Duration::from_secs(10);

/// The count of one leadership.
#[derive(Debug)]
pub(crate) struct RollCall {
    term: u64,
    started: Instant,
    recovery: Recovery,
    missing_frameworks: BTreeSet<FrameworkId>,
    reported: Option<(Instant, Recovery)>,
    pub(crate) calls: Calls,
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
            calls: Calls::new(registry, Instant::now()),
        }
    }

    /// A scheduler has subscribed; it counts if it is the first of a framework that was awaited.
    pub(crate) fn framework_subscribed(&mut self, framework_id: &FrameworkId) {
        if self.missing_frameworks.remove(framework_id) {
            count(&mut self.recovery.frameworks, self.started);
        }
    }

    /// An agent that a former leadership admitted is here for the first time.
    pub(crate) fn agent_back(&mut self, agent_id: &AgentId) {
        count(&mut self.recovery.agents, self.started);
        self.calls.answer(agent_id);
    }

    /// When the latest of them came.
    pub(crate) fn latest_agent_at(&self) -> Option<Instant> {
        Some(self.started + self.recovery.agents.after?)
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
