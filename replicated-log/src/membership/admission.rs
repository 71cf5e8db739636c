//! The leader's side of a join.

use std::sync::Arc;

use seams::Peek;
use tokio::sync::watch;
use tonic::Status;

use super::changes;
use super::incarnation::{self, Incarnations};
use super::versions::{ASK_TIMEOUT, Versions};
use crate::NodeId;
use crate::config::Support;
use crate::error::MembershipError;
use crate::integrity::reverts::Reverts;
use crate::raft::Raft;
use crate::raft::view::CoreView;
use crate::reads::ReadIndex;
use crate::storage::log_store::LogStore;
use crate::transport::{Transport, proto, unavailable, wire};
use crate::types::Incarnation;
use crate::types::removed::{self, Annotations, removed_ids};

/// Decides who may join.
pub(crate) struct Admission {
    pub(crate) raft: Raft,
    pub(crate) core: CoreView,
    pub(crate) store: LogStore,
    pub(crate) transport: Transport,
    pub(crate) read_index: ReadIndex,
    pub(crate) versions: Versions,
    pub(crate) incarnations: Arc<Incarnations>,
    pub(crate) reverts: Arc<Reverts>,
    pub(crate) status: watch::Receiver<crate::status::Status>,
}

impl Admission {
    /// Tells a replica that wants to join whether it votes already.
    pub(crate) async fn admit(&self, request: proto::AdmitRequest) -> Result<proto::AdmitReply, Status> {
        let proto::AdmitRequest {
            node_id,
            supported_version: version,
            program,
            settings,
            run,
        } = request;
        let support = Support {
            version,
            program,
            settings,
        };
        // A replica that does not know of its successors cannot answer for them, so a quorum has to confirm this one.
        self.read_index.get().await.map_err(unavailable)?;
        let admitted = self.versions.admit(node_id, &support);
        admitted.map_err(|refused| Status::failed_precondition(refused.to_string()))?;
        let known = self.raft.with_raft_state(move |state| {
            let membership = state.membership_state.effective().membership();
            let is_voter = membership.voter_ids().any(|voter| voter == node_id);
            // A replaced voter recovers like a voter, and so learns that it must not ask for its promotion.
            let was_voter = Annotations::of(membership).spares.contains(&node_id);
            (is_voter || was_voter, removed_ids(membership).contains(&node_id))
        });
        let (is_voter, was_removed) = known.await.map_err(unavailable)?;
        if was_removed {
            return Err(Status::failed_precondition(removed::refusal(node_id)));
        }
        let cluster = self.store.cluster();
        let cluster = cluster.ok_or_else(|| Status::unavailable("this replica is not in a cluster yet"))?;
        let incarnation = match is_voter {
            true => None,
            false => {
                let term = self.status.peek().term;
                let issued = self.incarnations.of(node_id, run, term);
                Some(wire::incarnation(
                    *issued.get_or_try_init(|| self.admit_directory(node_id, run)).await?,
                ))
            }
        };
        Ok(proto::AdmitReply {
            incarnation,
            cluster_id: cluster.id.to_string(),
            is_voter,
        })
    }

    /// Supersedes any former directory of a node that joins.
    async fn admit_directory(&self, node_id: NodeId, run: Option<u64>) -> Result<Incarnation, Status> {
        if let Some((address, run)) = self.transport.address_of(node_id).zip(run)
            && self
                .incarnations
                .run_at(node_id, &address)
                .await
                .is_some_and(|found| found != run)
        {
            return Err(incarnation::duplicate(node_id, &address));
        }
        let incarnation = self.incarnations.issue(node_id).await?;
        if let Some(acknowledged) = self.core.acknowledged(node_id) {
            let allowed = self.raft.trigger().allow_next_revert(&node_id, true).await;
            allowed.map_err(unavailable)?.map_err(unavailable)?;
            self.reverts.allow(node_id, acknowledged);
        }
        Ok(incarnation)
    }

    /// Adds a learner, unless its version or settings do not fit. One that does not run yet is checked when it joins.
    pub(crate) async fn add_learner(&self, node_id: NodeId, address: String) -> Result<(), MembershipError> {
        match self.transport.identify(&address, ASK_TIMEOUT).await {
            Ok(reply) => self.versions.admit(node_id, &reply.into())?,
            Err(error) => tracing::info!(node_id, %error, "a new member has not reported its supported version yet"),
        }
        changes::add_learner(&self.raft, node_id, address).await
    }
}
