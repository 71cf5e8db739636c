//! The connections that exist only because of [`seams::Leniency`], so that they can be named and closed.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use seams::{BoxStream, Network, Weakness};
use tokio_util::sync::CancellationToken;

use crate::TlsNetwork;
use crate::network::Fallback;
use crate::peers::Lease;
use crate::stream::Connection;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WeakPeer {
    Client(SocketAddr),
    /// With the address that was dialled.
    Server(String, Weakness),
}

pub(crate) struct Leniency {
    strict: TlsNetwork,
    is_enabled: Box<dyn Fn() -> bool + Send + Sync>,
    /// The connections of a peer share one lease.
    leases: Mutex<BTreeMap<WeakPeer, Weak<CancellationToken>>>,
}

impl Leniency {
    pub(crate) fn new(strict: TlsNetwork, is_enabled: Box<dyn Fn() -> bool + Send + Sync>) -> Self {
        Leniency {
            strict,
            is_enabled,
            leases: Mutex::default(),
        }
    }

    pub(crate) fn is_enabled(&self) -> bool {
        (self.is_enabled)()
    }

    pub(crate) fn track(&self, peer: WeakPeer, stream: BoxStream) -> BoxStream {
        let mut leases = self.leases();
        let held = leases.get(&peer).and_then(Weak::upgrade);
        let lease: Lease = held.unwrap_or_default();
        leases.insert(peer, Arc::downgrade(&lease));
        Box::new(Connection::leased(Some(lease), stream))
    }

    fn is_connected(&self, peer: &WeakPeer) -> bool {
        self.leases().get(peer).is_some_and(|it| it.strong_count() > 0)
    }

    fn leases(&self) -> MutexGuard<'_, BTreeMap<WeakPeer, Weak<CancellationToken>>> {
        self.leases.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl seams::Leniency for Leniency {
    fn network(self: Arc<Self>) -> Arc<dyn Network> {
        Arc::new(self.strict.view(Fallback::Lenient(self.clone())))
    }

    fn is_plain_client(&self, peer: SocketAddr) -> bool {
        self.is_connected(&WeakPeer::Client(peer))
    }

    fn weakness_of(&self, address: &str) -> Option<Weakness> {
        let mut weaknesses = [Weakness::Plain, Weakness::Unverified].into_iter();
        weaknesses.find(|it| self.is_connected(&WeakPeer::Server(address.to_owned(), *it)))
    }

    fn sweep(&self) {
        let is_enabled = self.is_enabled();
        self.leases().retain(|_, lease| match lease.upgrade() {
            Some(lease) if !is_enabled => {
                lease.cancel();
                false
            }
            lease => lease.is_some(),
        });
    }
}

impl fmt::Debug for Leniency {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Leniency").finish_non_exhaustive()
    }
}
