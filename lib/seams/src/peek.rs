//! Reading a `watch` channel without the risk of an unnoticed deadlock.
//!
//! `borrow` takes a read lock, and a waiting writer blocks further readers. A thread that borrows one channel twice
//! therefore deadlocks if a value is sent in between. That is easy to write, because a temporary guard lives to the end
//! of its statement, and too rare for tests to meet. With debug assertions the second borrow always panics.

use std::cell::RefCell;
use std::ops::Deref;

use tokio::sync::watch;

thread_local! {
    /// Addresses of the values that this thread has borrowed. A guard is not `Send`, so it is dropped here, too.
    static BORROWED: RefCell<Vec<usize>> = const { RefCell::new(Vec::new()) };
}

/// Checked replacement for `borrow` of a `watch` channel.
pub trait Peek<T> {
    /// The current value. Senders block until the guard is dropped.
    ///
    /// # Panics
    /// With debug assertions, if this thread already holds a guard of the channel.
    fn peek(&self) -> Peeked<'_, T>;
}

/// Checked replacement for `borrow_and_update`.
pub trait PeekAndUpdate<T> {
    /// Like [`Peek::peek`], and marks the value as seen.
    fn peek_and_update(&mut self) -> Peeked<'_, T>;
}

#[expect(clippy::disallowed_methods, reason = "this is the replacement")]
impl<T> Peek<T> for watch::Sender<T> {
    #[track_caller]
    fn peek(&self) -> Peeked<'_, T> {
        Peeked::new(self.borrow())
    }
}

#[expect(clippy::disallowed_methods, reason = "this is the replacement")]
impl<T> Peek<T> for watch::Receiver<T> {
    #[track_caller]
    fn peek(&self) -> Peeked<'_, T> {
        Peeked::new(self.borrow())
    }
}

#[expect(clippy::disallowed_methods, reason = "this is the replacement")]
impl<T> PeekAndUpdate<T> for watch::Receiver<T> {
    #[track_caller]
    fn peek_and_update(&mut self) -> Peeked<'_, T> {
        Peeked::new(self.borrow_and_update())
    }
}

/// A read guard of a `watch` channel.
#[derive(Debug)]
pub struct Peeked<'a, T>(watch::Ref<'a, T>);

impl<'a, T> Peeked<'a, T> {
    #[track_caller]
    fn new(value: watch::Ref<'a, T>) -> Self {
        let guard = Peeked(value);
        if cfg!(debug_assertions) {
            let is_nested = BORROWED.with_borrow(|borrowed| borrowed.contains(&guard.address()));
            assert!(!is_nested, "a nested borrow of a watch channel can deadlock");
            BORROWED.with_borrow_mut(|borrowed| borrowed.push(guard.address()));
        }
        guard
    }

    fn address(&self) -> usize {
        std::ptr::from_ref::<T>(&self.0).addr()
    }

    /// Whether the receiver had not seen this value before.
    pub fn has_changed(&self) -> bool {
        self.0.has_changed()
    }
}

impl<T> Deref for Peeked<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> Drop for Peeked<'_, T> {
    fn drop(&mut self) {
        if cfg!(debug_assertions) {
            BORROWED.with_borrow_mut(|borrowed| borrowed.retain(|address| *address != self.address()));
        }
    }
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "nested borrow")]
    fn a_second_borrow_in_one_statement_panics() {
        let (sender, mut receiver) = watch::channel(1);
        let _both = (*sender.peek(), *receiver.peek_and_update());
    }

    #[test]
    fn consecutive_borrows_and_borrows_of_other_channels_are_allowed() {
        let (one, other) = (watch::Sender::new(1), watch::Sender::new(2));
        assert_eq!(*one.peek(), 1);
        assert_eq!((*one.peek(), *other.peek()), (1, 2));
    }
}
