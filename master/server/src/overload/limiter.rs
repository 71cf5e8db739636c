//! A semaphore for each key, which exists only while it is used.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Each with the number of its holders and waiters.
type Semaphores<K> = Arc<Mutex<BTreeMap<K, (Arc<Semaphore>, usize)>>>;

#[derive(Clone, Debug)]
pub(crate) struct Limiter<K> {
    semaphores: Semaphores<K>,
    permits: usize,
}

#[derive(Debug)]
pub(crate) struct Permit<K: Ord + Clone> {
    semaphores: Semaphores<K>,
    key: K,
    /// `None` while it is awaited.
    held: Option<OwnedSemaphorePermit>,
}

impl<K: Ord + Clone> Limiter<K> {
    pub(crate) fn new(permits: usize) -> Self {
        Limiter {
            semaphores: Arc::default(),
            permits,
        }
    }

    /// Waiters of one key get their permits in order. Cancel safety: the place in that order is lost.
    pub(crate) async fn acquire(&self, key: K) -> Permit<K> {
        let semaphore = {
            let mut semaphores = self.semaphores.lock().unwrap_or_else(PoisonError::into_inner);
            let new = || (Arc::new(Semaphore::new(self.permits)), 0);
            let (semaphore, users) = semaphores.entry(key.clone()).or_insert_with(new);
            *users += 1;
            semaphore.clone()
        };
        let mut permit = Permit {
            semaphores: self.semaphores.clone(),
            key,
            held: None,
        };
        // It is never closed.
        permit.held = semaphore.acquire_owned().await.ok();
        permit
    }
}

impl<K: Ord + Clone> Drop for Permit<K> {
    fn drop(&mut self) {
        let mut semaphores = self.semaphores.lock().unwrap_or_else(PoisonError::into_inner);
        if let Entry::Occupied(mut entry) = semaphores.entry(self.key.clone()) {
            entry.get_mut().1 -= 1;
            if entry.get().1 == 0 {
                entry.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn each_key_has_its_own_permits_and_leaves_nothing_behind() {
        let limiter = Limiter::new(2);
        let [first, second] = [limiter.acquire("a").await, limiter.acquire("a").await];
        assert!(limiter.acquire("a").now_or_never().is_none());
        assert!(limiter.acquire("b").now_or_never().is_some());
        drop(first);
        assert!(limiter.acquire("a").now_or_never().is_some());
        drop(second);
        assert!(limiter.semaphores.lock().unwrap().is_empty());
    }
}
