//! Work of this process that is overdue: waits that cannot have a deadline, such as a read from a hung file system, and event
//! loops that have stopped turning.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Below the resolver's timeout for one name server.
const WAIT_LIMIT: Duration = Duration::from_secs(4);
const LOOP_LIMIT: Duration = Duration::from_secs(10);
/// How long a stall is still reported after its end, so that one that recurs is reported without gaps.
const REMEMBERED: Duration = Duration::from_secs(60);

static TABLE: Mutex<Table> = Mutex::new(Table {
    next_id: 0,
    waits: BTreeMap::new(),
    loops: BTreeMap::new(),
    ended: BTreeMap::new(),
});

struct Table {
    next_id: u64,
    waits: BTreeMap<u64, Work>,
    /// Apart from the waits, which every agent of a benchmark's process lists.
    loops: BTreeMap<u64, Work>,
    ended: BTreeMap<Cow<'static, str>, Instant>,
}

struct Work {
    what: Cow<'static, str>,
    due: Instant,
}

fn table() -> MutexGuard<'static, Table> {
    TABLE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Marks work as running until it is dropped.
#[derive(Debug)]
#[must_use]
pub struct Guard(u64);

impl Guard {
    fn new(what: Cow<'static, str>, limit: Duration, is_loop: bool) -> Guard {
        let (mut table, due) = (table(), Instant::now() + limit);
        table.next_id += 1;
        let id = table.next_id;
        let running = if is_loop { &mut table.loops } else { &mut table.waits };
        running.insert(id, Work { what, due });
        Guard(id)
    }

    /// An [`event_loop`] has made progress.
    pub fn renew(&self) {
        let Table { loops, waits, .. } = &mut *table();
        if let Some(work) = loops.get_mut(&self.0).or_else(|| waits.get_mut(&self.0)) {
            work.due = Instant::now() + LOOP_LIMIT;
        }
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        let (mut table, now) = (table(), Instant::now());
        table.loops.remove(&self.0);
        if let Some(work) = table.waits.remove(&self.0).filter(|it| it.due <= now) {
            table.ended.insert(work.what, now);
        }
    }
}

/// A wait that normally ends at once. `what` comes from a fixed set, and reads like "writing the audit log".
pub fn wait(what: impl Into<Cow<'static, str>>) -> Guard {
    long_wait(what, WAIT_LIMIT)
}

/// A [`wait`] that may take up to `limit`.
pub fn long_wait(what: impl Into<Cow<'static, str>>, limit: Duration) -> Guard {
    Guard::new(what.into(), limit, false)
}

/// A loop without which the process is useless. It has to [renew](Guard::renew) the guard every few seconds, also when idle.
pub fn event_loop(name: &'static str) -> Guard {
    Guard::new(name.into(), LOOP_LIMIT, true)
}

/// The name of an [`event_loop`] that is overdue.
pub fn stuck_loop() -> Option<String> {
    let (table, now) = (table(), Instant::now());
    let stuck = table.loops.values().find(|it| it.due <= now);
    stuck.map(|it| it.what.to_string())
}

/// A sentence for each kind of [`wait`] that is overdue, or was within the last minute.
pub fn warnings() -> Vec<String> {
    let (mut table, now) = (table(), Instant::now());
    table.ended.retain(|_, at| now.duration_since(*at) < REMEMBERED);
    let overdue = table.waits.values().filter(|it| it.due <= now);
    let all = BTreeSet::from_iter(overdue.map(|it| &it.what).chain(table.ended.keys()));
    all.into_iter().map(|what| format!("{what} has stalled")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_overdue_work_is_reported_and_a_wait_also_after_its_end() {
        let _punctual = long_wait("sleeping", Duration::from_secs(3600));
        let (late, actor) = (
            long_wait("reading", Duration::ZERO),
            Guard::new("actor".into(), Duration::ZERO, true),
        );
        assert_eq!(warnings(), ["reading has stalled"]);
        assert_eq!(stuck_loop().as_deref(), Some("actor"));
        actor.renew();
        drop(late);
        assert_eq!(warnings(), ["reading has stalled"]);
        assert_eq!(stuck_loop(), None);
    }
}
