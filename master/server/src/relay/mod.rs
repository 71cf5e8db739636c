//! `--follower_mode=relay`: this member poses as a leader that never changes, and subscribes for its frameworks at each
//! real one. `docs/internals/relay.md` explains the design.
//!
//! ```text
//! v1 API ────▶ http.rs ─────┐                    tunnel
//!                           ├─▶ session.rs ═════════════════▶ upstream.rs ─▶ the leader's actor
//! v0 driver ─▶ drivers.rs ──┘   one per framework   frames.rs
//! ```
//!
//! A session only does the I/O; `machine.rs` decides.

mod calls;
mod detection;
mod driver_authentication;
mod drivers;
mod frames;
mod http;
mod ledger;
mod local;
mod machine;
mod offers;
mod session;
mod tasks;
mod updates;
pub(crate) mod upstream;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use libprocess::Message;
use metrics::Sample;
use proto::v1::MasterInfo;
use seams::Seams;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use uuid::Uuid;
use zookeeper_protocol::ZnodePath;

use self::detection::DetectionPort;
pub(crate) use self::drivers::{is_actor, without_actor};
pub(crate) use self::frames::{Attempt, KnownTask, OfferSource, Rank};
pub(crate) use self::http::{keeps_client, user_agent};
pub use self::local::LocalClients;
pub(crate) use self::local::{PlainAccess, PlainPolicy};
pub use self::tasks::relay_recognizes_tasks;
use crate::actor::{self, Context};
use crate::config::{ConfigError, MasterConfig};
use crate::master::StartError;
use crate::security::exposure::Protection;

/// Between two proofs that there is a quorum, and after one that failed.
const PROOF_INTERVAL: Duration = Duration::from_secs(1);
const PROOF_RETRY: Duration = Duration::from_millis(100);
/// Messages of drivers that wait; senders wait when it is full.
const MESSAGES_QUEUED: usize = 4_096;
/// How long a stopping master waits for its drivers to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Settings of `--follower_mode=relay`.
#[derive(Clone, Debug)]
pub struct RelaySettings {
    /// `--relay_timeout`: frameworks are disconnected after so long without a leader or a quorum (15 s).
    pub timeout: Duration,
    /// `--relay_zk_port` and `--zk_path`: where `zk://` clients find this relay as their master; closed by default.
    pub detection: Option<(u16, ZnodePath)>,
    /// `--relay_zk_store`: that port also serves the ZooKeeper store.
    pub serves_store: bool,
    /// `--relay_local`.
    pub local: Option<LocalClients>,
}

impl Default for RelaySettings {
    fn default() -> Self {
        RelaySettings {
            timeout: Duration::from_secs(15),
            detection: None,
            serves_store: false,
            local: None,
        }
    }
}

/// The part of the relay that its tasks and the HTTP edge share.
#[derive(Debug)]
pub(crate) struct Relay {
    pub(crate) settings: RelaySettings,
    /// Its `MasterInfo.id`.
    id: String,
    /// When a quorum last confirmed a leader.
    confirmed_at: watch::Sender<Option<Instant>>,
    is_stopping: watch::Sender<bool>,
    /// The frameworks of the v1 API, by their stream ids.
    streams: Mutex<BTreeMap<String, http::Stream>>,
    messages: mpsc::Sender<Message>,
    frameworks: AtomicU64,
    held_calls: AtomicU64,
    resumptions: AtomicU64,
    timeouts: AtomicU64,
}

/// A relay whose port is bound.
#[derive(Debug)]
pub(crate) struct Opened {
    pub(crate) relay: Arc<Relay>,
    messages: mpsc::Receiver<Message>,
    port: Option<DetectionPort>,
}

/// Dropping it ends the relay.
#[derive(Debug)]
pub(crate) struct Running {
    relay: Arc<Relay>,
    drivers: JoinSet<()>,
    _proofs: JoinSet<()>,
}

