//! `registrar/*`: the registry's size, and the time that its recovery and its writes take.

use std::io::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use master_core::Registry;
use metrics::Sample;
use seams::Blocking;
use tokio::time::Instant;

use super::timer::Timer;

/// Measuring the size encodes the whole registry. Pausing this many times as long limits that to 1 % of a CPU.
const SIZE_PAUSE_FACTOR: u32 = 100;

/// A scrape waits this long for a new size, then reports the previous one.
const SIZE_TIMEOUT: Duration = Duration::from_millis(20);

#[derive(Clone, Debug, Default)]
struct Measured {
    fetch: Duration,
    stores: Timer,
    size_bytes: u64,
}

/// Written by the actor, read by scrapes.
#[derive(Clone, Debug, Default)]
pub(crate) struct RegistrarMetrics {
    measured: Arc<Mutex<Measured>>,
    /// The earliest time to measure the size again; locked during a measurement.
    size_due: Arc<tokio::sync::Mutex<Option<Instant>>>,
}

impl RegistrarMetrics {
    /// The registry of a master that won an election at `elected` is now up to date.
    pub(crate) fn fetched(&self, elected: Instant) {
        self.lock().fetch = elected.elapsed();
    }

    /// A write that began at `proposed` is now committed and applied.
    pub(crate) fn stored(&self, proposed: Instant) {
        self.lock().stores.record(proposed, Instant::now());
    }

    pub(crate) async fn samples(&self, blocking: Blocking, registry: Registry) -> Vec<Sample> {
        let measurement = seams::spawn(self.clone().measure_size(blocking, registry));
        // After a timeout it continues in the background.
        drop(tokio::time::timeout(SIZE_TIMEOUT, measurement).await);
        let measured = self.lock().clone();
        let mut samples = measured.stores.samples("registrar/state_store_ms", Instant::now());
        samples.extend([
            Sample::gauge("registrar/state_fetch_ms", measured.fetch.as_secs_f64() * 1e3),
            Sample::gauge("registrar/registry_size_bytes", measured.size_bytes as f64),
        ]);
        samples
    }

    async fn measure_size(self, blocking: Blocking, registry: Registry) {
        let Ok(mut due) = self.size_due.try_lock() else { return };
        if due.is_some_and(|due| Instant::now() < due) {
            return;
        }
        let encode = move || {
            let (start, mut size) = (Instant::now(), ByteCount(0));
            registry.write_to(&mut size).map(|()| (size.0, start.elapsed()))
        };
        match blocking.run(encode).await {
            Ok(Ok((bytes, took))) => {
                self.lock().size_bytes = bytes;
                *due = Some(Instant::now() + took * SIZE_PAUSE_FACTOR);
            }
            Ok(Err(error)) | Err(error) => tracing::warn!(%error, "cannot measure the size of the registry"),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Measured> {
        self.measured.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct ByteCount(u64);

impl Write for ByteCount {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
