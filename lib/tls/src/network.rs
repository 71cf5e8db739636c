//! The network with TLS, and its outgoing connections.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use openssl::x509::X509;
use openssl::x509::verify::X509CheckFlags;
use seams::RecurringBy;
use seams::{BoxStream, Listener, Network, SpareGuard, TlsStatistics, Weakness};
use tokio::time::{sleep, timeout};
use tokio_openssl::SslStream;
use tokio_util::task::AbortOnDropHandle;

use crate::Purpose;
use crate::abandoned::Abandoned;
use crate::admission::{Admissions, ClientKind};
use crate::lenient::{self, Leniency, WeakPeer};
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
/// A server without TLS may wait for the end of what it takes for a request. Half of the time that a link has to connect.
const FALLBACK_TIMEOUT: Duration = Duration::from_secs(5);

/// Which peers without TLS a view of the network serves, beyond its settings.
#[derive(Debug)]
pub(crate) enum Fallback {
    None,
    Local,
    Lenient(Arc<Leniency>),
}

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
    /// Only for a master's HTTP port.
    admission: Option<Arc<Admissions>>,
    /// Peers that speak TLS and were spoken to in plain text all the same.
    downgraded: Mutex<RecurringBy<String>>,
    fallback: Fallback,
}

impl TlsNetwork {
    /// Reads the files that `settings` name.
    ///
    /// Errors: a setting or a file that cannot be used.
    pub fn new(below: Arc<dyn Network>, settings: Settings) -> Result<Self, Error> {
        Ok(Self::over(below, Current::start(settings)?))
    }

    /// For thousands of simulated processes in one, whose threads for [`TlsNetwork::new`] would fill the CPUs.
    #[cfg(feature = "fixture")]
    pub fn without_reloading(below: Arc<dyn Network>, settings: Settings) -> Result<Self, Error> {
        Ok(Self::over(below, Current::load(settings)?))
    }

    fn over(below: Arc<dyn Network>, current: Arc<Current>) -> Self {
        let connector = Arc::new(Connector {
            below,
            current: current.clone(),
            initiated: AtomicU64::new(0),
            kind: Mutex::default(),
            abandoned: Arc::default(),
            peer_names: PeerNames::default(),
            threads: Arc::new(Threads::new(current.settings.handshake_threads)),
        });
        let settings = &current.settings;
        let permits = settings.handshake_threads.filter(|_| settings.purpose == Purpose::Api);
        TlsNetwork {
            admission: permits.map(Admissions::new),
            current,
            spares: Spares::new(connector.clone()),
            connector,
            accepted: Arc::default(),
            downgraded: Mutex::default(),
            fallback: Fallback::None,
        }
    }

    /// Shares the certificates, the peers and the spare connections.
    pub(crate) fn view(&self, fallback: Fallback) -> TlsNetwork {
        TlsNetwork {
            current: self.current.clone(),
            connector: self.connector.clone(),
            spares: self.spares.clone(),
            accepted: self.accepted.clone(),
            admission: self.admission.clone(),
            downgraded: Mutex::default(),
            fallback,
        }
    }

    /// `None` if the peer does not speak TLS.
    async fn try_tls(&self, address: &str) -> io::Result<Option<BoxStream>> {
        let stream = self.connector.below.connect(address).await?;
        match timeout(FALLBACK_TIMEOUT, self.connector.handshake(stream, address)).await {
            Ok(Err(error)) if error.kind() == ErrorKind::InvalidData => Err(error),
            Ok(Ok(stream)) => Ok(Some(stream)),
            Ok(Err(_)) | Err(_) => Ok(None),
        }
    }

    fn leniency(&self) -> Option<&Arc<Leniency>> {
        match &self.fallback {
            Fallback::Lenient(leniency) => Some(leniency),
            Fallback::None | Fallback::Local => None,
        }
    }

    async fn connect_leniently(&self, leniency: &Leniency, address: &str) -> io::Result<BoxStream> {
        let below = || self.connector.below.connect(address);
        let unverified = match self.try_tls(address).await {
            Ok(Some(stream)) => return Ok(stream),
            Ok(None) => None,
            Err(error) if error.kind() != ErrorKind::InvalidData => return Err(error),
            // A peer that rejects this process's certificate may still accept plain text.
            Err(_) => self.connector.handshake_unverified(below().await?).await.ok(),
        };
        let (weakness, stream) = match unverified {
            Some(stream) => (Weakness::Unverified, stream),
            None if leniency.allows_plain_text() => (Weakness::Plain, below().await?),
            None => {
                return Err(refusal(
                    "the peer lacks the TLS or the certificate that the former masters required",
                ));
            }
        };
        Ok(leniency.track(WeakPeer::Server(address.to_owned(), weakness), stream))
    }

