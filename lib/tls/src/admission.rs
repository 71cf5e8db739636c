//! The order in which a port starts handshakes when more clients arrive than it can serve.
//!
//! The reply to a client's first message costs most. A few of those run at a time, so that handshakes which have begun finish
//! first. Our agents wait in a line of their own, which takes turns with that of all other clients. Within a line the oldest and
//! the newest take turns, so a client also overtakes a fleet of Apache's agents that has arrived before it.

use std::collections::VecDeque;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

/// What our agents offer through ALPN. No server selects the first; a proxy needs the second.
pub(crate) const AGENT_PROTOCOLS: &[u8] = b"\x0emesoraft-agent\x08http/1.1";

/// Anybody can claim this, and gains nothing by it. `hello` is the beginning of a connection.
pub(crate) fn is_of_agent(hello: &[u8]) -> bool {
    hello.windows(AGENT_PROTOCOLS.len()).any(|it| it == AGENT_PROTOCOLS)
}

/// Handshakes of agents that have begun and are not finished. Each holds tens of kilobytes, and a fleet would begin all at once.
const UNFINISHED_MAX: NonZeroUsize = NonZeroUsize::new(256).expect("it is not zero");
/// After this, one no longer counts, so that clients which stall hold up nobody for long.
pub(crate) const UNFINISHED_TIME: Duration = Duration::from_secs(1);

/// Those of one port.
#[derive(Debug)]
pub(crate) struct Admissions {
    /// Agents pass this one first.
    pub(crate) unfinished: Arc<Admission>,
    pub(crate) first_step: Arc<Admission>,
}

impl Admissions {
    pub(crate) fn new(threads: NonZeroUsize) -> Arc<Admissions> {
        Arc::new(Admissions {
            unfinished: Admission::new(UNFINISHED_MAX),
            first_step: Admission::new(threads),
        })
    }

    pub(crate) fn waiting(&self) -> usize {
        self.unfinished.waiting() + self.first_step.waiting()
    }

    pub(crate) fn delay(&self) -> Duration {
        self.unfinished.delay().max(self.first_step.delay())
    }
}

#[derive(Debug)]
pub(crate) struct Admission(Mutex<Queue>);

#[derive(Debug, Default)]
struct Queue {
    free: usize,
    agents: Line,
    others: Line,
    has_served_agent: bool,
}

#[derive(Debug, Default)]
struct Line {
    waiting: VecDeque<(Instant, oneshot::Sender<Permit>)>,
    serves_newest: bool,
}

/// Passes to the next client when it is dropped.
#[derive(Debug)]
pub(crate) struct Permit(Option<Arc<Admission>>);

impl Admission {
    pub(crate) fn new(permits: NonZeroUsize) -> Arc<Admission> {
        Arc::new(Admission(Mutex::new(Queue {
            free: permits.get(),
            ..Queue::default()
        })))
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn waiting(&self) -> usize {
        let queue = self.queue();
        queue.agents.waiting.len() + queue.others.waiting.len()
    }

    /// Of the oldest client that waits.
    pub(crate) fn delay(&self) -> Duration {
        let queue = self.queue();
        let oldest = [&queue.agents, &queue.others].map(|line| line.waiting.front());
        oldest
            .iter()
            .flatten()
            .map(|(since, _)| since.elapsed())
            .max()
            .unwrap_or_default()
    }

    pub(crate) async fn acquire(self: &Arc<Self>, is_agent: bool) -> Option<Permit> {
        let (sender, receiver) = oneshot::channel();
        self.queue().line(is_agent).waiting.push_back((Instant::now(), sender));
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
            let is_agent =
                queue.others.waiting.is_empty() || !(queue.has_served_agent || queue.agents.waiting.is_empty());
            let line = queue.line(is_agent);
            let next = match line.serves_newest {
                true => line.waiting.pop_back(),
                false => line.waiting.pop_front(),
            };
            let Some((_, next)) = next else { return };
            match next.send(Permit(Some(self.clone()))) {
                Ok(()) => {
                    line.serves_newest = !line.serves_newest;
                    (queue.free, queue.has_served_agent) = (queue.free - 1, is_agent);
                }
                // Its client was evicted. Dropping the permit as it is would lock the queue again.
                Err(mut permit) => permit.0 = None,
            }
        }
    }
}

impl Queue {
    fn line(&mut self, is_agent: bool) -> &mut Line {
        if is_agent { &mut self.agents } else { &mut self.others }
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
        let first = admission.acquire(false).await;
        let mut clients = Vec::from_iter((0..7).map(|number| admission.acquire(false).map(move |_| number).boxed()));
        assert!(clients.iter_mut().all(|client| client.now_or_never().is_none()));
        assert_eq!(admission.waiting(), 7);
        drop(clients.remove(1));
        drop(first);
        let order: Vec<i32> = FuturesUnordered::from_iter(clients).collect().await;
        assert_eq!(order, [6, 0, 5, 2, 4, 3]);
        assert_eq!(admission.queue().free, 1);
    }

    #[tokio::test]
    async fn clients_in_the_midst_of_a_fleet_take_turns_with_it() {
        let admission = Admission::new(NonZeroUsize::MIN);
        let first = admission.acquire(true).await;
        let client = |number| {
            admission
                .acquire(!(4..=5).contains(&number))
                .map(move |_| number)
                .boxed()
        };
        let mut clients = Vec::from_iter((0..10).map(client));
        assert!(clients.iter_mut().all(|client| client.now_or_never().is_none()));
        drop(first);
        let order: Vec<i32> = FuturesUnordered::from_iter(clients).collect().await;
        assert_eq!(order, [4, 9, 5, 0, 8, 1, 7, 2, 6, 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_delay_is_that_of_the_oldest_client_in_either_line() {
        let (admission, second) = (Admission::new(NonZeroUsize::MIN), Duration::from_secs(1));
        for is_agent in [false, true] {
            let first = admission.acquire(false).await;
            let mut clients = [is_agent, !is_agent].map(|it| admission.acquire(it).map(drop).boxed());
            for client in &mut clients {
                assert!(client.now_or_never().is_none());
                tokio::time::advance(second).await;
            }
            assert_eq!(admission.delay(), 2 * second);
            drop(first);
            futures_util::future::join_all(clients).await;
            assert_eq!(admission.delay(), Duration::ZERO);
        }
    }
}
