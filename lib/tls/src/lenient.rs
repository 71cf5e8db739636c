//! The connections that exist only because of [`seams::Leniency`], so that they can be named and closed.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use openssl::error::ErrorStack;
use openssl::ssl::SslRef;
use openssl::x509::store::X509StoreBuilder;
use openssl::x509::verify::X509VerifyFlags;
use openssl::x509::{X509, X509PurposeId};
use seams::{BoxStream, Network, Weakness};
use tokio_util::sync::CancellationToken;

use crate::network::Fallback;
use crate::peers::Lease;
use crate::reload::Current;
use crate::stream::Connection;
use crate::{Requirement, TlsNetwork, inspection, names};

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WeakPeer {
    Client(SocketAddr),
    /// It has shown the certificate that the former masters required. Its connection outlasts the leniency.
    Certified(SocketAddr),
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

    pub(crate) fn allows_plain_text(&self) -> bool {
        self.strict.settings().former_requirement == Requirement::None && self.is_enabled()
    }

    pub(crate) fn asks_for_certificates(&self) -> bool {
        self.strict.settings().former_requirement >= Requirement::Certificate
    }

    /// A new connection inherits nothing from one at the same address that is still being served.
    pub(crate) fn forget_certificate(&self, address: SocketAddr) {
        self.leases().remove(&WeakPeer::Certified(address));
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

    fn lacks_certificate(&self, peer: SocketAddr) -> bool {
        self.asks_for_certificates() && !self.is_connected(&WeakPeer::Certified(peer))
    }

    fn weakness_of(&self, address: &str) -> Option<Weakness> {
        let mut weaknesses = [Weakness::Plain, Weakness::Unverified].into_iter();
        weaknesses.find(|it| self.is_connected(&WeakPeer::Server(address.to_owned(), *it)))
    }

    fn sweep(&self) {
        let is_enabled = self.is_enabled();
        self.leases().retain(|peer, lease| match lease.upgrade() {
            Some(lease) if !is_enabled && !matches!(peer, WeakPeer::Certified(_)) => {
                lease.cancel();
                false
            }
            lease => lease.is_some(),
        });
    }
}

/// The peer's certificate first, whichever side this is.
fn chain_of(session: &SslRef) -> Vec<X509> {
    let others = session.peer_cert_chain().into_iter().flatten().map(ToOwned::to_owned);
    session.peer_certificate().into_iter().chain(others).collect()
}

fn is_issued_by(authorities: &[X509], chain: &[X509], purpose: X509PurposeId) -> Result<bool, ErrorStack> {
    let mut store = X509StoreBuilder::new()?;
    store.set_flags(X509VerifyFlags::PARTIAL_CHAIN)?;
    store.set_purpose(purpose)?;
    authorities.iter().try_for_each(|it| store.add_cert(it.clone()))?;
    Ok(!chain.is_empty() && inspection::verify(&store.build(), chain)?.1.is_none())
}

/// Whether a client has a certificate that the former masters would have accepted, or a valid one of this cluster.
pub(crate) async fn is_certified(current: &Current, session: &SslRef, peer: IpAddr) -> Result<bool, ErrorStack> {
    let (context, chain) = (current.context(), chain_of(session));
    if is_issued_by(&context.authorities, &chain, X509PurposeId::SSL_CLIENT)? {
        return Ok(!current.peers.is_revoked(&chain[0]));
    }
    let needs_host = current.settings.former_requirement == Requirement::HostCertificate;
    Ok(
        is_issued_by(&context.former_authorities, &chain, X509PurposeId::SSL_CLIENT)?
            && (!needs_host || names::has_host(&chain[0], peer).await),
    )
}

/// Whether a server has a certificate of the former masters' authorities, or those are not known.
pub(crate) fn is_former_server(current: &Current, session: &SslRef) -> Result<bool, ErrorStack> {
    let authorities = &current.context().former_authorities;
    Ok(authorities.is_empty() || is_issued_by(authorities, &chain_of(session), X509PurposeId::SSL_SERVER)?)
}

impl fmt::Debug for Leniency {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Leniency").finish_non_exhaustive()
    }
}
