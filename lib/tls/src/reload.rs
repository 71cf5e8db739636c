//! Keeps the context in step with its files. A new certificate leaves open connections alone, so it costs no election.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use openssl::ssl::{Ssl, SslRef, SslVerifyMode};
use seams::{Clock, SystemClock};
use tokio::sync::watch;
use tracing::{info, warn};
use user_text::Kind;

use crate::context::{self, Context};
use crate::inspection::Inspection;
use crate::misconfigured::Misconfigured;
use crate::peers::{Peer, PeerCertificate, Peers};
use crate::{CertificateStatus, Error, Settings};

/// Between two looks at the files. Looking works for every way to replace them: in place, by renaming, by a symbolic link.
const INTERVAL: Duration = Duration::from_secs(1);
/// Between two verifications of unchanged certificates, which only the passing of time can affect.
const INSPECTION_INTERVAL: Duration = Duration::from_secs(10);

static REQUESTS: AtomicU64 = AtomicU64::new(0);

/// Makes every network of this process reload its files within a second, even if they seem unchanged. Only this picks up
/// a file that was overwritten inside a CA directory.
pub fn request_reload() {
    REQUESTS.fetch_add(1, Ordering::Relaxed);
}

/// Settings, and the last usable state of their files.
#[derive(Debug)]
pub(crate) struct Current {
    pub(crate) settings: Settings,
    context: ArcSwap<Context>,
    checked: Mutex<Checked>,
    reloaded: watch::Sender<()>,
    pub(crate) peers: Peers,
    pub(crate) misconfigured: Misconfigured,
    pub(crate) expiring_peers: ArcSwap<Vec<PeerCertificate>>,
    /// In microseconds since the Unix epoch; 0 until they change.
    pub(crate) authorities_changed_at: AtomicU64,
}

/// The last inspection of the context in use.
#[derive(Debug)]
struct Checked {
    /// See [`Current::advertise`].
    host: Option<String>,
    status: CertificateStatus,
}

impl Current {
    /// Reads the files, and watches them for as long as the result lives.
    pub(crate) fn start(settings: Settings) -> Result<Arc<Self>, Error> {
        let loaded = fingerprint(&settings);
        let current = Current::load(settings)?;
        let watched = Arc::downgrade(&current);
        let thread = std::thread::Builder::new().name("certificates".to_owned());
        thread.spawn(move || watch(&watched, loaded)).map_err(Error::Thread)?;
        Ok(current)
    }

    pub(crate) fn load(settings: Settings) -> Result<Arc<Self>, Error> {
        let context = Context::load(&settings)?;
        let status = Inspection::of(&context, &settings, None).status(None);
        Ok(Arc::new(Current {
            context: ArcSwap::from_pointee(context),
            checked: Mutex::new(Checked { host: None, status }),
            reloaded: watch::Sender::default(),
            peers: Peers::default(),
            misconfigured: Misconfigured::default(),
            expiring_peers: ArcSwap::default(),
            authorities_changed_at: AtomicU64::new(0),
            settings,
        }))
    }

    /// Changes when other certificates come into use.
    pub(crate) fn reloads(&self) -> watch::Receiver<()> {
        self.reloaded.subscribe()
    }

    /// The state of a new connection.
    pub(crate) fn session(&self, verifies_peer: bool) -> std::io::Result<Ssl> {
        let mut session = Ssl::new(&self.context.load().ssl)?;
        if verifies_peer {
            session.set_verify(SslVerifyMode::PEER | SslVerifyMode::FAIL_IF_NO_PEER_CERT);
        }
        Ok(session)
    }

    pub(crate) fn context(&self) -> Arc<Context> {
        self.context.load_full()
    }

    /// Whether there is an own certificate, and it has no IP address.
    pub(crate) fn lacks_address(&self) -> bool {
        let context = self.context.load();
        context
            .chain
            .first()
            .is_some_and(|own| crate::peer_names::needs_name(own))
    }

    pub(crate) fn note_failed_handshake(&self, peer: Peer, session: &SslRef) {
        self.peers.rejected(peer, session, &self.context.load());
    }

