//! Notices at once that the leader's process is gone, instead of after a timeout.
//!
//! Each replica holds an idle connection to every other voter's port. When the leader's breaks, the replica connects
//! once more: *refused* or *reset* comes from the leader's own host and proves that the process is gone. The other voters are polled
//! while that connect is in flight, so the election begins as soon as it fails. A timeout proves nothing: silence may be a slow
//! network, and is left to `contact`.

use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use seams::{BoxStream, PeekAndUpdate};
use tokio::io::AsyncReadExt;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

use super::election::Elector;
use super::endings;
use crate::NodeId;
use crate::status::counters::Event;

/// For how long a connect may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause between two tries to reach a replica that is not there.
const CONNECT_PAUSE: Duration = Duration::from_millis(100);
/// The same after a connection that broke although the replica is there; doubled up to the above while that repeats.
const RECONNECT_PAUSE: Duration = Duration::from_millis(1);

/// Watches all other voters for as long as this replica runs.
pub(crate) async fn run(elector: Elector) {
    let mut status = elector.status.clone();
    let mut watchers = JoinSet::new();
    let mut watched: BTreeMap<(NodeId, String), AbortHandle> = BTreeMap::new();
    loop {
        let wanted: Vec<(NodeId, String)> = {
            let status = status.peek_and_update();
            let others = status
                .voters
                .iter()
                .filter(|(id, _)| **id != elector.transport.node_id());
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
                    elector: elector.clone(),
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
    elector: Elector,
    peer: NodeId,
    address: String,
}

impl Watcher {
    async fn run(self) {
        loop {
            let stream = match self.connect().await {
                Ok(stream) => stream,
                Err(_) => {
                    sleep(CONNECT_PAUSE).await;
                    continue;
                }
            };
            self.watch(stream).await;
        }
    }

    async fn connect(&self) -> io::Result<BoxStream> {
        // Nothing is sent or believed on this connection. A handshake would blur what a reset proves.
        let network = self.elector.seams.unencrypted().network;
        let address = self.elector.transport.book().locate(self.peer, &self.address);
        let connected = timeout(CONNECT_TIMEOUT, network.connect(&address)).await;
        connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Returns when the peer is found dead or unreachable.
    async fn watch(&self, mut stream: BoxStream) {
        let mut pause = RECONNECT_PAUSE;
        loop {
            let opened = Instant::now();
            until_closed(&mut stream).await;
            if opened.elapsed() >= CONNECT_PAUSE {
                pause = RECONNECT_PAUSE;
            }
            let Some(again) = self.reconnect().await else {
                return;
            };
            stream = again;
            // A peer that closes at once, again and again, shall not keep us busy nor use up the ports.
            sleep(pause).await;
            pause = (pause * 2).min(CONNECT_PAUSE);
        }
    }

    /// Connects again after a break, and begins an election if that proves the leader dead.
    async fn reconnect(&self) -> Option<BoxStream> {
        let stored = self.elector.monitor.store().vote();
        let Some(vote) = stored.filter(|vote| vote.committed && vote.leader_id.voted_for == self.peer) else {
            return self.connect().await.ok();
        };
        let (connect, poll) = (pin!(self.connect()), pin!(self.elector.poll(Some(self.peer))));
        let (connected, answers) = match select(connect, poll).await {
            Either::Left((connected, poll)) => (connected, Either::Left(poll)),
            Either::Right((answers, connect)) => (connect.await, Either::Right(std::future::ready(answers))),
        };
        if connected.as_ref().is_err_and(proves_death) {
            let (node_id, term) = (self.elector.transport.node_id(), vote.leader_id.term);
            self.elector.monitor.store().counters().count(Event::LeadersFoundDead);
            tracing::info!(node_id, leader = self.peer, term, "the leader is dead");
            self.elector.monitor.contact().found_dead(vote);
            self.elector.monitor.endings().record(term, endings::DEAD);
            self.elector.elect(stored, answers.await, true).await;
        }
        connected.ok()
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
