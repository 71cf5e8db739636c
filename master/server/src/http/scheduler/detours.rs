//! Decides when a follower forwards the requests of a framework that cannot reach the leader, instead of redirecting them.
//!
//! Our own client asks for it. Any other shows it by returning with a SUBSCRIBE that was redirected and has not
//! arrived. Unlike a leadership transfer, this affects nobody else, so it needs no proof.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use libprocess::{Headers, HttpRequest, HttpResponse, PeerClosed};
use planted::Bug;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use crate::http::shared::proxy::is_forwarded;

const FORWARD: &str = "Mesoraft-Forward";
/// Asks the leader to respond with [`ARRIVED`] if it has got the same SUBSCRIBE directly, as from an earlier run of a job.
const UNLESS_ARRIVED: &str = "Mesoraft-Unless-Arrived";
const ARRIVED: u16 = 412;
const STREAM_ID: &str = "Mesos-Stream-Id";
/// A quicker retry may just have met a failover. The end is past the kernel's timeout for a connection attempt.
const RETRY_TIMES: Range<Duration> = Duration::from_secs(2)..Duration::from_secs(150);
const REMEMBERED_MAX: usize = 1024;

#[derive(Default)]
pub(crate) struct Detours(Mutex<State>);

#[derive(Default)]
struct State {
    /// By the term, the client and the hash of its SUBSCRIBE: when that was first redirected.
    redirects: BTreeMap<(u64, IpAddr, u64), Instant>,
    /// On the leader, by its hash: when a SUBSCRIBE has arrived directly.
    arrivals: BTreeMap<u64, Instant>,
    /// The forwarded subscriptions, by stream id.
    streams: BTreeMap<String, (SocketAddr, PeerClosed)>,
}

impl Detours {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What to forward to the leader of `term` for this request of the scheduler API, if anything.
    pub(crate) fn outbound(&self, request: &HttpRequest, term: u64) -> Option<HttpRequest> {
        match request.headers.get(STREAM_ID) {
            _ if Bug::PartialNoForwarding.is_injected() => None,
            Some(stream_id) => self.state().streams.contains_key(stream_id).then(|| request.clone()),
            None if request.headers.contains(FORWARD) => Some(request.clone()),
            // A client on this host has the same path to the leader.
            None if request.peer.ip().is_loopback() || request.method != "POST" => None,
            None => self
                .state()
                .is_retry(key(request, term), Instant::now())
                .then(|| HttpRequest {
                    headers: Headers::from_pairs(request.headers.iter().chain([(UNLESS_ARRIVED, "true")])),
                    ..request.clone()
                }),
        }
    }

    /// On the leader: the response to a request that need not have been forwarded.
    pub(crate) fn reject_needless(&self, request: &HttpRequest) -> Option<HttpResponse> {
        if request.headers.contains(STREAM_ID) {
            return None;
        }
        let (hash, now) = (xxh3_64(&request.body), Instant::now());
        let arrivals = &mut self.state().arrivals;
        arrivals.retain(|_, at| now - *at < RETRY_TIMES.end);
        let is_full = arrivals.len() >= REMEMBERED_MAX;
        if !is_forwarded(request) && !is_full {
            arrivals.insert(hash, now);
        }
        let is_needless = request.headers.contains(UNLESS_ARRIVED) && (arrivals.remove(&hash).is_some() || is_full);
        is_needless.then(|| HttpResponse::status(ARRIVED))
    }

    /// Returns false if the client is to be redirected after all. If the response opens a stream, its calls will be forwarded too.
    pub(crate) fn forwarded(&self, request: &HttpRequest, term: u64, response: &HttpResponse) -> bool {
        if response.status == ARRIVED {
            self.state()
                .redirects
                .entry(key(request, term))
                .and_modify(|at| *at = Instant::now());
            return false;
        }
        let mut headers = response.headers.iter();
        if let Some((_, stream_id)) = headers.find(|(name, _)| name.eq_ignore_ascii_case(STREAM_ID)) {
            tracing::warn!(client = %request.peer, "forwarding a framework that cannot reach the leader");
            let streams = &mut self.state().streams;
            streams.retain(|_, (peer, closed)| *peer != request.peer && !closed.is_closed());
            streams.insert(stream_id.clone(), (request.peer, request.closed.clone()));
        }
        true
    }

    pub(crate) fn warning(&self) -> Option<String> {
        let state = self.state();
        let (client, _) = state.streams.values().find(|(_, closed)| !closed.is_closed())?;
        let host = client.ip();
        Some(format!(
            "a framework on {host} cannot reach the leader, and is forwarded"
        ))
    }
}

fn key(request: &HttpRequest, term: u64) -> (u64, IpAddr, u64) {
    (term, request.peer.ip(), xxh3_64(&request.body))
}

impl State {
    fn is_retry(&mut self, key: (u64, IpAddr, u64), now: Instant) -> bool {
        self.redirects.retain(|_, at| now - *at < RETRY_TIMES.end);
        let has_room = self.redirects.len() < REMEMBERED_MAX || self.redirects.contains_key(&key);
        has_room && now - *self.redirects.entry(key).or_insert(now) >= RETRY_TIMES.start
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_request_for_the_same_leader_is_a_retry_and_only_for_a_while() {
        let (mut state, start) = (State::default(), Instant::now());
        let events = [
            (0, 1, 7, false),
            (1, 1, 7, false),
            (2, 1, 7, true),
            (3, 1, 8, false),
            (4, 2, 7, false),
            (149, 1, 7, true),
            (150, 1, 7, false),
        ];
        for (seconds, term, hash, expected) in events {
            let (key, now) = (
                (term, [192, 0, 2, 1].into(), hash),
                start + Duration::from_secs(seconds),
            );
            assert_eq!(state.is_retry(key, now), expected, "at {seconds} s");
        }
    }
}
