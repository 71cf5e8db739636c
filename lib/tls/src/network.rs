//! The network with TLS, and its outgoing connections.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use openssl::x509::X509;
use openssl::x509::verify::X509CheckFlags;
use recurring::RecurringBy;
use seams::{BoxStream, Listener, Network, SpareGuard, TlsStatistics};
use tokio::time::{sleep, timeout};
use tokio_openssl::SslStream;
use tokio_util::task::AbortOnDropHandle;

use crate::Purpose;
use crate::listener::TlsListener;
use crate::peer_names::{PeerNames, is_host_name};
use crate::peers::{Peer, PeerCertificate};
use crate::reload::Current;
use crate::spares::Spares;
use crate::stream::{Connection, explain_handshake, refusal};
use crate::threads::Threads;
use crate::{CertificateStatus, Error, NameCheck, Settings, names};

/// How often, and of how many servers at once, an expiring certificate is fetched again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);
const RECHECKS_MAX: usize = 64;

/// Adds TLS to another network. Changed certificates and authorities count for new connections within seconds.
/// Connections whose authority was removed fail.
///
/// Where one side refuses the other, the error is of the kind [`ErrorKind::InvalidData`].
#[derive(Debug)]
pub struct TlsNetwork {
    current: Arc<Current>,
    connector: Arc<Connector>,
    spares: Arc<Spares>,
    /// Counts the handshakes of its ports.
    accepted: Arc<AtomicU64>,
    /// Peers that speak TLS and were spoken to in plain text all the same.
    downgraded: Mutex<RecurringBy<String>>,
}

impl TlsNetwork {
    /// Reads the files that `settings` name.
    ///
    /// Errors: a setting or a file that cannot be used.
    pub fn new(below: Arc<dyn Network>, settings: Settings) -> Result<Self, Error> {
        let current = Current::start(settings)?;
        let connector = Arc::new(Connector {
            below,
            current: current.clone(),
            initiated: AtomicU64::new(0),
            peer_names: PeerNames::default(),
            threads: Arc::new(Threads::new(current.settings.handshake_threads)),
        });
        Ok(TlsNetwork {
            current,
            spares: Spares::new(connector.clone()),
            connector,
            accepted: Arc::default(),
            downgraded: Mutex::default(),
        })
    }

    /// What it was made with.
    pub fn settings(&self) -> &Settings {
        &self.current.settings
    }

    /// Declares the name or IP address at which peers reach this port. From now on its certificate, and each renewal, is also
    /// checked as that of a server at `host`.
    pub fn advertise(&self, host: &str) {
        self.current.advertise(host);
    }

    /// Closes and rejects the connections of peers whose certificates have one of these organizational units. Replaces the
    /// previous set.
    pub fn reject(&self, units: BTreeSet<String>) {
        self.current.peers.reject(units);
    }

    /// The state of the certificates in use, at most a second old.
    pub fn certificate_status(&self) -> CertificateStatus {
        self.current.status()
    }

    /// The peers' certificates that have expired or expire soon, the earliest first.
    pub fn expiring_peers(&self) -> Arc<Vec<PeerCertificate>> {
        self.current.expiring_peers.load_full()
    }

    /// The peers with an open connection that would end if only `root`, a certificate in PEM, were trusted. Those with one of
    /// the organizational units in `ignored` are left out.
    pub fn peers_outside(&self, root: &str, ignored: &[String]) -> Result<Vec<String>, Error> {
        Ok(self.current.peers.outside(&X509::from_pem(root.as_bytes())?, ignored))
    }

    /// When the trusted authorities or the issuer of the own certificate last changed, in microseconds since the Unix epoch.
    /// Either side may close an older connection for that reason.
    pub fn authorities_changed_at(&self) -> Option<u64> {
        Some(self.current.authorities_changed_at.load(Ordering::Relaxed)).filter(|at| *at > 0)
    }

    /// All messages of [`TlsNetwork::certificate_status`]. They are logged, too.
    pub fn warnings(&self) -> Vec<String> {
        self.current.warnings()
    }

    /// A peer without TLS is expected during the change to it. One with a wrong certificate will be cut off at its end.
    fn note_downgrade(&self, address: &str, error: &io::Error) {
        let mut downgraded = self.downgraded.lock().unwrap_or_else(PoisonError::into_inner);
        if error.kind() == ErrorKind::InvalidData && downgraded.is_due_at_once(&address.to_owned()) {
            tracing::warn!(address, %error, "falling back to plain text");
        }
    }
}

