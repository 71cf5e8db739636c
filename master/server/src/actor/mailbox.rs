//! The way into the actor, which knows how much waits in it: Mesos's `master/event_queue_*`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use libprocess::Upid;
use metrics::Sample;
use tokio::sync::{Mutex, MutexGuard, mpsc};

use crate::actor::{Input, Lane};
use crate::overload::{Limiter, Permit};

/// Waiting messages of one driver, beyond which its connection is not read. Unlike other clients, it awaits no responses.
const DRIVER_MESSAGES_MAX: usize = 1_024;

/// The master is stopping.
#[derive(Debug)]
pub(crate) struct Closed;

/// Counts as waiting until it is dropped: from before there is room for an input until the actor is done with it.
#[derive(Debug)]
pub(crate) struct Ticket {
    pub(crate) lane: Lane,
    waiting: Arc<AtomicUsize>,
    driver: Option<Permit<Upid>>,
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The sending end.
#[derive(Clone, Debug)]
pub(crate) struct Mailbox {
    sender: mpsc::Sender<(Input, Ticket)>,
    messages: Arc<AtomicUsize>,
    requests: Arc<AtomicUsize>,
    notices: Arc<AtomicUsize>,
    backlog: Arc<AtomicUsize>,
    long_read: Arc<Mutex<()>>,
    drivers: Limiter<Upid>,
}

impl Mailbox {
    pub(crate) fn new(capacity: usize) -> (Mailbox, mpsc::Receiver<(Input, Ticket)>) {
        let (sender, receiver) = mpsc::channel(capacity);
        let mailbox = Mailbox {
            sender,
            messages: Arc::default(),
            requests: Arc::default(),
            notices: Arc::default(),
            backlog: Arc::default(),
            long_read: Arc::default(),
            drivers: Limiter::new(DRIVER_MESSAGES_MAX),
        };
        (mailbox, receiver)
    }

    /// Waits while the mailbox is full. Cancel safety: the input is dropped and counts no more.
    pub(crate) async fn send(&self, input: Input) -> Result<(), Closed> {
        let mut ticket = self.ticket(&input);
        if let Lane::Driver(pid) = &ticket.lane {
            ticket.driver = Some(Box::pin(self.drivers.acquire(pid.clone())).await);
        }
        self.sender.send((input, ticket)).await.map_err(|_| Closed)
    }

    /// For an input that the actor queues itself.
    pub(crate) fn ticket(&self, input: &Input) -> Ticket {
        let waiting = match input {
            Input::Message(..) => &self.messages,
            Input::StreamClosed(..) | Input::StreamHasRoom(..) | Input::Reconcile(_) => &self.notices,
            _ => &self.requests,
        };
        waiting.fetch_add(1, Ordering::Relaxed);
        Ticket {
            lane: Lane::of(input),
            waiting: Arc::clone(waiting),
            driver: None,
        }
    }

    /// Held while a read waits that keeps the actor busy for a while: with one at a time, calls never queue behind many.
    pub(crate) async fn long_read(&self) -> MutexGuard<'_, ()> {
        self.long_read.lock().await
    }

    /// Of agents and drivers, also those in front of a full mailbox.
    pub(crate) fn messages_waiting(&self) -> usize {
        self.messages.load(Ordering::Relaxed)
    }

    /// The actor says how much waits in its other queues.
    pub(crate) fn set_backlog(&self, count: usize) {
        self.backlog.store(count, Ordering::Relaxed);
    }

    pub(crate) fn samples(&self) -> [Sample; 3] {
        let count = |waiting: &AtomicUsize| waiting.load(Ordering::Relaxed) as f64;
        [
            Sample::gauge("master/event_queue_messages", count(&self.messages)),
            Sample::gauge("master/event_queue_http_requests", count(&self.requests)),
            Sample::gauge(
                "master/event_queue_dispatches",
                count(&self.notices) + count(&self.backlog),
            ),
        ]
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::actor::reply::Reply;
    use crate::leadership::fixture::status_update;

    #[tokio::test]
    async fn what_waits_is_counted_by_kind_also_in_front_of_a_full_mailbox() {
        let (mailbox, mut receiver) = Mailbox::new(2);
        let waiting = || mailbox.samples().map(|sample| sample.value);
        let message = status_update(&"a".into(), &Upid::parse("slave(1)@127.0.0.1:5051").unwrap());
        mailbox.send(Input::Message(message, None)).await.unwrap();
        mailbox
            .send(Input::StreamClosed("f".into(), uuid::Uuid::nil()))
            .await
            .unwrap();
        mailbox.set_backlog(4);
        let mut blocked = Box::pin(mailbox.send(Input::Teardown("f".into(), Reply::to_nobody())));
        assert!(blocked.as_mut().now_or_never().is_none());
        assert_eq!(waiting(), [1.0, 1.0, 5.0]);
        drop(blocked);
        drop(receiver.recv().await);
        assert_eq!(waiting(), [0.0, 0.0, 5.0]);
    }

    #[tokio::test]
    async fn a_driver_that_floods_is_the_only_one_to_wait() {
        let (mailbox, mut receiver) = Mailbox::new(crate::actor::MAILBOX);
        let is_taken = |port: u16| {
            let mut call = status_update(
                &"a".into(),
                &Upid::parse(&format!("scheduler@127.0.0.1:{port}")).unwrap(),
            );
            call.name = "mesos.scheduler.Call".to_owned();
            let sending = tokio::task::unconstrained(mailbox.send(Input::Message(call, None)));
            sending.now_or_never().is_some()
        };
        assert!((0..DRIVER_MESSAGES_MAX).all(|_| is_taken(1)));
        assert!(!is_taken(1) && is_taken(2));
        drop(receiver.recv().await);
        assert!(is_taken(1));
    }
}
