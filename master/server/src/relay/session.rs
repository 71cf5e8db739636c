//! One framework's subscription at the relay, which outlasts its tunnels to the leaders: the I/O around a [`Machine`].

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use libprocess::{HttpResponse, PeerClosed};
use master_core::ids::FrameworkId;
use prost::Message;
use proto::v1::scheduler::Event;
use replicated_log::Tunnel;
use seams::{Peek, PeekAndUpdate};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep_until};

use super::Relay;
use super::frames::{Down, Open, Up};
use super::machine::{self, Action, Ending, Input, Machine};
use crate::actor::Context;
use crate::actor::reply::Reply;
use crate::leadership::frameworks::stream::error_event;
use crate::leadership::frameworks::subscriber::Subscriber;
use crate::leadership::unavailable;

/// Requests that wait for the session, which never blocks.
const REQUESTS_QUEUED: usize = 1_024;
/// How long the last message to the leader may take.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) type Request = machine::Request<Reply>;

/// The scheduler's side of a new session.
pub(super) struct Scheduler {
    pub(super) open: Open,
    pub(super) subscriber: Subscriber,
    /// The response to an HTTP SUBSCRIBE, which is sent with the first event.
    pub(super) response: Option<(Reply, HttpResponse)>,
    pub(super) has_left: PeerClosed,
}

pub(super) struct Session {
    context: Arc<Context>,
    relay: Arc<Relay>,
    scheduler: Scheduler,
    requests: mpsc::Receiver<Request>,
    tunnel: Option<Tunnel>,
    machine: Machine<Reply>,
    counted_calls: u64,
}

impl Session {
    pub(super) fn new(
        context: &Arc<Context>,
        relay: &Arc<Relay>,
        mut scheduler: Scheduler,
    ) -> (Session, mpsc::Sender<Request>) {
        let (sender, requests) = mpsc::channel(REQUESTS_QUEUED);
        let mut open = std::mem::take(&mut scheduler.open);
        open.attempt.session = context.seams.random_u64();
        relay.frameworks.fetch_add(1, Ordering::Relaxed);
        let session = Session {
            context: context.clone(),
            relay: relay.clone(),
            scheduler,
            requests,
            tunnel: None,
            machine: Machine::new(open, relay.settings.timeout, Instant::now()),
            counted_calls: 0,
        };
        (session, sender)
    }

    /// Runs until the subscription ends, or the sender of its requests is dropped.
    pub(super) async fn run(mut self) -> Ending {
        let ending = self.serve().await;
        let reason = ending.reason();
        self.requests.close();
        while let Ok(request) = self.requests.try_recv() {
            if let Request::Call(_, _, reply) = request {
                reply.send(unavailable(reason));
            }
        }
        if let Some((reply, _)) = self.scheduler.response.take() {
            reply.send(HttpResponse::text(503, format!("The relay cannot subscribe: {reason}")));
        }
        match &ending {
            Ending::Finished => {
                if let Subscriber::Stream(stream) = &mut self.scheduler.subscriber {
                    stream.end_for_good();
                }
            }
            Ending::Left => {
                if let Some(tunnel) = self.tunnel.take() {
                    let frame = if self.scheduler.has_left.is_revoked() {
                        Up::Revoked(())
                    } else {
                        Up::Leave(())
                    };
                    seams::spawn(tokio::time::timeout(LEAVE_TIMEOUT, leave(tunnel, frame)));
                }
            }
            _ => tracing::warn!(
                framework = self.machine.name(),
                reason,
                "the relay disconnects a framework"
            ),
        }
        match self.machine.was_subscribed() {
            true => ending,
            false => Ending::Unsubscribed,
        }
    }

