//! Linearizable reads, at any replica. How the leader finds out how far they must have applied is said in `reads`.
//! There are no lease reads: the fast takeover ignores leases, so a lease would prove nothing.

use std::time::Duration;

use planted::Bug;
use seams::Peek;

use super::ReplicatedLog;
use crate::LogPosition;
use crate::error::ReadError;
use crate::types::state_machine::StateMachine;
use crate::types::type_config::position;

impl<S: StateMachine> ReplicatedLog<S> {
    /// Waits until everything that was committed when this was called is applied on this replica, and returns up to
    /// where. A read of this replica's state after that is linearizable. A follower asks the leader.
    ///
    /// Errors: [`ReadError::Unavailable`] when no quorum confirms the leader, within `read_timeout` at the latest;
    /// [`ReadError::NotLeader`] when the leader changes meanwhile.
    /// Cancel safety: nothing is left behind.
    pub async fn read_barrier(&self) -> Result<LogPosition, ReadError> {
        if Bug::StaleRead.is_injected() {
            return Ok(self.status().peek().applied.unwrap_or_default());
        }
        let limit = self.0.base.config.read_timeout;
        let unavailable = |what: &str| ReadError::Unavailable {
            reason: format!("{what} within {limit:.1?}"),
        };
        tokio::time::timeout(limit, self.wait_for_read_index())
            .await
            .unwrap_or_else(|_| {
                Err(unavailable(
                    "no quorum confirmed the leader, or this replica did not catch up,",
                ))
            })
    }

    async fn wait_for_read_index(&self) -> Result<LogPosition, ReadError> {
        let read_index = match self.0.subjects.read_index.get().await {
            Err(ReadError::NotLeader { leader: Some(leader) }) if leader != self.0.base.config.node_id => {
                crate::reads::calls::ask_leader(&self.0.base.transport, leader, self.0.base.config.read_timeout).await?
            }
            other => other?,
        };
        let wait = self.0.raft.wait(None::<Duration>);
        match wait
            .applied_index_at_least(Some(read_index.index), "read barrier")
            .await
        {
            Ok(_) => Ok(position(&read_index)),
            Err(error) => Err(ReadError::Fatal {
                reason: error.to_string(),
            }),
        }
    }
}
