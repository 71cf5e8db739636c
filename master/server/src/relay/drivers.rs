//! v0 drivers at the relay.
//!
//! A driver learns of a disconnection only from its leader detection. So the relay's node and pid, `relay(N)`, belong to
//! a *generation*, which ends when the relay stops or gives up. A driver that was given this member's address calls it
//! `master`, and is sent an error instead.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use credentials::sessions::Standing;
use libprocess::{Exited, Links, Message, PeerClosed, Upid};
use master_core::validate;
use proto::ext::scheduler_call::FromDriver;
use proto::limits::Rejection;
use proto::v1::scheduler::{Call, call};
use seams::Peek;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};
use uuid::Uuid;

use super::Relay;
use super::detection::DetectionPort;
use super::driver_authentication::{self, Authentications};
use super::frames::Open;
use super::machine::Ending;
use super::session::{Request, Scheduler, Session};
use crate::actor::Context;
use crate::actor::reply::Reply;
use crate::health::rejected_subscriptions::Applicant;
use crate::leadership::frameworks::drivers::decoding::{DriverMessage, OPERATION_ID};
use crate::leadership::frameworks::drivers::{Driver, decoding, send_error};
use crate::leadership::frameworks::subscriber::Subscriber;
use crate::leadership::is_agent;
use crate::leadership::peers::authentication::driver_principal;
use crate::leadership::peers::revocation::SECRET_REMOVED;

const PLAIN: &str = "master";
const DISCONNECTED: &str = "Framework disconnected";
const TICK: Duration = Duration::from_secs(1);
const EXITED_QUEUED: usize = 1_024;

fn is_generation(actor: &str) -> bool {
    let number = actor.strip_prefix("relay(").and_then(|rest| rest.strip_suffix(')'));
    number.is_some_and(|number| number.parse::<u64>().is_ok())
}

/// Whether an actor id is one of the relay's own.
pub(crate) fn is_actor(actor: &str) -> bool {
    is_generation(actor) || driver_authentication::session_of(actor).is_some()
}

/// `/relay(7)/api/v1` is `/master/api/v1`: the C++ library for the v1 API builds its URL from the pid that it detects.
pub(crate) fn without_actor(path: &str) -> Option<String> {
    let (actor, rest) = path.strip_prefix('/')?.split_once('/')?;
    is_generation(&libprocess::percent::decoded(actor).ok()?).then(|| format!("/{PLAIN}/{rest}"))
}

/// Agents, and drivers that have detected a leadership, are not the relay's.
pub(super) fn is_for_relay(message: &Message) -> bool {
    let is_of_driver = || {
        decoding::decoder(&message.name).is_some()
            || driver_authentication::client_of(message).is_some_and(|client| !is_agent(&client))
    };
    is_actor(&message.to) || (message.to == PLAIN && is_of_driver())
}

/// A driver with a session.
struct Connected {
    id: Uuid,
    requests: mpsc::Sender<Request>,
    has_left: PeerClosed,
    /// What it calls the relay.
    actor: String,
    /// Where its subscription came from.
    source: IpAddr,
    principal: Option<String>,
    link: u64,
}

struct Drivers {
    context: Arc<Context>,
    relay: Arc<Relay>,
    links: Links,
    port: Option<DetectionPort>,
    generation: u64,
    authentications: Authentications,
    connected: BTreeMap<Upid, Connected>,
    sessions: JoinSet<(Upid, Uuid, Ending)>,
}

/// Runs until the relay has stopped and the drivers that noticed it have exited.
pub(super) async fn serve(
    context: Arc<Context>,
    relay: Arc<Relay>,
    mut messages: mpsc::Receiver<Message>,
    port: Option<DetectionPort>,
) {
    let (exits, mut exited) = mpsc::channel(EXITED_QUEUED);
    let (mut is_stopping, mut confirmed_at) = (relay.is_stopping.subscribe(), relay.confirmed_at.subscribe());
    let network = context.seams.network.with_local_plain_text();
    let seams = (context.seams.clone()).with_network(network.unwrap_or_else(|| context.seams.network.clone()));
    let mut drivers = Drivers {
        links: Links::new(seams, context.pid.address, exits),
        // Random, so that it differs between members and runs. The zxid made from it must fit into 63 bits.
        generation: context.seams.random_u64() >> 8,
        context,
        relay,
        port,
        authentications: Authentications::default(),
        connected: BTreeMap::new(),
        sessions: JoinSet::new(),
    };
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let message = tokio::select! {
            biased;
            _ = is_stopping.wait_for(|is_stopping| *is_stopping) => break,
            Some(Ok((pid, id, ending))) = drivers.sessions.join_next() => {
                // A session may be woken first. Its driver must still be among those that the stop waits for.
                if *drivers.relay.is_stopping.peek() {
                    break;
                }
                drivers.ended(&pid, id, &ending);
                continue;
            }
            Ok(()) = confirmed_at.changed() => None,
            _ = ticks.tick() => None,
            Some(message) = messages.recv() => Some(message),
            Some(exit) = exited.recv() => {
                drivers.exited(&exit);
                continue;
            }
        };
        match message {
            Some(message) => drivers.receive(&message).await,
            None => {
                drivers.authentications.expire(Instant::now());
                drivers.end_revoked();
                drivers.publish();
            }
        }
    }
    drop(messages);
    let mut running = drivers.stop();
    while !running.is_empty()
        && let Some(exit) = exited.recv().await
    {
        running.remove(&exit.address);
    }
}

