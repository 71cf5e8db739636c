//! How many lines of its own log this process has lost.

use std::sync::atomic::{AtomicU64, Ordering};

static DROPPED: AtomicU64 = AtomicU64::new(0);

/// Counts a line of this process's log that could not be written.
pub fn count_dropped_line() {
    DROPPED.fetch_add(1, Ordering::Relaxed);
}

/// Their number since the process started.
pub fn dropped_lines() -> u64 {
    DROPPED.load(Ordering::Relaxed)
}
