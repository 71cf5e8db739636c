//! Everything in the data directory: the log and the snapshots.

pub(crate) mod directory;
mod durable;
pub(crate) mod fragments;
pub(crate) mod log_store;
pub(crate) mod progress;
pub(crate) mod snapshot;
pub(crate) mod staging;
