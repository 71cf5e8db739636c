//! Distance, jitter, packet loss and bandwidth, for each direction of a link.

use std::collections::BTreeMap;

use chaos::conditions::{BYTES_PER_SECOND_MIN, LOSS_ONE_IN, RETRANSMISSION};

use super::HostId;
use crate::random::Random;

/// Payload of one packet.
pub(super) const PACKET_BYTES: usize = 1_448;

/// What happens to each packet.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Effect {
    /// It is late by `least` to `most` microseconds.
    Delay { least: u64, most: u64 },
    /// One in [`LOSS_ONE_IN`] is retransmitted, and so is one in as many retransmissions, after twice the time.
    Loss,
    /// It queues behind the others in its direction, at [`BYTES_PER_SECOND_MIN`].
    Throttle,
}

/// An effect on some directions.
#[derive(Debug)]
pub(crate) struct Shape {
    effect: Effect,
    /// Sender and receiver, with the time until which that direction is busy.
    links: BTreeMap<(HostId, HostId), u64>,
    random: Random,
}

impl Shape {
    pub(crate) fn new(effect: Effect, links: &[(HostId, HostId)], random: Random) -> Shape {
        let links = links.iter().map(|link| (*link, 0)).collect();
        Shape { effect, links, random }
    }

    pub(super) fn covers(&self, link: (HostId, HostId)) -> bool {
        self.links.contains_key(&link)
    }

    /// Microseconds by which a packet that is sent `now` is late.
    pub(super) fn lateness(&mut self, link: (HostId, HostId), bytes: usize, now: u64) -> u64 {
        let Some(busy_until) = self.links.get_mut(&link) else {
            return 0;
        };
        match self.effect {
            Effect::Delay { least, most } => self.random.between(least, most),
            Effect::Loss => {
                let mut late = 0;
                while self.random.next_u64().is_multiple_of(LOSS_ONE_IN) {
                    late = 2 * late + RETRANSMISSION.as_micros() as u64;
                }
                late
            }
            Effect::Throttle => {
                *busy_until = now.max(*busy_until) + bytes as u64 * 1_000_000 / BYTES_PER_SECOND_MIN;
                *busy_until - now
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape(effect: Effect) -> Shape {
        Shape::new(effect, &[(0, 1)], crate::random::stream(1, "shape"))
    }

    #[test]
    fn only_the_named_direction_is_late_and_packets_queue_on_a_slow_link() {
        let mut far = shape(Effect::Delay { least: 10, most: 20 });
        assert!((10..=20).contains(&far.lateness((0, 1), 1, 0)));
        assert_eq!(far.lateness((1, 0), 1, 0), 0);
        let mut narrow = shape(Effect::Throttle);
        let late = [0, 0, 5_000].map(|now| narrow.lateness((0, 1), 1_250, now));
        assert_eq!(late, [1_000, 2_000, 1_000]);
    }

    #[test]
    fn two_packets_in_a_hundred_are_retransmitted() {
        let mut lossy = shape(Effect::Loss);
        let lost = (0..10_000).filter(|_| lossy.lateness((0, 1), 1, 0) > 0).count();
        assert!((150..250).contains(&lost), "{lost}");
    }
}