impl Network for TlsNetwork {
    fn listen(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            if self.settings().identity.is_none() {
                return Err(io::Error::other("a port with TLS needs a certificate"));
            }
            let below = self.connector.below.listen(address).await?;
            let listener = TlsListener::new(
                below,
                self.current.clone(),
                self.accepted.clone(),
                self.connector.threads.clone(),
            )?;
            // Only masters report on their peers, and a fleet must not keep dialling them.
            if self.current.is_advertised() {
                seams::spawn(recheck_peers(Arc::downgrade(&self.connector)));
            }
            Ok(Box::new(listener) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(async move {
            if let Some(spare) = self.spares.take(address) {
                return Ok(spare);
            }
            let stream = self.connector.below.connect(address).await?;
            match self.connector.handshake(stream, address).await {
                Err(error) if self.settings().support_downgrade => {
                    self.note_downgrade(address, &error);
                    self.connector.below.connect(address).await
                }
                done => done,
            }
        })
    }

    fn unencrypted(&self) -> Option<Arc<dyn Network>> {
        Some(self.connector.below.clone())
    }

    fn endpoints<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Vec<String>> {
        self.connector.below.endpoints(address)
    }

    fn set_peer_name(&self, address: &str, name: &str) {
        self.connector.peer_names.set(address, name);
    }

    fn is_known_by_name(&self) -> bool {
        // With the `legacy` scheme, peers get the name from reverse DNS.
        self.settings().name_check == NameCheck::Dialled && self.current.lacks_address()
    }

    fn misconfigured_clients(&self) -> Vec<(IpAddr, &'static str)> {
        self.current.misconfigured.clients()
    }

    fn keep_spare(&self, address: &str) -> Option<SpareGuard> {
        Some(self.spares.keep(address))
    }

    fn tls_statistics(&self) -> Option<TlsStatistics> {
        Some(TlsStatistics {
            handshakes_accepted: self.accepted.load(Ordering::Relaxed),
            handshakes_initiated: self.connector.initiated.load(Ordering::Relaxed),
            spare_connections: self.spares.count(),
        })
    }
}

/// Only a new handshake shows that a server has renewed its certificate.
async fn recheck_peers(connector: Weak<Connector>) {
    loop {
        sleep(RECHECK_INTERVAL).await;
        let Some(connector) = &connector.upgrade() else { return };
        let recheck = |address: String| async move {
            let handshake = async {
                connector
                    .handshake(connector.below.connect(&address).await?, &address)
                    .await
            };
            if !matches!(timeout(RECHECK_INTERVAL, handshake).await, Ok(Ok(_))) {
                tracing::debug!(address, "cannot fetch a renewed certificate");
            }
        };
        join_all(
            connector
                .current
                .peers
                .next_to_recheck(RECHECKS_MAX)
                .into_iter()
                .map(recheck),
        )
        .await;
    }
}

/// The client's side of handshakes.
#[derive(Debug)]
pub(crate) struct Connector {
    pub(crate) below: Arc<dyn Network>,
    pub(crate) current: Arc<Current>,
    initiated: AtomicU64,
    peer_names: PeerNames,
    threads: Arc<Threads>,
}

impl Connector {
    pub(crate) async fn handshake(self: &Arc<Self>, stream: BoxStream, address: &str) -> io::Result<BoxStream> {
        // The few connections between replicas must not wait behind a flood on their port.
        let threads = match self.current.settings.purpose {
            Purpose::Api => self.threads.handle()?,
            Purpose::Raft { .. } => None,
        };
        let Some(threads) = threads else {
            return self.handshake_here(stream, address).await;
        };
        let (this, address) = (self.clone(), address.to_owned());
        AbortOnDropHandle::new(threads.spawn(async move { this.handshake_here(stream, &address).await })).await?
    }

    async fn handshake_here(&self, stream: BoxStream, address: &str) -> io::Result<BoxStream> {
        let settings = &self.current.settings;
        let host = seams::address::host(address).trim_matches(['[', ']']);
        let ip = host.parse::<IpAddr>().ok();
        let mut session = self.current.session(settings.verify_server_cert)?;
        if ip.is_none() {
            if !is_host_name(host) {
                return Err(refusal(format!("{host:?} is not a host name")));
            }
            session.set_hostname(host)?;
        }
        if settings.name_check == NameCheck::Dialled {
            let expected = session.param_mut();
            expected.set_hostflags(X509CheckFlags::NO_PARTIAL_WILDCARDS);
            match ip {
                Some(ip) => expected.set_ip(ip)?,
                None => expected.set_host(host)?,
            }
            self.peer_names.expect(&mut session, address)?;
        }
        let mut stream = SslStream::new(session, stream)?;
        let peer = Peer::Server(address.to_owned());
        if let Err(error) = Pin::new(&mut stream).connect().await {
            self.current.note_failed_handshake(peer, stream.ssl());
            return Err(explain_handshake(&error, stream.ssl()));
        }
        if settings.verify_server_cert {
            names::check(settings, stream.ssl().peer_certificate(), host).await?;
            self.peer_names.check_driver(stream.ssl().peer_certificate(), address)?;
        }
        self.initiated.fetch_add(1, Ordering::Relaxed);
        let lease = self.current.peers.connected(peer, stream.ssl())?;
        Ok(Box::new(Connection::leased(lease, stream)))
    }
}
