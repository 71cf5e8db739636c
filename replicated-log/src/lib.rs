//! A replicated log: Raft over opaque commands, and a trait for the state machine that applies them.
//!
//! This crate knows how to make a command durable on a quorum, in one order, and to apply it on every replica. It
//! must never know what a command means. Start reading at [`ReplicatedLog`] (the handle), then `batcher` (proposals
//! become entries), `log_store` (what is on disk and when it counts as durable), `state_machine` (committed entries
//! become calls of [`StateMachine`], through `erased`), `read_index` (why reads are linearizable), `snapshot`,
//! `network` (peers), `start` (how a cluster comes to be), `whereabouts` (how members with new addresses find each
//! other), `liveness` (when and by whom a leader is replaced), `versions` (members that run different
//! programs) and `admin` (what operators' tools call); `stopped` reads the data of a replica that does not run. `integrity` finds
//! damage, and `repair` removes it. `autopilot` moves the leadership and swaps voters, within the operator's `controls`.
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
mod batcher;
mod codec;
mod compaction;
mod compat;
mod config;
mod controls;
mod counters;
mod directory;
mod durable;
mod erased;
mod error;
#[cfg(test)]
mod fixture;
mod integrity;
mod liveness;
mod log;
mod log_store;
mod network;
mod notices;
mod options;
mod planted_bugs;
mod read_index;
mod recent;
mod relay;
mod removed;
mod repair;
mod runtime;
mod settings;
mod snapshot;
mod start;
mod state_machine;
mod status;
mod stopped;
mod type_config;
mod versions;
mod waiting;
mod whereabouts;

pub use admin::{Admin, AdminError, Control, ControlError, Member, Members};
pub use autopilot::{AutopilotEvent, AutopilotStatus, Certainty, Defect};
pub use batcher::COMMAND_BYTES_MAX;
pub use compat::*;
pub use config::{ReplicaConfig, Timers};
pub use counters::{Counters, Event};
pub use error::{ConfigError, MembershipError, ProposeError, QueueFull, ReadError, StartError};
pub use integrity::Integrity;
pub use integrity::history::History;
pub use log::ReplicatedLog;
pub use log::health::Health;
pub use log::roll_call::Presence;
pub use log_store::MemoryStore;
pub use network::tunnel::Tunnel;
pub use repair::Repair;
pub use state_machine::StateMachine;
pub use status::{Role, Status, StoredVote};
pub use stopped::{StoppedError, StoppedMember};
pub use versions::{Support, Survey};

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
