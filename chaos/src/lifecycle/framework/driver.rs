//! A v0 scheduler driver: libprocess messages, as libmesos sends them, behind the notices of the v1 client.

use std::io;
use std::net::SocketAddrV4;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use client::{CallOutcome, LeaderFinder, Notice};
use credentials::Credential;
use futures_util::future::BoxFuture;
use libprocess::{Exited, HttpRequest, HttpResponse, Limits, Links, Message, Server, Service, Upid};
use prost::Message as _;
use proto::internal::{FrameworkErrorMessage, FrameworkRegisteredMessage, ResourceOffersMessage, StatusUpdateMessage};
use proto::v1::scheduler::{Call, Event, call, event};
use proto::v1::{FrameworkId, FrameworkInfo};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::calls;
use crate::hollow::authenticatee::{self, Exchange};
use crate::lifecycle::Context;

const ACTOR: &str = "scheduler";
const CALL: &str = "mesos.scheduler.Call";
const QUEUE: usize = 1024;
/// Pause before a subscription is repeated.
const SUBSCRIBE_RETRY: Duration = Duration::from_secs(2);
/// Subscriptions after which a relay is given up.
const RELAY_ATTEMPTS: u32 = 4;
/// A master does not tell a driver that it has lost or removed it. Like Marathon, this one reconciles a task that does
/// not exist after so much silence, and subscribes again if that gets no response either.
const SILENCE: Duration = Duration::from_secs(15);

/// The master and the framework's id, while subscribed.
type Session = Arc<Mutex<Option<(Upid, FrameworkId)>>>;

/// Dropping it ends the driver as a crash would.
pub(super) struct Driver {
    links: Links,
    session: Session,
    pub(super) notices: mpsc::Receiver<Notice>,
    _server: Server,
    _task: JoinSet<()>,
}

impl Driver {
    /// With a `relay`, it talks to that master alone and ends at any disconnection, as Marathon does.
    pub(super) async fn start(
        context: &Context,
        framework: FrameworkInfo,
        relay: Option<String>,
    ) -> io::Result<Driver> {
        let (settings, seams) = (&context.settings, &context.seams);
        let (mailbox, messages) = mpsc::channel(QUEUE);
        let listen = (settings.listen_ip.unwrap_or(settings.ip), (settings.ports)());
        let server = Server::start(seams.clone(), listen.into(), Limits::default(), Arc::new(Port(mailbox))).await?;
        let (exits, exited) = mpsc::channel(QUEUE);
        let address = SocketAddrV4::new(settings.ip, server.local_addr().port());
        let links = Links::new(seams.clone(), address, exits);
        let (sender, notices) = mpsc::channel(QUEUE);
        let session = Session::default();
        let subscription = Subscription {
            finder: LeaderFinder::new(&context.masters, seams.clone()),
            credential: context.masters.credential().cloned(),
            links: links.clone(),
            session: Arc::clone(&session),
            notices: sender,
            is_failover: framework.id.is_some(),
            framework,
            master: None,
            relay,
            attempts: 0,
            link: 0,
            due: Instant::now(),
            is_probing: false,
        };
        let mut task = JoinSet::new();
        task.spawn(subscription.run(messages, exited));
        Ok(Driver {
            links,
            session,
            notices,
            _server: server,
            _task: task,
        })
    }

    /// A message has no response. It counts as accepted, and can be lost only together with the subscription.
    pub(super) fn call(&self, call: Call) -> CallOutcome {
        send(&self.links, &self.session, call)
    }
}

fn send(links: &Links, session: &Session, mut call: Call) -> CallOutcome {
    let Some((master, id)) = session.lock().unwrap_or_else(PoisonError::into_inner).clone() else {
        return calls::not_subscribed();
    };
    call.framework_id = Some(id);
    links.send(ACTOR, &master, CALL, call.encode_to_vec().into());
    CallOutcome::Accepted
}

struct Port(mpsc::Sender<Message>);

impl Service for Port {
    fn knows_actor(&self, id: &str) -> bool {
        id == ACTOR
    }

    fn deliver(&self, message: Message) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if self.0.send(message).await.is_err() {
                tracing::debug!("received a message for a stopped driver");
            }
        })
    }

    fn handle(&self, _request: HttpRequest) -> BoxFuture<'_, HttpResponse> {
        Box::pin(std::future::ready(HttpResponse::status(404)))
    }
}

struct Subscription {
    finder: LeaderFinder,
    credential: Option<Credential>,
    links: Links,
    session: Session,
    notices: mpsc::Sender<Notice>,
    framework: FrameworkInfo,
    /// Whether it has yet to take over from an earlier scheduler.
    is_failover: bool,
    master: Option<Upid>,
    relay: Option<String>,
    /// Subscriptions sent so far.
    attempts: u32,
    link: u64,
    /// Time of the next subscription or probe.
    due: Instant,
    is_probing: bool,
}

