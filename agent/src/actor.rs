//! The one loop that owns the book: takes what comes in, makes it durable, then carries out what follows.
//!
//! Must never send or answer anything, nor have a process started, before the changes it rests on are on disk ([`Actor::settle`]).

mod authentication;
mod claim;
mod condition;
mod disk;
mod drivers;
mod effects;
mod failover;
mod master_messages;
mod processes;
mod senders;

use std::collections::{BTreeMap, HashMap};
use std::future::Future;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use authorization::Rights;
use bytes::Bytes;
use client::Encoding;
use libprocess::{Exited, Links, Message, Token};
use metrics::Sample;
use proto::v1::ContainerId;
use proto::v1::executor::{Call, call};
use seams::Seams;
use seams::{Recurring, RecurringBy};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

use crate::AgentError;
use crate::authentication::Authentication;
use crate::book::{Book, Effect, ListedContainer, Ownership, Proof, Refusal, TaskContainer, view};
use crate::config::AgentConfig;
use crate::detector::{Detection, Leader};
use crate::host::Host;
use crate::identity::Identity;
use crate::processes::Change;
use crate::registration::Registration;
use crate::store::layout::Layout;

/// Time without a ping after which the agent looks for the leader anew, unless the master says otherwise.
const PING_TIMEOUT: Duration = Duration::from_secs(75);

/// How often processes are looked at whose supervisor may have died without a word.
const SWEEP_INTERVAL: Duration = Duration::from_secs(2);

/// How often subscribed executors get a heartbeat.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);

/// Inputs taken before they are made durable together.
const BATCH_MAX: usize = 256;

/// Longest time an agent that was told to end waits for its processes, beyond the grace period of its executors.
const SHUTDOWN_LIMIT: Duration = Duration::from_secs(30);
/// Most of that grace period that counts: frameworks choose it.
const SHUTDOWN_GRACE_MAX: Duration = Duration::from_secs(90);

/// Longest delay of the registration for processes that the start has killed, and how often they are checked.
const CLEANUP_LIMIT: Duration = Duration::from_secs(10);
const CLEANUP_POLL: Duration = Duration::from_millis(20);

/// How often what is over is looked through for removal.
const GARBAGE_INTERVAL: Duration = Duration::from_secs(60);

/// A stream that was opened for an executor.
#[derive(Debug)]
pub(crate) struct OpenStream {
    /// The run it belongs to.
    pub(crate) container: String,
    /// Tells it from former streams of that run.
    pub(crate) number: u64,
    /// Framed events, one per chunk.
    pub(crate) records: mpsc::Receiver<Bytes>,
}

/// What others ask of the agent.
#[derive(Debug)]
pub(crate) enum Input {
    /// A libprocess message.
    Message(Message, Proof),
    /// The operator wants the agent to leave the cluster.
    Leave,
    /// See [`crate::members`].
    SaveMembers(String, oneshot::Sender<std::io::Result<()>>),
    /// A custom executor wants its stream.
    Subscribe {
        framework: String,
        executor: String,
        subscribe: call::Subscribe,
        encoding: Encoding,
        proof: Proof,
        reply: oneshot::Sender<Result<OpenStream, Refusal>>,
    },
    /// The stream of this run and number has no reader any more.
    StreamClosed { container: String, number: u64 },
    /// Any other call of a custom executor.
    ExecutorCall {
        call: Box<Call>,
        proof: Proof,
        reply: oneshot::Sender<Result<(), Refusal>>,
    },
    /// Where a task's container is, as long as it runs.
    FindContainer {
        id: ContainerId,
        reply: oneshot::Sender<Option<TaskContainer>>,
    },
    /// Where the newest sandbox of an executor is.
    FindSandbox {
        framework: String,
        executor: String,
        reply: oneshot::Sender<Option<PathBuf>>,
    },
    /// Whose the containers and sandboxes are.
    Ownerships { reply: oneshot::Sender<Vec<Ownership>> },
    /// Which containers run.
    ListContainers {
        show_nested: bool,
        reply: oneshot::Sender<Vec<ListedContainer>>,
    },
    /// The metrics of the agent and its machine.
    Metrics { reply: oneshot::Sender<Vec<Sample>> },
    /// A question about the agent's state.
    View {
        question: view::Question,
        rights: Rights,
        reply: oneshot::Sender<view::View>,
    },
}

/// An answer that waits for the disk.
#[derive(Debug)]
enum Answer {
    Call(oneshot::Sender<Result<(), Refusal>>, Result<(), Refusal>),
}

