//! Makes a new directory the only valid one of its member. `docs/internals/repair.md` has the argument.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use openraft::LogIdOptionExt;
use tokio::sync::OnceCell;
use tokio::time::timeout;
use tonic::Status;

use super::changes;
use crate::NodeId;
use crate::raft::Raft;
use crate::reads::ReadIndex;
use crate::storage::log_store::LogStore;
use crate::transport::{Lane, Transport, proto, unavailable};
use crate::types::Incarnation;
use crate::types::type_config::LogId;

/// Time for a reply that needs no disk.
pub(crate) const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Issues incarnations while this replica leads.
pub(crate) struct Incarnations {
    raft: Raft,
    store: LogStore,
    transport: Transport,
    read_index: ReadIndex,
    /// Those of the processes that have joined or been repaired in the current term. A late copy of a request must not supersede
    /// the directory that its own process has created meanwhile.
    issued: Mutex<BTreeMap<NodeId, Admission>>,
}

#[derive(Debug)]
struct Admission {
    term: u64,
    run: Option<u64>,
    incarnation: Arc<OnceCell<Incarnation>>,
}

impl Incarnations {
    pub(crate) fn new(raft: Raft, store: LogStore, transport: Transport, read_index: ReadIndex) -> Self {
        Incarnations {
            raft,
            store,
            transport,
            read_index,
            issued: Mutex::default(),
        }
    }

    /// Holds the one incarnation of this run of a member in this term.
    pub(crate) fn of(&self, member: NodeId, run: Option<u64>, term: u64) -> Arc<OnceCell<Incarnation>> {
        let mut all = self.issued.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|id, it| it.term == term && (*id != member || (run.is_some() && it.run == run)));
        all.entry(member)
            .or_insert(Admission {
                term,
                run,
                incarnation: Arc::default(),
            })
            .incarnation
            .clone()
    }

    /// The run of the process that responds as this member at its address, if one does.
    pub(crate) async fn run_at(&self, member: NodeId, address: &str) -> Option<u64> {
        let call = async {
            self.transport
                .repair_client(address)?
                .describe(proto::DescribeRequest {})
                .await
        };
        let reply = timeout(DESCRIBE_TIMEOUT, call).await.ok()?.ok()?.into_inner();
        (reply.node_id == member).then_some(reply.run)
    }

    /// Commits a new incarnation.
    pub(crate) async fn issue(&self, member: NodeId) -> Result<Incarnation, Status> {
        // Also keeps a leader without a quorum from appending an entry for each request.
        let term = self.read_index.get().await.map_err(unavailable)?.leader_id.term;
        let index = self.store.last_log_id().next_index();
        let incarnation = Incarnation { term, index };
        let committed = changes::set_incarnation(&self.raft, member, incarnation).await;
        committed.map_err(unavailable)?;
        // A stream that is still being opened names the former incarnation.
        if let Some(address) = self.transport.address_of(member) {
            self.transport.close(&address, Lane::Entries);
        }
        self.confirm(incarnation).await.map(|_| incarnation)
    }

    /// A committed entry at or after the one that names the incarnation, if this replica has led ever since.
    pub(crate) async fn confirm(&self, incarnation: Incarnation) -> Result<LogId, Status> {
        let fence = self.read_index.get().await.map_err(unavailable)?;
        match fence.leader_id.term == incarnation.term {
            true => Ok(fence),
            false => Err(Status::unavailable("the leader has changed")),
        }
    }
}

pub(crate) fn duplicate(member: NodeId, address: &str) -> Status {
    Status::failed_precondition(format!("another process runs as node {member} at {address}"))
}
