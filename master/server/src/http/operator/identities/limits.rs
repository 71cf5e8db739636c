//! Bounds the work that callers without a credential can cause.

use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

const JOINS_PER_SECOND_MAX: usize = 200;
/// A fleet may be behind one NAT gateway.
const JOINS_PER_SOURCE_MAX: usize = 50;

#[derive(Debug, Default)]
pub(in crate::http) struct Limits {
    /// Of the last second.
    joins: Mutex<Vec<(Instant, IpAddr)>>,
    /// OpenSSL takes at most one core from Raft and the actor.
    pub(super) signing: tokio::sync::Mutex<()>,
    pub(super) watches: super::presence::Watches,
}

impl Limits {
    pub(super) fn admit(&self, source: IpAddr) -> bool {
        let (now, mut joins) = (
            Instant::now(),
            self.joins.lock().unwrap_or_else(PoisonError::into_inner),
        );
        joins.retain(|(at, _)| now - *at < Duration::from_secs(1));
        let has_room = joins.len() < JOINS_PER_SECOND_MAX
            && joins.iter().filter(|(_, it)| *it == source).count() < JOINS_PER_SOURCE_MAX;
        joins.extend(has_room.then_some((now, source)));
        has_room
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_source_cannot_use_up_the_rate_of_all() {
        let limits = Limits::default();
        let admitted = |host| (0..1000).filter(|_| limits.admit([10, 0, 0, host].into())).count();
        assert_eq!([1, 2, 3, 4, 5].map(admitted), [50, 50, 50, 50, 0]);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(admitted(5), 50);
    }
}