impl Opened {
    pub(crate) async fn new(
        config: &MasterConfig,
        settings: Option<RelaySettings>,
        seams: &Seams,
        store: Option<zookeeper_server::Store>,
    ) -> Result<Option<Opened>, StartError> {
        let Some(settings) = settings else { return Ok(None) };
        if !(2 * PROOF_INTERVAL..=Duration::from_secs(3600)).contains(&settings.timeout) {
            return Err(ConfigError::new("relay_timeout", "must be between 2secs and 1hrs").into());
        }
        if settings.local.is_some() && config.encryption.api == Protection::Mutual {
            return Err(ConfigError::new("relay_local", "conflicts with --ssl_require_client_cert").into());
        }
        if settings.serves_store && (config.store.is_none() || settings.detection.is_none()) {
            return Err(ConfigError::new("relay_zk_store", "needs --zk_store and --relay_zk_port").into());
        }
        if settings.serves_store && config.store.as_ref().is_some_and(|it| it.tls_only) {
            return Err(ConfigError::new(
                "relay_zk_store",
                "conflicts with --zk_tls_only: libmesos finds the relay without TLS; use --relay_local",
            )
            .into());
        }
        let store = store.filter(|_| settings.serves_store || settings.local.is_some());
        let port = match &settings.detection {
            Some((port, path)) => Some(DetectionPort::open(config, *port, path, seams, store).await?),
            None => None,
        };
        let (sender, messages) = mpsc::channel(MESSAGES_QUEUED);
        let relay = Arc::new(Relay {
            settings,
            id: Uuid::from_bytes(seams.random_uuid()).to_string(),
            confirmed_at: watch::Sender::new(None),
            is_stopping: watch::Sender::new(false),
            streams: Mutex::default(),
            messages: sender,
            frameworks: AtomicU64::default(),
            held_calls: AtomicU64::default(),
            resumptions: AtomicU64::default(),
            timeouts: AtomicU64::default(),
        });
        Ok(Some(Opened { relay, messages, port }))
    }

    pub(crate) fn serve(self, context: &Arc<Context>) -> Running {
        let Opened { relay, messages, port } = self;
        Running {
            drivers: JoinSet::from_iter([drivers::serve(context.clone(), relay.clone(), messages, port)]),
            _proofs: JoinSet::from_iter([prove_quorum(context.clone(), relay.clone())]),
            relay,
        }
    }
}

impl Running {
    /// Disconnects the frameworks. A driver that exits at this, as Marathon does, gets the time to release its ZooKeeper
    /// locks while this master still serves them.
    pub(crate) async fn stop(mut self) {
        self.relay.is_stopping.send_replace(true);
        if tokio::time::timeout(EXIT_TIMEOUT, self.drivers.join_next())
            .await
            .is_err()
        {
            tracing::debug!("stopping although some relayed drivers are still running");
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.relay.is_stopping.send_replace(true);
    }
}

impl Relay {
    /// Takes the message if it is for the relay, and returns it otherwise.
    pub(crate) async fn deliver(&self, message: Message) -> Option<Message> {
        if !drivers::is_for_relay(&message) {
            return Some(message);
        }
        if self.messages.send(message).await.is_err() {
            tracing::debug!("a message arrived while the relay was stopping");
        }
        None
    }

    pub(crate) fn samples(&self) -> [Sample; 4] {
        let count = |value: &AtomicU64| value.load(Ordering::Relaxed);
        [
            Sample::gauge("relay/frameworks", count(&self.frameworks) as f64),
            Sample::gauge("relay/held_calls", count(&self.held_calls) as f64),
            Sample::counter("relay/resumptions", count(&self.resumptions)),
            Sample::counter("relay/timeouts", count(&self.timeouts)),
        ]
    }

    fn master_info(&self, context: &Context, actor: &str) -> MasterInfo {
        MasterInfo {
            pid: Some(libprocess::Upid::new(actor, context.pid.address).to_string()),
            ..actor::master_info(context, &self.id)
        }
    }

    fn streams(&self) -> MutexGuard<'_, BTreeMap<String, http::Stream>> {
        self.streams.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A connection to the leader proves nothing, since that may be cut off from the quorum too.
async fn prove_quorum(context: Arc<Context>, relay: Arc<Relay>) {
    loop {
        let begun = Instant::now();
        match context.log.read_barrier().await {
            Ok(_) => {
                relay.confirmed_at.send_replace(Some(begun));
                sleep(PROOF_INTERVAL).await;
            }
            Err(error) => {
                tracing::debug!(%error, "no quorum confirms the relay's leader");
                sleep(PROOF_RETRY).await;
            }
        }
    }
}
