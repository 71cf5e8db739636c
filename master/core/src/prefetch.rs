//! For walks over more records than the caches hold, which spend most of their time waiting for memory.

use std::collections::VecDeque;
use std::hint::black_box;

/// Records that are fetched together; they stay in the first cache until they are used.
const BATCH: usize = 32;

/// The same items. `touch` is called ahead of their use and reads a little of all that the use will need: in so short a loop the
/// processor waits for many records at once.
pub fn prefetched<T, R>(items: impl IntoIterator<Item = T>, touch: impl Fn(&T) -> R) -> impl Iterator<Item = T> {
    Prefetched {
        items: items.into_iter().fuse(),
        touch,
        batch: VecDeque::new(),
    }
}

struct Prefetched<I: Iterator, F> {
    items: I,
    touch: F,
    batch: VecDeque<I::Item>,
}

impl<I: Iterator, R, F: Fn(&I::Item) -> R> Iterator for Prefetched<I, F> {
    type Item = I::Item;

    fn next(&mut self) -> Option<I::Item> {
        if self.batch.is_empty() {
            self.batch.extend(self.items.by_ref().take(BATCH));
            self.batch.iter().for_each(|item| drop(black_box((self.touch)(item))));
        }
        self.batch.pop_front()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.items.size_hint().0.saturating_add(self.batch.len()), None)
    }
}

/// Touches a short text or message.
#[inline]
pub fn ends(bytes: impl AsRef<[u8]>) -> u8 {
    let bytes = bytes.as_ref();
    bytes.first().unwrap_or(&0) ^ bytes.last().unwrap_or(&0)
}

/// Touches each entry.
#[inline]
pub fn entries(resources: &crate::resources::Resources) -> usize {
    resources.iter().filter(|entry| entry.is_scalar()).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_and_their_order_stay() {
        for count in [0, 1, BATCH, 3 * BATCH + 1] {
            assert!(prefetched(0..count, |item| *item).eq(0..count));
        }
    }
}
