//! A port with TLS: hands a connection on when its handshake is done, so that strangers take none of the places behind it.
//!
//! Handshakes are bounded in number and in time, and none waits for a slow peer of another.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroUsize;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use nix::sys::resource::{Resource, getrlimit};
use openssl::ssl::SslVerifyMode;
use seams::RecurringBy;
use seams::{BoxStream, Listener, Stream, Subject};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tokio_openssl::SslStream;
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, warn};

use crate::admission::{Admissions, ClientKind, UNFINISHED_TIME};
use crate::lenient::{self, Leniency, WeakPeer};
use crate::peers::{Peer, subject_of};
use crate::reload::Current;
use crate::stream::{Connection, explain_handshake, refusal};
use crate::threads::Threads;
use crate::{Purpose, names};

/// Longest time from a connection's arrival to the end of its handshake, without its wait for [`Admissions`].
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest wait for a refused peer to close. Closing first, with unread input, would make the kernel throw the reason away.
const LINGER: Duration = Duration::from_millis(500);
/// The first byte of every TLS client: the record type "handshake".
const TLS_HANDSHAKE: u8 = 0x16;
/// For whoever speaks plain HTTP where it is not accepted.
const TLS_ONLY: &str = "This port speaks TLS only: use https://, --tls_dir or LIBPROCESS_SSL_ENABLED";

/// Clients that wait for [`Admissions`] take no place, up to this many and a quarter of the open file limit.
const WAITING_MAX: usize = 16_384;

/// How many handshakes a port has under way, and when the oldest gives way to a further one.
#[derive(Debug)]
struct Room {
    places: usize,
    kept_for: Duration,
}

/// A whole fleet arrives at once after a failover: it waits in the kernel's backlog instead of pushing each other out.
const API_ROOM: Room = Room {
    places: 1024,
    kept_for: Duration::from_secs(3),
};
/// Replicas are few and cannot wait.
const RAFT_ROOM: Room = Room {
    places: 256,
    kept_for: Duration::ZERO,
};

/// `None` for a connection on which nothing came: a port check, or a replica that watches whether this one lives.
type Opened = io::Result<Option<(BoxStream, Option<Subject>)>>;

/// What the handshakes of a port share.
#[derive(Debug)]
struct Port {
    current: Arc<Current>,
    /// Counts completed handshakes.
    accepted: Arc<AtomicU64>,
    /// Only on a master's HTTP port.
    admission: Option<Arc<Admissions>>,
    /// There, all but HTTP clients move to these threads. Thousands of outgoing handshakes can keep them seconds behind.
    fleet_threads: Option<Handle>,
    /// Set where clients are asked for the certificate that the former masters required.
    certificates: Option<Arc<Leniency>>,
}

#[derive(Debug)]
pub(crate) struct TlsListener {
    below: Box<dyn Listener>,
    port: Arc<Port>,
    room: Room,
    leniency: Option<Arc<Leniency>>,
    waiting_max: usize,
    handshakes: JoinSet<((Instant, SocketAddr), Opened)>,
    /// By their arrival. Dropping a sender ends its handshake.
    under_way: BTreeMap<(Instant, SocketAddr), oneshot::Sender<()>>,
    last_success: Instant,
    /// Of the last client.
    subject: Option<Subject>,
    runtime: Handle,
    _threads: (Threads, Arc<Threads>),
    refused: RecurringBy<(IpAddr, String)>,
}

impl TlsListener {
    pub(crate) fn new(
        below: Box<dyn Listener>,
        current: Arc<Current>,
        accepted: Arc<AtomicU64>,
        admission: Option<Arc<Admissions>>,
        threads: Arc<Threads>,
        leniency: Option<Arc<Leniency>>,
    ) -> io::Result<Self> {
        let (open_files, _) = getrlimit(Resource::RLIMIT_NOFILE)?;
        let own_thread = Threads::new(admission.as_ref().map(|_| NonZeroUsize::MIN));
        let (runtime, fleet_threads) = match own_thread.handle()? {
            Some(own) => (own, threads.handle()?),
            None => (threads.handle()?.unwrap_or_else(Handle::current), None),
        };
        Ok(TlsListener {
            below,
            waiting_max: usize::try_from(open_files / 4).map_or(WAITING_MAX, |it| it.min(WAITING_MAX)),
            room: match current.settings.purpose {
                Purpose::Api => API_ROOM,
                Purpose::Raft { .. } => RAFT_ROOM,
            },
            port: Arc::new(Port {
                current,
                accepted,
                admission,
                fleet_threads,
                certificates: leniency.clone().filter(|it| it.asks_for_certificates()),
            }),
            leniency,
            handshakes: JoinSet::new(),
            under_way: BTreeMap::new(),
            last_success: Instant::now(),
            subject: None,
            runtime,
            _threads: (own_thread, threads),
            refused: RecurringBy::default(),
        })
    }

