//! When a defect has lasted long enough to act on it, and when a member that handed over may lead again. Pure.

use super::evidence::Defect;

/// The evidence for these is already 3 s old.
const PERSISTENCE_TICKS: u32 = 3;
/// After an outage that ended just before the followers began to probe, TCP needs as long again to retransmit.
const AGENTS_PERSISTENCE_TICKS: u32 = 12;
/// A busy master gets 30 s, after which it is not merely overloaded.
const BUSY_PERSISTENCE_TICKS: u32 = 120;
/// The defect may come from leading itself, and the lead would then go round for ever: 10 minutes.
const REST_TICKS: u32 = 2400;
/// A defect that lasts this long after the handover does not come from leading, and the rest ends with it.
const SETTLING_TICKS: u32 = 32;
/// Neither does one that the successor has not had for 30 s.
const PROVING_TICKS: u32 = 120;

#[derive(Debug, PartialEq)]
pub(super) enum Action {
    HandOver(Defect),
    /// Its connections would keep telling clients that it leads.
    Exit,
}

#[derive(Default)]
pub(super) struct Handover {
    /// Ticks in a row with a defect, in this role.
    ticks: u32,
    /// Those in which the process was not busy.
    idle_ticks: u32,
    leads: bool,
    rest_ticks: u32,
    /// Ticks in a row in which another member has led well.
    proving_ticks: u32,
}

impl Handover {
    pub(super) fn tick(
        &mut self,
        leads: bool,
        defect: Option<Defect>,
        is_busy: impl FnOnce() -> bool,
    ) -> Option<Action> {
        self.rest_ticks = self.rest_ticks.saturating_sub(1);
        if std::mem::replace(&mut self.leads, leads) != leads || defect.is_none() {
            (self.ticks, self.idle_ticks) = (0, 0);
        }
        let defect = defect.filter(|_| leads || self.is_resting())?;
        self.ticks = self.ticks.saturating_add(1);
        self.idle_ticks = self.idle_ticks.saturating_add(u32::from(!is_busy()));
        let needed = match defect {
            _ if !leads => SETTLING_TICKS,
            Defect::Agents | Defect::Drivers => AGENTS_PERSISTENCE_TICKS,
            Defect::Stuck | Defect::Port(_) => PERSISTENCE_TICKS,
        };
        if self.idle_ticks < needed && self.ticks < BUSY_PERSISTENCE_TICKS {
            return None;
        }
        if leads {
            return Some(Action::HandOver(defect));
        }
        self.rest_ticks = 0;
        (defect == Defect::Stuck).then_some(Action::Exit)
    }

    pub(super) fn observe_leader(&mut self, is_well: bool) {
        self.proving_ticks = if is_well {
            self.proving_ticks.saturating_add(1)
        } else {
            0
        };
        if self.proving_ticks >= PROVING_TICKS && self.ticks == 0 {
            self.rest_ticks = 0;
        }
    }

    pub(super) fn handed_over(&mut self) {
        (self.ticks, self.idle_ticks, self.rest_ticks) = (0, 0, REST_TICKS);
    }

    pub(super) fn is_resting(&self) -> bool {
        self.rest_ticks > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first action within a minute, and its tick.
    fn run(handover: &mut Handover, leads: bool, defect: Option<Defect>, is_busy: bool) -> Option<(u32, Action)> {
        (1..=240).find_map(|tick| Some((tick, handover.tick(leads, defect, || is_busy)?)))
    }

    #[test]
    fn a_busy_leader_gets_more_time_and_any_progress_restarts_it() {
        let (mut handover, stuck) = (Handover::default(), Some(Defect::Stuck));
        for (is_busy, ticks) in [(false, PERSISTENCE_TICKS), (true, BUSY_PERSISTENCE_TICKS)] {
            assert_eq!(
                run(&mut handover, true, stuck, is_busy),
                Some((ticks, Action::HandOver(Defect::Stuck)))
            );
            assert_eq!(handover.tick(true, None, || is_busy), None);
        }
    }

    #[test]
    fn a_member_rests_if_its_defect_ended_with_its_leadership() {
        for (defect, rests) in [(None, true), (Some(Defect::Agents), false)] {
            let mut handover = Handover::default();
            handover.handed_over();
            assert_eq!(run(&mut handover, false, defect, false), None);
            assert_eq!(handover.is_resting(), rests);
        }
    }

    #[test]
    fn a_rest_ends_once_the_successor_has_led_well_without_a_break() {
        let mut handover = Handover::default();
        handover.handed_over();
        (1..2 * PROVING_TICKS).for_each(|tick| handover.observe_leader(tick != PROVING_TICKS));
        assert!(handover.is_resting());
        handover.observe_leader(true);
        assert!(!handover.is_resting());
    }

    #[test]
    fn only_a_stuck_member_that_has_handed_over_exits() {
        let (mut handover, stuck) = (Handover::default(), Some(Defect::Stuck));
        assert_eq!(run(&mut handover, false, stuck, false), None);
        handover.handed_over();
        assert_eq!(
            run(&mut handover, false, stuck, false),
            Some((SETTLING_TICKS, Action::Exit))
        );
    }
}
