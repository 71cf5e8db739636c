//! Connections that are opened before they are needed, so that a failover costs no handshakes.
//!
//! Each has had a full handshake with all checks. Nothing is sent on it until `connect` hands it out, and it is replaced when
//! this process reloads its certificates.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::ops::RangeInclusive;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use seams::{BoxStream, Entropy, OsEntropy, SpareGuard};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::debug;

use crate::network::Connector;

/// Before the first attempt, and after a spare was used: the failover that has used it comes first.
const DELAY_MIN: Duration = Duration::from_secs(1);
/// Between attempts to reach a peer that is down.
const DELAY_UNREACHABLE_MAX: Duration = Duration::from_secs(8);
/// Between attempts that cost a handshake: the peer is overloaded, has no TLS, rejects the certificate, or has no room for idle connections.
const DELAY_REJECTED_MAX: Duration = Duration::from_secs(120);
/// A spare that its peer closes sooner counts as rejected.
const STABLE_AFTER: Duration = Duration::from_secs(60);
/// Between the attempts of one process, so that a follower spends a fraction of one processor on a large fleet.
const SPACING: Duration = Duration::from_millis(3);
/// Attempts at once, so that spares do not crowd out the connections that are needed now where handshakes are slow.
const ATTEMPTS_MAX: usize = 16;
/// An attempt without a TCP connection after this time no longer counts: hosts that are down must not hold up the others.
const SLOW_CONNECT: Duration = Duration::from_secs(1);
/// Of connecting and of the handshake, each.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long an open spare outlives its guard. Guards are dropped when the leader changes, which is when spares are needed.
const LINGER: Duration = Duration::from_secs(30);

/// The address, and a number that tells apart the spares to it.
type Key = (String, u64);

fn keys_of(address: &str) -> RangeInclusive<Key> {
    (address.to_owned(), 0)..=(address.to_owned(), u64::MAX)
}

/// A connection with the reloads of certificates since, or the longest delay before the next attempt.
type Attempt = Result<(BoxStream, watch::Receiver<()>), Duration>;

/// The spare connections of one network.
pub(crate) struct Spares {
    connector: Arc<Connector>,
    open: Mutex<BTreeMap<Key, Spare>>,
    numbers: AtomicU64,
    /// Held for [`SPACING`] before each attempt.
    turn: tokio::sync::Mutex<()>,
    attempts: Semaphore,
    not_before: Mutex<Instant>,
}

struct Spare {
    stream: BoxStream,
    /// Changes when the certificates that it was opened with are replaced.
    reloads: watch::Receiver<()>,
    /// Dropped when the spare is taken, which wakes its task.
    _taken: oneshot::Sender<()>,
}

impl Spares {
    pub(crate) fn new(connector: Arc<Connector>) -> Arc<Self> {
        Arc::new(Spares {
            connector,
            open: Mutex::default(),
            numbers: AtomicU64::new(0),
            turn: tokio::sync::Mutex::new(()),
            attempts: Semaphore::new(ATTEMPTS_MAX),
            not_before: Mutex::new(Instant::now()),
        })
    }

    /// How many are open.
    pub(crate) fn count(&self) -> usize {
        self.open().len()
    }

    pub(crate) fn has(&self, address: &str) -> bool {
        self.open().range(keys_of(address)).next().is_some()
    }

    pub(crate) fn postpone(&self, pause: Duration) {
        *self.not_before.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now() + pause;
    }

    fn postponed_until(&self) -> Option<Instant> {
        let until = *self.not_before.lock().unwrap_or_else(PoisonError::into_inner);
        (until > Instant::now()).then_some(until)
    }

    /// An open connection to `address`, if there is one.
    pub(crate) fn take(&self, address: &str) -> Option<BoxStream> {
        let to_address = keys_of(address);
        let mut open = self.open();
        loop {
            let key = open.range(to_address.clone()).next()?.0.clone();
            let mut spare = open.remove(&key)?;
            let is_current = matches!(spare.reloads.has_changed(), Ok(false));
            if is_current && spare.poll_closed(&mut Context::from_waker(Waker::noop())).is_pending() {
                return Some(spare.stream);
            }
        }
    }