    fn places(&self) -> usize {
        let waiting = self.port.admission.as_ref().map_or(0, |it| it.waiting());
        self.room.places + waiting.min(self.waiting_max)
    }

    async fn next(&mut self) -> io::Result<(BoxStream, SocketAddr)> {
        loop {
            let places = self.places();
            let oldest = self.under_way.keys().next().filter(|_| self.under_way.len() >= places);
            // One that had to give way counts until it has ended.
            let may_accept = self.handshakes.len() <= self.under_way.len().max(places);
            // While some succeed, the others are slow because we are, and displacing them would throw work away.
            let free_at = oldest.map(|(arrived, _)| self.last_success.max(*arrived) + self.room.kept_for);
            let arrival = async {
                if let Some(free_at) = free_at {
                    sleep_until(free_at).await;
                }
                self.below.accept().await
            };
            tokio::select! {
                biased;
                Some(done) = self.handshakes.join_next() => {
                    let ((arrived, peer), opened) = done?;
                    self.under_way.remove(&(arrived, peer));
                    match opened {
                        Ok(Some((stream, subject))) => {
                            (self.last_success, self.subject) = (Instant::now(), subject);
                            return Ok((stream, peer));
                        }
                        Ok(None) => {}
                        Err(error) => self.report(peer, &error),
                    }
                }
                accepted = arrival, if may_accept => self.begin(accepted?, places),
            }
        }
    }

    fn begin(&mut self, (stream, peer): (BoxStream, SocketAddr), places: usize) {
        // There can be more if clients have stalled after their admission.
        while self.under_way.len() >= places {
            self.under_way.pop_first();
        }
        let key = (Instant::now(), peer);
        let (place, displaced) = oneshot::channel();
        self.under_way.insert(key, place);
        let port = self.port.clone();
        let is_needed = |it: &Arc<Leniency>| !port.current.settings.accepts_plain(peer.ip()) && it.allows_plain_text();
        port.certificates.iter().for_each(|it| it.forget_certificate(peer));
        let leniency = self.leniency.clone().filter(is_needed);
        let opening = async move { (key, open(port, leniency, stream, peer, displaced).await) };
        self.handshakes.spawn_on(opening, &self.runtime);
    }

    fn report(&mut self, peer: SocketAddr, error: &io::Error) {
        self.port.current.misconfigured.note(peer.ip(), error);
        if error.kind() == ErrorKind::InvalidData && self.refused.is_due_at_once(&(peer.ip(), error.to_string())) {
            let port = self.below.local_addr().ok().map(|address| address.port());
            warn!(%peer, port, %error, "rejected a connection");
        } else {
            debug!(%peer, %error, "a handshake failed");
        }
    }
}

impl Listener for TlsListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        Box::pin(self.next())
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.below.local_addr()
    }

    fn take_subject(&mut self) -> Option<Subject> {
        self.subject.take()
    }
}

async fn open(
    port: Arc<Port>,
    leniency: Option<Arc<Leniency>>,
    mut stream: BoxStream,
    address: SocketAddr,
    mut displaced: oneshot::Receiver<()>,
) -> Opened {
    let deadline = Instant::now() + HANDSHAKE_TIMEOUT;
    let peer = address.ip();
    let accepts_plain = port.current.settings.accepts_plain(peer) || leniency.is_some();
    let plain = |stream: BoxStream| match (&leniency, &port.certificates) {
        (Some(leniency), _) => leniency.track(WeakPeer::Client(address), stream),
        // The operator has exempted its address from TLS.
        (None, Some(certificates)) => certificates.track(WeakPeer::Certified(address), stream),
        (None, None) => stream,
    };
    let first = tokio::select! {
        biased;
        first = stream.read_u8() => first,
        // A TLS client speaks at once. A plain agent may connect long before it has something to say.
        _ = timeout_at(deadline, &mut displaced) => return Ok(accepts_plain.then(|| (plain(stream), None))),
    };
    let Ok(first) = first else { return Ok(None) };
    let mut stream = Connection::new(first, stream);
    if first != TLS_HANDSHAKE && accepts_plain {
        return Ok(Some((plain(Box::new(stream)), None)));
    }
    let (kind, left) = (
        ClientKind::of(stream.peek()),
        deadline.saturating_duration_since(Instant::now()),
    );
    let threads = port.fleet_threads.clone().filter(|_| kind != ClientKind::Http);
    let securing = Box::pin(secure(port, stream, address, (first, kind), left, displaced));
    match threads {
        Some(threads) => AbortOnDropHandle::new(threads.spawn(securing)).await?,
        None => securing.await,
    }
}

