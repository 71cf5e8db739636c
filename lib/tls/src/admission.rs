//! The order in which a port starts handshakes when more clients arrive than it can serve.
//!
//! The reply to a client's first message costs most. A few of those run at a time, so that handshakes which have begun finish
//! first. The oldest and the newest client take turns: one that arrives after a fleet, such as an operator, does not wait for it.

use std::collections::VecDeque;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;

#[derive(Debug)]
pub(crate) struct Admission(Mutex<Queue>);

#[derive(Debug)]
struct Queue {
    free: usize,
    waiting: VecDeque<oneshot::Sender<Permit>>,
    serves_newest: bool,
}

/// Passes to the next client when it is dropped.
#[derive(Debug)]
pub(crate) struct Permit(Option<Arc<Admission>>);

impl Admission {
    pub(crate) fn new(permits: NonZeroUsize) -> Arc<Admission> {
        Arc::new(Admission(Mutex::new(Queue {
            free: permits.get(),
            waiting: VecDeque::new(),
            serves_newest: false,
        })))
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn waiting(&self) -> usize {
        self.queue().waiting.len()
    }

    pub(crate) async fn acquire(self: &Arc<Self>) -> Option<Permit> {
        let (sender, receiver) = oneshot::channel();
        self.queue().waiting.push_back(sender);
        self.dispatch(0);
        let permit = receiver.await.ok();
        // The runtime first runs the other tasks that are ready, which are the later steps of earlier handshakes.
        tokio::task::yield_now().await;
        permit
    }

    fn dispatch(self: &Arc<Self>, released: usize) {
        let mut queue = self.queue();
        queue.free += released;
        while queue.free > 0 {
            let next = match queue.serves_newest {
                true => queue.waiting.pop_back(),
                false => queue.waiting.pop_front(),
            };
            let Some(next) = next else { return };
            match next.send(Permit(Some(self.clone()))) {
                Ok(()) => (queue.free, queue.serves_newest) = (queue.free - 1, !queue.serves_newest),
                // Its client was evicted. Dropping the permit as it is would lock the queue again.
                Err(mut permit) => permit.0 = None,
            }
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if let Some(admission) = self.0.take() {
            admission.dispatch(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::stream::FuturesUnordered;
    use futures_util::{FutureExt, StreamExt};

    use super::*;

    #[tokio::test]
    async fn the_newest_and_the_oldest_take_turns_and_those_that_have_left_are_skipped() {
        let admission = Admission::new(NonZeroUsize::MIN);
        let first = admission.acquire().await;
        let mut clients = Vec::from_iter((0..7).map(|number| admission.acquire().map(move |_| number).boxed()));
        assert!(clients.iter_mut().all(|client| client.now_or_never().is_none()));
        assert_eq!(admission.waiting(), 7);
        drop(clients.remove(1));
        drop(first);
        let order: Vec<i32> = FuturesUnordered::from_iter(clients).collect().await;
        assert_eq!(order, [6, 0, 5, 2, 4, 3]);
        assert_eq!(admission.queue().free, 1);
    }
}
