//! From a proposed command to its entry, and back to the proposer.

pub(crate) mod batcher;
pub(crate) mod relay;
