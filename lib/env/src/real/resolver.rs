//! Resolves host names in the background, and uses the last good addresses while the resolver is slow or fails.
//!
//! With a silent first name server every lookup takes 5 s, which is longer than most callers wait.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::Peek;

/// How long a lookup may delay a connection to a known host.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(20);
const HOSTS_MAX: usize = 4096;

type Lookup = fn(&str) -> io::Result<Vec<SocketAddr>>;

pub(super) static SYSTEM: Resolver = Resolver::new(|host| Ok((host, 0).to_socket_addrs()?.collect()));

pub(super) struct Resolver {
    lookup: Lookup,
    hosts: Mutex<BTreeMap<String, Attempt>>,
}

/// The latest lookup of a host. It outlives the caller that started it.
#[derive(Clone)]
struct Attempt {
    started: Instant,
    /// The last good addresses, or else the error. The channel closes when the lookup ends.
    result: watch::Receiver<Result<Vec<SocketAddr>, Arc<io::Error>>>,
}

impl Resolver {
    const fn new(lookup: Lookup) -> Self {
        Resolver {
            lookup,
            hosts: Mutex::new(BTreeMap::new()),
        }
    }

    /// The addresses of `host:port`.
    pub(super) async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(literal) = address.parse() {
            return Ok(vec![literal]);
        }
        let parts = address.rsplit_once(':');
        let parts = parts.and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let (host, port) = parts.ok_or_else(|| io::Error::new(ErrorKind::InvalidInput, "expected host:port"))?;
        let Attempt { started, mut result } = self.attempt(host);
        let is_known = result.peek().is_ok();
        let finished = async { while result.changed().await.is_ok() {} };
        match is_known {
            true => timeout_at(started + REFRESH_TIMEOUT, finished).await.unwrap_or(()),
            false => finished.await,
        }
        let outcome = result.peek().clone();
        let mut addresses = outcome.map_err(|error| io::Error::new(error.kind(), error))?;
        addresses.iter_mut().for_each(|address| address.set_port(port));
        Ok(addresses)
    }

    /// Joins the lookup that is in flight, or starts one.
    fn attempt(&self, host: &str) -> Attempt {
        let mut hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
        let known = match hosts.get(host) {
            Some(latest) if latest.result.has_changed().is_ok() => return latest.clone(),
            Some(latest) => latest.result.peek().clone(),
            None => Err(Arc::new(io::Error::other("the name lookup was cancelled"))),
        };
        let (sender, result) = watch::channel(known);
        let (lookup, name) = (self.lookup, host.to_owned());
        tokio::task::spawn_blocking(move || {
            let found = lookup(&name).map_err(Arc::new);
            sender.send_modify(|known| {
                if found.is_ok() || known.is_err() {
                    *known = found;
                }
            });
        });
        let attempt = Attempt {
            started: Instant::now(),
            result,
        };
        hosts.insert(host.to_owned(), attempt.clone());
        if hosts.len() > HOSTS_MAX {
            let oldest = hosts.values().map(|it| it.started).min();
            hosts.retain(|_, it| Some(it.started) != oldest);
        }
        attempt
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::sync::atomic::{AtomicU8, Ordering};

    use super::*;

    #[tokio::test]
    async fn a_known_host_outlasts_a_hung_and_a_failed_lookup_and_can_still_move() {
        static LOOKUPS: AtomicU8 = AtomicU8::new(0);
        static HUNG: Barrier = Barrier::new(2);
        let resolver = Resolver::new(|_| match LOOKUPS.fetch_add(1, Ordering::SeqCst) {
            0 => Err(io::Error::other("no such host")),
            1 => Ok(vec![([192, 0, 2, 1], 0).into()]),
            2 => {
                HUNG.wait();
                Err(ErrorKind::TimedOut.into())
            }
            _ => Ok(vec![([192, 0, 2, 2], 0).into()]),
        });
        assert_eq!(resolver.resolve("m:1").await.unwrap_err().to_string(), "no such host");
        let resolve = async |address| resolver.resolve(address).await.unwrap()[0].to_string();
        let found = [resolve("m:1").await, resolve("m:2").await, resolve("m:3").await];
        let mut hung = resolver.attempt("m").result;
        HUNG.wait();
        assert_eq!(found, ["192.0.2.1:1", "192.0.2.1:2", "192.0.2.1:3"]);
        while hung.changed().await.is_ok() {}
        assert!(hung.peek().is_ok());
        assert_eq!(LOOKUPS.load(Ordering::SeqCst), 3);

        let mut next = resolver.attempt("m").result;
        while next.changed().await.is_ok() {}
        assert_eq!(resolve("m:1").await, "192.0.2.2:1");
    }
}