impl Drivers {
    fn actor(&self) -> String {
        format!("relay({})", self.generation % 1_000_000_000)
    }

    /// Without a quorum the node is withdrawn, but only after its drivers were told of the next generation.
    fn publish(&mut self) {
        let confirmed_at = *self.relay.confirmed_at.peek();
        let has_quorum = confirmed_at.is_some_and(|at| at.elapsed() < self.relay.settings.timeout + TICK);
        let info = self.relay.master_info(&self.context, &self.actor());
        let Some(port) = &mut self.port else { return };
        if has_quorum {
            port.publish(self.generation, &info, self.context.seams.clock.now_micros());
        } else if port.withdraw() {
            // Otherwise a driver could subscribe before it has noticed the end of its ZooKeeper session, and be disconnected
            // again when it does.
            self.next_generation();
        }
    }

    /// Disconnects every driver that has detected the relay.
    fn next_generation(&mut self) {
        self.generation += 1;
        self.connected.retain(|_, driver| driver.actor == PLAIN);
        self.publish();
    }

    /// Disconnects all drivers, and returns their addresses. Either way of telling them needs this process for a moment.
    fn stop(&mut self) -> BTreeSet<SocketAddrV4> {
        let mut running = BTreeSet::new();
        for (pid, driver) in std::mem::take(&mut self.connected) {
            if driver.actor == PLAIN {
                send_error(&self.links, PLAIN, &pid, DISCONNECTED);
            }
            if !driver.has_left.is_closed() {
                running.insert(pid.address);
            }
        }
        self.next_generation();
        running
    }

    fn ended(&mut self, pid: &Upid, id: Uuid, ending: &Ending) {
        let Some(actor) = self
            .connected
            .get(pid)
            .filter(|it| it.id == id)
            .map(|it| it.actor.clone())
        else {
            return;
        };
        let has_left = self.connected.remove(pid).is_some_and(|it| it.has_left.is_closed());
        match ending {
            Ending::Lost(_) if has_left => {}
            Ending::Lost(_) if actor == PLAIN => send_error(&self.links, PLAIN, pid, DISCONNECTED),
            Ending::Lost(_) => self.next_generation(),
            Ending::Finished | Ending::Left | Ending::Unsubscribed => {}
        }
    }

    fn end_revoked(&self) {
        for (pid, driver) in &self.connected {
            if !driver.has_left.is_closed() && driver.has_left.is_revoked() {
                send_error(&self.links, &driver.actor, pid, SECRET_REMOVED);
                driver.has_left.mark_closed();
            }
        }
    }

    fn exited(&mut self, exit: &Exited) {
        self.authentications.forget(exit.address);
        for (pid, driver) in self.connected.iter().filter(|(_, it)| it.link == exit.generation) {
            tracing::info!(%pid, "a relayed driver disconnected");
            // In case it lives, and only the connection broke: nothing else would tell it.
            send_error(&self.links, &driver.actor, pid, DISCONNECTED);
            driver.has_left.mark_closed();
        }
    }

    async fn receive(&mut self, message: &Message) {
        let is_outdated = is_generation(&message.to) && message.to != self.actor();
        let Some(from) = message.from.as_ref().filter(|_| !is_outdated) else {
            return self.context.metrics.dropped_message();
        };
        if self.authentications.receive(&self.context, &self.links, from, message) {
            return;
        }
        let connected = self.connected.get(from);
        let own_addresses = connected.map(|driver| [driver.source, (*from.address.ip()).into()]);
        if self.context.authenticates_drivers() && own_addresses.is_some_and(|own| !own.contains(&message.peer.ip())) {
            return self.reject(from, message);
        }
        let request = match decoding::decoder(&message.name).map(|decode| decode(message)) {
            Some(Ok(decoded)) => self.interpret(from, message, decoded),
            // It would retry its subscription for ever.
            Some(Err(error @ Rejection::Exceeded { .. })) if connected.is_none() => Err(error.to_string()),
            other => {
                tracing::info!(name = message.name, %from, error = ?other.and_then(Result::err), "dropping a message");
                return self.context.metrics.dropped_message();
            }
        };
        let request = match request {
            Ok(Some(request)) => request,
            Ok(None) => return,
            Err(error) => {
                self.context
                    .rejected_subscriptions
                    .record(Applicant::new(*from.address.ip(), None), &error);
                return send_error(&self.links, &message.to, from, &error);
            }
        };
        let connected = self.connected.get(from).filter(|it| !it.has_left.is_closed());
        match connected {
            // A session that has just ended deals with its driver.
            Some(driver) => drop(driver.requests.send(request).await),
            // The relay has restarted, or the framework is gone.
            None => send_error(&self.links, &message.to, from, DISCONNECTED),
        }
    }

