//! Copies of the soft state, for the HTTP endpoints, the web UI and the metrics.

mod metrics;
pub(crate) mod soft_state;
pub(crate) mod sums;
pub(crate) mod web;
