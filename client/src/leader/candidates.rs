//! The masters that may lead next, as they describe themselves, and the spare connections to them.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::time::Duration;

use libprocess::Spares;
use seams::Seams;
use tokio::time::Instant;

use super::LEARNT_MAX;

/// A master that has not answered for so long is forgotten.
const EXPIRY: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Candidates {
    /// By the `host:port` that redirects name.
    described: BTreeMap<String, Description>,
    /// Links go to the address in a pid, requests to the one that redirects name.
    is_for_links: bool,
    spares: Spares<String>,
}

#[derive(Debug)]
struct Description {
    /// In its pid.
    address: SocketAddrV4,
    accepts_digests: bool,
    heard: Instant,
}

impl Candidates {
    /// For a client of the HTTP APIs. Its second connection to a new leader is the one on which it has asked who leads.
    pub(super) fn for_requests(seams: &Seams) -> Self {
        Candidates {
            is_for_links: false,
            ..Candidates::for_links(seams, 1)
        }
    }

    /// For a process with so many links to the leader.
    pub(super) fn for_links(seams: &Seams, links: usize) -> Self {
        Candidates {
            described: BTreeMap::new(),
            is_for_links: true,
            spares: Spares::new(seams, links),
        }
    }

    /// Takes note of a master's description of itself: `host:port ip:port`, then its features.
    pub(super) fn note(&mut self, description: &str) {
        let mut words = description.split(' ');
        if let (Some(name), Some(Ok(address))) = (words.next(), words.next().map(str::parse))
            && (self.described.len() < LEARNT_MAX || self.described.contains_key(name))
        {
            let description = Description {
                address,
                accepts_digests: words.any(|word| word == "digests"),
                heard: Instant::now(),
            };
            self.described.insert(name.to_owned(), description);
        }
    }

    pub(super) fn pid_address(&self, master: &str) -> Option<SocketAddrV4> {
        let Description { address, heard, .. } = self.described.get(master)?;
        (heard.elapsed() < EXPIRY).then_some(*address)
    }

    pub(super) fn accepts_digests(&self, master: &str) -> bool {
        self.described.get(master).is_some_and(|it| it.accepts_digests)
    }

    /// Keeps spare connections to all but `leader`.
    pub(super) fn keep_spares(&mut self, leader: &str) {
        self.described.retain(|_, it| it.heard.elapsed() < EXPIRY);
        let followers = self.described.iter().filter(|(name, _)| *name != leader);
        let addresses = followers.map(|(name, Description { address, .. })| match self.is_for_links {
            true => address.to_string(),
            false => name.clone(),
        });
        self.spares.keep(addresses.collect());
    }
}