impl Subscription {
    async fn run(mut self, mut messages: mpsc::Receiver<Message>, mut exited: mpsc::Receiver<Exited>) {
        let (suspect, mut suspicions) = mpsc::channel(1);
        let (leaders, mut leader) = mpsc::channel(1);
        let mut changes = self.finder.leaderships();
        // In a task of its own, so that a search is not started over with every message.
        let mut detection = JoinSet::new();
        match self.relay.clone() {
            Some(relay) => detection.spawn(async move { drop(leaders.send(relay).await) }),
            None => {
                detection.spawn(async move { while leaders.send(changes.next(&mut suspicions).await).await.is_ok() {} })
            }
        };
        let mut name = String::new();
        loop {
            tokio::select! {
                biased;
                Some(message) = messages.recv() => self.receive(&message).await,
                Some(next) = leader.recv() => {
                    self.disconnect("another leader").await;
                    self.master = self.finder.pid_address(&next).map(|address| Upid::new("master", address));
                    self.due = Instant::now();
                    name = next;
                }
                Some(exit) = exited.recv() => if exit.generation == self.link {
                    self.disconnect("the link broke").await;
                    // A full queue already holds a suspicion.
                    drop(suspect.try_send(name.clone()));
                },
                () = sleep_until(self.due) => self.tick().await,
            }
        }
    }

    fn replace_session(&self, next: Option<(Upid, FrameworkId)>) -> bool {
        let mut session = self.session.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut *session, next).is_some()
    }

    async fn notify(&self, notice: Notice) {
        if self.notices.send(notice).await.is_err() {
            tracing::debug!("the driver was dropped");
        }
    }

    async fn disconnect(&mut self, reason: &str) {
        if self.relay.is_some() && self.master.is_some() {
            self.master = None;
            self.replace_session(None);
            let reason = reason.to_owned();
            return self.notify(Notice::Ended { reason }).await;
        }
        if self.replace_session(None) {
            self.due = Instant::now();
            let master = self.master.as_ref().map(Upid::to_string).unwrap_or_default();
            let reason = reason.to_owned();
            self.notify(Notice::Disconnected { master, reason }).await;
        }
    }

    async fn tick(&mut self) {
        if std::mem::take(&mut self.is_probing) {
            self.disconnect("the master is silent").await;
        }
        let probe = calls::reconcile(vec![("heartbeat".to_owned(), "heartbeat".to_owned())]);
        if send(&self.links, &self.session, probe).is_accepted() {
            self.is_probing = true;
            self.due = Instant::now() + SILENCE;
            return;
        }
        self.due = Instant::now() + SUBSCRIBE_RETRY;
        self.attempts += 1;
        if self.relay.is_some() && self.attempts > RELAY_ATTEMPTS {
            self.disconnect("the relay does not respond").await;
        }
        let Some(master) = &self.master else {
            return;
        };
        self.link = self.links.link(master.address);
        match self.credential {
            Some(_) => authenticatee::begin(&self.links, ACTOR, master),
            None => self.subscribe(master),
        }
    }

    fn subscribe(&self, master: &Upid) {
        let call = proto::v0::scheduler::Call {
            framework_id: self.framework.id.clone(),
            r#type: Some(call::Type::Subscribe.into()),
            subscribe: Some(proto::v0::scheduler::call::Subscribe {
                framework_info: self.framework.clone(),
                force: Some(self.is_failover),
                ..Default::default()
            }),
            ..Default::default()
        };
        self.links.send(ACTOR, master, CALL, call.encode_to_vec().into());
    }

    async fn receive(&mut self, message: &Message) {
        if let (Some(credential), Some(master)) = (&self.credential, &self.master)
            && let Some(exchange) = authenticatee::respond(&self.links, credential, master, message)
        {
            // After a failure, the master rejects the subscription and says why.
            if exchange != Exchange::Pending {
                self.subscribe(master);
            }
            return;
        }

        let Some(master) = self.master.clone().filter(|it| message.from.as_ref() == Some(it)) else {
            return;
        };
        let notice = match decode(message) {
            Ok(Some(notice)) => notice,
            Ok(None) => return,
            Err(error) => Notice::Ended {
                reason: format!("cannot decode {}: {error}", message.name),
            },
        };
        if let Notice::Subscribed { framework_id, .. } = &notice {
            // A repeated first subscription can register a second framework, which is left to time out.
            if self.framework.id.get_or_insert_with(|| framework_id.clone()) != framework_id {
                return;
            }
            self.is_failover = false;
            self.replace_session(Some((master, framework_id.clone())));
        }
        if self.session.lock().unwrap_or_else(PoisonError::into_inner).is_some() {
            self.is_probing = false;
            self.due = Instant::now() + SILENCE;
        }
        self.notify(notice).await;
    }
}

/// `None` for the messages that the frameworks have no use for.
fn decode(message: &Message) -> Result<Option<Notice>, prost::DecodeError> {
    let body = message.body.clone();
    let mut event = Event::default();
    match message.name.strip_prefix("mesos.internal.") {
        // The two have the same fields.
        Some(name @ ("FrameworkRegisteredMessage" | "FrameworkReregisteredMessage")) => {
            return Ok(Some(Notice::Subscribed {
                framework_id: FrameworkRegisteredMessage::decode(body)?.framework_id,
                master: message.peer.to_string(),
                master_info: None,
                again: name == "FrameworkReregisteredMessage",
            }));
        }
        Some("FrameworkErrorMessage") => {
            let reason = FrameworkErrorMessage::decode(body)?.message;
            return Ok(Some(Notice::Ended { reason }));
        }
        Some("ResourceOffersMessage") => {
            let offers = ResourceOffersMessage::decode(body)?.offers;
            event.offers = Some(event::Offers { offers });
        }
        Some("StatusUpdateMessage") => {
            let update = StatusUpdateMessage::decode(body)?.update;
            let mut status = update.status;
            status.uuid = update.uuid.filter(|uuid| !uuid.is_empty());
            event.update = Some(event::Update { status });
        }
        _ => return Ok(None),
    }
    Ok(Some(Notice::Event(Box::new(event))))
}
