//! Backup files: writing them, and starting a new cluster from one.

pub(crate) mod completeness;
pub(crate) mod initial_state;
pub(crate) mod producer;
pub(crate) mod schedule;
pub(crate) mod snapshot_file;
