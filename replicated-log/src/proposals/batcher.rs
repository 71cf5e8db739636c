//! Turns proposals into entries: everything that has arrived when [`pacing`] lets an entry leave goes into it.
//!
//! An entry follows another only once that is in the log, so proposals keep their order even if one has to be offered again.
//! Queue and groups are bounded in count and bytes; who finds the queue full is told so and nothing happened.
//! [`Pause`] holds the next entry back while leadership is handed over, so that none is in flight then.

mod pacing;

use std::collections::VecDeque;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, ForwardReason, RaftError};
use seams::Peek;
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock, mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use self::pacing::{Delays, Flight, Pacing};
use crate::NodeId;
use crate::error::{ProposeError, QueueFull};
use crate::liveness::links::Links;
use crate::raft::Raft;
use crate::raft::waiting::{Reply, Waiting};
use crate::status::Status;
use crate::status::counters::Event;
use crate::storage::log_store::LogStore;
use crate::types::type_config::CommandGroup;

/// Commands of one entry at most: some milliseconds of apply.
const GROUP_COMMANDS_MAX: usize = 1024;
/// Bytes of one command at most; what a peer accepts in one message is a multiple of this.
pub const COMMAND_BYTES_MAX: usize = 4 << 20;
/// Proposals waiting for the entry before theirs: half a second of work under full load.
const QUEUE_PROPOSALS_MAX: usize = 65_536;
/// Bytes of those.
const QUEUE_BYTES_MAX: usize = 256 << 20;
/// Longest pause before a write is offered again to a leader that no quorum has confirmed yet.
const LEASE_RETRY: Duration = Duration::from_millis(2);
/// For how long that is tried. This and the next two grow with the measured round trips and syncs.
const LEASE_PATIENCE: Duration = Duration::from_secs(1);
/// For how long the new leader may take to commit what this replica had under way when it stopped leading.
const STEPPED_DOWN_PATIENCE: Duration = Duration::from_secs(1);

/// For how long a hand-over waits for the entries in flight. Without a quorum it would wait in vain, and a hand-over then
/// is what may help.
const PAUSE_PATIENCE: Duration = Duration::from_secs(1);

/// Holds the batcher between two entries. Clones are the same pause.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pause(Arc<RwLock<()>>);

impl Pause {
    /// Waits until the entries in flight are applied; none is begun until the guard is dropped. `None` when they
    /// take longer than a hand-over may wait.
    pub(crate) async fn between_entries(&self, step_time: Duration) -> Option<OwnedRwLockWriteGuard<()>> {
        let waiting = Arc::clone(&self.0).write_owned();
        tokio::time::timeout(PAUSE_PATIENCE + 2 * step_time, waiting).await.ok()
    }
}

struct Proposal {
    command: Bytes,
    reply: Reply,
}

/// The accepting side of the queue.
#[derive(Clone)]
pub(crate) struct Proposer {
    queue: mpsc::Sender<Proposal>,
    bytes: Arc<AtomicUsize>,
    status: watch::Receiver<Status>,
}

impl Proposer {
    /// Queues a command. When this returns `Ok`, `reply` is called exactly once.
    pub(crate) fn propose(&self, command: Bytes, reply: Reply) -> Result<(), QueueFull> {
        let bytes = command.len();
        if bytes > COMMAND_BYTES_MAX {
            reply(Err(ProposeError::TooLarge {
                bytes,
                limit: COMMAND_BYTES_MAX,
            }));
            return Ok(());
        }
        let full = QueueFull {
            limit: QUEUE_PROPOSALS_MAX,
        };
        if self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes > QUEUE_BYTES_MAX {
            self.bytes.fetch_sub(bytes, Ordering::Relaxed);
            return Err(full);
        }
        match self.queue.try_send(Proposal { command, reply }) {
            Ok(()) => Ok(()),
            Err(mpsc::error::TrySendError::Full(_)) => {
                self.bytes.fetch_sub(bytes, Ordering::Relaxed);
                Err(full)
            }
            Err(mpsc::error::TrySendError::Closed(proposal)) => {
                (proposal.reply)(Err(stopped(&self.status.peek())));
                Ok(())
            }
        }
    }
}

/// The answer of a replica that does nothing any more.
fn stopped(status: &Status) -> ProposeError {
    match &status.fatal {
        Some(reason) => ProposeError::Fatal { reason: reason.clone() },
        None => ProposeError::Unavailable {
            reason: "the replica is shut down".into(),
        },
    }
}

