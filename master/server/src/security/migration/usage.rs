//! Who relies on what a migration waives, as far as the HTTP port can tell.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr, SocketAddrV4};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use libprocess::Message;
use seams::RecurringBy;
use seams::{Leniency, Seams, Weakness};
use tokio::time::Instant;

use crate::security::authentication::Authentication;

/// How long a client is named after its last request.
const CLIENT_RETENTION: Duration = Duration::from_secs(600);
const CLIENTS_MAX: usize = 1000;

/// A protection that a peer does without.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lack {
    Tls,
    Certificate,
    Password,
    Permission,
}

impl Lack {
    /// The predicate of a sentence about a peer.
    pub(crate) fn describe(all: impl IntoIterator<Item = Lack>) -> Option<String> {
        let texts = BTreeSet::from_iter(all).into_iter().map(|lack| match lack {
            Lack::Tls => "uses plain text, so its traffic can be read and altered",
            Lack::Certificate => "has no certificate from this cluster, so its traffic can be intercepted",
            Lack::Password => "does not authenticate, so anybody can act in its place",
            Lack::Permission => "has neither an identity nor ACLs that allow its work",
        });
        Some(Vec::from_iter(texts).join("; ")).filter(|it| !it.is_empty())
    }
}

pub(crate) struct Usage {
    leniency: Option<Arc<dyn Leniency>>,
    /// For the HTTP port and the messages to agents and drivers. Whatever carries a password uses the strict network.
    pub(crate) seams: Seams,
    /// While this master leads a migration: a sentence for each agent and framework that its end could lock out.
    pub(crate) obstacles: ArcSwapOption<Vec<String>>,
    /// The sender of the last message on each open connection without TLS.
    plain_senders: Mutex<BTreeMap<SocketAddr, SocketAddrV4>>,
    /// The last requests of clients other than schedulers.
    clients: Mutex<BTreeMap<IpAddr, BTreeMap<Lack, Instant>>>,
    dropped: Mutex<RecurringBy<IpAddr>>,
}

impl Usage {
    pub(crate) fn new(seams: &Seams, authentication: Arc<Authentication>, has_identity: bool) -> Usage {
        let is_enabled = Box::new(move || authentication.migration.is_in_progress());
        let leniency = seams.network.lenient(is_enabled).filter(|_| has_identity);
        let network = leniency
            .clone()
            .map_or_else(|| seams.network.clone(), Leniency::network);
        Usage {
            leniency,
            seams: seams.clone().with_network(network),
            obstacles: ArcSwapOption::empty(),
            plain_senders: Mutex::default(),
            clients: Mutex::default(),
            dropped: Mutex::default(),
        }
    }

    /// Whether only the migration allows this open connection.
    pub(crate) fn is_plain(&self, peer: SocketAddr) -> bool {
        self.leniency.as_ref().is_some_and(|it| it.is_plain_client(peer))
    }

    /// See [`Leniency::lacks_certificate`].
    pub(crate) fn lacks_certificate(&self, peer: SocketAddr) -> bool {
        self.leniency.as_ref().is_some_and(|it| it.lacks_certificate(peer))
    }

    /// Whether the former masters would never have received this message.
    pub(crate) fn drops(&self, message: &Message) -> bool {
        let is_dropped = self.lacks_certificate(message.peer);
        if is_dropped && lock(&self.dropped).is_due_at_once(&message.peer.ip()) {
            tracing::warn!(peer = %message.peer, "dropping the messages of a peer without the certificate of --former_requirement");
        }
        is_dropped
    }

    pub(crate) fn note_message(&self, message: &Message) {
        if let Some(from) = message.from.as_ref().filter(|_| self.is_plain(message.peer)) {
            lock(&self.plain_senders).insert(message.peer, from.address);
        }
    }

    pub(crate) fn note_client(&self, address: IpAddr, lack: Lack) {
        let mut clients = lock(&self.clients);
        if clients.len() < CLIENTS_MAX || clients.contains_key(&address) {
            clients.entry(address).or_default().insert(lack, Instant::now());
        }
    }

    /// Returns what the connections from and to an agent or a driver lack, by its address.
    pub(crate) fn transport(&self) -> impl Fn(SocketAddrV4) -> Option<Lack> {
        let senders = lock(&self.plain_senders);
        let plain = BTreeSet::from_iter(senders.iter().filter(|it| self.is_plain(*it.0)).map(|it| *it.1));
        move |address| match self.leniency.as_ref()?.weakness_of(&address.to_string()) {
            _ if plain.contains(&address) => Some(Lack::Tls),
            Some(Weakness::Unverified) => Some(Lack::Certificate),
            weakness => weakness.map(|_| Lack::Tls),
        }
    }

    /// A sentence for each host.
    pub(crate) fn clients(&self) -> Vec<String> {
        let describe = |(address, lacks): (&IpAddr, &BTreeMap<Lack, Instant>)| {
            Some(format!(
                "a client at {address} {}",
                Lack::describe(lacks.keys().copied())?
            ))
        };
        lock(&self.clients).iter().filter_map(describe).collect()
    }

    pub(super) fn sweep(&self) {
        self.leniency.iter().for_each(|it| it.sweep());
        lock(&self.plain_senders).retain(|peer, _| self.is_plain(*peer));
        lock(&self.clients).retain(|_, lacks| {
            lacks.retain(|_, at| at.elapsed() < CLIENT_RETENTION);
            !lacks.is_empty()
        });
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
