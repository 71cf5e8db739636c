//! Bounds the writes to the API server. Each concurrent request takes a TLS connection, and a few thousand handshakes at
//! once would delay the renewal of the Lease until it is lost.

use std::collections::BTreeMap;

use tokio::sync::{Mutex, Semaphore, SemaphorePermit};

/// Keeps only the newest write for each key, because the state repeats what has shown no effect yet.
pub(super) struct Queue<T> {
    waiting: Mutex<BTreeMap<String, T>>,
    permits: Semaphore,
}

impl<T> Queue<T> {
    pub(super) fn new(concurrency: usize) -> Self {
        Queue {
            waiting: Mutex::default(),
            permits: Semaphore::new(concurrency),
        }
    }

    /// Waits for a permit, and returns the newest write for the key. `None` if an earlier caller carries this one out.
    pub(super) async fn admit(&self, key: String, write: T) -> Option<(T, SemaphorePermit<'_>)> {
        if self.waiting.lock().await.insert(key.clone(), write).is_some() {
            return None;
        }
        let permit = self.permits.acquire().await.expect("the semaphore is never closed");
        Some((self.waiting.lock().await.remove(&key)?, permit))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_write_waits_for_a_permit_and_is_replaced_by_a_newer_one() {
        let queue = Queue::new(1);
        let running = queue.admit("a".to_owned(), 1).await;
        let mut waiting = Box::pin(queue.admit("b".to_owned(), 2));
        assert!(waiting.as_mut().now_or_never().is_none());
        assert!(queue.admit("b".to_owned(), 3).await.is_none());
        drop(running);
        assert_eq!(waiting.await.unwrap().0, 3);
    }
}
