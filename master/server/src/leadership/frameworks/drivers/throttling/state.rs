//! The queues of `--rate_limits`, and how many messages each principal has sent.
//!
//! Invariant: whoever makes a queue non-empty, or leaves it so, is told when it is due next; so each has one timer at most.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use metrics::Sample;
use tokio::time::Instant;

use crate::config::rate_limits::{Limit, RateLimits};

/// Bytes that wait in one queue whatever its capacity: without one, Mesos runs out of memory.
const QUEUE_BYTES_MAX: usize = 256 << 20;

/// How late a turn may be taken without delaying the next. Timers tick in milliseconds, which would cap every rate at 1,000.
const SLACK: Duration = Duration::from_millis(2);

/// Names a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct QueueId(usize);

#[derive(Debug)]
struct Queue<T> {
    limit: Limit,
    /// Each with its bytes.
    waiting: VecDeque<(T, usize)>,
    bytes: usize,
    next_turn: Instant,
}

#[derive(Debug, Default)]
struct Traffic {
    received: u64,
    processed: u64,
}

/// Queues of `T`, each let out at its own rate.
#[derive(Debug)]
pub(crate) struct Throttle<T> {
    queues: Vec<Queue<T>>,
    by_principal: BTreeMap<String, Option<QueueId>>,
    default: Option<QueueId>,
    traffic: BTreeMap<String, Traffic>,
}

impl<T> Throttle<T> {
    pub(crate) fn new(limits: Option<&RateLimits>, now: Instant) -> Throttle<T> {
        let mut queues = Vec::new();
        let mut add = |limit| {
            queues.push(Queue {
                limit,
                waiting: VecDeque::new(),
                bytes: 0,
                next_turn: now,
            });
            QueueId(queues.len() - 1)
        };
        let named = limits.into_iter().flat_map(|limits| &limits.by_principal);
        Throttle {
            by_principal: named.map(|(name, limit)| (name.clone(), limit.map(&mut add))).collect(),
            default: limits.and_then(|limits| limits.default).map(add),
            traffic: BTreeMap::new(),
            queues,
        }
    }

    /// `None` for a principal that is not limited.
    pub(crate) fn queue_of(&self, principal: Option<&str>) -> Option<QueueId> {
        let own = principal.and_then(|principal| self.by_principal.get(principal));
        own.copied().unwrap_or(self.default)
    }

    pub(crate) fn is_empty(&self, id: QueueId) -> bool {
        self.queues[id.0].waiting.is_empty()
    }

    /// The capacity that one more message would exceed.
    pub(crate) fn exceeded_capacity(&self, id: QueueId) -> Option<u64> {
        let queue = &self.queues[id.0];
        let waiting = queue.waiting.len() as u64;
        let exceeded = queue.limit.capacity.filter(|capacity| waiting >= *capacity);
        exceeded.or((queue.bytes >= QUEUE_BYTES_MAX).then_some(waiting))
    }

    /// Takes a turn, if nobody waits and one is due.
    pub(crate) fn pass(&mut self, id: QueueId, now: Instant) -> bool {
        let queue = &mut self.queues[id.0];
        let is_free = queue.waiting.is_empty() && queue.next_turn <= now;
        if is_free {
            queue.next_turn = now + queue.limit.interval;
        }
        is_free
    }

    /// Queues an item that has `bytes` on the heap. Returns when it is due, if it is the first.
    pub(crate) fn push(&mut self, id: QueueId, item: T, bytes: usize) -> Option<Instant> {
        let queue = &mut self.queues[id.0];
        let bytes = bytes + size_of::<T>();
        queue.bytes += bytes;
        queue.waiting.push_back((item, bytes));
        (queue.waiting.len() == 1).then_some(queue.next_turn)
    }

    /// The item whose turn has come, and when the next is due if there is one.
    pub(crate) fn pop(&mut self, id: QueueId, now: Instant) -> Option<(T, Option<Instant>)> {
        let queue = &mut self.queues[id.0];
        let (item, bytes) = queue.waiting.pop_front()?;
        queue.bytes -= bytes;
        queue.next_turn += (now - queue.next_turn).saturating_sub(SLACK) + queue.limit.interval;
        Some((item, (!queue.waiting.is_empty()).then_some(queue.next_turn)))
    }

    pub(crate) fn count_received(&mut self, principal: Option<&str>) {
        if let Some(principal) = principal {
            self.traffic.entry(principal.to_owned()).or_default().received += 1;
        }
    }

    pub(crate) fn count_processed(&mut self, principal: Option<&str>) {
        if let Some(traffic) = principal.and_then(|principal| self.traffic.get_mut(principal)) {
            traffic.processed += 1;
        }
    }

    /// Drops the counters of principals that have no framework any more.
    pub(crate) fn retain_counters(&mut self, is_in_use: impl Fn(&str) -> bool) {
        self.traffic.retain(|principal, _| is_in_use(principal));
    }

    pub(crate) fn samples(&self) -> impl Iterator<Item = Sample> {
        self.traffic.iter().flat_map(|(principal, traffic)| {
            [
                Sample::counter(format!("frameworks/{principal}/messages_received"), traffic.received),
                Sample::counter(format!("frameworks/{principal}/messages_processed"), traffic.processed),
            ]
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn throttle(qps: u32, now: Instant) -> (Throttle<u32>, QueueId) {
        let text = format!(
            r#"{{"limits":[{{"principal":"free"}},{{"principal":"own","qps":1}}],"aggregate_default_qps":{qps}}}"#
        );
        let throttle = Throttle::new(Some(&text.parse().unwrap()), now);
        let default = throttle.queue_of(None).unwrap();
        (throttle, default)
    }

    #[test]
    fn principals_that_are_not_listed_share_the_default() {
        let (throttle, default) = throttle(1, Instant::now());
        assert_eq!(throttle.queue_of(Some("other")), Some(default));
        assert_eq!(throttle.queue_of(Some("free")), None);
        assert_ne!(throttle.queue_of(Some("own")).unwrap(), default);
    }

    #[test]
    fn messages_leave_in_order_at_the_rate_and_idle_time_is_not_saved_up() {
        for qps in [1, 50, 10_000] {
            let (mut throttle, id) = throttle(qps, Instant::now());
            let start = Instant::now() + Duration::from_secs(60);
            assert!(throttle.pass(id, start) && !throttle.pass(id, start));
            let timers: Vec<Instant> = (0..3 * qps).filter_map(|item| throttle.push(id, item, 0)).collect();
            let [mut due] = timers[..] else { panic!("{timers:?}") };
            let mut left = Vec::new();
            for now in (0..=2_000).map(|tick| start + Duration::from_millis(tick)) {
                assert!(!throttle.pass(id, now), "nobody overtakes");
                while due <= now {
                    let (item, next) = throttle.pop(id, now).unwrap();
                    left.push(item);
                    due = next.unwrap();
                }
            }
            assert_eq!(left, Vec::from_iter(0..2 * qps));
        }
    }

    #[test]
    fn a_queue_without_capacity_is_bounded_by_bytes() {
        let now = Instant::now();
        let (mut throttle, id) = throttle(1, now);
        for item in 0..4 {
            throttle.push(id, item, QUEUE_BYTES_MAX / 4);
        }
        assert_eq!(throttle.exceeded_capacity(id), Some(4));
        throttle.pop(id, now);
        assert_eq!(throttle.exceeded_capacity(id), None);
    }
}
