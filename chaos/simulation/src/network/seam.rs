//! The seams of one simulated host: this network, a wall clock of its own, and random numbers from the seed.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use chaos::fault::FaultKind;
use futures_util::future::BoxFuture;
use seams::{Blocking, BoxStream, Clock, Entropy, Listener, Network, Seams};

use super::listener::{Bound, EMFILE};
use super::stream::Wire;
use super::{HostId, Net, address_of};
use crate::random::Random;
use crate::time::now_micros;

/// Simulated time begins here: 2026-01-01, in microseconds.
const EPOCH_MICROS: i64 = 1_767_225_600_000_000;
/// Until the first retransmission.
const SYN_TIMEOUT: Duration = Duration::from_secs(1);
/// Between two attempts to connect across a cut.
const CUT_RETRY: Duration = Duration::from_millis(20);
/// The resolver's, for each name server. It tries each of them twice.
pub(crate) const NAME_SERVER_TIMEOUT: Duration = Duration::from_secs(5);

/// Seams for the host `me`, whose wall clock is `clock`.
pub(crate) fn seams(net: &Net, me: HostId, clock: &Arc<WallClock>, random: Random) -> Seams {
    Seams {
        network: Arc::new(HostNetwork { net: net.clone(), me }),
        clock: clock.clone(),
        entropy: Arc::new(HostEntropy(Mutex::new(random))),
        blocking: Blocking::Inline,
    }
}

#[derive(Debug)]
pub(super) struct HostNetwork {
    pub(super) net: Net,
    pub(super) me: HostId,
}

impl HostNetwork {
    async fn resolve(&self, address: &str) -> io::Result<SocketAddr> {
        if let Ok(literal) = address.parse() {
            return Ok(literal);
        }
        let parts = address
            .split_once(':')
            .and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let (host, port) = parts.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, address))?;
        let found = self.net.state().hosts.iter().position(|it| it.name == host);
        let found = address_of(found.ok_or_else(|| io::Error::other(format!("unknown host {host}")))?).into();
        let names = self.net.state().hosts[self.me].names.clone();
        let (net, me) = (self.net.clone(), self.me);
        let lookup = async move {
            for is_first in [true, false, true, false] {
                let suffers = |kind| net.state().suffers(me, kind);
                if !(suffers(FaultKind::AllNameServers) || (is_first && suffers(FaultKind::FirstNameServer))) {
                    return Ok(found);
                }
                tokio::time::sleep(NAME_SERVER_TIMEOUT).await;
            }
            Err(io::Error::other("the name servers are silent"))
        };
        Ok(SocketAddr::new(names.get(host, lookup).await?, port))
    }

    fn drops_handshake(&self, peer: HostId, port: u16) -> bool {
        let state = self.net.state();
        state.drops((self.me, 0), (peer, port)) || state.drops((peer, port), (self.me, 0))
    }

    fn round_trip(&self, peer: HostId) -> Duration {
        let mut state = self.net.state();
        Duration::from_micros(state.latency(self.me, peer, 0) + state.latency(peer, self.me, 0))
    }
}

impl Network for HostNetwork {
    fn lacks_descriptors(&self) -> bool {
        self.net.state().suffers(self.me, FaultKind::Descriptors)
    }

    fn has_spare(&self, address: &str) -> bool {
        let host = |address: SocketAddr| self.net.hosts().find(|host| address.ip() == address_of(*host));
        let (peer, state) = (address.parse().ok().and_then(host), self.net.state());
        state.has_tickets && peer.is_some_and(|peer| !state.is_shut(self.me, peer))
    }

    fn listen(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let listener = Bound::new(&self.net, self.me, address.port())?;
            Ok(Box::new(listener) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(async move {
            if self.lacks_descriptors() {
                return Err(io::Error::from_raw_os_error(EMFILE));
            }
            let address = self.resolve(address).await?;
            let peer = self.net.hosts().find(|host| address.ip() == address_of(*host));
            let peer = peer.ok_or(io::ErrorKind::HostUnreachable)?;
            let mut backoff = SYN_TIMEOUT;
            while self.drops_handshake(peer, address.port()) {
                tokio::time::sleep(backoff).await;
                backoff *= 2;
            }
            tokio::time::sleep(self.round_trip(peer)).await;
            while self.net.state().is_shut(self.me, peer) {
                tokio::time::sleep(CUT_RETRY).await;
            }
            let id = self.net.state().connect(self.me, (peer, address.port()))?;
            let wire = Wire {
                net: self.net.clone(),
                id,
            };
            Ok(Box::new(wire) as BoxStream)
        })
    }
}

/// The wall clock of a host: simulated time, run fast or slow, and set wrong.
#[derive(Debug, Default)]
pub(crate) struct WallClock {
    offset_micros: AtomicI64,
    /// Millionths by which it runs fast.
    skew: AtomicI64,
}

impl WallClock {
    /// Sets the clock wrong by so much more.
    pub(crate) fn jump(&self, micros: i64) {
        self.offset_micros.fetch_add(micros, Ordering::Relaxed);
    }

    /// Lets it run fast by so many millionths; the time it shows now stays.
    pub(crate) fn skew(&self, millionths: i64) {
        let elapsed = i64::try_from(now_micros()).unwrap_or(i64::MAX);
        let before = self.skew.swap(millionths, Ordering::Relaxed);
        let difference = (before - millionths).saturating_mul(elapsed) / 1_000_000;
        self.offset_micros.fetch_add(difference, Ordering::Relaxed);
    }

    /// Sets it right.
    pub(crate) fn repair(&self) {
        self.skew.store(0, Ordering::Relaxed);
        self.offset_micros.store(0, Ordering::Relaxed);
    }
}

impl Clock for WallClock {
    fn now_micros(&self) -> u64 {
        let elapsed = i64::try_from(now_micros()).unwrap_or(i64::MAX);
        let fast = elapsed.saturating_mul(self.skew.load(Ordering::Relaxed)) / 1_000_000;
        let shown = EPOCH_MICROS + elapsed + fast + self.offset_micros.load(Ordering::Relaxed);
        u64::try_from(shown).unwrap_or(0)
    }
}

#[derive(Debug)]
struct HostEntropy(Mutex<Random>);

impl Entropy for HostEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).fill(bytes);
    }
}