/// Where the loop's inputs come from.
#[derive(Debug)]
pub(crate) struct Inbox {
    pub(crate) inputs: mpsc::Receiver<Input>,
    pub(crate) leaders: mpsc::Receiver<Leader>,
    pub(crate) exited: mpsc::Receiver<Exited>,
    pub(crate) changes: mpsc::Receiver<Change>,
}

/// The stream of a subscribed executor.
#[derive(Debug)]
struct ExecutorStream {
    number: u64,
    encoding: Encoding,
    records: mpsc::Sender<Bytes>,
}

/// The loop's state besides the book.
#[derive(Debug)]
pub(crate) struct Actor {
    config: Arc<AgentConfig>,
    seams: Seams,
    pub(crate) book: Book,
    links: Links,
    masters: client::MasterList,
    detection: Detection,
    host: Box<dyn Host>,
    leader: Option<Leader>,
    /// Which link to the leader is the present one.
    link_generation: u64,
    is_registered: bool,
    /// `None`: this agent has no credential.
    authentication: Option<Authentication>,
    /// Hosts whose messages were rejected.
    rejections: RecurringBy<IpAddr>,
    failover: failover::Failover,
    registration: Option<Registration>,
    claimant: claim::Claimant,
    /// That the master does not answer registrations.
    unanswered: Recurring,
    ping_timeout: Duration,
    ping_deadline: Option<Instant>,
    streams: HashMap<String, ExecutorStream>,
    stream_number: u64,
    drivers: drivers::Drivers,
    started: HashMap<String, Instant>,
    answers: Vec<Answer>,
    next_sweep: Instant,
    next_heartbeat: Instant,
    next_garbage: Instant,
    disk: disk::DiskWatch,
    /// Of containerd or of file descriptors, as last reported to the leader.
    outage: Option<String>,
    /// Names the persistent volumes that are missing.
    missing_volumes: Option<String>,
    /// Their disks may hang, so they are looked at only after a start and after a failure.
    doubts_volumes: bool,
    progress: seams::stalls::Guard,
    /// Processes whose status could not be read for lack of file descriptors, and whether their supervisor has ended.
    unread: BTreeMap<String, bool>,
    /// Effects that wait for a commit.
    unsettled: Vec<Effect>,
    /// The master told the agent to end; until then its processes may end.
    ends_by: Option<Instant>,
    /// The agent has unregistered, and does not exit before this.
    lingers_until: Option<Instant>,
    /// Until when registration waits for the processes that the start has killed.
    cleanup_deadline: Instant,
}

impl Actor {
    /// A loop that has not seen a master yet.
    pub(crate) fn new(
        config: Arc<AgentConfig>,
        seams: Seams,
        book: Book,
        links: Links,
        (masters, detection): (client::MasterList, Detection),
        (host, identity): (Box<dyn Host>, Identity),
        authentication: Option<Authentication>,
    ) -> Self {
        let now = Instant::now();
        host.clear_cache();
        Actor {
            drivers: drivers::Drivers::new(&seams, links.self_address()),
            disk: disk::DiskWatch::new(now),
            outage: None,
            missing_volumes: None,
            doubts_volumes: true,
            progress: seams::stalls::event_loop("the agent's event loop"),
            unread: BTreeMap::new(),
            unsettled: Vec::new(),
            host,
            config,
            seams,
            book,
            links,
            masters,
            detection,
            leader: None,
            link_generation: 0,
            is_registered: false,
            authentication,
            rejections: RecurringBy::default(),
            failover: failover::Failover::default(),
            registration: None,
            claimant: claim::Claimant::new(identity),
            unanswered: Recurring::default(),
            ping_timeout: PING_TIMEOUT,
            ping_deadline: None,
            streams: HashMap::new(),
            stream_number: 0,
            started: HashMap::new(),
            answers: Vec::new(),
            next_sweep: now + SWEEP_INTERVAL,
            next_heartbeat: now + HEARTBEAT_INTERVAL,
            next_garbage: now + GARBAGE_INTERVAL,
            ends_by: None,
            lingers_until: None,
            cleanup_deadline: now + CLEANUP_LIMIT,
        }
    }

    pub(crate) fn host(&self) -> &dyn Host {
        self.host.as_ref()
    }

