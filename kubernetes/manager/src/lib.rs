//! Runs Kubernetes control planes as Mesos tasks.
#![cfg_attr(test, allow(clippy::unwrap_used))]
