//! The procedures of docs/operating, with the commands read from the pages.
//!
//! Each runs on a cluster from `init` and `join` with tasks of two long-lived frameworks, and ends by launching with
//! those frameworks on the machines that it touched. Only [`by_hand`] and [`migration`] configure a cluster by hand.
//! [`site`] names the stand-ins, and [`coverage`] says which test runs which block.

mod access;
mod agents;
mod backup;
mod by_hand;
mod coverage;
mod framework;
mod installed;
mod machine;
mod masters;
mod migration;
mod remedies;
mod site;
mod workloads;
mod zookeeper;