    fn check_peers(&self) {
        self.peers.revoke_untrusted(
            &self.context.load(),
            self.authorities_changed_at.load(Ordering::Relaxed),
        );
        self.expiring_peers.store(Arc::new(self.peers.sweep()));
    }

    /// Sets the name or address that peers dial, which the certificate has to be for.
    pub(crate) fn advertise(&self, host: &str) {
        self.checked().host = Some(host.to_owned());
        self.inspect(self.status().reload_error);
    }

    pub(crate) fn is_advertised(&self) -> bool {
        self.checked().host.is_some()
    }

    pub(crate) fn status(&self) -> CertificateStatus {
        self.checked().status.clone()
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        let status = self.status();
        let certificates = status.defects.into_iter().chain(status.expiring);
        certificates.chain(status.reload_error).collect()
    }

    fn checked(&self) -> MutexGuard<'_, Checked> {
        self.checked.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn inspection(&self, context: &Context) -> Inspection {
        let host = self.checked().host.clone();
        Inspection::of(context, &self.settings, host.as_deref())
    }

    fn inspect(&self, reload_error: Option<String>) {
        let status = self.inspection(&self.context.load()).status(reload_error);
        self.checked().status = status;
    }

    /// Errors: why the files cannot be loaded, or would work worse than those in use.
    fn reload(&self) -> Result<(), String> {
        let context = Context::load(&self.settings).map_err(|error| error.to_string())?;
        let former = self.inspection(&self.context.load());
        if let Some(defect) = self.inspection(&context).regression_from(&former) {
            return Err(defect.to_owned());
        }
        if self.settings.ca_dir.is_some() || !context.has_authorities_of(&self.context.load()) {
            self.authorities_changed_at
                .store(SystemClock.now_micros(), Ordering::Relaxed);
        }
        self.context.store(Arc::new(context));
        self.reloaded.send_replace(());
        let identity = self.settings.identity.as_ref();
        let cert_file = identity.map(|identity| identity.cert_file.display().to_string());
        info!(cert_file, "certificates reloaded");
        Ok(())
    }
}

fn watch(current: &Weak<Current>, loaded: u64) {
    let mut loaded = Some(loaded);
    let (mut said, mut inspected_at) = (Vec::new(), None::<Instant>);
    loop {
        std::thread::sleep(INTERVAL);
        let Some(current) = current.upgrade() else { return };
        let _waiting = seams::stalls::wait("reading the certificate files");
        let found = fingerprint(&current.settings);
        let mut rejected = None;
        if loaded != Some(found) {
            inspected_at = None;
            rejected = current.reload().err();
            // Rejected files are retried: their certificate may not be valid yet.
            loaded = rejected.is_none().then_some(found);
        }
        if inspected_at.is_none_or(|at| at.elapsed() >= INSPECTION_INTERVAL) {
            current.inspect(rejected.map(|reason| format!("the previous certificates stay in use: {reason}")));
            inspected_at = Some(Instant::now());
        }
        current.check_peers();
        let warnings = current.warnings();
        for warning in warnings.iter().filter(|warning| !said.contains(*warning)) {
            warn!("{warning}");
        }
        said = warnings;
    }
}

/// Changes when a file does. One that cannot be read counts as changed, and loading it says why.
fn fingerprint(settings: &Settings) -> u64 {
    let mut hasher = DefaultHasher::new();
    REQUESTS.load(Ordering::Relaxed).hash(&mut hasher);
    let own = settings
        .identity
        .iter()
        .flat_map(|own| [(&own.cert_file, Kind::Certificate), (&own.key_file, Kind::PrivateKey)]);
    for (file, kind) in own.chain(settings.ca_file.iter().map(|file| (file, Kind::Certificate))) {
        context::read(file, kind).ok().hash(&mut hasher);
    }
    if let Some(folder) = &settings.ca_dir {
        folder
            .metadata()
            .and_then(|found| found.modified())
            .ok()
            .hash(&mut hasher);
    }
    hasher.finish()
}
