//! The master as the state machine of the replicated log, and what the members agree on through it.

pub(crate) mod agreement;
pub(crate) mod event_log;
mod first_leader;
pub(crate) mod member_addresses;
pub(crate) mod raising;
pub(crate) mod state_machine;
