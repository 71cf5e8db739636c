//! The certificates that peers have presented: which of them expire, and which have lost their authority.
//!
//! A connection ends when its authority is removed, but not when its certificate expires: its peer has usually renewed that
//! certificate since. For the same reason, an expiry is reported only until a later handshake shows a replacement.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fmt;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::ssl::SslRef;
use openssl::x509::{X509, X509VerifyResult};
use tokio_util::sync::CancellationToken;

use crate::context::Context;
use crate::inspection::{notice_seconds, now_seconds, unix_seconds};
use crate::stream::refusal;

/// How long an expiring certificate is reported after its last connection, and how many of those are kept.
const RETENTION: Duration = Duration::from_secs(600);
const RETAINED_MAX: usize = 1024;

/// Held by each connection that rests on a certificate. Cancelling it ends them all.
pub(crate) type Lease = Arc<CancellationToken>;

/// A peer's certificate that has expired or expires soon, itself or through one of its authorities.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct PeerCertificate {
    /// In seconds since the Unix epoch.
    pub expires_at: i64,
    /// Names the peer and the date.
    pub message: String,
    /// It has expired and a connected server still presents it, so the next connection to that server will fail.
    pub blocks_reconnection: bool,
    /// The organizational units of the peer's own certificate.
    pub units: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Peer {
    /// With the address that was dialled.
    Server(String),
    Client(IpAddr),
}

impl fmt::Display for Peer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Peer::Server(address) => address.fmt(formatter),
            Peer::Client(ip) => write!(formatter, "a client at {ip}"),
        }
    }
}

#[derive(Debug)]
struct Entry {
    /// The peer's own certificate first.
    chain: Vec<X509>,
    digest: Vec<u8>,
    name: String,
    /// The certificate of the chain that expires first, and when.
    earliest: X509,
    expires_at: i64,
    report_from: i64,
    is_verified: bool,
    /// Identifies the authorities that it was last checked against; 0 for those of the start.
    generation: u64,
    /// Another entry says what the peer presents now.
    is_superseded: bool,
    /// As of the last sweep. A server's current certificate is also in use while only older connections are open.
    is_in_use: bool,
    /// A rotation waits for it.
    is_awaited: bool,
    connected_at: Instant,
    rechecked_at: Instant,
    lease: Lease,
}

impl Entry {
    /// `None` if the peer has presented nothing.
    fn of(session: &SslRef) -> Option<Entry> {
        let chain: Vec<X509> = session.verified_chain()?.iter().map(ToOwned::to_owned).collect();
        let ends = chain
            .iter()
            .filter_map(|it| Some((unix_seconds(it.not_after()).ok()?, it)));
        let (expires_at, earliest) = ends.min_by_key(|(end, _)| *end)?;
        let start = unix_seconds(earliest.not_before()).unwrap_or(expires_at);
        Some(Entry {
            digest: chain[0].digest(MessageDigest::sha256()).ok()?.to_vec(),
            name: format!("{:.64}", subject_of(&chain[0]).name),
            earliest: earliest.clone(),
            expires_at,
            report_from: expires_at - notice_seconds(expires_at - start),
            is_verified: !session.verify_mode().is_empty(),
            generation: 0,
            is_superseded: false,
            is_in_use: false,
            is_awaited: false,
            connected_at: Instant::now(),
            rechecked_at: Instant::now(),
            lease: Lease::default(),
            chain,
        })
    }

    fn is_connected(&self) -> bool {
        Arc::strong_count(&self.lease) > 1
    }

    fn is_reported(&self, now: i64) -> bool {
        !self.is_superseded && now >= self.report_from
    }

    fn report(&self, peer: &Peer, now: i64) -> PeerCertificate {
        let has_expired = now >= self.expires_at;
        let authority = if self.earliest == self.chain[0] { "" } else { "a CA of " };
        let verb = if has_expired { "expired" } else { "expires" };
        let (name, date) = (&self.name, self.earliest.not_after());
        PeerCertificate {
            expires_at: self.expires_at,
            message: format!("{authority}the certificate {name:?} of {peer} {verb} on {date}"),
            blocks_reconnection: has_expired && self.is_verified && self.is_in_use && matches!(peer, Peer::Server(_)),
            units: units_of(&self.chain[0]).collect(),
        }
    }
}

