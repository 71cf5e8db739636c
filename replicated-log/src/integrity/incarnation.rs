//! Makes a new directory the only valid one of its member. `docs/internals/repair.md` has the argument.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use openraft::LogIdOptionExt;
use tokio::sync::OnceCell;
use tokio::time::timeout;
use tonic::Status;

use crate::NodeId;
use crate::membership::changes;
use crate::network::server::Context;
use crate::network::{Lane, proto, unavailable};
use crate::types::Incarnation;
use crate::types::type_config::LogId;

/// Time for a reply that needs no disk.
pub(crate) const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The incarnations of the processes that have joined or been repaired in the current term. A late copy of a request
/// must not supersede the directory that its own process has created meanwhile.
#[derive(Clone, Debug, Default)]
pub(crate) struct Admissions(Arc<Mutex<BTreeMap<NodeId, Admission>>>);

#[derive(Debug)]
struct Admission {
    term: u64,
    run: Option<u64>,
    incarnation: Arc<OnceCell<Incarnation>>,
}

impl Admissions {
    pub(crate) fn of(&self, member: NodeId, run: Option<u64>, term: u64) -> Arc<OnceCell<Incarnation>> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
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
}

/// The run of the process that responds as this member at its address, if one does.
pub(crate) async fn run_at(context: &Context, member: NodeId, address: &str) -> Option<u64> {
    let call = async {
        context
            .peers
            .repair_client(address)?
            .describe(proto::DescribeRequest {})
            .await
    };
    let reply = timeout(DESCRIBE_TIMEOUT, call).await.ok()?.ok()?.into_inner();
    (reply.node_id == member).then_some(reply.run)
}

pub(crate) fn duplicate(member: NodeId, address: &str) -> Status {
    Status::failed_precondition(format!("another process runs as node {member} at {address}"))
}

/// Commits a new incarnation.
pub(crate) async fn issue(context: &Context, member: NodeId) -> Result<Incarnation, Status> {
    // Also keeps a leader without a quorum from appending an entry for each request.
    let term = context.read_index.get().await.map_err(unavailable)?.leader_id.term;
    let index = context.store.last_log_id().next_index();
    let incarnation = Incarnation { term, index };
    let committed = changes::set_incarnation(&context.raft, member, incarnation).await;
    committed.map_err(unavailable)?;
    // A stream that is still being opened names the former incarnation.
    if let Some(address) = context.peers.address_of(member) {
        context.peers.close(&address, Lane::Entries);
    }
    confirm(context, incarnation).await.map(|_| incarnation)
}

/// A committed entry at or after the one that names the incarnation, if this replica has led ever since.
pub(crate) async fn confirm(context: &Context, incarnation: Incarnation) -> Result<LogId, Status> {
    let fence = context.read_index.get().await.map_err(unavailable)?;
    match fence.leader_id.term == incarnation.term {
        true => Ok(fence),
        false => Err(Status::unavailable("the leader has changed")),
    }
}
