//! Turns proposals into entries: everything that arrives while one entry is on its way goes into the next.
//!
//! One entry is under way at a time, so proposals keep their order, a lone one goes at once, and the groups grow with
//! the load. Queue and groups are bounded in count and bytes; who finds the queue full is told so and nothing happened.
//! [`Pause`] holds the next entry back while leadership is handed over, so that none is under way then.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, ForwardReason, RaftError};
use seams::Peek;
use tokio::sync::{Mutex, OwnedMutexGuard, mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::NodeId;
use crate::counters::Event;
use crate::error::{ProposeError, QueueFull};
use crate::log::Raft;
use crate::network::Peers;
use crate::status::Status;
use crate::type_config::CommandGroup;
use crate::waiting::{Reply, Waiting};

/// Commands of one entry at most: some milliseconds of apply.
const GROUP_COMMANDS_MAX: usize = 1024;
/// Bytes of one entry, unless a single command has more: one entry must not hold up heartbeats.
const GROUP_BYTES_MAX: usize = 1 << 20;
/// The same on a link so slow that full entries would not be committed before their proposers time out.
const GROUP_BYTES_MIN: usize = 16 << 10;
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

/// For how long a hand-over waits for the entry under way. Without a quorum it would wait in vain, and a hand-over then
/// is what may help.
const PAUSE_PATIENCE: Duration = Duration::from_secs(1);

/// Holds the batcher between two entries. Clones are the same pause.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pause(Arc<Mutex<()>>);

impl Pause {
    /// Waits until the entry under way is applied; none is begun until the guard is dropped. `None` when the entry
    /// takes longer than a hand-over may wait.
    pub(crate) async fn between_entries(&self, step_time: Duration) -> Option<OwnedMutexGuard<()>> {
        let waiting = Arc::clone(&self.0).lock_owned();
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
    next_group: u64,
    /// The current limit of a group.
    group_bytes: usize,
    committer: Committer,
    pause: Pause,
}

/// Sees one group through.
struct Committer {
    raft: Raft,
    status: watch::Receiver<Status>,
    timeout: Duration,
    peers: Peers,
}

/// A queue and the batcher that works on it.
pub(crate) fn batcher(
    raft: Raft,
    waiting: Arc<Waiting>,
    status: watch::Receiver<Status>,
    timeout: Duration,
    pause: Pause,
    peers: Peers,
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
        next_group: 0,
        group_bytes: GROUP_BYTES_MAX,
        committer: Committer {
            raft,
            status,
            timeout,
            peers,
        },
        pause,
    };
    (proposer, batcher)
}

impl Batcher {
    /// Works until `stop`, then fails what is queued.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        while let Some(Some(())) = stop.run_until_cancelled(self.receive()).await {
            let Some(_under_way) = stop.run_until_cancelled(Arc::clone(&self.pause.0).lock_owned()).await else {
                break;
            };
            let (commands, replies) = self.next_group();
            let group = self.next_group;
            self.next_group += 1;
            self.waiting.insert(group, replies);
            let command_group = CommandGroup::new(self.waiting.origin(), group, commands);
            let (began, bytes) = (Instant::now(), command_group.bytes());
            let failed = match stop.run_until_cancelled(self.committer.commit(command_group)).await {
                Some(Ok(())) => None,
                Some(Err(error)) => Some(error),
                None => Some(ProposeError::Unknown),
            };
            self.group_bytes = next_limit(self.group_bytes, bytes, began.elapsed(), self.committer.timeout);
            // After a success apply has answered them all and none is left.
            for reply in self.waiting.take(group) {
                reply(Err(failed.clone().unwrap_or(ProposeError::Unknown)));
            }
        }
        self.queue.close();
        let error = stopped(&self.committer.status.peek());
        while let Some(proposal) = self.taken.pop_front().or_else(|| self.queue.try_recv().ok()) {
            (proposal.reply)(Err(error.clone()));
        }
    }

    /// Waits until there is a proposal. `None` when there will never be one again.
    async fn receive(&mut self) -> Option<()> {
        if self.taken.is_empty() {
            let proposal = self.queue.recv().await?;
            self.taken.push_back(proposal);
        }
        Some(())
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
            if !commands.is_empty() && bytes + proposal.command.len() > self.group_bytes {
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

/// The limit of the next group, after one of `bytes` took `time`. A proposer waits for the group ahead and for its own, and both
/// have to fit into its timeout.
fn next_limit(limit: usize, bytes: usize, time: Duration, timeout: Duration) -> usize {
    let next = if time > timeout / 4 {
        bytes.min(limit) / 2
    } else {
        limit * 2
    };
    next.clamp(GROUP_BYTES_MIN, GROUP_BYTES_MAX)
}

impl Committer {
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
                self.peers.store().counters().count(Event::LeasesLost);
            }
            if start.elapsed() > LEASE_PATIENCE + 2 * self.peers.step_time() {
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
            if status.is_leader() && !self.peers.links().has_quorum(&status) {
                return Ok(false);
            }
        }
        let written = tokio::select! {
            biased;
            written = self.raft.client_write(group.clone()) => written,
            () = tokio::time::sleep(self.timeout) => return Err(ProposeError::Unknown),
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
        tokio::time::sleep(STEPPED_DOWN_PATIENCE + 4 * self.peers.step_time()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_shrink_until_a_slow_link_commits_them_in_time_and_grow_back() {
        let timeout = Duration::from_secs(10);
        let limit_at = |mut limit: usize, bytes_per_second: f64| {
            let mut longest = Duration::ZERO;
            for round in 0..20 {
                let time = Duration::from_secs_f64(limit as f64 / bytes_per_second);
                longest = if round < 10 { time } else { longest.max(time) };
                limit = next_limit(limit, limit, time, timeout);
            }
            assert!(2 * longest <= timeout, "{longest:?}");
            limit
        };
        let slow = limit_at(GROUP_BYTES_MAX, 40e3);
        assert_eq!(limit_at(slow, 100e6), GROUP_BYTES_MAX);
    }
}
