//! v0 executors: translates between the libprocess messages of their drivers and the calls and events of the v1 API.
//!
//! Source: Mesos `src/exec/exec.cpp`, and `registerExecutor` and `reregisterExecutor` in `src/slave/slave.cpp`.

use std::collections::{HashMap, VecDeque};
use std::net::SocketAddrV4;
use std::time::Duration;

use libprocess::{EMPTY_UPID, Links, Message, Upid};
use proto::internal::{
    ExecutorRegisteredMessage, ExecutorReregisteredMessage, ExecutorToFrameworkMessage, FrameworkToExecutorMessage,
    KillTaskMessage, ReconnectExecutorMessage, RegisterExecutorMessage, ReregisterExecutorMessage, RunTaskMessage,
    ShutdownExecutorMessage, StatusUpdate, StatusUpdateAcknowledgementMessage, StatusUpdateMessage,
};
use proto::v1::TaskStatus;
use proto::v1::executor::{Call, Event, call, event};
use proto::v1::task_status::Source;
use seams::Seams;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::Actor;
use crate::book::{Proof, Refusal, is_terminal};
use crate::decoding::{check_status, executor_message as decode};
use crate::messages::{self, driver, from_master};
use crate::processes::Change;

/// A driver does not wait for acknowledgements, so its last update may still be in flight when its process has exited.
const EXIT_DELAY: Duration = Duration::from_millis(250);

/// The connected drivers.
#[derive(Debug)]
pub(super) struct Drivers {
    /// Unlike the links to masters, these fall back to plain text on this host.
    links: Links,
    by_container: HashMap<String, Driver>,
    /// Changes of their processes, oldest first, with the time at which each is due.
    deferred: VecDeque<(Instant, Change)>,
}

#[derive(Debug)]
struct Driver {
    pid: Upid,
    has_reregistered: bool,
    /// The first event. v0 messages repeat its ids, which later events leave out.
    subscribed: event::Subscribed,
}

impl Drivers {
    pub(super) fn new(seams: &Seams, own_address: SocketAddrV4) -> Drivers {
        let network = seams.network.with_local_plain_text();
        let seams = seams
            .clone()
            .with_network(network.unwrap_or_else(|| seams.network.clone()));
        Drivers {
            // The end of an executor is noticed by its process, not by its link.
            links: Links::new(seams, own_address, mpsc::channel(1).0),
            by_container: HashMap::new(),
            deferred: VecDeque::new(),
        }
    }

    /// Sends an event to the driver of a container. Returns whether it has one.
    pub(super) fn send(&mut self, container: &str, event: &Event) -> bool {
        let driver = self.by_container.get_mut(container);
        driver.map(|driver| driver.send(&self.links, event.clone())).is_some()
    }

    /// Holds back a change of a driver's process for [`EXIT_DELAY`]. Returns whether it did.
    pub(super) fn defer(&mut self, change: &Change) -> bool {
        let has_driver = self.by_container.contains_key(&change.process);
        if has_driver {
            self.deferred.push_back((Instant::now() + EXIT_DELAY, change.clone()));
        }
        has_driver
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        self.deferred.front().map(|(at, _)| *at)
    }

    pub(super) fn take_due(&mut self, now: Instant) -> Option<Change> {
        self.deferred
            .pop_front_if(|(at, _)| *at <= now)
            .map(|(_, change)| change)
    }
}

impl Driver {
    fn send(&mut self, links: &Links, event: Event) {
        let kind = event.r#type();
        if let Some(subscribed) = event.subscribed {
            self.subscribed = subscribed;
        }
        let (to, known) = (&self.pid, &self.subscribed);
        let slave_id = known.agent_info.id.clone().unwrap_or_default();
        let framework_id = known.framework_info.id.clone().unwrap_or_default();
        if kind == event::Type::Subscribed && self.has_reregistered {
            let slave_info = known.agent_info.clone();
            let message = ExecutorReregisteredMessage { slave_id, slave_info };
            send(links, to, driver::REREGISTERED, &message);
        } else if kind == event::Type::Subscribed {
            let message = ExecutorRegisteredMessage {
                executor_info: known.executor_info.clone(),
                framework_id,
                framework_info: known.framework_info.clone(),
                slave_id,
                slave_info: known.agent_info.clone(),
            };
            send(links, to, driver::REGISTERED, &message);
        } else if let Some(launch) = event.launch {
            let message = RunTaskMessage {
                framework: known.framework_info.clone(),
                task: launch.task,
                // Old drivers require the field, and none reads it.
                pid: Some(EMPTY_UPID.into()),
                ..Default::default()
            };
            send(links, to, from_master::RUN_TASK, &message);
        } else if let Some(event::Kill { task_id, kill_policy }) = event.kill {
            let message = KillTaskMessage {
                framework_id,
                task_id,
                kill_policy,
                launched_at: None,
            };
            send(links, to, from_master::KILL_TASK, &message);
        } else if let Some(event::Acknowledged { task_id, uuid }) = event.acknowledged {
            let message = StatusUpdateAcknowledgementMessage {
                slave_id,
                framework_id,
                task_id,
                uuid,
            };
            send(links, to, from_master::ACKNOWLEDGE, &message);
        } else if let Some(event::Message { data }) = event.message {
            let executor_id = known.executor_info.executor_id.clone();
            let message = FrameworkToExecutorMessage {
                slave_id,
                framework_id,
                executor_id,
                data,
            };
            send(links, to, from_master::FRAMEWORK_TO_EXECUTOR, &message);
        } else if kind == event::Type::Shutdown {
            shut_down(links, to);
        }
    }
}