    async fn serve(&mut self) -> Ending {
        let mut leader = self.context.last_leader.subscribe();
        leader.mark_changed();
        let mut is_stopping = self.relay.is_stopping.subscribe();
        let room = match &self.scheduler.subscriber {
            Subscriber::Stream(stream) => stream.room(),
            Subscriber::Driver(_) => Arc::new(Notify::new()),
        };
        loop {
            let outgoing = self.tunnel.as_ref().filter(|_| self.machine.has_frame());
            let outgoing = outgoing.map(|tunnel| tunnel.outgoing.clone());
            let is_there = !self.machine.has_left();
            // A scheduler's last calls come before the news that it has left.
            let input = tokio::select! {
                biased;
                _ = is_stopping.wait_for(|is_stopping| *is_stopping) => Input::Stop,
                Ok(()) = leader.changed() => Input::Leader(leader.peek_and_update().as_ref().map(|it| it.node_id)),
                () = sleep_until(self.machine.due()) => Input::Timer(*self.relay.confirmed_at.peek()),
                frame = receive(self.tunnel.as_mut()) => Input::Frame(frame.and_then(Down::from_bytes)),
                Some(permit) = reserve(outgoing) => {
                    if let Some(frame) = self.machine.next_frame() {
                        permit.send(frame.into_bytes());
                    }
                    continue;
                }
                request = self.requests.recv(), if is_there => request.map_or(Input::Stop, Input::Request),
                () = self.scheduler.has_left.closed(), if is_there => Input::Left,
                () = room.notified() => match self.scheduler.subscriber.resume() {
                    Ok(()) => continue,
                    Err(_) => Input::Left,
                },
            };
            if let Err(ending) = self.handle(input) {
                return ending;
            }
        }
    }

    fn handle(&mut self, input: Input<Reply>) -> Result<(), Ending> {
        let (handled, mut failures) = (self.machine.handle(input, Instant::now()), Vec::new());
        while let Some(action) = self.machine.next_action() {
            failures.extend(self.perform(action));
        }
        self.count_calls(self.machine.held_calls() as u64);
        handled?;
        failures.into_iter().try_for_each(|failure| self.handle(failure))
    }

    /// Returns the input that reports its failure.
    fn perform(&mut self, action: Action<Reply>) -> Option<Input<Reply>> {
        match action {
            Action::Connect(leader, open) => {
                let tunnel = self.tunnel.insert(self.context.log.open_tunnel(leader));
                let failure = tunnel.outgoing.try_send(open.encode_to_vec().into()).err();
                return failure.map(|error| Input::Frame(Err(error.to_string())));
            }
            Action::Disconnect => self.tunnel = None,
            Action::Tell(event) => return self.tell(*event),
            Action::Respond(reply, response) => reply.send(response),
            Action::Reject(response) => match self.scheduler.response.take() {
                Some((reply, _)) => reply.send(response.into()),
                None => return self.tell(error_event(&response.text)),
            },
            Action::CountResumption => _ = self.relay.resumptions.fetch_add(1, Ordering::Relaxed),
            Action::CountTimeout => _ = self.relay.timeouts.fetch_add(1, Ordering::Relaxed),
        }
        None
    }

    fn tell(&mut self, mut event: Event) -> Option<Input<Reply>> {
        if let Some(subscribed) = &mut event.subscribed {
            let actor = match &mut self.scheduler.subscriber {
                Subscriber::Stream(_) => &self.context.pid.id,
                Subscriber::Driver(driver) => {
                    driver.framework_id = FrameworkId::from(&subscribed.framework_id);
                    &driver.master
                }
            };
            subscribed.master_info = Some(self.relay.master_info(&self.context, actor));
        }
        let sent = self
            .scheduler
            .subscriber
            .send(&event, &self.context.published.load().registry);
        if let Some((reply, response)) = self.scheduler.response.take() {
            reply.send(response);
        }
        (sent.is_err() && !self.machine.has_left()).then(|| {
            tracing::info!(
                framework = self.machine.name(),
                "the framework does not read its event stream; disconnecting it"
            );
            Input::Left
        })
    }

    fn count_calls(&mut self, count: u64) {
        let before = std::mem::replace(&mut self.counted_calls, count);
        self.relay
            .held_calls
            .fetch_add(count.wrapping_sub(before), Ordering::Relaxed);
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.count_calls(0);
        self.relay.frameworks.fetch_sub(1, Ordering::Relaxed);
    }
}

async fn receive(tunnel: Option<&mut Tunnel>) -> Result<Bytes, String> {
    let Some(tunnel) = tunnel else {
        return std::future::pending().await;
    };
    let next = tunnel.incoming.next().await;
    next.unwrap_or_else(|| Err("it closed the tunnel".to_owned()))
}

async fn reserve(outgoing: Option<mpsc::Sender<Bytes>>) -> Option<mpsc::OwnedPermit<Bytes>> {
    outgoing?.reserve_owned().await.ok()
}

/// Tells the leader that the scheduler has gone, and waits until it closes the tunnel.
async fn leave(mut tunnel: Tunnel, frame: Up) {
    if tunnel.outgoing.send(frame.into_bytes()).await.is_ok() {
        while let Some(Ok(_)) = tunnel.incoming.next().await {}
    }
}
