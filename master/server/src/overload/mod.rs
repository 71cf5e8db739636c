//! Keeps one client from starving the others, and names it. `docs/internals/overload.md` has the design.
//!
//! The actor's share of this is in `actor/queue.rs`.

mod limiter;
mod reads;
mod usage;

use std::net::IpAddr;
use std::time::Duration;

use seams::Blocking;

pub(crate) use self::limiter::{Limiter, Permit};
pub(crate) use self::reads::{ReadQueue, ReadTurn};
pub(crate) use self::usage::{Caller, Source, Usage};

/// How long the response to a wrong credential takes once its address has sent too many.
const REJECTION_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Overload {
    pub(crate) usage: Usage,
    /// For responses that grow with the cluster.
    pub(crate) large_reads: ReadQueue,
    /// For the others. `status` must not wait behind large reads of the same operator.
    pub(crate) small_reads: ReadQueue,
}

impl Overload {
    pub(crate) fn new(blocking: Blocking) -> Overload {
        let cpus = match blocking {
            Blocking::Threads => std::thread::available_parallelism().map_or(1, usize::from),
            // A simulation must not depend on its host.
            Blocking::Inline => 1,
        };
        Overload {
            usage: Usage::default(),
            large_reads: ReadQueue::new(cpus),
            small_reads: ReadQueue::new(cpus),
        }
    }

    /// Precedes the `401` for a wrong credential. Requests with a valid one are never delayed, even from the same address.
    pub(crate) async fn delay_rejection(&self, address: IpAddr) {
        if self.usage.count_rejection(address) {
            tokio::time::sleep(REJECTION_DELAY).await;
        }
    }
}