    fn reject(&self, from: &Upid, message: &Message) {
        self.context.metrics.dropped_message();
        self.context.config.audit_log.record(|| authorization::audit::Entry {
            peer: message.peer.to_string(),
            call: "MESSAGE".to_owned(),
            object: serde_json::json!({"name": message.name, "from": from.to_string()}),
            ..authorization::audit::Entry::default()
        });
    }

    /// What a message asks of the driver's session. Errors: what ends the driver.
    fn interpret(&mut self, from: &Upid, message: &Message, decoded: DriverMessage) -> Result<Option<Request>, String> {
        let relayed = |call: Call| Some(Request::Call(Box::new(call), from.address.into(), Reply::to_nobody()));
        let FromDriver { mut call, force } = match decoded {
            DriverMessage::Call(call) => *call,
            DriverMessage::Register(subscribe, force) => return self.subscribe(from, message, *subscribe, force),
            DriverMessage::Unregister(id) => {
                return Ok(relayed(decoding::call(id.to_proto(), call::Type::Teardown)));
            }
            DriverMessage::Deactivate(id) => return Ok(Some(Request::Deactivate(id))),
            DriverMessage::Invalid(error) => return Err(error.to_owned()),
        };
        let problem = validate::call(&call, None).err();
        if problem.is_some() || !decoding::is_for_drivers(call.r#type()) {
            tracing::info!(%from, problem, "dropping a scheduler driver call");
            self.context.rejected_subscriptions.record(
                Applicant::of_call(*from.address.ip(), &call),
                &problem.unwrap_or_default(),
            );
            self.context.metrics.dropped_message();
            return Ok(None);
        }
        if call.r#type() == call::Type::Subscribe {
            return self.subscribe(from, message, call.subscribe.unwrap_or_default(), force);
        }
        if decoding::remove_feedback_requests(&mut call) {
            send_error(&self.links, &message.to, from, OPERATION_ID);
        }
        Ok(relayed(call))
    }

    fn subscribe(
        &mut self,
        from: &Upid,
        message: &Message,
        subscribe: call::Subscribe,
        force: bool,
    ) -> Result<Option<Request>, String> {
        crate::security::drivers::expect(&self.context, &self.links, from);
        let standing = self.authentications.standing(&self.context, from, message);
        if standing == Standing::Pending {
            // The driver repeats it.
            return Ok(None);
        }
        let local = self.relay.settings.local.as_ref();
        let loan = (local.filter(|_| standing == Standing::Unproved))
            .and_then(|it| it.lend_to_driver(&self.context, from, message));
        let standing = (loan.as_ref()).map_or(standing, |it| Standing::Proved(it.proved.principal.clone()));
        let is_issued = (loan.as_ref()).map_or_else(
            || self.authentications.is_issued(&self.context, from, message),
            |it| it.proved.is_issued,
        );
        let watch = |has_left: &PeerClosed| match loan {
            Some(loan) => has_left.valid_while(loan.is_valid),
            None => self.authentications.watch(&self.context, from, message, has_left),
        };
        let claimed = subscribe.framework_info.principal.as_deref();
        let principal = driver_principal(&self.context, from, standing, claimed)?.map(|it| it.to_string());
        self.context
            .rejected_subscriptions
            .forget(&Applicant::new(*from.address.ip(), Some(&subscribe.framework_info)));
        let is_same = |it: &Connected| it.actor == message.to && it.principal == principal && !it.has_left.is_closed();
        if let Some(driver) = self.connected.get(from).filter(|it| is_same(it)) {
            watch(&driver.has_left);
            return Ok(Some(Request::Subscribe(Box::new(subscribe), force)));
        }
        let (id, has_left) = (Uuid::from_bytes(self.context.seams.random_uuid()), PeerClosed::new());
        watch(&has_left);
        let link = self.links.link(from.address);
        let scheduler = Scheduler {
            open: Open {
                subscribe,
                principal: principal.clone(),
                is_listed: !is_issued,
                peer: from.address.to_string(),
                driver: Some(from.to_string()),
                force,
                ..Open::default()
            },
            subscriber: Subscriber::Driver(Driver {
                id,
                framework_id: "".into(),
                pid: from.clone(),
                master: message.to.clone(),
                link,
                // As at a new leader, which knows no earlier subscription.
                is_back: false,
                links: self.links.clone(),
            }),
            response: None,
            has_left: has_left.clone(),
        };
        let (session, requests) = Session::new(&self.context, &self.relay, scheduler);
        let pid = from.clone();
        self.sessions.spawn(async move { (pid, id, session.run().await) });
        let connected = Connected {
            id,
            requests,
            has_left,
            actor: message.to.clone(),
            source: message.peer.ip(),
            principal,
            link,
        };
        self.connected.insert(from.clone(), connected);
        Ok(None)
    }
}
