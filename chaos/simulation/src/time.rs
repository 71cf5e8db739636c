//! Simulated time, in microseconds since the run began. It advances in whole milliseconds, as tokio's timers do.

use std::cell::Cell;

pub(crate) const MILLISECOND: u64 = 1_000;
pub(crate) const SECOND: u64 = 1_000_000;

thread_local! {
    static NOW: Cell<u64> = const { Cell::new(0) };
}

/// Only the scheduler calls this.
pub(crate) fn set_now(micros: u64) {
    NOW.set(micros);
}

pub(crate) fn now_micros() -> u64 {
    NOW.get()
}
