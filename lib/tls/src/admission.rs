//! The order in which a port starts handshakes when more clients arrive than it can serve.
//!
//! The reply to a client's first message costs most. A few of those run at a time, so that handshakes which have begun finish
//! first. Each [`ClientKind`] waits in a line of its own. The lines of fleets take turns, and HTTP clients wait for neither. Within
//! a line the oldest and the newest take turns.

use std::collections::VecDeque;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

/// Told apart by what they offer through ALPN. Anybody can claim any kind, and gets no more than the turns of its line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ClientKind {
    /// Our commands, browsers, and most HTTP libraries.
    Http,
    /// Our agents.
    Agent,
    /// Apache's agents and drivers offer nothing.
    #[default]
    Other,
}

impl ClientKind {
    /// `hello` is the beginning of a connection.
    pub(crate) fn of(hello: &[u8]) -> ClientKind {
        let is_offered = |protocols: &[u8]| hello.windows(protocols.len()).any(|it| it == protocols);
        let mut kinds = [ClientKind::Agent, ClientKind::Http].into_iter();
        kinds
            .find(|it| it.protocols().is_some_and(is_offered))
            .unwrap_or_default()
    }

    pub(crate) fn protocols(self) -> Option<&'static [u8]> {
        match self {
            ClientKind::Http => Some(b"\x08http/1.1"),
            // No server selects the first; a proxy needs the second.
            ClientKind::Agent => Some(b"\x0emesoraft-agent\x08http/1.1"),
            ClientKind::Other => None,
        }
    }
}

/// Handshakes of agents, ours or Apache's, that have begun and are not finished. A fleet would begin all at once, and take
/// every place of the listener, so that `status` would wait in the kernel's queue. Each also holds tens of kilobytes.
const UNFINISHED_MAX: NonZeroUsize = NonZeroUsize::new(256).expect("it is not zero");
/// After this, one no longer counts, so that clients which stall hold up nobody for long.
pub(crate) const UNFINISHED_TIME: Duration = Duration::from_secs(1);

/// Those of one port.
#[derive(Debug)]
pub(crate) struct Admissions {
    /// All but HTTP clients pass this one first.
    pub(crate) unfinished: Arc<Admission>,
    pub(crate) first_step: Arc<Admission>,
    /// In place of `first_step` for HTTP clients, which have one thread of their own.
    pub(crate) http: Arc<Admission>,
}

impl Admissions {
    pub(crate) fn new(threads: NonZeroUsize) -> Arc<Admissions> {
        Arc::new(Admissions {
            unfinished: Admission::new(UNFINISHED_MAX),
            first_step: Admission::new(threads),
            http: Admission::new(NonZeroUsize::MIN),
        })
    }

    pub(crate) fn waiting(&self) -> usize {
        self.unfinished.waiting() + self.first_step.waiting() + self.http.waiting()
    }

    /// Of agents.
    pub(crate) fn delay(&self) -> Duration {
        self.unfinished.delay().max(self.first_step.delay())
    }
}

#[derive(Debug)]
pub(crate) struct Admission(Mutex<Queue>);

#[derive(Debug, Default)]
struct Queue {
    free: usize,
    /// By [`ClientKind`].
    lines: [Line; 3],
    next_line: usize,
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
        self.queue().lines.iter().map(|line| line.waiting.len()).sum()
    }

    /// Of the oldest client that waits.
    pub(crate) fn delay(&self) -> Duration {
        let queue = self.queue();
        let oldest = queue.lines.iter().filter_map(|line| line.waiting.front());
        oldest.map(|(since, _)| since.elapsed()).max().unwrap_or_default()
    }

    pub(crate) async fn acquire(self: &Arc<Self>, kind: ClientKind) -> Option<Permit> {
        let (sender, receiver) = oneshot::channel();
        self.queue().lines[kind as usize]
            .waiting
            .push_back((Instant::now(), sender));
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
            let count = queue.lines.len();
            let mut turns = (0..count).map(|step| (queue.next_line + step) % count);
            let Some(number) = turns.find(|it| !queue.lines[*it].waiting.is_empty()) else {
                return;
            };
            let line = &mut queue.lines[number];
            let next = match line.serves_newest {
                true => line.waiting.pop_back(),
                false => line.waiting.pop_front(),
            };
            let Some((_, next)) = next else { return };
            match next.send(Permit(Some(self.clone()))) {
                Ok(()) => {
                    line.serves_newest = !line.serves_newest;
                    (queue.free, queue.next_line) = (queue.free - 1, number + 1);
                }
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

    use super::ClientKind::{Agent, Http, Other};
    use super::*;

    #[tokio::test]
    async fn the_newest_and_the_oldest_take_turns_and_those_that_have_left_are_skipped() {
        let admission = Admission::new(NonZeroUsize::MIN);
        let first = admission.acquire(Other).await;
        let mut clients = Vec::from_iter((0..7).map(|number| admission.acquire(Other).map(move |_| number).boxed()));
        assert!(clients.iter_mut().all(|client| client.now_or_never().is_none()));
        assert_eq!(admission.waiting(), 7);
        drop(clients.remove(1));
        drop(first);
        let order: Vec<i32> = FuturesUnordered::from_iter(clients).collect().await;
        assert_eq!(order, [6, 0, 5, 2, 4, 3]);
        assert_eq!(admission.queue().free, 1);
    }

    #[tokio::test]
    async fn a_client_in_the_midst_of_two_fleets_takes_turns_with_them() {
        let admission = Admission::new(NonZeroUsize::MIN);
        let first = admission.acquire(Other).await;
        let kinds = [Agent, Other, Agent, Other, Http, Agent, Other, Http, Other];
        let client = |(number, kind)| admission.acquire(kind).map(move |_| number).boxed();
        let mut clients = Vec::from_iter(kinds.into_iter().enumerate().map(client));
        assert!(clients.iter_mut().all(|client| client.now_or_never().is_none()));
        drop(first);
        let order: Vec<usize> = FuturesUnordered::from_iter(clients).collect().await;
        assert_eq!(order, [4, 0, 8, 7, 5, 1, 2, 6, 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_delay_is_that_of_the_oldest_client_in_any_line() {
        let (admission, second) = (Admission::new(NonZeroUsize::MIN), Duration::from_secs(1));
        for kinds in [[Other, Agent], [Agent, Http], [Http, Other]] {
            let first = admission.acquire(Other).await;
            let mut clients = kinds.map(|it| admission.acquire(it).map(drop).boxed());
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
