//! One replica of three whose leader is played by a test, below the level of connections.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::{EntryPayload, RaftNetworkFactory, RaftNetworkV2};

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

/// Member 3 grants every vote and stores everything at once; member 1 is dead.
struct Obliging;
struct ObligingPeer(u64);

impl RaftNetworkFactory<TypeConfig> for Obliging {
    type Network = ObligingPeer;
    async fn new_client(&mut self, target: u64, _node: &Node) -> ObligingPeer {
        ObligingPeer(target)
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
        Ok(Ok(request
            .entries
            .last()
            .map(|entry| entry.log_id)
            .or(request.prev_log_id)))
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
    let mount = MemoryStore::new().mount();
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
    let raft = openraft::Raft::new(2, Arc::new(options), Obliging, store, machine);
    (raft.await.unwrap(), snapshots)
}
