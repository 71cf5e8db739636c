//! The clients that keep failing because of their TLS settings. libmesos retries for ever, and tells its scheduler nothing.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// Parts of the listener's errors, and what they mean. Browsers and load balancers cause the others too.
const MISTAKES: [(&str, &str); 2] = [
    ("uses plain text", "it does not use TLS"),
    ("(unknown ca)", "it does not trust this cluster's CA"),
];
const CLIENTS_MAX: usize = 64;
/// Fewer, or all within less time, are a person's attempts.
const ATTEMPTS_MIN: u32 = 3;
const PERSISTENCE_MIN: Duration = Duration::from_secs(5);
/// Twice the longest backoff of libmesos.
const RETENTION: Duration = Duration::from_secs(120);

#[derive(Debug)]
struct Attempts {
    count: u32,
    first: Instant,
    last: Instant,
}

type Table = BTreeMap<(IpAddr, &'static str), Attempts>;

#[derive(Debug, Default)]
pub(crate) struct Misconfigured(Mutex<Table>);

impl Misconfigured {
    fn recent(&self) -> MutexGuard<'_, Table> {
        let mut table = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        table.retain(|_, it| it.last.elapsed() < RETENTION);
        table
    }

    pub(crate) fn note(&self, client: IpAddr, error: &io::Error) {
        let text = error.to_string();
        let Some((_, reason)) = MISTAKES.into_iter().find(|(part, _)| text.contains(part)) else {
            return;
        };
        let (mut table, now) = (self.recent(), Instant::now());
        if table.len() < CLIENTS_MAX || table.contains_key(&(client, reason)) {
            let attempts = table.entry((client, reason)).or_insert(Attempts {
                count: 0,
                first: now,
                last: now,
            });
            (attempts.count, attempts.last) = (attempts.count.saturating_add(1), now);
        }
    }

    pub(crate) fn clients(&self) -> Vec<(IpAddr, &'static str)> {
        let persists = |it: &Attempts| it.count >= ATTEMPTS_MIN && it.last - it.first >= PERSISTENCE_MIN;
        let table = self.recent();
        table
            .iter()
            .filter(|(_, it)| persists(it))
            .map(|(key, _)| *key)
            .collect()
    }
}
