//! How many bytes of large request bodies one port holds at once, over all its connections.
//!
//! Each connection may have one body of `max_body_bytes`, which many of them together must not. Small bodies are not counted: a connection
//! reads as much ahead anyway, and most messages are small. What a peer announces is not counted either, only what it has sent.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

/// Bodies up to this length are not counted.
pub(crate) const FREE_BYTES: usize = 64 * 1024;

/// What all bodies of a port share.
#[derive(Debug)]
pub(crate) struct Budget {
    held: AtomicUsize,
    bytes_max: usize,
}

/// A body does not fit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "no room for a body of {bytes} bytes or more: this port already buffers {held} bytes of request bodies, and the \
     limit is {bytes_max}; try again later"
)]
pub(crate) struct NoRoom {
    bytes: usize,
    held: usize,
    bytes_max: usize,
}

impl Budget {
    pub(crate) fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Budget {
            held: AtomicUsize::new(0),
            bytes_max,
        })
    }
}

/// The part of a budget that one body takes; given back when it is dropped.
#[derive(Debug)]
pub(crate) struct Share {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Share {
    pub(crate) fn new(budget: Arc<Budget>) -> Self {
        Share { budget, bytes: 0 }
    }

    /// Takes what a body of `bytes` bytes needs, beyond what it has.
    ///
    /// Errors: others hold too much. What it had it keeps.
    pub(crate) fn grow_to(&mut self, bytes: usize) -> Result<(), NoRoom> {
        if bytes <= FREE_BYTES || bytes <= self.bytes {
            return Ok(());
        }
        let more = bytes - self.bytes;
        let bytes_max = self.budget.bytes_max;
        let taken = self
            .budget
            .held
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |held| {
                held.checked_add(more).filter(|held| *held <= bytes_max)
            });
        match taken {
            Ok(_) => {
                self.bytes = bytes;
                Ok(())
            }
            Err(held) => Err(NoRoom {
                bytes,
                held: held - self.bytes,
                bytes_max,
            }),
        }
    }

    /// An empty share of the same budget.
    pub(crate) fn beside(&self) -> Self {
        Share::new(self.budget.clone())
    }

    /// Gives everything back.
    pub(crate) fn release(&mut self) {
        if self.bytes > 0 {
            self.budget.held.fetch_sub(self.bytes, Ordering::Relaxed);
            self.bytes = 0;
        }
    }

    /// The body with its share, which is free again when the last copy of the body is gone. The next body begins anew.
    ///
    /// Errors: as for [`Share::grow_to`].
    pub(crate) fn hold(&mut self, body: Bytes) -> Result<Bytes, NoRoom> {
        self.grow_to(body.len())?;
        if self.bytes == 0 {
            return Ok(body);
        }
        let share = std::mem::replace(self, self.beside());
        Ok(Bytes::from_owner(HeldBody { body, _share: share }))
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.release();
    }
}

struct HeldBody {
    body: Bytes,
    _share: Share,
}

impl AsRef<[u8]> for HeldBody {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_is_free_again_when_the_last_copy_of_its_body_is_gone() {
        let budget = Budget::new(3 * FREE_BYTES);
        let mut first = Share::new(budget.clone());
        first.grow_to(FREE_BYTES).unwrap();
        assert_eq!(budget.held.load(Ordering::Relaxed), 0);
        first.grow_to(2 * FREE_BYTES).unwrap();
        let mut second = Share::new(budget.clone());
        let refusal = second.grow_to(2 * FREE_BYTES).unwrap_err();
        assert_eq!(
            refusal.to_string(),
            "no room for a body of 131072 bytes or more: this port already buffers 131072 bytes of request bodies, \
             and the limit is 196608; try again later"
        );
        let body = first.hold(Bytes::from(vec![1; 2 * FREE_BYTES])).unwrap();
        let part = body.slice(1..2);
        drop((first, body));
        assert!(second.grow_to(2 * FREE_BYTES).is_err());
        drop(part);
        second.grow_to(3 * FREE_BYTES).unwrap();
        drop(second);
        assert_eq!(budget.held.load(Ordering::Relaxed), 0);
    }
}
