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
    /// It was asked at `address`, so asking it by name too would only cost another connection.
    was_asked_by_address: bool,
    /// Connecting to it has failed since.
    is_unreachable: bool,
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
    pub(super) fn note(&mut self, asked: &str, description: &str) {
        let mut words = description.split(' ');
        if let (Some(name), Some(Ok(address))) = (words.next(), words.next().map(str::parse))
            && (self.described.len() < LEARNT_MAX || self.described.contains_key(name))
        {
            let description = Description {
                address,
                accepts_digests: words.any(|word| word == "digests"),
                heard: Instant::now(),
                was_asked_by_address: asked.parse() == Ok(address),
                is_unreachable: false,
            };
            self.described.insert(name.to_owned(), description);
        }
    }

    pub(super) fn note_unreachable(&mut self, asked: &str) {
        for (name, description) in &mut self.described {
            description.is_unreachable |= name == asked || asked.parse() == Ok(description.address);
        }
    }

    /// The address at which the master with this name was last asked.
    pub(super) fn alias(&self, master: &str) -> String {
        match self.described.get(master) {
            Some(it) if it.was_asked_by_address && it.heard.elapsed() < EXPIRY => it.address.to_string(),
            _ => master.to_owned(),
        }
    }

    /// The same, unless that address has failed: the name may have moved.
    pub(super) fn working_alias(&self, master: &str) -> String {
        match self.described.get(master) {
            Some(it) if it.is_unreachable => master.to_owned(),
            _ => self.alias(master),
        }
    }

    pub(super) fn pid_address(&self, master: &str) -> Option<SocketAddrV4> {
        let Description { address, heard, .. } = self.described.get(master)?;
        (heard.elapsed() < EXPIRY).then_some(*address)
    }

    pub(super) fn accepts_digests(&self, master: &str) -> bool {
        self.described.get(master).is_some_and(|it| it.accepts_digests)
    }

    /// Keeps spare connections to all but `leader`. A restarted master has to respond first, or the next question would
    /// use up its spare.
    pub(super) fn keep_spares(&mut self, leader: &str) {
        self.described.retain(|_, it| it.heard.elapsed() < EXPIRY);
        let followers = self
            .described
            .iter()
            .filter(|(name, it)| *name != leader && !it.is_unreachable);
        let addresses = followers.map(|(name, Description { address, .. })| match self.is_for_links {
            true => address.to_string(),
            false => name.clone(),
        });
        self.spares.keep(addresses.collect());
    }
}
