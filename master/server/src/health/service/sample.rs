//! Which of some peers respond to a probe in each round. Pure.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;

use super::evidence::Reach;
use super::{ROUND_TICKS, SILENT_TICKS};

pub(super) const SAMPLE_SIZE: usize = 15;
const SILENT_ROUNDS: u32 = SILENT_TICKS / ROUND_TICKS;
/// Longer than the leader's connections take to recover or time out.
const RECOVERY_ROUNDS: u32 = 30;

#[derive(Default)]
pub(super) struct Sample {
    peers: BTreeMap<SocketAddrV4, Peer>,
    recovery_rounds: u32,
}

#[derive(Default)]
struct Peer {
    has_responded: bool,
    unanswered: u32,
}

impl Sample {
    /// Probes go out to these peers, and all others are forgotten.
    pub(super) fn start_round(&mut self, addresses: impl Iterator<Item = SocketAddrV4>) {
        self.recovery_rounds = match self.count(|it| it.unanswered > 0) > self.count(|_| true) / 2 {
            true => RECOVERY_ROUNDS,
            false => self.recovery_rounds.saturating_sub(1),
        };
        let mut former = std::mem::take(&mut self.peers);
        for address in addresses.take(SAMPLE_SIZE) {
            let mut peer = former.remove(&address).unwrap_or_default();
            peer.unanswered = peer.unanswered.saturating_add(1);
            self.peers.insert(address, peer);
        }
    }

    pub(super) fn responded(&mut self, address: SocketAddrV4) {
        if let Some(peer) = self.peers.get_mut(&address) {
            (peer.has_responded, peer.unanswered) = (true, 0);
        }
    }

    /// Whether it has responded in the last round.
    pub(super) fn is_current(&self, address: SocketAddrV4) -> bool {
        self.peers.get(&address).is_some_and(|it| it.unanswered <= 1)
    }

    fn count(&self, matches: impl Fn(&Peer) -> bool) -> u8 {
        self.peers.values().map(|peer| u8::from(matches(peer))).sum()
    }

    pub(super) fn reach(&self) -> Reach {
        Reach {
            sampled: self.count(|_| true),
            responding: self.count(|it| it.has_responded && it.unanswered <= SILENT_ROUNDS),
            silent: self.count(|it| it.unanswered > SILENT_ROUNDS),
            recovering: self.recovery_rounds > 0,
        }
    }
}
