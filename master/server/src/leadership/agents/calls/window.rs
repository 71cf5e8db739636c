//! How many calls may be unanswered. No I/O.

use std::collections::VecDeque;
use std::time::Duration;

use master_core::ids::AgentId;
use tokio::time::Instant;

/// Calls in flight. Each step of a framework waits behind at most so many reports.
const CALLS_MIN: usize = 16;
/// So many more for each millisecond of the fastest response, which keeps a distant leader busy.
const CALLS_PER_MILLISECOND: usize = 2;
const CALLS_MAX: usize = 1_024;
/// Agents that are called again are mostly dead, and each costs a socket until its connection times out.
const REPEATED_CALLS_MAX: usize = 64;
/// A call frees its slot after this, or after some times the fastest response.
const TIMEOUT_MIN: Duration = Duration::from_millis(100);
const RESPONSES_PER_TIMEOUT: u32 = 4;
/// The first agents are enough for the frameworks' first offers. The others wait for about as long as a launch takes.
const FIRST_CALLS: usize = 48;
const RESPONSES_PER_PAUSE: u32 = 16;
const PAUSE_MAX: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(super) struct Window {
    /// Oldest first.
    in_flight: VecDeque<(AgentId, Instant)>,
    /// From a call to its confirmed report.
    fastest: Option<Duration>,
    /// One for each timeout since the last timely response, so that dead or distant agents cannot stall the others.
    extra: usize,
    calls: usize,
    paused_until: Option<Instant>,
    pub(super) is_repeating: bool,
}

impl Window {
    fn timeout(&self) -> Duration {
        TIMEOUT_MIN.max(self.fastest.unwrap_or_default() * RESPONSES_PER_TIMEOUT)
    }

    /// An agent that a request waits for gets a slot that the others cannot take.
    pub(super) fn has_room(&self, is_needed: bool) -> bool {
        let millis = self.fastest.unwrap_or_default().as_millis() as usize;
        let limit = if self.is_repeating {
            REPEATED_CALLS_MAX
        } else {
            CALLS_MAX
        };
        let size = (CALLS_MIN + CALLS_PER_MILLISECOND * millis + self.extra).min(limit);
        match is_needed {
            true => self.in_flight.len() < 2 * size,
            false => self.in_flight.len() < size && self.paused_until.is_none(),
        }
    }

    pub(super) fn call(&mut self, agent_id: AgentId, now: Instant) {
        self.in_flight.push_back((agent_id, now));
        self.calls += 1;
        if self.calls == FIRST_CALLS {
            self.paused_until = self.fastest.map(|it| now + PAUSE_MAX.min(it * RESPONSES_PER_PAUSE));
        }
    }

    pub(super) fn answer(&mut self, agent_id: &AgentId, now: Instant) {
        let position = self.in_flight.iter().position(|(id, _)| id == agent_id);
        if let Some((_, called_at)) = position.and_then(|it| self.in_flight.remove(it)) {
            self.fastest = Some(self.fastest.unwrap_or(Duration::MAX).min(now - called_at));
            self.extra = 0;
        }
    }

    /// While the leader `is_behind`, a timeout is its own fault, and more calls would only lengthen its queue.
    pub(super) fn expire(&mut self, now: Instant, is_behind: bool) {
        let timeout = self.timeout();
        while self.in_flight.pop_front_if(|(_, at)| *at + timeout <= now).is_some() {
            self.extra += usize::from(!is_behind);
        }
        self.paused_until.take_if(|until| *until <= now);
    }

    /// When [`Window::expire`] may make room.
    pub(super) fn due(&self) -> Option<Instant> {
        let expiry = self.in_flight.front().map(|(_, at)| *at + self.timeout());
        expiry.into_iter().chain(self.paused_until).min()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// When each agent is called, in milliseconds. `delays` are the times until their reports.
    fn call_times(delays: &[Option<u64>], is_behind: bool) -> Vec<u64> {
        let (start, mut window) = (Instant::now(), Window::default());
        let (mut times, mut reports) = (Vec::new(), BTreeSet::new());
        let id = |number: usize| AgentId::from(number.to_string().as_str());
        for millis in 0.. {
            let now = start + Duration::from_millis(millis);
            for (_, number) in reports.extract_if(.., |(at, _)| *at <= millis) {
                window.answer(&id(number), now);
            }
            window.expire(now, is_behind);
            while window.has_room(false) {
                let Some(delay) = delays.get(times.len()) else {
                    return times;
                };
                reports.extend(delay.map(|it| (millis + it, times.len())));
                window.call(id(times.len()), now);
                times.push(millis);
            }
        }
        times
    }

    #[test]
    fn the_first_agents_are_called_at_once_and_the_others_after_a_pause() {
        let times = call_times(&[Some(4); 5_000], false);
        assert_eq!([15, 16, 47, 48, 4_999].map(|it| times[it]), [0, 4, 8, 72, 896]);
    }

    #[test]
    fn a_lost_rack_and_distant_agents_do_not_stall_the_window() {
        let rack_first = [vec![None; 500], vec![Some(4); 500]].concat();
        assert_eq!(call_times(&rack_first, false)[500], 500);
        // A call and a report take three round trips of 300 ms.
        let distant = [vec![Some(4); 100], vec![Some(900); 4_900]].concat();
        assert!(call_times(&distant, false)[4_999] < 1_200);
        assert!(call_times(&[Some(900); 5_000], false)[4_999] < 1_200);
    }

    #[test]
    fn a_leader_that_is_behind_does_not_widen_the_window() {
        assert_eq!(call_times(&[Some(900); 160], true)[159], 900);
    }
}
