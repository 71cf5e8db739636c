//! What the accept loop and one connection tell each other: to stop, and whether anything was asked.

use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Context;

use futures_util::task::AtomicWaker;

/// Shared by the accept loop and one connection; a flag of its own for each, so that connections do not contend.
#[derive(Debug, Default)]
pub(super) struct Control {
    is_stopping: AtomicBool,
    has_asked: AtomicBool,
    waker: AtomicWaker,
}

impl Control {
    /// Asks the connection to end as soon as it may.
    pub(super) fn stop(&self) {
        self.is_stopping.store(true, Ordering::Release);
        self.waker.wake();
    }

    /// The peer has sent a whole request: from now on it may rely on its connection.
    pub(super) fn asked(&self) {
        self.has_asked.store(true, Ordering::Relaxed);
    }

    /// Whether the peer has ever sent a whole request.
    pub(super) fn has_asked(&self) -> bool {
        self.has_asked.load(Ordering::Relaxed)
    }

    /// Whether to stop; if not, the task of `context` is woken once that changes.
    pub(super) fn poll_is_stopping(&self, context: &Context<'_>) -> bool {
        self.waker.register(context.waker());
        self.is_stopping()
    }

    /// Whether to stop.
    pub(super) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }
}
