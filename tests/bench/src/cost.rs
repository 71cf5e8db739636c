//! Processor time of processes: what an operation costs, whatever else the machine does meanwhile.

use std::time::Duration;

use anyhow::Result;
use cluster_tests::node::Node;
use cluster_tests::processes::processor_time;

use crate::spread::show;

/// Counts the processor time of some processes from a moment on.
#[derive(Debug)]
pub struct Meter(Vec<(u32, Duration)>);

impl Meter {
    /// Of those nodes that run.
    pub fn of<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> Result<Meter> {
        Meter::start(nodes.into_iter().filter_map(Node::pid))
    }

    /// Of this process.
    pub fn own() -> Result<Meter> {
        Meter::start([std::process::id()])
    }

    /// Of these processes.
    pub fn start(processes: impl IntoIterator<Item = u32>) -> Result<Meter> {
        let read = |process: u32| processor_time(process).map(|time| (process, time));
        processes.into_iter().map(read).collect::<Result<_>>().map(Meter)
    }

    /// What they have taken together. Errors: one of them has ended.
    pub fn spent(&self) -> Result<Duration> {
        let spent = |(process, before): &(u32, Duration)| Ok(processor_time(*process)?.saturating_sub(*before));
        self.0.iter().map(spent).sum()
    }

    /// The same for each of so many operations, with its unit.
    pub fn per(&self, operations: u64) -> Result<String> {
        Ok(per(self.spent()?, operations))
    }

    /// The resident memory of the largest of them.
    pub fn largest_resident_bytes(&self) -> u64 {
        let resident = |(process, _): &(u32, Duration)| crate::machine::resident_bytes_of(&process.to_string());
        self.0.iter().map(resident).max().unwrap_or(0)
    }
}

/// A time divided among so many operations, with its unit.
pub fn per(time: Duration, operations: u64) -> String {
    let micros = time.as_secs_f64() * 1e6 / operations.max(1) as f64;
    if micros < 1000.0 {
        format!("{} µs", show(micros))
    } else {
        format!("{} ms", show(micros / 1000.0))
    }
}