/// The working side of the queue.
pub(crate) struct Batcher {
    queue: mpsc::Receiver<Proposal>,
    bytes: Arc<AtomicUsize>,
    taken: VecDeque<Proposal>,
    waiting: Arc<Waiting>,
    /// The numbers of the groups in flight.
    in_flight: Range<u64>,
    pacing: Pacing,
    committer: Arc<Committer>,
    pause: Pause,
}

type Commit = (Flight, Result<(), ProposeError>);

/// Sees groups through.
struct Committer {
    raft: Raft,
    status: watch::Receiver<Status>,
    timeout: Duration,
    links: Arc<Links>,
    store: LogStore,
}

/// A queue and the batcher that works on it.
pub(crate) fn batcher(
    raft: Raft,
    waiting: Arc<Waiting>,
    status: watch::Receiver<Status>,
    timeout: Duration,
    pause: Pause,
    links: Arc<Links>,
    store: LogStore,
) -> (Proposer, Batcher) {
    let (sender, queue) = mpsc::channel(QUEUE_PROPOSALS_MAX);
    let bytes = Arc::new(AtomicUsize::new(0));
    let proposer = Proposer {
        queue: sender,
        bytes: Arc::clone(&bytes),
        status: status.clone(),
    };
    let batcher = Batcher {
        queue,
        bytes,
        taken: VecDeque::new(),
        waiting,
        in_flight: 0..0,
        pacing: Pacing::new(timeout),
        committer: Arc::new(Committer {
            raft,
            status,
            timeout,
            links,
            store,
        }),
        pause,
    };
    (proposer, batcher)
}

impl Batcher {
    /// Works until `stop`, then fails what is queued.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let (mut commits, mut stopped_now) = (FuturesOrdered::new(), pin!(stop.cancelled()));
        loop {
            let (queued, committer, pause) = (self.queued_bytes(), &self.committer, &self.pause);
            let has_proposal = !self.taken.is_empty();
            let due = has_proposal
                .then(|| self.pacing.due(queued, || committer.delays()))
                .flatten();
            let previous = self
                .in_flight
                .clone()
                .next_back()
                .map(|group| (self.waiting.origin(), group));
            let turn = async {
                committer.wait_for_turn(due?, previous).await;
                Some(Arc::clone(&pause.0).read_owned().await)
            };
            tokio::select! {
                biased;
                () = &mut stopped_now => break,
                Some((flight, result)) = commits.next() => self.finish(flight, result),
                Some(guard) = turn => commits.push_back(self.send(guard)),
                proposal = self.queue.recv(), if !has_proposal || queued < self.pacing.awaited() => match proposal {
                    Some(proposal) => self.taken.push_back(proposal),
                    None => break,
                },
            }
        }
        for reply in self.in_flight.clone().flat_map(|group| self.waiting.take(group)) {
            reply(Err(ProposeError::Unknown));
        }
        self.queue.close();
        let error = stopped(&self.committer.status.peek());
        while let Some(proposal) = self.taken.pop_front().or_else(|| self.queue.try_recv().ok()) {
            (proposal.reply)(Err(error.clone()));
        }
    }

    fn queued(&self) -> usize {
        self.taken.len() + self.queue.len()
    }

    fn queued_bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    fn send(&mut self, unpaused: OwnedRwLockReadGuard<()>) -> impl Future<Output = Commit> + use<> {
        let queued = self.queued_bytes();
        let (commands, replies) = self.next_group();
        let group = CommandGroup::new(self.waiting.origin(), self.in_flight.end, commands);
        self.waiting.insert(group.group, replies);
        self.in_flight.end += 1;
        let flight = self.pacing.send(queued, group.commands().len(), group.bytes());
        let committer = Arc::clone(&self.committer);
        async move {
            let result = committer.commit(group).await;
            drop(unpaused);
            (flight, result)
        }
    }

    /// Of the oldest group in flight.
    fn finish(&mut self, flight: Flight, result: Result<(), ProposeError>) {
        let error = result.err().unwrap_or(ProposeError::Unknown);
        // After a success apply has answered them all and none is left.
        for reply in self
            .in_flight
            .next()
            .into_iter()
            .flat_map(|group| self.waiting.take(group))
        {
            reply(Err(error.clone()));
        }
        self.pacing
            .finish(flight, self.queued(), self.queued_bytes(), || self.committer.delays());
    }

    /// Takes as many queued proposals as fit into one entry, at least one.
    fn next_group(&mut self) -> (Vec<Bytes>, Vec<Reply>) {
        let mut commands = Vec::new();
        let mut replies = Vec::new();
        let mut bytes = 0;
        while commands.len() < GROUP_COMMANDS_MAX {
            let Some(proposal) = self.taken.pop_front().or_else(|| self.queue.try_recv().ok()) else {
                break;
            };
            if !commands.is_empty() && bytes + proposal.command.len() > self.pacing.byte_limit() {
                self.taken.push_front(proposal);
                break;
            }
            bytes += proposal.command.len();
            commands.push(proposal.command);
            replies.push(proposal.reply);
        }
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        (commands, replies)
    }
}

