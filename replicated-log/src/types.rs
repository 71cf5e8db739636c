//! The values that every layer names: openraft's type parameters, entries, histories and the state machine's trait. No I/O.

pub(crate) mod codec;
pub(crate) mod erased;
pub(crate) mod history;
pub(crate) mod recent;
pub(crate) mod removed;
pub(crate) mod runtime;
pub(crate) mod state_machine;
pub(crate) mod ticks;
pub(crate) mod type_config;

/// Tells a member's data directories apart. It is the leader's term and next index when it was issued, so later ones are greater.
pub(crate) type Incarnation = crate::LogPosition;