pub(crate) fn subject_of(certificate: &X509) -> seams::Subject {
    let name = certificate.subject_name().entries_by_nid(Nid::COMMONNAME).next();
    seams::Subject {
        name: name.map_or_else(String::new, |it| {
            String::from_utf8_lossy(it.data().as_slice()).into_owned()
        }),
        units: units_of(certificate).collect(),
    }
}

fn units_of(certificate: &X509) -> impl Iterator<Item = String> {
    let units = certificate.subject_name().entries_by_nid(Nid::ORGANIZATIONALUNITNAME);
    units.map(|unit| String::from_utf8_lossy(unit.data().as_slice()).into_owned())
}

type Table = BTreeMap<Peer, Vec<Entry>>;

fn entries(table: &mut Table) -> impl Iterator<Item = (&Peer, &mut Entry)> {
    table
        .iter_mut()
        .flat_map(|(peer, entries)| entries.iter_mut().map(move |entry| (peer, entry)))
}

/// The peers of one network.
#[derive(Debug, Default)]
pub(crate) struct Peers {
    table: Mutex<Table>,
    rejected_units: ArcSwap<BTreeSet<String>>,
}

impl Peers {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a completed handshake. Errors: the certificate is revoked.
    pub(crate) fn connected(&self, peer: Peer, session: &SslRef) -> io::Result<Option<Lease>> {
        let Some(entry) = Entry::of(session) else {
            return Ok(None);
        };
        // Checked after the insertion, so that a concurrent revocation cannot miss it.
        let (certificate, lease) = (entry.chain[0].clone(), self.insert(peer, entry));
        if self.is_revoked(&certificate) {
            lease.cancel();
            return Err(refusal(
                "the peer's certificate is revoked, or its role has no access to this port",
            ));
        }
        Ok(Some(lease))
    }

    pub(crate) fn is_revoked(&self, certificate: &X509) -> bool {
        units_of(certificate).any(|unit| self.rejected_units.load().contains(&unit))
    }

    /// See [`TlsNetwork::peers_outside`](crate::TlsNetwork::peers_outside).
    pub(crate) fn outside(&self, root: &X509, ignored: &[String], servers: &BTreeSet<String>) -> Vec<String> {
        let is_ignored = |peer: &Peer, entry: &Entry| {
            let is_listed = matches!(peer, Peer::Server(address) if servers.contains(address));
            // A server that has reloaded its certificate can be connected to again. A client's may be that of another process.
            (matches!(peer, Peer::Server(_)) && entry.is_superseded)
                || (!is_listed && units_of(&entry.chain[0]).any(|unit| ignored.contains(&unit)))
        };
        let is_outside = |entry: &Entry| {
            entry.is_verified
                && entry.is_connected()
                && !entry.lease.is_cancelled()
                && root.issued(&entry.chain[0]) != X509VerifyResult::OK
        };
        let describe = |peer: &Peer, name: &str| match peer {
            Peer::Server(address) => format!("{name} at {address}"),
            Peer::Client(ip) => format!("{name} at {ip}"),
        };
        entries(&mut self.table())
            .filter(|(peer, entry)| !is_ignored(peer, entry) && is_outside(entry))
            .map(|(peer, entry)| {
                entry.is_awaited = true;
                describe(peer, &entry.name)
            })
            .collect()
    }

    pub(crate) fn reject(&self, units: BTreeSet<String>) {
        self.rejected_units.store(Arc::new(units));
        entries(&mut self.table())
            .filter(|(_, it)| self.is_revoked(&it.chain[0]))
            .for_each(|(_, it)| it.lease.cancel());
    }

    /// Records a failed one if its certificate has expired. It has to be genuine, or a stranger could raise alerts.
    pub(crate) fn rejected(&self, peer: Peer, session: &SslRef, context: &Context) {
        if let Some(entry) = Entry::of(session)
            && entry.expires_at <= now_seconds()
            && context.trusts(&entry.chain) == Some(true)
        {
            self.insert(peer, entry);
        }
    }

