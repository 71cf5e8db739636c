//! Which of this member's defects have lasted, and which one it may get again if it leads. Pure.

use std::collections::BTreeMap;

use super::evidence::Defect;

/// The evidence for these is already 3 s old.
const PERSISTENCE_TICKS: u32 = 3;
/// After an outage that ended just before the followers began to probe, TCP needs as long again to retransmit.
const AGENTS_PERSISTENCE_TICKS: u32 = 12;
/// A busy master gets 30 s, after which it is not merely overloaded.
const BUSY_PERSISTENCE_TICKS: u32 = 120;
/// A defect may come from leading itself, and the lead would then go round for ever: 10 minutes.
const SUSPICION_TICKS: u32 = 2400;
/// A defect that lasts this long after the handover does not come from leading, and the suspicion ends.
const SETTLING_TICKS: u32 = 32;
/// Neither does one that the successor has not had for 30 s.
const PROVING_TICKS: u32 = 120;

/// How long a defect has lasted in the current role.
#[derive(Default)]
struct Age {
    ticks: u32,
    /// Those in which the process was not busy.
    idle_ticks: u32,
}

/// What the process is doing while it has a defect.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Load {
    Idle,
    Busy,
    /// Busy with a fleet that connects. That ends by itself, and would begin again at the next leader.
    Admitting,
}

#[derive(Default)]
pub(super) struct Persistence {
    ages: BTreeMap<Defect, Age>,
    leads: bool,
    /// The defect with which its last leadership ended.
    last: Option<Defect>,
    suspicion_ticks: u32,
    /// Ticks in a row in which another member has led well.
    proving_ticks: u32,
}

impl Persistence {
    /// Returns whether this master has to exit: it is still stuck, and its connections keep telling clients that it leads.
    pub(super) fn tick(&mut self, leads: bool, defects: &[Defect], load: impl FnOnce() -> Load) -> bool {
        self.suspicion_ticks = self.suspicion_ticks.saturating_sub(1);
        if self.leads != leads {
            let confirmed = self
                .ages
                .keys()
                .copied()
                .filter(|it| self.leads && self.is_confirmed(*it));
            if let Some(worst) = confirmed.max_by_key(|it| it.rank()) {
                (self.last, self.suspicion_ticks, self.proving_ticks) = (Some(worst), SUSPICION_TICKS, 0);
            }
            (self.leads, self.ages) = (leads, BTreeMap::new());
        }
        let counting = Vec::from_iter(defects.iter().filter(|it| leads || self.suspected() == Some(**it)));
        self.ages.retain(|defect, _| counting.contains(&defect));
        let load = (!counting.is_empty()).then(load);
        for defect in counting {
            let age = self.ages.entry(*defect).or_default();
            age.ticks = age
                .ticks
                .saturating_add(u32::from(load != Some(Load::Admitting) || *defect == Defect::Stuck));
            age.idle_ticks = age.idle_ticks.saturating_add(u32::from(load == Some(Load::Idle)));
        }
        let lasting = self.suspected().filter(|it| !leads && self.is_confirmed(*it));
        if lasting.is_some() {
            self.suspicion_ticks = 0;
        }
        lasting == Some(Defect::Stuck)
    }

    pub(super) fn is_confirmed(&self, defect: Defect) -> bool {
        let needed = match defect {
            _ if !self.leads => SETTLING_TICKS,
            Defect::Agents | Defect::Drivers => AGENTS_PERSISTENCE_TICKS,
            Defect::Stuck | Defect::Port(_) => PERSISTENCE_TICKS,
        };
        self.ages
            .get(&defect)
            .is_some_and(|age| age.idle_ticks >= needed || age.ticks >= BUSY_PERSISTENCE_TICKS)
    }

    pub(super) fn observe_leader(&mut self, is_well: bool) {
        self.proving_ticks = if is_well {
            self.proving_ticks.saturating_add(1)
        } else {
            0
        };
        if self.proving_ticks >= PROVING_TICKS && self.ages.is_empty() {
            self.suspicion_ticks = 0;
        }
    }

    /// Whether its last leadership may have ended with this defect. That is not known until the next tick.
    pub(super) fn may_remain(&self, defect: Defect) -> bool {
        self.leads || self.last == Some(defect)
    }

    pub(super) fn suspected(&self) -> Option<Defect> {
        self.last.filter(|_| self.suspicion_ticks > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Leads until the defect is confirmed, and returns that tick.
    fn lead(persistence: &mut Persistence, defect: Defect, load: Load) -> Option<u32> {
        (1..=240).find(|_| !persistence.tick(true, &[defect], || load) && persistence.is_confirmed(defect))
    }

    /// Follows for a minute, and returns the tick of its exit.
    fn follow(persistence: &mut Persistence, defects: &[Defect]) -> Option<u32> {
        (1..=240).find(|_| persistence.tick(false, defects, || Load::Idle))
    }

    #[test]
    fn a_busy_leader_gets_more_time_and_any_progress_restarts_it() {
        let mut persistence = Persistence::default();
        for (load, ticks) in [(Load::Idle, PERSISTENCE_TICKS), (Load::Busy, BUSY_PERSISTENCE_TICKS)] {
            assert_eq!(lead(&mut persistence, Defect::Stuck, load), Some(ticks));
            persistence.tick(true, &[], || load);
        }
    }

    #[test]
    fn a_leader_that_admits_a_fleet_stays_unless_it_is_stuck() {
        let admitting = |defect| lead(&mut Persistence::default(), defect, Load::Admitting);
        assert_eq!(
            [Defect::Agents, Defect::Stuck].map(admitting),
            [None, Some(BUSY_PERSISTENCE_TICKS)]
        );
    }

    #[test]
    fn a_defect_that_ended_with_the_leadership_stays_suspected() {
        for (remaining, suspected) in [(Defect::Drivers, Some(Defect::Agents)), (Defect::Agents, None)] {
            let mut persistence = Persistence::default();
            lead(&mut persistence, Defect::Agents, Load::Idle);
            assert_eq!(follow(&mut persistence, &[remaining]), None);
            assert_eq!(persistence.suspected(), suspected);
        }
    }

    #[test]
    fn a_defect_may_remain_before_and_after_the_tick_that_notices_the_handover() {
        let mut persistence = Persistence::default();
        lead(&mut persistence, Defect::Agents, Load::Idle);
        assert!(persistence.may_remain(Defect::Agents));
        follow(&mut persistence, &[]);
        assert!(persistence.may_remain(Defect::Agents) && !persistence.may_remain(Defect::Drivers));
    }

    #[test]
    fn a_suspicion_ends_once_the_successor_has_led_well_without_a_break() {
        let mut persistence = Persistence::default();
        lead(&mut persistence, Defect::Agents, Load::Idle);
        follow(&mut persistence, &[]);
        (1..2 * PROVING_TICKS).for_each(|tick| persistence.observe_leader(tick != PROVING_TICKS));
        assert!(persistence.suspected().is_some());
        persistence.observe_leader(true);
        assert!(persistence.suspected().is_none());
    }

    #[test]
    fn only_a_stuck_member_that_has_handed_over_exits() {
        let mut persistence = Persistence::default();
        assert_eq!(follow(&mut persistence, &[Defect::Stuck]), None);
        lead(&mut persistence, Defect::Stuck, Load::Idle);
        assert_eq!(follow(&mut persistence, &[Defect::Stuck]), Some(SETTLING_TICKS));
    }
}
