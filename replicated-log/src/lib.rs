//! A replicated log: Raft over opaque commands, and a trait for the state machine that applies them.
//!
//! This crate knows how to make a command durable on a quorum, in one order, and to apply it on every replica. It
//! must never know what a command means. Start reading at [`ReplicatedLog`], the handle.
//!
//! The modules are layers, and each imports only from those below it: `types`, `storage`, `transport`, `raft` (the adapters for
//! openraft), the subjects, and `log`, which assembles them. `ARCHITECTURE.md` draws the order, and `tests/replicas/layers.rs` enforces
//! it.
//!
//! Promises:
//! * A command acknowledged by [`ReplicatedLog::propose`] is durable on a quorum and applied on this replica.
//! * Commands proposed through one handle are applied in the order in which they were accepted.
//! * [`ReplicatedLog::read_barrier`] is linearizable: there are no lease reads.
//! * A full disk stops this replica from acknowledging, and it goes on by itself when space returns; a failed `fsync`
//!   is fatal for the replica and is never retried.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod admin;
mod autopilot;
mod config;
mod controls;
mod error;
#[cfg(test)]
mod fixture;
mod handover;
mod integrity;
mod liveness;
mod log;
mod membership;
mod planted_bugs;
mod proposals;
mod raft;
mod reads;
mod repair;
mod replication;
mod services;
mod status;
mod storage;
mod transport;
mod types;

pub use admin::{Admin, AdminError, Control, ControlError, Member, Members};
pub use autopilot::{AutopilotEvent, AutopilotStatus, Certainty, Defect};
pub use config::{ReplicaConfig, Support, Timers};
pub use error::{ConfigError, MembershipError, ProposeError, QueueFull, ReadError, StartError};
pub use integrity::Integrity;
pub use log::ReplicatedLog;
pub use log::health::Health;
pub use log::roll_call::Presence;
pub use membership::versions::Survey;
pub use proposals::batcher::COMMAND_BYTES_MAX;
pub use repair::stopped::{StoppedError, StoppedMember};
pub use status::counters::{Counters, Event};
pub use status::notices::Matter;
pub use status::repair::Repair;
pub use status::{Role, Status, StoredVote};
pub use storage::log_store::MemoryStore;
pub use transport::tunnel::Tunnel;
pub use types::history::History;
pub use types::state_machine::Restore;
pub use types::state_machine::StateMachine;

/// Identifies a replica; the same for as long as its data directory lives, and never used again after its removal.
pub type NodeId = u64;

/// Where an applied command stands in the log. Ordered as the log is.
///
/// One entry may carry several commands; they share a position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub struct LogPosition {
    /// The term in which the entry was proposed.
    pub term: u64,
    /// The index of the entry, counted from 0; rises by one with each entry.
    pub index: u64,
}

impl std::fmt::Display for LogPosition {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}.{}", self.term, self.index)
    }
}

/// A command that is committed and applied here, with what the state machine answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied<O> {
    /// Where the command stands in the log.
    pub position: LogPosition,
    /// What [`StateMachine::apply`] returned on this replica.
    pub outcome: O,
}