    fn insert(&self, peer: Peer, new: Entry) -> Lease {
        let is_server = matches!(peer, Peer::Server(_));
        let mut table = self.table();
        let entries = table.entry(peer).or_default();
        // A host can have many clients.
        for entry in entries.iter_mut().filter(|it| is_server || it.name == new.name) {
            entry.is_superseded = true;
        }
        if let Some(known) = entries
            .iter_mut()
            .find(|it| it.chain == new.chain && !it.lease.is_cancelled())
        {
            (known.is_superseded, known.connected_at) = (false, new.connected_at);
            return known.lease.clone();
        }
        let lease = new.lease.clone();
        entries.push(new);
        lease
    }

    /// Ends the connections that `context` does not trust. New entries are checked too, because their handshakes may have
    /// begun before the change.
    pub(crate) fn revoke_untrusted(&self, context: &Context, generation: u64) {
        let mut unchecked = Vec::new();
        for (peer, entry) in entries(&mut self.table()) {
            if entry.is_verified && std::mem::replace(&mut entry.generation, generation) != generation {
                unchecked.push((peer.clone(), entry.chain.clone(), entry.lease.clone()));
            }
        }
        // Without the lock: this takes seconds for a large fleet.
        unchecked.retain(|(_, chain, _)| context.trusts(chain) == Some(false));
        if let Some((first, ..)) = unchecked.first() {
            tracing::warn!(peers = unchecked.len(), %first, "closing connections whose CA was removed");
        }
        unchecked.iter().for_each(|(.., lease)| lease.cancel());
    }

    /// Forgets what is no longer needed. Returns the certificates to report, the earliest first.
    pub(crate) fn sweep(&self) -> Vec<PeerCertificate> {
        let (now, mut table) = (now_seconds(), self.table());
        // An agent is also a client, but only as a server can it be asked for its current certificate.
        let servers = entries(&mut table).filter(|(peer, _)| matches!(peer, Peer::Server(_)));
        let of_servers: HashSet<_> = servers.map(|(_, entry)| entry.digest.clone()).collect();
        let mut retained = 0;
        table.retain(|peer, entries| {
            let is_linked = matches!(peer, Peer::Server(_)) && entries.iter().any(Entry::is_connected);
            entries.retain_mut(|entry| {
                entry.is_superseded |= matches!(peer, Peer::Client(_)) && of_servers.contains(&entry.digest);
                entry.is_in_use = entry.is_connected() || (is_linked && !entry.is_superseded);
                if entry.is_in_use {
                    entry.connected_at = Instant::now();
                    return !entry.lease.is_cancelled();
                }
                let stays =
                    entry.is_reported(now) && !entry.lease.is_cancelled() && entry.connected_at.elapsed() < RETENTION;
                retained += usize::from(stays);
                stays && retained <= RETAINED_MAX
            });
            !entries.is_empty()
        });
        let reported = entries(&mut table).filter(|(_, entry)| entry.is_reported(now));
        let mut reports: Vec<_> = reported.map(|(peer, entry)| entry.report(peer, now)).collect();
        reports.sort();
        reports
    }

    /// The addresses of up to `count` connected servers that are reported or awaited, each in its turn.
    pub(crate) fn next_to_recheck(&self, count: usize) -> Vec<String> {
        let (now, mut table) = (now_seconds(), self.table());
        let mut due: Vec<_> = entries(&mut table)
            .filter(|(peer, entry)| matches!(peer, Peer::Server(_)) && entry.is_in_use)
            .filter(|(_, entry)| entry.is_reported(now) || (entry.is_awaited && !entry.is_superseded))
            .collect();
        due.sort_by_key(|(_, entry)| entry.rechecked_at);
        due.truncate(count);
        due.iter_mut()
            .for_each(|(_, entry)| entry.rechecked_at = Instant::now());
        due.iter().map(|(peer, _)| peer.to_string()).collect()
    }
}