    fn is_local(&self, address: &str) -> bool {
        let (settings, peer) = (self.settings(), address.parse::<SocketAddr>());
        // The source of a peer at any loopback address, such as Debian's 127.0.1.1 for the host name.
        let source = |ip: IpAddr| if ip.is_loopback() { [127, 0, 0, 1].into() } else { ip };
        !settings.support_downgrade && peer.is_ok_and(|it| settings.accepts_plain(source(it.ip())))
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

    /// Offers HTTP/1.1 through ALPN, as browsers do. A master serves such clients ahead of a wave of Apache's agents.
    pub fn declare_http_client(&self) {
        *self.connector.kind() = ClientKind::Http;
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
    /// the organizational units in `ignored` are left out, except the servers at the addresses in `servers`.
    /// So is a server once a new handshake has shown that it has reloaded its certificate.
    pub fn peers_outside(
        &self,
        root: &str,
        ignored: &[String],
        servers: &BTreeSet<String>,
    ) -> Result<Vec<String>, Error> {
        Ok(self
            .current
            .peers
            .outside(&X509::from_pem(root.as_bytes())?, ignored, servers))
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
                self.admission.clone(),
                self.connector.threads.clone(),
                self.leniency().cloned(),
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
            if let Some(leniency) = self.leniency().filter(|it| it.is_enabled()) {
                return Box::pin(self.connect_leniently(leniency, address)).await;
            }
            if matches!(self.fallback, Fallback::Local) && self.is_local(address) {
                return match self.try_tls(address).await? {
                    Some(stream) => Ok(stream),
                    None => self.connector.below.connect(address).await,
                };
            }
            let connector = &self.connector;
            if let Some(stream) = connector.abandoned.take_over(address).await {
                return Ok(stream);
            }
            let stream = connector.below.connect(address).await?;
            let outcome = if *connector.kind() == ClientKind::Agent {
                let (own, target) = (connector.clone(), address.to_owned());
                let handshake = async move { own.handshake(stream, &target).await };
                connector.abandoned.run(address, handshake).await
            } else {
                connector.handshake(stream, address).await
            };
            match outcome {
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

    fn with_local_plain_text(&self) -> Option<Arc<dyn Network>> {
        Some(Arc::new(self.view(Fallback::Local)))
    }

    fn lenient(&self, is_enabled: Box<dyn Fn() -> bool + Send + Sync>) -> Option<Arc<dyn seams::Leniency>> {
        let leniency = Arc::new(Leniency::new(self.view(Fallback::None), is_enabled));
        (!self.settings().require_client_cert).then_some(leniency)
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

    fn has_spare(&self, address: &str) -> bool {
        self.spares.has(address)
    }

    fn postpone_spares(&self, pause: Duration) {
        self.spares.postpone(pause);
    }

    fn declare_agent(&self) {
        *self.connector.kind() = ClientKind::Agent;
    }

    fn handshake_delay(&self) -> Duration {
        // Outgoing handshakes wait in no line, only for the threads.
        let incoming = self.admission.as_ref().map(|it| it.delay());
        incoming.unwrap_or_default().max(self.connector.threads.delay())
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
    kind: Mutex<ClientKind>,
    abandoned: Arc<Abandoned>,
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

    fn kind(&self) -> MutexGuard<'_, ClientKind> {
        self.kind.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The peer is not recorded: its certificate says nothing about this cluster.
    async fn handshake_unverified(&self, stream: BoxStream) -> io::Result<BoxStream> {
        let mut stream = SslStream::new(self.current.session(false)?, stream)?;
        let connected = Pin::new(&mut stream).connect().await;
        connected.map_err(|error| explain_handshake(&error, stream.ssl()))?;
        if !lenient::is_former_server(&self.current, stream.ssl())? {
            return Err(refusal(
                "the peer's certificate is not from an authority in --former_ca_file",
            ));
        }
        self.initiated.fetch_add(1, Ordering::Relaxed);
        Ok(Box::new(stream))
    }

    async fn handshake_here(&self, stream: BoxStream, address: &str) -> io::Result<BoxStream> {
        let settings = &self.current.settings;
        let host = seams::address::host(address).trim_matches(['[', ']']);
        let ip = host.parse::<IpAddr>().ok();
        let mut session = self.current.session(settings.verify_server_cert)?;
        if let Some(protocols) = self.kind().protocols() {
            session.set_alpn_protos(protocols)?;
        }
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