    /// Runs until `shutdown` resolves (processes stay), or the master tells the agent to end (they are killed).
    ///
    /// Errors: the disk failed, or the master says something this agent cannot go on with.
    pub(crate) async fn run(mut self, mut inbox: Inbox, shutdown: impl Future<Output = ()>) -> Result<(), AgentError> {
        let mut shutdown = std::pin::pin!(shutdown);
        loop {
            tokio::select! {
                biased;
                settled = self.settle_when_possible() => settled?,
                () = &mut shutdown => return self.settle(),
            }
            if let Some(by) = self.ends_by
                && self.lingers_until.is_none_or(|until| until <= Instant::now())
                && (self.book.live_processes().is_empty() || by <= Instant::now())
            {
                if self.config.cleans_up {
                    self.book.forget_registration();
                }
                return self.settle();
            }
            let next_wake = self.next_wake();
            tokio::select! {
                biased;
                () = &mut shutdown => return self.settle(),
                Some(leader) = inbox.leaders.recv() => self.lead_by(leader),
                Some(exited) = inbox.exited.recv() => self.link_ended(exited),
                Some(change) = inbox.changes.recv() => self.process_changed(&change),
                Some(input) = inbox.inputs.recv() => self.take(input)?,
                Some(Ok(usage)) = self.disk.measurements.join_next() => self.disk_measured(usage),
                () = sleep_until(next_wake) => self.wake(),
            }
            for _ in 0..BATCH_MAX {
                if let Ok(change) = inbox.changes.try_recv() {
                    self.process_changed(&change);
                } else if let Ok(input) = inbox.inputs.try_recv() {
                    self.take(input)?;
                } else {
                    break;
                }
            }
        }
    }

    fn take(&mut self, input: Input) -> Result<(), AgentError> {
        match input {
            Input::Message(message, proof) => return self.message(message, proof),
            Input::Leave => self.leave(),
            Input::SaveMembers(text, reply) => {
                let path = Layout::new(self.config.work_dir.clone()).members();
                if reply.send(self.host.files().write(&path, text.as_bytes())).is_err() {
                    tracing::debug!("leader detection has stopped");
                }
            }
            Input::Subscribe {
                framework,
                executor,
                subscribe,
                encoding,
                proof,
                reply,
            } => {
                let is_authentic = self.book.authenticate_executor(&framework, &executor, proof);
                let container = is_authentic.and_then(|()| self.book.executor_container(&framework, &executor));
                let opened = container.map(|container| self.open_stream(container, encoding));
                let is_open = opened.is_ok();
                if reply.send(opened).is_err() {
                    tracing::debug!(
                        framework_id = framework,
                        "an executor disconnected before its stream opened"
                    );
                } else if is_open {
                    self.book.subscribe_executor(&framework, &executor, subscribe, None);
                }
            }
            Input::StreamClosed { container, number } => {
                if self
                    .streams
                    .get(&container)
                    .is_some_and(|stream| stream.number == number)
                {
                    self.streams.remove(&container);
                    self.book.executor_disconnected(&container);
                }
            }
            Input::ExecutorCall { call, proof, reply } => {
                let is_authentic =
                    self.book
                        .authenticate_executor(&call.framework_id.value, &call.executor_id.value, proof);
                let result = is_authentic.and_then(|()| self.book.executor_call(*call));
                self.answers.push(Answer::Call(reply, result));
            }
            Input::FindContainer { id, reply } => {
                if reply.send(self.book.find_container(&id)).is_err() {
                    tracing::debug!("the container lookup was cancelled");
                }
            }
            Input::FindSandbox {
                framework,
                executor,
                reply,
            } => {
                if reply.send(self.book.find_sandbox(&framework, &executor)).is_err() {
                    tracing::debug!("the sandbox lookup was cancelled");
                }
            }
            Input::ListContainers { show_nested, reply } => {
                if reply.send(self.book.list_containers(show_nested)).is_err() {
                    tracing::debug!("the container list request was cancelled");
                }
            }
            Input::Metrics { reply } => {
                let mut samples = self.book.metrics(self.host.cache_bytes());
                samples.extend(self.disk_samples());
                samples.extend(self.host.samples());
                if reply.send(samples).is_err() {
                    tracing::debug!("the metrics request was cancelled");
                }
            }
            Input::Ownerships { reply } => {
                if reply.send(self.book.ownerships()).is_err() {
                    tracing::debug!("the owner lookup was cancelled");
                }
            }
            Input::View {
                question,
                rights,
                reply,
            } => {
                if reply.send(self.book.view(&question, &rights)).is_err() {
                    tracing::debug!("the request was cancelled");
                }
            }
        }
        Ok(())
    }

