//! The procedures of docs/operating, with the commands read from the pages.
//!
//! Each runs on a cluster with tasks of two long-lived frameworks, and ends by launching with those frameworks on the
//! machines that it touched. [`site`] names the stand-ins, and [`coverage`] says which test runs which block.

mod addresses;
mod agents;
mod backup;
mod coverage;
mod framework;
mod masters;
mod migration;
pub(crate) mod page;
mod remedies;
mod site;
mod workloads;
mod zookeeper;
