//! What openraft is instantiated with: types, options, runtime, entry format and state machine.

pub(crate) mod codec;
pub(crate) mod erased;
pub(crate) mod options;
pub(crate) mod runtime;
pub(crate) mod state_machine;
pub(crate) mod type_config;
