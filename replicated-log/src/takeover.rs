//! Replacing a dead leader at once, instead of after a timeout.
//!
//! Each replica holds an idle connection to every other voter's port. When the leader's breaks, the replica connects
//! once more: *refused* or *reset* comes from the leader's own host and proves that the process is gone. Then the
//! follower with the most complete log campaigns at once.
//!
//! The others have found the same, and must not campaign as well: a replica votes once in a term, so followers that all
//! vote for themselves elect nobody. Each of them votes for the first one instead, before it is asked. That also saves
//! time, because its disk then writes the vote while the first one's writes its own. It promises no more than not to
//! vote for somebody else in this term: the first one's request is judged like any other when it comes. Should nothing
//! come of it, the next follower campaigns in the term after.
//!
//! A plain election would be refused, because the other followers still hold their lease on the dead leader. The
//! campaign is therefore made the way a leader hands over: by a transfer request, here addressed to ourselves, which
//! makes voters ignore the lease. Logs and votes are checked as always, so no committed entry can be lost; what is
//! given up is the lease, and with it lease reads (see `log::reading`). A timeout never starts this: silence may be a
//! slow network, and the timers take care of it.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{TransferLeaderRequest, VoteRequest};
use seams::BoxStream;
use tokio::io::AsyncReadExt;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::NodeId;
use crate::counters::{Cause, Event};
use crate::log::Raft;
use crate::network::Peers;
use crate::status::Status;
use crate::type_config::{self, LogId, Vote};

/// For how long a first connect may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause between two tries to reach a replica that is not there.
const CONNECT_PAUSE: Duration = Duration::from_millis(100);
/// The same after a connection that broke although the replica is there; doubled up to the above while that repeats.
const RECONNECT_PAUSE: Duration = Duration::from_millis(1);
/// For how long the one connect after a break may take. It proves something only when it is refused, which is quick.
const PROBE_TIMEOUT: Duration = Duration::from_millis(100);
/// For how long the other followers may take to say how complete their logs are.
const COMPARE_TIMEOUT: Duration = Duration::from_millis(5);
/// Time that each follower has before the next one campaigns: for some writes of a slow disk on either side, and still
/// less than the timers take.
const TURN: Duration = Duration::from_millis(50);
/// Campaigns of one replica after one death, at most; then the timers take care of it. Each has twice the time of the one before: the
/// disks of a busy machine may need more for a vote than a turn is long.
const CAMPAIGNS_MAX: u32 = 8;

/// Watches all other voters for as long as this replica runs.
pub(crate) async fn run(raft: Raft, peers: Peers, mut status: watch::Receiver<Status>) {
    let mut watchers = JoinSet::new();
    let mut watched: BTreeMap<(NodeId, String), AbortHandle> = BTreeMap::new();
    loop {
        let wanted: Vec<(NodeId, String)> = {
            let status = status.borrow_and_update();
            let others = status.voters.iter().filter(|(id, _)| **id != peers.node_id());
            others.map(|(id, address)| (*id, address.clone())).collect()
        };
        watched.retain(|key, watcher| {
            let keep = wanted.contains(key);
            if !keep {
                watcher.abort();
            }
            keep
        });
        for key in wanted {
            watched.entry(key.clone()).or_insert_with(|| {
                let watcher = Watcher {
                    raft: raft.clone(),
                    peers: peers.clone(),
                    status: status.clone(),
                    peer: key.0,
                    address: key.1,
                };
                watchers.spawn(watcher.run())
            });
        }
        // Aborted watchers are collected, so that the set does not grow.
        while watchers.try_join_next().is_some() {}
        if status.changed().await.is_err() {
            return;
        }
    }
}

struct Watcher {
    raft: Raft,
    peers: Peers,
    status: watch::Receiver<Status>,
    peer: NodeId,
    address: String,
}

impl Watcher {
    async fn run(self) {
        loop {
            let stream = match self.connect(CONNECT_TIMEOUT).await {
                Ok(stream) => stream,
                Err(_) => {
                    sleep(CONNECT_PAUSE).await;
                    continue;
                }
            };
            self.watch(stream).await;
        }
    }

