//! Limits how many responses are encoded at once. Callers take turns, however many requests each has sent.

use std::sync::Arc;
use std::time::Duration;

use libprocess::HttpResponse;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

use super::{Caller, Limiter, Permit, Source, Usage};

/// After this, most clients have timed out, and the response would be encoded for nothing.
const WAIT_MAX: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(crate) struct ReadQueue {
    callers: Limiter<Caller>,
    slots: Arc<Semaphore>,
}

/// Held while a response is encoded.
#[derive(Debug)]
pub(crate) struct ReadTurn {
    _slot: OwnedSemaphorePermit,
    _caller: Permit<Caller>,
}

impl ReadQueue {
    /// Half of the CPUs stay free for other work, and one caller gets half of the slots.
    pub(super) fn new(cpus: usize) -> ReadQueue {
        let slots = (cpus / 2).max(2);
        ReadQueue {
            callers: Limiter::new(slots / 2),
            slots: Arc::new(Semaphore::new(slots)),
        }
    }

    /// Errors: the `503` for a request that has waited too long.
    pub(crate) async fn enter(&self, caller: Caller, usage: &Usage) -> Result<ReadTurn, HttpResponse> {
        let began = Instant::now();
        let turn = async {
            Some(ReadTurn {
                _caller: self.callers.acquire(caller.clone()).await,
                _slot: self.slots.clone().acquire_owned().await.ok()?,
            })
        };
        let turn = timeout(WAIT_MAX, turn).await.ok().flatten();
        usage.charge(Source::Reads(caller), 1, began.elapsed());
        turn.ok_or_else(|| {
            HttpResponse::text(
                503,
                "The master is overloaded with reads; `mesoraft status` names their source",
            )
            .header("Retry-After", "5")
        })
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use futures_util::FutureExt;

    use super::*;

    fn caller(host: u8) -> Caller {
        Caller {
            principal: None,
            address: Ipv4Addr::new(10, 0, 0, host).into(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_caller_waits_for_one_read_of_each_other_caller_at_most() {
        let (queue, usage) = (ReadQueue::new(2), Usage::default());
        let enter = |host| Box::pin(queue.enter(caller(host), &usage));
        let first = enter(1).await;
        let mut flood = Vec::from_iter((0..100).map(|_| enter(1)));
        assert!(flood.iter_mut().all(|read| read.now_or_never().is_none()));
        let second = enter(2).now_or_never().unwrap().unwrap();
        let mut third = enter(3);
        assert!(third.as_mut().now_or_never().is_none());
        drop(first);
        assert!(flood.iter_mut().all(|read| read.now_or_never().is_none()));
        let third = third.now_or_never().unwrap().unwrap();
        assert_eq!(flood.remove(0).await.unwrap_err().status, 503);
        drop((flood, second, third));
        assert!(enter(1).now_or_never().unwrap().is_ok());
    }
}
