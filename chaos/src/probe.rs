//! The liveness probe: a steady stream of writes to whichever master leads.
//!
//! A workload's client may wait for seconds at a master that is paused, so its calls say little about the cluster. The probe has a
//! lane for each master, and no lane waits for another: a new leader gets a write at most [`INTERVAL`] after it is announced.

use std::pin::pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use client::{Encoding, MasterList, Operator};
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use seams::Seams;
use tokio::time::{Instant, sleep, timeout};

use crate::history::{Operation, Recorder};
use crate::workload::{done, of_failed_write, write_weight};

/// Prefix of the probe's client names in a history, and of the roles whose weights it writes.
pub(crate) const CLIENT: &str = "liveness-probe";
/// Pause between two writes, and between two requests for the leader.
pub(crate) const INTERVAL: Duration = Duration::from_millis(100);
/// Time after which a lane continues beside a write that has no response yet.
const OVERLAP_AFTER: Duration = Duration::from_secs(1);
/// Timeout of one write.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// Roles that are written in turn, which keeps the linearizability search for each one short.
const ROLES: u32 = 8;

struct Probe {
    operator: Operator,
    recorder: Recorder,
    writes: AtomicU32,
    /// Lane and time of the latest acknowledgement.
    acknowledged: Mutex<Option<(usize, Instant)>>,
}

/// Writes until it is dropped. `masters` must be the addresses that the masters advertise.
pub async fn run(masters: MasterList, seams: Seams, recorder: Recorder) {
    let probe = Probe {
        operator: Operator::new(&masters, Encoding::Protobuf, seams).with_limit(WRITE_TIMEOUT),
        recorder,
        writes: AtomicU32::new(0),
        acknowledged: Mutex::new(None),
    };
    let lanes = masters.addresses().iter().enumerate();
    join_all(lanes.map(|(lane, master)| probe.lane(lane, master))).await;
}

impl Probe {
    async fn lane(&self, lane: usize, master: &str) {
        let mut in_flight = FuturesUnordered::new();
        loop {
            let mut turn = pin!(self.await_turn(lane, master));
            loop {
                tokio::select! {
                    biased;
                    Some(()) = in_flight.next() => {}
                    () = &mut turn => break,
                }
            }
            in_flight.push(self.write(lane, master));
            drop(timeout(OVERLAP_AFTER, in_flight.next()).await);
        }
    }

    /// Waits until this lane's master seems to lead. Sends nothing while another one acknowledges writes.
    async fn await_turn(&self, lane: usize, master: &str) {
        loop {
            sleep(INTERVAL).await;
            let latest = *self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner);
            let is_covered = latest.is_some_and(|(active, at)| active != lane && at.elapsed() < 2 * INTERVAL);
            if !is_covered && self.operator.finder().ask(master).await.as_deref() == Some(master) {
                return;
            }
        }
    }

    async fn write(&self, lane: usize, master: &str) {
        let value = self.writes.fetch_add(1, Ordering::Relaxed) + 1;
        let role = format!("{CLIENT}-{}", value % ROLES);
        let operation = Operation::Write {
            object: format!("weight/{role}"),
            value: value.to_string(),
        };
        let call = self.recorder.begin(&format!("{CLIENT}/{value}"), operation);
        let written = self.operator.call_at(master, write_weight(role, value)).await;
        let outcome = written.as_ref().map_or_else(of_failed_write, |_| done());
        self.recorder.end(call, outcome);
        if written.is_ok() {
            *self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner) = Some((lane, Instant::now()));
        }
    }
}
