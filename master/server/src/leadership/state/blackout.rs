//! Notices that all agents have fallen silent at once. The fault is then probably on the masters' side, and frameworks
//! would have nowhere to replace their tasks.

use tokio::time::Instant;

use crate::config::MasterConfig;

/// Fewer may well fail together.
const AGENTS_MIN: usize = 3;

#[derive(Debug, Default)]
pub(crate) struct Blackout {
    /// When any agent last responded or registered.
    heard_at: Option<Instant>,
    held_until: Option<Instant>,
}

impl Blackout {
    pub(crate) fn heard(&mut self, now: Instant) {
        self.heard_at = Some(now);
    }

    /// Whether an agent that has missed its pings stays registered for now. After a blackout, each gets the full ping timeout
    /// to return.
    pub(crate) fn holds(&mut self, config: &MasterConfig, agents: usize, now: Instant) -> bool {
        let (interval, count) = (config.agent_ping_timeout, config.max_agent_ping_timeouts);
        let was_holding = self.held_until.is_some_and(|until| now < until);
        if let Some(since) = self
            .heard_at
            .filter(|at| agents >= AGENTS_MIN && now - *at >= interval * count.min(2))
        {
            let until = (now + interval * count + interval).min(since + config.agent_reregister_timeout);
            if !was_holding && now < until {
                tracing::error!(
                    agents,
                    "no agent responds: none is marked unreachable before --agent_reregister_timeout; check the masters' network"
                );
            }
            self.held_until = Some(until);
        }
        self.held_until.is_some_and(|until| now < until)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Each event is its time in seconds, and `None` for a pong, or whether a silent agent is expected to be held.
    fn check(agents: usize, events: &[(u64, Option<bool>)]) {
        let (mut blackout, start) = (Blackout::default(), Instant::now());
        for (seconds, expected) in events {
            let now = start + Duration::from_secs(*seconds);
            match expected {
                None => blackout.heard(now),
                Some(is_held) => assert_eq!(
                    blackout.holds(&MasterConfig::default(), agents, now),
                    *is_held,
                    "at {seconds} s"
                ),
            }
        }
    }

    #[test]
    fn only_a_whole_fleet_of_three_or_more_is_held_and_only_until_the_reregistration_timeout() {
        check(3, &[(0, None), (75, Some(true)), (599, Some(true)), (600, Some(false))]);
        check(2, &[(0, None), (75, Some(false))]);
        check(100, &[(0, None), (60, None), (75, Some(false))]);
    }

    #[test]
    fn the_first_agent_to_return_does_not_get_the_others_marked() {
        check(
            3,
            &[
                (0, None),
                (90, Some(true)),
                (100, None),
                (101, Some(true)),
                (175, None),
                (180, Some(false)),
            ],
        );
    }
}
