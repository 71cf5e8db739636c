//! The adapters between openraft and the layers below: its options, the state machine, and a view of its core.
//!
//! The state machine answers the `waiting` proposers, and publishes what the subjects need to know as `applied`. The log store is in
//! `storage`. openraft's network is the subject `replication`, because it consults other subjects.
//! `docs/internals/openraft.md` lists where this crate departs from openraft's documented use.

pub(crate) mod applied;
pub(crate) mod compaction;
#[cfg(test)]
mod departures;
pub(crate) mod options;
pub(crate) mod state_machine;
pub(crate) mod view;
pub(crate) mod waiting;

/// The handle of openraft's core. Cheap to clone.
pub(crate) type Raft = openraft::Raft<crate::types::type_config::TypeConfig, state_machine::Machine>;