    async fn connect(&self, limit: Duration) -> io::Result<BoxStream> {
        // Nothing is sent or believed on this connection. A handshake would blur what a reset proves.
        let network = self.peers.seams().unencrypted().network;
        let address = self.peers.book().locate(self.peer, &self.address);
        let connected = timeout(limit, network.connect(&address)).await;
        connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Returns when the peer is found dead or unreachable.
    async fn watch(&self, mut stream: BoxStream) {
        // Opens the connection over which logs are compared when it matters. Its failure shows below.
        let address = self.peers.book().locate(self.peer, &self.address);
        drop(self.peers.identify(&address, CONNECT_TIMEOUT).await);
        let mut pause = RECONNECT_PAUSE;
        loop {
            let opened = Instant::now();
            until_closed(&mut stream).await;
            if opened.elapsed() >= CONNECT_PAUSE {
                pause = RECONNECT_PAUSE;
            }
            match self.connect(PROBE_TIMEOUT).await {
                Ok(again) => {
                    stream = again;
                    // A peer that closes at once, again and again, shall not keep us busy nor use up the ports.
                    sleep(pause).await;
                    pause = (pause * 2).min(CONNECT_PAUSE);
                }
                Err(error) if proves_death(&error) => {
                    self.take_over().await;
                    return;
                }
                Err(_) => return,
            }
        }
    }

    async fn take_over(&self) {
        let node_id = self.peers.node_id();
        let vote = self.raft.metrics().borrow_watched().vote;
        let leads = |status: &Status| status.leader == Some(self.peer) && status.voters.contains_key(&node_id);
        let status = self.status.borrow().clone();
        if !leads(&status) || !vote.committed || vote.leader_id.voted_for != self.peer {
            return;
        }
        let (turn, first) = self.turn(&status).await;
        let counters = self.peers.store().counters();
        counters.count(Event::LeadersFoundDead);
        tracing::info!(
            node_id,
            leader = self.peer,
            term = vote.leader_id.term,
            turn,
            "the leader is dead"
        );
        // The votes after which nobody has taken over yet.
        let mut open = vec![vote];
        if let Some((last_log_id, first)) = first {
            let ahead = type_config::vote(vote.leader_id.term + 1, first, false);
            self.vote_ahead(ahead, last_log_id).await;
            open.push(ahead);
        }
        sleep(TURN * turn).await;
        let survivors = status.voters.keys().filter(|id| **id != self.peer);
        // After the turns of the others. Should two have taken themselves for the first, they part here.
        let round: Duration = survivors
            .map(|id| if *id > node_id { TURN * 3 / 2 } else { TURN })
            .sum();
        for campaign in 0..CAMPAIGNS_MAX {
            let now = self.raft.metrics().borrow_watched().vote;
            // Otherwise somebody leads, or campaigns in a later term.
            if !open.contains(&now) || !self.campaign(now, now == vote).await {
                return;
            }
            open.push(type_config::vote(now.leader_id.term + 1, node_id, false));
            sleep(round * 2_u32.pow(campaign)).await;
        }
    }

    /// Asks for votes in the term after that of `vote`, which is the last one stored. False when that makes no sense.
    async fn campaign(&self, vote: Vote, is_first: bool) -> bool {
        let node_id = self.peers.node_id();
        let counters = self.peers.store().counters();
        // What the dead leader sent shall be stored before others are told of it; a later vote comes after it.
        let last_log_id = self.peers.store().last_log_id().filter(|_| is_first);
        let request = TransferLeaderRequest::new(vote, node_id, last_log_id);
        counters.expect_campaign(vote.leader_id.term, Some(Cause::Takeover));
        match self.raft.handle_transfer_leader(request).await {
            Ok(Ok(())) => true,
            Ok(Err(error)) => {
                counters.expect_campaign(vote.leader_id.term, None);
                tracing::info!(node_id, %error, "not campaigning yet");
                true
            }
            Err(fatal) => {
                tracing::warn!(node_id, %fatal, "cannot campaign");
                false
            }
        }
    }

    /// Votes for a follower that is about to ask for it.
    async fn vote_ahead(&self, vote: Vote, last_log_id: Option<LogId>) {
        let node_id = self.peers.node_id();
        let request = VoteRequest {
            vote,
            last_log_id,
            leadership_transfer: true,
        };
        match self.raft.vote(request).await {
            Ok(response) => {
                tracing::debug!(node_id, %vote, granted = response.vote_granted, "voted before being asked");
            }
            Err(error) => tracing::warn!(node_id, %error, "cannot vote"),
        }
    }

    /// How many of the other followers shall campaign before this one, and which of them first: those with a longer log, or
    /// with an equal one and a higher id. Of one that is there but does not say in time how long its log is, only the id
    /// counts: on a slow network nobody answers in time, and still not all may take themselves for the first.
    async fn turn(&self, status: &Status) -> (u32, Option<(Option<LogId>, NodeId)>) {
        let node_id = self.peers.node_id();
        let ours = (self.peers.store().last_log_id(), node_id);
        let others = status
            .voters
            .iter()
            .filter(|(id, _)| **id != self.peer && **id != node_id);
        let questions = others.map(|(id, address)| async move {
            let address = self.peers.book().locate(*id, address);
            match timeout(COMPARE_TIMEOUT, self.peers.identify(&address, CONNECT_TIMEOUT)).await {
                Ok(Ok(reply)) => {
                    let theirs = (reply.last_log_id.map(crate::network::parse_log_id), *id);
                    (theirs > ours).then_some(Some(theirs))
                }
                // Its process is gone as well.
                Ok(Err(_)) => None,
                Err(_) => (*id > node_id).then_some(None),
            }
        });
        let before: Vec<_> = join_all(questions).await.into_iter().flatten().collect();
        let turn = u32::try_from(before.len()).unwrap_or(u32::MAX);
        (turn, before.into_iter().flatten().max())
    }
}

/// Reads whatever comes until the connection ends.
async fn until_closed(stream: &mut BoxStream) {
    let mut ignored = [0; 256];
    while matches!(stream.read(&mut ignored).await, Ok(bytes) if bytes > 0) {}
}

/// Whether a failed connect proves that the process is gone: its host answered, and nobody listens.
fn proves_death(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionReset
    )
}
