//! What openraft is instantiated with: options and state machine.

pub(crate) mod compaction;
pub(crate) mod options;
pub(crate) mod state_machine;