/// `left` is the time for the handshake, without its wait for [`Admissions`].
async fn secure(
    port: Arc<Port>,
    mut stream: Connection<BoxStream>,
    peer: SocketAddr,
    (first, kind): (u8, ClientKind),
    left: Duration,
    mut displaced: oneshot::Receiver<()>,
) -> Opened {
    let evicted = || refusal("too many handshakes are in progress, and this was the oldest");
    let (mut unfinished, mut permit) = (None, None);
    if let Some(admission) = port.admission.as_ref().filter(|_| first == TLS_HANDSHAKE) {
        let admitted = async {
            match kind {
                ClientKind::Http => (None, admission.http.acquire(kind).await),
                ClientKind::Agent | ClientKind::Other => (
                    admission.unfinished.acquire(kind).await,
                    admission.first_step.acquire(kind).await,
                ),
            }
        };
        (unfinished, permit) = tokio::select! {
            biased;
            _ = &mut displaced => return Err(evicted()),
            // It has timed out and will retry. Serving it would keep the queue long for ever.
            () = stream.closed() => return Ok(None),
            permits = admitted => permits,
        };
    }
    let opening = async {
        if first == TLS_HANDSHAKE {
            // Boxed: thousands of waiting clients need no room for it.
            let mut handshake = Box::pin(handshake(&port, stream, peer));
            // The permit lasts until the handshake first waits for its peer.
            let step = poll_fn(|context| {
                let _permit = permit.take();
                handshake.as_mut().poll(context)
            });
            let mut step = pin!(step);
            let early = timeout(UNFINISHED_TIME, &mut step).await;
            drop(unfinished);
            let stream = match early {
                Ok(outcome) => outcome?,
                Err(_) => step.await?,
            };
            port.accepted.fetch_add(1, Ordering::Relaxed);
            return Ok(Some(stream));
        }
        let length = TLS_ONLY.len();
        let answer =
            format!("HTTP/1.1 426 Upgrade Required\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{TLS_ONLY}");
        close(&mut stream, answer.as_bytes()).await;
        Err(refusal("the peer uses plain text"))
    };
    tokio::select! {
        biased;
        ended = timeout(left, displaced) => Err(match ended {
            Ok(_) => evicted(),
            Err(_) => refusal(format!("the handshake timed out after {HANDSHAKE_TIMEOUT:?}")),
        }),
        opened = opening => opened,
    }
}

async fn handshake(port: &Port, stream: impl Stream, address: SocketAddr) -> io::Result<(BoxStream, Option<Subject>)> {
    let (current, settings, peer) = (&port.current, &port.current.settings, address.ip());
    let mut session = current.session(settings.require_client_cert)?;
    if port.certificates.is_some() {
        // A machine that joins has none yet, and an issued password needs none.
        session.set_verify_callback(SslVerifyMode::PEER, |_, _| true);
    }
    let mut stream = SslStream::new(session, stream)?;
    if let Err(error) = Pin::new(&mut stream).accept().await {
        current.note_failed_handshake(Peer::Client(peer), stream.ssl());
        close(stream.get_mut(), &[]).await;
        return Err(explain_handshake(&error, stream.ssl()));
    }
    if let Some(certificates) = &port.certificates {
        return Ok(match lenient::is_certified(current, stream.ssl(), peer).await? {
            true => (certificates.track(WeakPeer::Certified(address), Box::new(stream)), None),
            false => (Box::new(stream), None),
        });
    }
    if settings.require_client_cert {
        names::check(settings, stream.ssl().peer_certificate(), &peer.to_string()).await?;
    }
    let lease = current.peers.connected(Peer::Client(peer), stream.ssl())?;
    let certificate = stream.ssl().peer_certificate().filter(|_| settings.require_client_cert);
    Ok((
        Box::new(Connection::leased(lease, stream)),
        certificate.as_ref().map(subject_of),
    ))
}

/// Ends a refused connection so that the reason arrives.
async fn close(stream: &mut impl Stream, last_words: &[u8]) {
    let closing = async {
        stream.write_all(last_words).await?;
        stream.shutdown().await?;
        tokio::io::copy(stream, &mut tokio::io::sink()).await
    };
    if !matches!(timeout(LINGER, closing).await, Ok(Ok(_))) {
        debug!("cannot send the reason to a rejected peer");
    }
}