    /// Keeps one more connection to `address` open while the result lives.
    pub(crate) fn keep(self: &Arc<Self>, address: &str) -> SpareGuard {
        let (guard, released) = oneshot::channel::<()>();
        let key = (address.to_owned(), self.numbers.fetch_add(1, Ordering::Relaxed));
        seams::spawn(self.clone().maintain(key, released));
        Box::new(guard)
    }

    async fn maintain(self: Arc<Self>, key: Key, mut released: oneshot::Receiver<()>) {
        let mut delay = DELAY_MIN;
        loop {
            let opened = tokio::select! {
                biased;
                _ = &mut released => return,
                // Boxed: tens of thousands of idle tasks need no room for a handshake.
                opened = Box::pin(self.attempt_after(delay, &key.0)) => opened,
            };
            delay = match opened {
                Ok((stream, reloads)) => {
                    let mut holding = pin!(self.hold(&key, stream, reloads));
                    tokio::select! {
                        biased;
                        _ = &mut released => {
                            if timeout(LINGER, holding).await.is_err() {
                                self.open().remove(&key);
                            }
                            return;
                        }
                        was_rejected = &mut holding => match was_rejected {
                            true => (delay * 2).min(DELAY_REJECTED_MAX),
                            false => DELAY_MIN,
                        },
                    }
                }
                Err(delay_max) => (delay * 2).min(delay_max),
            };
        }
    }

    async fn attempt_after(&self, delay: Duration, address: &str) -> Attempt {
        let mut random = [0];
        OsEntropy.fill(&mut random);
        sleep(delay / 2 + delay * u32::from(random[0]) / 512).await;
        let mut _permit = self.attempts.acquire().await.ok();
        {
            let _turn = self.turn.lock().await;
            sleep(SPACING).await;
            while let Some(until) = self.postponed_until() {
                sleep_until(until).await;
            }
        }
        let failed = |error: &dyn std::error::Error, delay_max| {
            debug!(address, %error, "cannot open a spare connection");
            delay_max
        };
        let mut connecting = pin!(timeout(TIMEOUT, self.connector.below.connect(address)));
        let connected = match timeout(SLOW_CONNECT, &mut connecting).await {
            Ok(connected) => connected,
            Err(_) => {
                _permit = None;
                connecting.await
            }
        };
        let stream = connected
            .map_err(|error| failed(&error, DELAY_UNREACHABLE_MAX))?
            .map_err(|error| failed(&error, DELAY_UNREACHABLE_MAX))?;
        let reloads = self.connector.current.reloads();
        let stream = timeout(TIMEOUT, self.connector.handshake(stream, address))
            .await
            .map_err(|error| failed(&error, DELAY_REJECTED_MAX))?
            .map_err(|error| failed(&error, DELAY_REJECTED_MAX))?;
        Ok((stream, reloads))
    }

    /// Offers the connection until it is taken, closed or outdated. Returns whether the peer closed it early.
    async fn hold(&self, key: &Key, stream: BoxStream, mut reloads: watch::Receiver<()>) -> bool {
        let opened = Instant::now();
        let (sender, taken) = oneshot::channel();
        let spare = Spare {
            stream,
            reloads: reloads.clone(),
            _taken: sender,
        };
        self.open().insert(key.clone(), spare);
        let closed = poll_fn(|context| match self.open().get_mut(key) {
            Some(spare) => spare.poll_closed(context),
            None => Poll::Pending,
        });
        let was_rejected = tokio::select! {
            _ = taken => false,
            _ = reloads.changed() => false,
            () = closed => opened.elapsed() < STABLE_AFTER,
        };
        self.open().remove(key);
        was_rejected
    }

    fn open(&self) -> MutexGuard<'_, BTreeMap<Key, Spare>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Spare {
    /// Ready once the peer has closed the connection or has sent something, which no server does unasked.
    fn poll_closed(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let read = Pin::new(&mut self.stream).poll_read(context, &mut ReadBuf::new(&mut [0]));
        read.map(drop)
    }
}

impl std::fmt::Debug for Spares {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Spares").field("open", &self.count()).finish()
    }
}
