//! What the benchmarks share: load, figures, tables, the machine's facts, rivals.
//!
//! Every benchmark is a program under `bin/`; it prints a table in which each figure stands beside its limit or beside
//! a rival measured in the same run. Nothing here may ever assert a time: a slow machine gives slow figures, not a
//! failure. A benchmark fails only when it could not measure.

pub mod cost;
pub mod deployment;
pub mod disk;
pub mod download;
pub mod endurance;
pub mod etcd;
pub mod failover;
pub mod filling;
pub mod fleet;
pub mod joining;
pub mod load;
pub mod machine;
pub mod masters;
pub mod picture;
pub mod prefilled;
pub mod repeater;
pub mod secured;
pub mod spread;
pub mod table;
pub mod watchers;
pub mod weights;

/// That of the product, so that the fleet beside the masters costs no more than they do.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
