//! Disables transparent huge pages while a master is small: they would multiply its memory. A large master needs them for a
//! fast failover; see the allocator in `main.rs`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::prctl::{get_thp_disable, set_thp_disable};

/// The kernel frees this much in small pages within 3 ms.
const SMALL_HEAP_BYTES: usize = 24 << 20;
/// Checks are frequent at first, when a master loads its state.
const INTERVAL_MIN: Duration = Duration::from_millis(10);
const INTERVAL_MAX: Duration = Duration::from_secs(1);

static IS_DEFERRED: AtomicBool = AtomicBool::new(false);

/// Does nothing if the operator has disabled huge pages, or the kernel lacks the setting.
pub(crate) fn defer() {
    if get_thp_disable() != Ok(false) || set_thp_disable(true).is_err() {
        return;
    }
    IS_DEFERRED.store(true, Ordering::Relaxed);
    let started = Instant::now();
    let watcher = thread::Builder::new().name("huge-pages".into()).spawn(move || {
        while heap_bytes().is_some_and(|bytes| bytes < SMALL_HEAP_BYTES) {
            thread::sleep((started.elapsed() / 4).clamp(INTERVAL_MIN, INTERVAL_MAX));
        }
        restore();
    });
    if watcher.is_err() {
        restore();
    }
}

/// Also needed before `exec`, which preserves the setting.
pub(crate) fn restore() {
    if IS_DEFERRED.load(Ordering::Relaxed)
        && let Err(error) = set_thp_disable(false)
    {
        tracing::warn!(%error, "cannot enable transparent huge pages");
    }
}

/// Resident memory that no file backs.
fn heap_bytes() -> Option<usize> {
    let text = std::fs::read_to_string("/proc/self/statm").ok()?;
    let mut pages = text.split(' ').skip(1).map_while(|count| count.parse::<usize>().ok());
    let (resident, shared) = (pages.next()?, pages.next()?);
    Some(resident.saturating_sub(shared) * rustix::param::page_size())
}