impl Committer {
    fn step_time(&self) -> Duration {
        self.links.step_time(self.store.disk_speed())
    }

    fn delays(&self) -> Delays {
        let (round_trip, sync) = self.links.quorum_delays(&self.status.peek());
        let sync = sync.max(self.store.disk_speed().typical.unwrap_or_default());
        Delays { round_trip, sync }
    }

    /// Waits until `due`, and until the `previous` group in flight, by origin and number, is in the log.
    async fn wait_for_turn(&self, due: Instant, previous: Option<(u64, u64)>) {
        // A timer that is already due would still wait for the next tick.
        if due > Instant::now() {
            sleep_until(due).await;
        }
        while previous.is_some_and(|(origin, group)| !self.store.ends_with(origin, group)) {
            sleep(LEASE_RETRY).await;
        }
    }

    /// Offers the group until it is applied or its fate is decided.
    async fn commit(&self, group: CommandGroup) -> Result<(), ProposeError> {
        let start = Instant::now();
        let mut lease_is_lost = false;
        loop {
            if self.offer(&group).await? {
                return Ok(());
            }
            if !lease_is_lost {
                lease_is_lost = true;
                self.store.counters().count(Event::LeasesLost);
            }
            if start.elapsed() > LEASE_PATIENCE + 2 * self.step_time() {
                return Err(ProposeError::Unavailable {
                    reason: "no quorum confirms this leader".into(),
                });
            }
            // Each new leader comes here, and the answer that confirms it is due sooner than a timer can wait.
            let mut metrics = self.raft.metrics();
            let acknowledged = metrics.borrow_watched().last_quorum_acked;
            let confirmed = metrics.wait_until(|metrics| metrics.last_quorum_acked != acknowledged);
            // Either way the core is asked again, and says what is wrong.
            drop(tokio::time::timeout(LEASE_RETRY, confirmed).await);
        }
    }

    /// Returns whether the group was applied. If not, no quorum confirms this leader and nothing was appended, so offering it again
    /// cannot apply it twice.
    async fn offer(&self, group: &CommandGroup) -> Result<bool, ProposeError> {
        {
            // The core's lease would last for seconds more, and leave the outcome unknown.
            let status = self.status.peek();
            if status.is_leader() && !self.links.has_quorum(&status) {
                return Ok(false);
            }
        }
        let written = tokio::select! {
            biased;
            written = self.raft.client_write(group.clone()) => written,
            () = sleep(self.timeout) => return Err(ProposeError::Unknown),
            () = self.stepped_down() => return Err(ProposeError::Unknown),
        };
        match written {
            Ok(_) => Ok(true),
            Err(RaftError::Fatal(fatal)) => Err(ProposeError::Fatal {
                reason: fatal.to_string(),
            }),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(refused))) => match refused.reason {
                ForwardReason::LeaseExpired => Ok(false),
                _ => Err(ProposeError::NotLeader {
                    leader: self.leader_hint(refused.leader_id),
                }),
            },
            Err(RaftError::APIError(_)) => Err(ProposeError::Unknown),
        }
    }

    /// Who leads, if it is another: what the core says, or else what it said last.
    fn leader_hint(&self, leader: Option<NodeId>) -> Option<NodeId> {
        leader
            .or(self.status.peek().leader)
            .filter(|leader| leader != self.raft.node_id())
    }

    /// Ends some time after this replica has stopped leading.
    async fn stepped_down(&self) {
        let mut status = self.status.clone();
        // The status outlives the batcher; should it end, the timeout decides.
        if status.wait_for(|status| !status.is_leader()).await.is_err() {
            std::future::pending::<()>().await;
        }
        sleep(STEPPED_DOWN_PATIENCE + 4 * self.step_time()).await;
    }
}
