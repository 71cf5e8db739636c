//! Tells an overloaded master from a blocked one. The load would follow the lead to the next master.

use std::fs;

/// Whether a thread outside the caller's runtime is running, or waits for a CPU. Unlike CPU time, that does not depend on
/// how busy the host is. False without `/proc`.
pub(super) fn is_busy() -> bool {
    let own = fs::read_to_string("/proc/thread-self/comm").unwrap_or_default();
    let threads = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let mut stats = threads.filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok());
    stats.any(|stat| {
        let parts = stat.rsplit_once(") ");
        parts.is_some_and(|(name, state)| state.starts_with('R') && !name.ends_with(own.trim_end()))
    })
}
