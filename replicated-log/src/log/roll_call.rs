//! How the members are, in their own words. Any replica can ask, with or without a leader.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use seams::Peek;

use super::ReplicatedLog;
use crate::NodeId;
use crate::types::state_machine::StateMachine;

/// What a member says of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Presence {
    /// Its [`ReplicaConfig::client_address`](crate::ReplicaConfig::client_address).
    pub client_address: Option<String>,
    /// The version of its program; may be empty.
    pub program: String,
    /// Its term.
    pub term: Option<u64>,
    /// Whom it takes for the leader.
    pub leader: Option<NodeId>,
    /// Index of the last entry it has stored.
    pub last_log: Option<u64>,
    /// It acknowledges nothing for lack of space.
    pub disk_full: Option<bool>,
}

impl<S: StateMachine> ReplicatedLog<S> {
    /// Asks all members at once; returns this replica and those that answer within `timeout`.
    pub async fn roll_call(&self, timeout: Duration) -> BTreeMap<NodeId, Presence> {
        let (transport, config) = (&self.0.base.transport, &self.0.base.config);
        let status = self.0.base.status.peek().clone();
        let mut asked = Vec::new();
        for (node_id, address) in status.members() {
            // The leader need not wait for those that do not answer its heartbeats.
            if node_id == status.node_id || status.silent.contains(&node_id) {
                continue;
            }
            asked.push(transport.identify_member(node_id, address, timeout));
        }
        let own = Presence {
            client_address: config.client_address.clone(),
            program: config.support.program.clone(),
            term: Some(status.term),
            leader: status.leader,
            last_log: status.last_log,
            disk_full: Some(status.disk_full),
        };
        let mut present = BTreeMap::from([(status.node_id, own)]);
        for reply in join_all(asked).await.into_iter().flatten() {
            let presence = Presence {
                client_address: reply.client_address,
                program: reply.program,
                term: reply.term,
                leader: reply.leader,
                last_log: reply.last_log_id.map(|id| id.index),
                disk_full: reply.disk_full,
            };
            present.insert(reply.node_id, presence);
        }
        present
    }
}
