//! The history of leaderships: who led since when, and how the cluster came back to each.
//!
//! A leadership enters with its announcement, so none is missing however short it was. What only its leader can know follows by
//! the command `RecordRecovery`.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::command::RecordRecovery;
use crate::machine::Outcome;
use crate::registry::Registry;
use crate::timestamp::Timestamp;
use crate::version::LEADERSHIP_HISTORY;

/// Leaderships that are remembered: months of a healthy cluster, and a bad night.
pub const LEADERSHIPS_MAX: usize = 100;

/// One leadership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeadershipRecord {
    /// Raft term.
    pub term: u64,
    /// Raft node id of its leader.
    pub node_id: u64,
    /// Where that was reached, `host:port`.
    pub address: String,
    /// When it was announced.
    pub began_at: Timestamp,
    /// As of its leader's last report.
    pub recovery: Recovery,
}

/// How the cluster came back to a new leader, by that leader's monotonic clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    /// From the last word of its predecessor until it served; `None` if it had not followed one.
    pub leaderless: Option<Duration>,
    /// Frameworks that subscribed again.
    pub frameworks: Comeback,
    /// Agents that reregistered.
    pub agents: Comeback,
}

/// How many of those in the registry came back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Comeback {
    /// In the registry when the leadership began.
    pub expected: u32,
    /// Those of them that came back.
    pub back: u32,
    /// From the beginning of the leadership until the last of these.
    pub after: Option<Duration>,
}

impl Recovery {
    /// Nobody is back yet of those in the registry.
    pub fn awaiting(registry: &Registry) -> Recovery {
        let of = |count: usize| Comeback {
            expected: u32::try_from(count).unwrap_or(u32::MAX),
            ..Comeback::default()
        };
        Recovery {
            leaderless: None,
            frameworks: of(registry.frameworks.len()),
            agents: of(registry.agents.len()),
        }
    }
}

impl Registry {
    /// Oldest first; none before the cluster has [`LEADERSHIP_HISTORY`].
    pub fn leaderships(&self) -> impl DoubleEndedIterator<Item = &Arc<LeadershipRecord>> {
        self.leaderships.values()
    }

    /// Enters the announced leader into the history, unless it is there.
    pub(super) fn note_leadership(&mut self, recovery: Recovery) {
        let leader = self.cluster().leader.as_ref().filter(|_| self.has(LEADERSHIP_HISTORY));
        let Some(leader) = leader.filter(|leader| !self.leaderships.contains_key(&leader.term)) else {
            return;
        };
        // An announcement that cannot be read is refused.
        let master = leader.master.decode().unwrap_or_default();
        self.put_leadership(LeadershipRecord {
            term: leader.term,
            node_id: leader.node_id,
            address: format!("{}:{}", master.hostname(), master.port),
            began_at: leader.announced_at,
            recovery,
        });
    }

    /// A report about a leadership that is not in the history changes nothing.
    pub(super) fn record_recovery(&mut self, command: &RecordRecovery) -> Outcome {
        if let Some(known) = self.leaderships.get(&command.term) {
            self.put_leadership(LeadershipRecord {
                recovery: command.recovery,
                ..LeadershipRecord::clone(known)
            });
        }
        Outcome::RecoveryRecorded
    }
}
