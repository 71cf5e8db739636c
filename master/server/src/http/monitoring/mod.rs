//! What monitoring systems and `mesoraft status` read. Every replica responds for itself.

pub(super) mod gauges;
pub(crate) mod metrics;
pub(super) mod raft_status;
pub(super) mod system;