    /// A (possibly) new leader: register with it after a random time.
    fn lead_by(&mut self, leader: Leader) {
        tracing::info!(pid = %leader.pid, "following the leading master");
        let has_called = leader.has_called;
        self.link_generation = self.links.link(leader.pid.address);
        if let Some(authentication) = &mut self.authentication {
            authentication.follow(leader.pid.address, Token::random(&self.seams));
        }
        if let Some(former) = self.leader.replace(leader)
            && let Some(present) = &self.leader
            && former.pid.address != present.pid.address
        {
            self.links.unlink(former.pid.address);
        }
        self.is_registered = false;
        self.book.disconnected();
        self.ping_deadline = None;
        self.end_failover();
        let factor = self.config.registration_backoff_factor;
        let first = match self.book.agent_id() {
            _ if has_called => Duration::ZERO,
            Some(_) => self.config.failover_jitter.min(factor),
            None => factor,
        };
        let random = self.seams.random_u64();
        self.registration = Some(Registration::begin(Instant::now(), first, factor, random));
        // Even a timer that is due waits for the next tick.
        if has_called {
            self.register(Instant::now());
        }
    }

    fn next_wake(&self) -> Instant {
        let registration = self.registration.as_ref().map(Registration::at);
        let fixed = self.next_sweep.min(self.next_heartbeat).min(self.next_garbage);
        let others = [
            registration,
            self.ping_deadline,
            self.failover.due(),
            self.book.next_timer(),
            self.ends_by,
            self.lingers_until.filter(|until| *until > Instant::now()),
            Some(self.disk.next_check),
            self.drivers.next_due(),
            self.host.spare_due(),
        ];
        others.into_iter().flatten().fold(fixed, Instant::min)
    }

    fn wake(&mut self) {
        let now = Instant::now();
        self.book.fire_timers();
        while let Some(change) = self.drivers.take_due(now) {
            self.read_process_status(&change);
        }
        if self
            .registration
            .as_ref()
            .is_some_and(|registration| registration.at() <= now)
        {
            self.register(now);
        }
        if self.ping_deadline.is_some_and(|at| at <= now) {
            tracing::warn!(timeout = ?self.ping_timeout, "no ping from the leading master");
            self.ping_deadline = Some(now + self.ping_timeout);
            self.suspect();
        }
        self.follow_up_on_failover(now);
        if self.host.spare_due().is_some_and(|at| at <= now) {
            self.host.load_spare();
        }
        if self.next_sweep <= now {
            self.next_sweep = now + SWEEP_INTERVAL;
            self.sweep(now);
            self.check_outage();
            self.check_volumes();
            self.confirm_identity();
        }
        if self.next_heartbeat <= now {
            self.next_heartbeat = now + HEARTBEAT_INTERVAL;
            self.heartbeat_executors();
        }
        if self.disk.next_check <= now {
            self.check_disk(now);
        }
        if self.next_garbage <= now {
            self.next_garbage = now + GARBAGE_INTERVAL;
            self.book.collect_garbage();
        }
    }

    fn register(&mut self, now: Instant) {
        if !self.authenticate(now) {
            return;
        }
        if self.ends_by.is_some() {
            self.registration = None;
            if self.lingers_until.is_some() {
                self.unregister();
            }
            return;
        }
        if self.drop_unanswered_claim() {
            return;
        }
        let (Some(leader), Some(registration)) = (&mut self.leader, &mut self.registration) else {
            return;
        };
        // Their ports and executor ids would be offered while they are still in use.
        if now < self.cleanup_deadline && self.book.has_abandoned_processes() {
            return registration.put_off(now + CLEANUP_POLL);
        }
        let (name, body) = self.claimant.registration(&mut self.book, leader.digest_attempts > 0);
        leader.digest_attempts = leader.digest_attempts.saturating_sub(1);
        let leader = leader.clone();
        let is_exhausted = registration.is_exhausted();
        registration.attempted(now, body.len(), self.seams.random_u64());
        if self.unanswered.is_due(now) {
            let own = self.links.self_address();
            tracing::warn!(
                master = %leader.pid, %own,
                "no response to registration: check that the leading master can reach the agent's address"
            );
        }
        // The link may have ended since; the message would go out all the same, but nobody would notice its end.
        self.link_generation = self.links.link(leader.pid.address);
        self.send_registration(&leader.pid, name, body.into(), now);
        // A master that was replaced before it was linked ignores registrations, and no other master may be known to say so.
        if is_exhausted {
            self.suspect();
        }
    }
}
