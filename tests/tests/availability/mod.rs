//! Progress never depends on good conditions: masters with their default timers launch real tasks through killed leaders on slow and
//! lossy links, slow and hanging disks and stalled processors. Needs root.
//!
//! These tests mostly wait, and each has a network of its own, so `cargo xtask test` runs several of them at once.

mod gray;
mod limping;
mod load;
mod ordinary;
mod partitions;
mod scenario;

use std::time::Duration;

const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}
