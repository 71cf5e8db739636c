//! The order of requests on one connection, as their handlers keep it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use tokio::sync::Notify;

/// The handler works, and the next request waits.
const HELD: u8 = 0;
/// The next request may begin.
const PASSED: u8 = 1;
/// It has begun.
const OVER: u8 = 2;

/// The place of a request among those of its connection. Cheap to clone.
///
/// The next request begins when this one is answered, or when its handler has passed the turn: it has put the request where order
/// is kept from then on, and only waits for the outcome. Answers go out in the order of the requests in any case.
#[derive(Clone, Debug)]
pub struct Turn {
    inner: Arc<State>,
}

#[derive(Debug)]
struct State {
    stage: AtomicU8,
    /// Every request before this one is answered.
    is_first: Latch,
}

impl Default for Turn {
    /// That of the only request of a connection.
    fn default() -> Self {
        let turn = Turn::behind_others();
        turn.becomes_first();
        turn
    }
}

impl Turn {
    pub(crate) fn behind_others() -> Self {
        Turn {
            inner: Arc::new(State {
                stage: AtomicU8::new(HELD),
                is_first: Latch::default(),
            }),
        }
    }

    /// Lets the next request begin. To be called by the handler itself, which must not answer with a stream after it.
    pub fn pass(&self) {
        self.change(HELD, PASSED);
    }

    /// Keeps the next request waiting again; false if that has begun already.
    pub fn take_back(&self) -> bool {
        self.change(PASSED, HELD) || self.inner.stage.load(Ordering::Acquire) == HELD
    }

    /// Resolves when every request before this one is answered. Cancel safety: may be dropped and called again.
    pub async fn comes_first(&self) {
        self.inner.is_first.closed().await;
    }

    /// The next request is about to begin, if it may.
    pub(crate) fn begin_next(&self) -> bool {
        self.change(PASSED, OVER)
    }

    /// Whether the next request may begin.
    pub(crate) fn is_passed(&self) -> bool {
        self.inner.stage.load(Ordering::Acquire) == PASSED
    }

    pub(crate) fn becomes_first(&self) {
        self.inner.is_first.close();
    }

    fn change(&self, from: u8, to: u8) -> bool {
        let stage = &self.inner.stage;
        stage
            .compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire)
            .is_ok()
    }
}

/// Something that happens once, and that may be waited for.
#[derive(Debug, Default)]
pub(crate) struct Latch {
    is_closed: AtomicBool,
    notify: Notify,
}

impl Latch {
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// Wakes everybody who waits, at the first time.
    pub(crate) fn close(&self) {
        if !self.is_closed.swap(true, Ordering::AcqRel) {
            self.notify.notify_waiters();
        }
    }

    /// Cancel safety: may be dropped and called again.
    pub(crate) async fn closed(&self) {
        let mut notified = std::pin::pin!(self.notify.notified());
        // Registered before the flag is read, so that a change in between is not missed.
        notified.as_mut().enable();
        if !self.is_closed() {
            notified.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_turn_can_be_taken_back_until_the_next_request_has_begun() {
        let turn = Turn::default();
        assert!(!turn.begin_next() && turn.take_back());
        turn.pass();
        assert!(turn.is_passed() && turn.take_back());
        assert!(!turn.begin_next());
        turn.pass();
        assert!(turn.begin_next());
        assert!(!turn.take_back());
        turn.pass();
        assert!(!turn.is_passed());
    }
}
