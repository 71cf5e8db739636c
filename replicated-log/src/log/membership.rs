//! The application's side of [membership changes](crate::membership::changes).

use seams::Peek;

use super::ReplicatedLog;
use crate::NodeId;
use crate::error::MembershipError;
use crate::types::state_machine::StateMachine;

impl<S: StateMachine> ReplicatedLog<S> {
    /// Adds a node that receives the log without voting. `address` is its `host:port`. Adding it again does nothing; an id that
    /// was removed is refused.
    pub async fn add_learner(&self, node_id: NodeId, address: impl Into<String>) -> Result<(), MembershipError> {
        self.with_hint(self.0.subjects.admission.add_learner(node_id, address.into()).await)
    }

    /// Makes a learner a voter. Rejected unless it has caught up (see [`Status::matched`](crate::Status::matched)), and it and a quorum
    /// of the new voters respond. A promotion that raises the quorum needs all voters to respond.
    pub async fn promote(&self, node_id: NodeId) -> Result<(), MembershipError> {
        self.with_hint(self.0.subjects.changes.promote(node_id).await)
    }

    /// Removes a member, voter or learner. Its id must not be used again.
    pub async fn remove(&self, node_id: NodeId) -> Result<(), MembershipError> {
        self.with_hint(self.0.subjects.changes.remove(node_id).await)
    }

    /// The texts of [`Status::notices`](crate::Status::notices), each with what it is about.
    pub fn notices(&self) -> Vec<(crate::Matter, String)> {
        self.0.base.notices.all()
    }

    /// Describes the members of another cluster that are calling this replica, because they expect one of their own at its address.
    pub fn other_cluster(&self) -> Option<String> {
        let own = self.0.base.store.cluster()?.id;
        let callers = self.0.base.gate.callers().recent();
        let other = callers
            .iter()
            .find_map(|(_, cluster)| cluster.filter(|it| *it != own))?;
        let addresses = Vec::from_iter(callers.iter().filter(|it| it.1 == Some(other)).map(|it| it.0.as_str()));
        let note = if self.0.base.origin.is_restore() {
            " (a restore)"
        } else {
            ""
        };
        Some(format!(
            "this member and its callers at {} belong to different clusters, {own}{note} and {other}",
            addresses.join(", ")
        ))
    }

    /// The core does not always name the leader that it named before.
    fn with_hint(&self, result: Result<(), MembershipError>) -> Result<(), MembershipError> {
        match result {
            Err(MembershipError::NotLeader { leader: None }) => Err(MembershipError::NotLeader {
                leader: self
                    .0
                    .base
                    .status
                    .peek()
                    .leader
                    .filter(|leader| *leader != self.0.base.config.node_id),
            }),
            other => other,
        }
    }

    /// Asks `to`, or the most up-to-date follower, to lead. Returns when it was asked; the status tells when it leads.
    ///
    /// The entry under way is applied first, and proposals that come later are answered [`ProposeError::NotLeader`]:
    /// none becomes unknown, unless the entry takes a second longer than usual.
    ///
    /// [`ProposeError::NotLeader`]: crate::ProposeError::NotLeader
    pub async fn transfer_leadership(&self, to: Option<NodeId>) -> Result<(), MembershipError> {
        let status = self.0.base.status.peek().clone();
        self.0.subjects.handover.transfer_leadership(&status, to).await
    }
}