impl Actor {
    /// Handles a message from the driver of one of this agent's executors. Returns `None` for any other message.
    pub(super) fn driver_message(&mut self, message: &Message, proof: Proof) -> Option<()> {
        let (from, proof) = (message.from.as_ref()?, Proof { token: None, ..proof });
        match message.name.as_str() {
            driver::REGISTER => self.register_driver(from, proof, &decode(message)?),
            driver::REREGISTER => self.reregister_driver(from, proof, decode(message)?),
            messages::STATUS_UPDATE => {
                self.driver_call(from, proof, update_call(decode::<StatusUpdateMessage>(message)?.update))
            }
            messages::EXECUTOR_TO_FRAMEWORK => {
                let sent: ExecutorToFrameworkMessage = decode(message)?;
                let call = Call {
                    framework_id: sent.framework_id,
                    executor_id: sent.executor_id,
                    r#type: Some(call::Type::Message as i32),
                    message: Some(call::Message { data: sent.data }),
                    ..Default::default()
                };
                self.driver_call(from, proof, call)
            }
            _ => None,
        }
    }

    fn register_driver(&mut self, from: &Upid, proof: Proof, message: &RegisterExecutorMessage) -> Option<()> {
        let (framework, executor) = (&message.framework_id.value, &message.executor_id.value);
        let container = self.book.awaited_container(framework, executor, None)?;
        self.book.is_user_of(framework, executor, proof).then_some(())?;
        if self.book.authenticate_executor(framework, executor, proof).is_err() {
            tracing::warn!(
                framework_id = framework, executor_id = executor, %from,
                "rejected a v0 executor: it cannot authenticate, --authenticate_http_executors is set, and it is not exempt"
            );
            shut_down(&self.drivers.links, from);
            return Some(());
        }
        self.open_driver(container, from, false);
        self.book
            .subscribe_executor(framework, executor, call::Subscribe::default(), Some(from.clone()));
        Some(())
    }

    fn reregister_driver(&mut self, from: &Upid, proof: Proof, mut message: ReregisterExecutorMessage) -> Option<()> {
        let (framework, executor) = (&message.framework_id.value, &message.executor_id.value);
        let container = self.book.awaited_container(framework, executor, Some(from))?;
        self.book.may_be_driver(framework, executor, proof).then_some(())?;
        // mesos-go lists them in random order, with timestamps in whole seconds.
        message.updates.sort_by(|one, other| {
            let by_state = is_terminal(one.status.state).cmp(&is_terminal(other.status.state));
            by_state.then(one.timestamp.total_cmp(&other.timestamp))
        });
        let calls = message.updates.into_iter().map(update_call).filter(is_within_limit);
        let subscribe = call::Subscribe {
            unacknowledged_tasks: message.tasks,
            unacknowledged_updates: calls.filter_map(|call| call.update).collect(),
        };
        self.open_driver(container, from, true);
        self.book
            .subscribe_executor(framework, executor, subscribe, Some(from.clone()));
        Some(())
    }

    fn driver_call(&mut self, from: &Upid, proof: Proof, call: Call) -> Option<()> {
        let (framework, executor) = (&call.framework_id.value, &call.executor_id.value);
        self.book
            .executor_driver(framework, executor)
            .filter(|pid| *pid == from && self.book.may_be_driver(framework, executor, proof))?;
        if is_within_limit(&call)
            && let Err(Refusal(_, text)) = self.book.executor_call(call)
        {
            tracing::warn!(%from, "dropped a message of a v0 executor: {text}");
        }
        Some(())
    }

    fn open_driver(&mut self, container: String, pid: &Upid, has_reregistered: bool) {
        let driver = Driver {
            pid: pid.clone(),
            has_reregistered,
            subscribed: event::Subscribed::default(),
        };
        self.drivers.by_container.insert(container, driver);
    }

    pub(super) fn close_driver(&mut self, container: &str) {
        if let Some(Driver { pid, .. }) = self.drivers.by_container.remove(container) {
            self.drivers.links.unlink(pid.address);
        }
    }

    /// Unlike a v1 executor, a driver waits until the restarted agent contacts it.
    pub(super) fn reconnect_drivers(&self) {
        let Some(id) = self.book.agent_id() else { return };
        let message = ReconnectExecutorMessage { slave_id: id.into() };
        for pid in self.book.running_drivers() {
            send(&self.drivers.links, pid, driver::RECONNECT, &message);
        }
    }
}

fn send(links: &Links, to: &Upid, name: &str, message: &impl prost::Message) {
    // Only a link keeps messages in order, and the driver may have closed the previous one.
    links.link(to.address);
    links.send(crate::ACTOR_ID, to, name, message.encode_to_vec().into());
}

fn shut_down(links: &Links, to: &Upid) {
    let body = prost::Message::encode_to_vec(&ShutdownExecutorMessage::default());
    links.send(crate::ACTOR_ID, to, from_master::SHUTDOWN_EXECUTOR, body.into());
}

fn update_call(update: StatusUpdate) -> Call {
    let status = TaskStatus {
        uuid: update.uuid,
        source: Some(Source::Executor as i32),
        ..update.status
    };
    Call {
        framework_id: update.framework_id,
        executor_id: update.executor_id.unwrap_or_default(),
        r#type: Some(call::Type::Update as i32),
        update: Some(call::Update { status }),
        ..Default::default()
    }
}

fn is_within_limit(call: &Call) -> bool {
    let checked = check_status(call);
    if let Err(error) = &checked {
        tracing::warn!(executor_id = call.executor_id.value, %error, "dropped a status update of a v0 executor");
    }
    checked.is_ok()
}
