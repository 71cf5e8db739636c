//! What is left of accepted offers while operations on them are on their way through the log.

use std::collections::BTreeMap;

use master_core::resources::Resources;

/// What returns to the allocator once all operations of an ACCEPT are committed.
#[derive(Debug)]
pub(crate) struct Rest {
    pub(crate) unused: Resources,
    /// For how many microseconds the framework refuses `unused`.
    pub(crate) refuse: Option<u64>,
    /// Made by operations: offered again at once.
    pub(crate) produced: Resources,
}

/// How an ACCEPT with operations has ended.
#[derive(Debug)]
pub(crate) enum Settled {
    Done(Rest),
    /// One of them was not carried out: the allocator's books do not have what was expected.
    Failed,
}

#[derive(Debug, Default)]
struct Remainder {
    under_way: usize,
    has_failed: bool,
    /// Set once the whole ACCEPT was looked at.
    rest: Option<Rest>,
}

/// By the number of their ACCEPT.
#[derive(Debug, Default)]
pub(crate) struct Remainders {
    by_accept: BTreeMap<u64, Remainder>,
    accepts: u64,
}

impl Remainders {
    /// A number for the next ACCEPT.
    pub(crate) fn next_accept(&mut self) -> u64 {
        self.accepts += 1;
        self.accepts
    }

    pub(crate) fn has_operations(&self, accept: u64) -> bool {
        self.by_accept.contains_key(&accept)
    }

    pub(crate) fn begin_operation(&mut self, accept: u64) {
        self.by_accept.entry(accept).or_default().under_way += 1;
    }

    /// One operation came out of the log, or never will. `Some` if that settles its ACCEPT.
    pub(crate) fn end_operation(&mut self, accept: u64, is_done: bool) -> Option<Settled> {
        let remainder = self.by_accept.get_mut(&accept)?;
        remainder.under_way = remainder.under_way.saturating_sub(1);
        remainder.has_failed |= !is_done;
        self.settle(accept)
    }

    /// The whole ACCEPT was looked at. `Some` if none of its operations is under way any more.
    pub(crate) fn leave(&mut self, accept: u64, rest: Rest) -> Option<Settled> {
        self.by_accept.get_mut(&accept)?.rest = Some(rest);
        self.settle(accept)
    }

    fn settle(&mut self, accept: u64) -> Option<Settled> {
        let remainder = self.by_accept.get_mut(&accept).filter(|it| it.under_way == 0)?;
        let rest = remainder.rest.take()?;
        let has_failed = self.by_accept.remove(&accept)?.has_failed;
        Some(if has_failed {
            Settled::Failed
        } else {
            Settled::Done(rest)
        })
    }
}
