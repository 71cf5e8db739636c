//! The history of leaderships as people and programs read it. Every replica has it, also without a leader.

use master_core::Registry;
use master_core::registry::Comeback;
use serde::{Deserialize, Serialize};

use crate::explain::seconds;

/// One leadership. Times are seconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Failover {
    /// Raft term.
    pub term: u64,
    /// Raft node id of its leader.
    pub node_id: u64,
    /// Where that was reached, `host:port`.
    pub address: String,
    /// When it was announced.
    pub began_at: f64,
    /// When its successor last heard of it or, if that is not known, began. `None` for the latest.
    pub ended_at: Option<f64>,
    /// For how long nobody led before it. `None` if its leader had not followed the one before.
    pub leaderless_seconds: Option<f64>,
    /// Frameworks that subscribed again.
    pub frameworks: Returned,
    /// Agents that reregistered.
    pub agents: Returned,
}

/// How many came back to a new leader.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Returned {
    /// So many did.
    pub back: u32,
    /// So many were in the registry when it began.
    pub expected: u32,
    /// From its beginning until the last of them was back.
    pub after_seconds: Option<f64>,
}

impl From<Comeback> for Returned {
    fn from(Comeback { expected, back, after }: Comeback) -> Returned {
        Returned {
            back,
            expected,
            after_seconds: after.map(|after| after.as_secs_f64()),
        }
    }
}

/// Newest first.
pub fn history(registry: &Registry) -> Vec<Failover> {
    let mut history: Vec<Failover> = Vec::new();
    for leadership in registry.leaderships().rev() {
        let began_at = seconds(leadership.began_at.0);
        let last_heard = history
            .last()
            .map(|next| next.began_at - next.leaderless_seconds.unwrap_or(0.0));
        history.push(Failover {
            term: leadership.term,
            node_id: leadership.node_id,
            address: leadership.address.clone(),
            began_at,
            // The clocks of two masters differ.
            ended_at: last_heard.map(|at| at.max(began_at)),
            leaderless_seconds: leadership.recovery.leaderless.map(|it| it.as_secs_f64()),
            frameworks: leadership.recovery.frameworks.into(),
            agents: leadership.recovery.agents.into(),
        });
    }
    history
}
