//! One replica of three whose leader is played by a test, below the level of connections.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::{EntryPayload, RaftNetworkFactory, RaftNetworkV2};
use seams::PeekAndUpdate;
use tokio::sync::watch;

use crate::LogPosition;
use crate::raft::Raft;
use crate::raft::state_machine::Machine;
use crate::raft::waiting::Waiting;
use crate::storage::log_store::delayed::Delay;
use crate::storage::log_store::{LogStore, MemoryStore, NodeRecord};
use crate::storage::snapshot::{SnapshotData, SnapshotStore};
use crate::types::state_machine::StateMachine;
use crate::types::type_config::{Entry, LogId, Membership, Node, Snapshot, TypeConfig, Vote, log_id, vote};

/// Holds nothing.
struct Nothing;

impl StateMachine for Nothing {
    type Outcome = ();
    type View = ();
    fn apply(&mut self, _position: LogPosition, _command: &[u8]) {}
    fn applied(&mut self, _upto: LogPosition) {}
    fn view(&self) {}
    fn write_snapshot((): &(), _out: &mut dyn io::Write) -> io::Result<()> {
        Ok(())
    }
    fn read_snapshot(_input: &mut dyn io::Read) -> io::Result<()> {
        Ok(())
    }
    fn install(&mut self, _upto: LogPosition, (): ()) {}
}

/// Which entries member 3 acknowledges.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum Acknowledges {
    #[default]
    All,
    /// It does not answer heartbeats either.
    Nothing,
    /// It answers the first request that goes beyond this entry with this entry, and no such request after that.
    UpTo(LogId),
}

/// Member 3 grants every vote, and by default stores everything at once; member 1 is dead. Clones are the same.
#[derive(Clone, Default)]
pub(crate) struct Obliging {
    pub(crate) acknowledges: watch::Sender<Acknowledges>,
    /// What member 3 was sent.
    pub(crate) received: watch::Sender<Vec<AppendEntriesRequest<TypeConfig>>>,
    has_answered_in_part: Arc<AtomicBool>,
}

pub(crate) struct ObligingPeer(u64, Obliging);

impl RaftNetworkFactory<TypeConfig> for Obliging {
    type Network = ObligingPeer;
    async fn new_client(&mut self, target: u64, _node: &Node) -> ObligingPeer {
        ObligingPeer(target, self.clone())
    }
}

impl ObligingPeer {
    fn alive(&self) -> Result<(), Unreachable<TypeConfig>> {
        if self.0 == 3 {
            Ok(())
        } else {
            Err(Unreachable::new(&io::Error::other("dead")))
        }
    }
}

impl RaftNetworkV2<TypeConfig> for ObligingPeer {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        self.alive()?;
        let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        self.1.received.send_modify(|received| received.push(request));
        let mut acknowledges = self.1.acknowledges.subscribe();
        loop {
            match *acknowledges.peek_and_update() {
                Acknowledges::All => return Ok(Ok(last)),
                Acknowledges::UpTo(end) if last <= Some(end) => return Ok(Ok(last)),
                Acknowledges::UpTo(end) if !self.1.has_answered_in_part.swap(true, Ordering::Relaxed) => {
                    return Ok(Ok(Some(end)));
                }
                Acknowledges::UpTo(_) | Acknowledges::Nothing => {}
            }
            acknowledges.changed().await.unwrap();
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.alive()?;
        Ok(VoteResponse::new(request.vote, None, true))
    }

    async fn full_snapshot(
        &mut self,
        _vote: Vote,
        _snapshot: Snapshot<Self::SnapshotData>,
        _cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        Err(Unreachable::new(&io::Error::other("no snapshots")).into())
    }
}

/// An entry that the leader of term 1 proposed.
pub(crate) fn entry(index: u64, payload: openraft::alias::PayloadOf<TypeConfig>) -> Entry {
    Entry {
        log_id: log_id(1, index),
        payload,
    }
}

/// What the leader of term 1, member 1, sends; it does not say that anything is committed.
pub(crate) fn append(entries: Vec<Entry>, prev_log_id: Option<LogId>) -> AppendEntriesRequest<TypeConfig> {
    AppendEntriesRequest {
        vote: vote(1, 1, true),
        prev_log_id,
        entries,
        leader_commit: None,
    }
}

/// The first entry: members 1 to 3.
pub(crate) fn members() -> Entry {
    let nodes = BTreeMap::from([1, 2, 3].map(|id| (id, Node::new(id.to_string()))));
    let membership = Membership::new(vec![BTreeSet::from([1, 2, 3])], nodes).unwrap();
    entry(0, EntryPayload::Membership(membership))
}

/// Member 2, which never campaigns by itself, and where its snapshots are. `delay` can hold back what its disk reports.
pub(crate) async fn replica(delay: &Delay) -> (Raft, Arc<SnapshotStore>) {
    replica_on(&MemoryStore::new(), delay, Obliging::default()).await
}

/// The same on this disk, and with these peers.
pub(crate) async fn replica_on(disk: &MemoryStore, delay: &Delay, peers: Obliging) -> (Raft, Arc<SnapshotStore>) {
    let mount = disk.mount();
    let node = NodeRecord {
        node_id: 2,
        cluster_name: "fixture".into(),
    };
    let (disk, recovered) = mount.open_log(&node).unwrap();
    let store = LogStore::delayed(recovered, disk, delay.clone());
    let snapshots = Arc::new(SnapshotStore::in_memory(mount).unwrap());
    let waiting = Arc::new(Waiting::new(0));
    let machine = Machine::new(
        crate::types::erased::erase(Nothing),
        waiting,
        Arc::clone(&snapshots),
        crate::Counters::default(),
        Default::default(),
    );
    let options = openraft::Config {
        enable_elect: false,
        ..openraft::Config::default()
    };
    let raft = openraft::Raft::new(2, Arc::new(options), peers, store, machine);
    (raft.await.unwrap(), snapshots)
}

/// Member 2 as a follower of member 1. Its log ends with entry 4, and nothing is known to be committed.
pub(crate) async fn follower(disk: &MemoryStore, peers: Obliging) -> Raft {
    let (raft, _) = replica_on(disk, &Delay::default(), peers).await;
    let others = (1..=4).map(|index| entry(index, EntryPayload::Blank));
    let sent = append(std::iter::once(members()).chain(others).collect(), None);
    raft.append_entries(sent).await.unwrap().unwrap();
    raft
}

/// With a paused clock, returns when openraft has done all that it can, and long before any of its timers.
pub(crate) async fn settle() {
    tokio::time::sleep(std::time::Duration::from_millis(5)).await;
}
