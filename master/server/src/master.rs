//! One master replica: starts the replicated log, the actor and the port, and stops them in the right order.

use std::collections::BTreeMap;
use std::net::{SocketAddr, SocketAddrV4};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use authorization::Acls;
use futures_util::future::BoxFuture;
use libprocess::{HttpRequest, HttpResponse, Limits, Links, Message, Server, Service, Token, Upid};
use master_core::Registry;
use replicated_log::{Counters, MembershipError, Repair, ReplicaConfig, ReplicatedLog, Status, Timers};
use seams::{Peek, Seams};
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};

use crate::actor::leader::LeaderView;
use crate::actor::mailbox::Mailbox;
use crate::actor::{self, Context, Inbox, MAILBOX};
use crate::backup::schedule::Backups;
use crate::config::{ConfigError, MasterConfig};
use crate::health::{Monitor, service};
use crate::http::Edge;
use crate::metrics::Metrics;
use crate::replication::agreement::Description;
use crate::replication::event_log::{EVENT_BYTES_MAX, EventLog};
use crate::security::access::Access;
use crate::security::authentication::Authentication;
use crate::security::identities::upkeep;
use crate::security::migration;
use crate::zookeeper::detection::{Detection, Port};

use crate::config::whitelist::Whitelist;
use crate::relay::{self};
use crate::replication::state_machine::{Published, ReplicatedRegistry};
use crate::zookeeper::store::StoreService;

/// The replicated log below `--work_dir`.
pub(crate) const LOG_DIRECTORY: &str = "replicated_log";

/// Time streams get to end cleanly when the master stops.
const STOP_GRACE: Duration = Duration::from_secs(2);

/// For how long a master that stops waits until another has announced that it leads.
const HAND_OVER_PATIENCE: Duration = Duration::from_secs(2);

/// For how long a master that has handed over still redirects: calls that its clients are about to make shall find an
/// answer and not a closed connection.
const LINGER: Duration = Duration::from_millis(200);

/// Broken connections waiting for the actor.
const EXITED_QUEUED: usize = 4_096;

/// Why a master does not start.
#[derive(Debug, Error)]
pub enum StartError {
    /// A flag is wrong.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The credentials file cannot be used; its text names the line.
    #[error(transparent)]
    Credentials(#[from] credentials::CredentialsError),
    /// The HTTP port or the detection port cannot be bound.
    #[error("cannot listen on {address}")]
    Listen {
        /// What was to be bound.
        address: SocketAddr,
        /// Why not.
        #[source]
        source: std::io::Error,
    },
    /// The replicated log does not start; its text says what to do.
    #[error(transparent)]
    Log(#[from] replicated_log::StartError),
}

/// A running master replica.
#[derive(Debug)]
pub struct Master {
    context: Arc<Context>,
    server: Server,
    /// The detection port, if it is open.
    detection: Option<Detection>,
    relay: Option<relay::Running>,
    actor: JoinHandle<()>,
    /// Keeps spare connections to the agents, serves the members' relays, checks the service, reads the whitelist and writes backups, until it is dropped.
    _tasks: JoinSet<()>,
}

/// The port opens before the log is up, so that the advertised address is known; until then every answer is 503.
/// So it is again from the moment the log finds its data wrong.
#[derive(Debug)]
struct Starting {
    edge: OnceLock<Edge>,
    repair: Option<Repair>,
}

impl Starting {
    fn serving(&self) -> Option<&Edge> {
        self.edge
            .get()
            .filter(|_| self.repair.as_ref().and_then(Repair::progress).is_none())
    }
}

impl Service for Starting {
    fn knows_actor(&self, id: &str) -> bool {
        self.edge.get().is_none_or(|edge| edge.knows_actor(id))
    }

    fn deliver(&self, message: Message) -> BoxFuture<'_, ()> {
        self.deliver_with_token(message, None)
    }

    fn deliver_with_token(&self, message: Message, token: Option<Token>) -> BoxFuture<'_, ()> {
        match self.serving() {
            Some(edge) => edge.deliver_with_token(message, token),
            // Peers repeat what matters.
            None => Box::pin(std::future::ready(())),
        }
    }

    fn handle(&self, request: HttpRequest) -> BoxFuture<'_, HttpResponse> {
        match self.serving() {
            Some(edge) => edge.handle(request),
            None => {
                let mut text = "Master has not finished recovery".to_owned();
                text.extend(
                    self.repair
                        .iter()
                        .filter_map(Repair::progress)
                        .map(|progress| format!(": it {progress}")),
                );
                Box::pin(std::future::ready(HttpResponse::text(503, text)))
            }
        }
    }

    fn aborts_on_stop(&self, response: &HttpResponse) -> bool {
        crate::leadership::frameworks::stream::ending::is_response_aborted(response)
    }
}

impl Master {
    /// Starts a replica: binds the HTTP port, opens the log, joins its peers.
    ///
    /// Errors: a wrong flag, a port in use, or a data directory that must not be used; each says what to do.
    pub fn open(config: MasterConfig, seams: Seams) -> BoxFuture<'static, Result<Master, StartError>> {
        for warning in crate::security::exposure::warnings(&config) {
            tracing::warn!("{warning}");
        }
        // The body of an `async fn` is compiled anew in every program that awaits it, and with this one all of Raft. Behind a
        // pointer it is compiled here.
        Box::pin(Self::assemble(config, seams))
    }

    async fn assemble(mut config: MasterConfig, seams: Seams) -> Result<Master, StartError> {
        config.review()?;
        let whitelist = Whitelist::open(config.whitelist.as_deref())?;
        let backups = Backups::configured(&config, &seams)?;
        let published = Arc::new(ArcSwap::from_pointee(Published::default()));
        let authentication = Authentication::start(&config, published.clone(), &seams)?;
        let usage = migration::usage::Usage::new(&seams, authentication.clone(), config.has_identity);
        let (server, starting) = open_port(&config, &usage.seams).await?;
        let pid = advertised(&config, server.local_addr());
        let hostname = config.hostname.clone().unwrap_or_else(|| pid.address.ip().to_string());
        let detection_port = open_detection(&config, seams.clone()).await?;
        let store = detection_port.as_ref().and_then(Port::store);
        let relay = relay::Opened::new(&config, config.relay.clone(), &seams, store.clone()).await?;

        #[expect(
            clippy::disallowed_methods,
            reason = "apply must not wait for the actor; only this leadership proposes, and proposals are limited"
        )]
        let (feed, batches) = mpsc::unbounded_channel();
        let (announced_sender, announced) = watch::channel(0);
        let event_log = Arc::new(EventLog::new(EVENT_BYTES_MAX));
        let metrics = Arc::new(Metrics::default());
        let machine = ReplicatedRegistry::new(
            (config.node_id, config.supported_version),
            published.clone(),
            event_log.clone(),
            announced_sender,
            feed,
            metrics.clone(),
            store.clone(),
        );
        let expected_state = crate::backup::completeness::expected_state(&config)?;
        let log = start_log(&config, seams.clone(), machine).await?;

        let (exited_sender, exited) = mpsc::channel(EXITED_QUEUED);
        #[expect(
            clippy::disallowed_methods,
            reason = "one completion per proposal, and proposals are limited"
        )]
        let (completions_sender, completions) = mpsc::unbounded_channel();
        let (mailbox_sender, mailbox) = Mailbox::new(MAILBOX);
        let context = Arc::new(Context {
            links: Links::new(usage.seams.clone(), pid.address, exited_sender),
            service: service::Service::new(&usage.seams, pid.address, detection_port.as_ref().map(Port::number)),
            log,
            authentication,
            pid,
            hostname,
            validation: config.validation(),
            acls: ArcSwapOption::new(config.acls.clone()),
            whitelist,
            starved_frameworks: ArcSwap::default(),
            published,
            event_log,
            event_streams: Arc::default(),
            metrics,
            completions: completions_sender,
            mailbox: mailbox_sender,
            overload: crate::overload::Overload::new(seams.blocking),
            decoding: proto::limits::Budget::new(config.max_bodies_bytes),
            leader: watch::Sender::new(LeaderView::Unknown),
            last_leader: watch::Sender::new(None),
            stopping: Default::default(),
            detection: detection_port.as_ref().map(Port::statistics),
            store,
            relay: relay.as_ref().map(|opened| opened.relay.clone()),
            logging_level: Arc::default(),
            health: Monitor::new(config.certificates.clone().unwrap_or_else(|| Arc::new(Vec::new))),
            weak_peers: ArcSwap::default(),
            migration_usage: usage,
            rejected_subscriptions: Default::default(),
            outage_warning: Default::default(),
            impaired_agents: ArcSwap::default(),
            backups,
            expected_state,
            started_at: seams.clock.now_micros(),
            seams,
            config,
        });
        let inbox = Inbox {
            mailbox,
            batches,
            completions,
            exited,
            announced,
        };
        let actor = seams::spawn(actor::run(context.clone(), inbox));
        Monitor::start(&context);
        if starting.edge.set(Edge::new(context.clone())).is_err() {
            tracing::error!("the port was assigned to two masters");
        }
        let MasterConfig { node_id, cluster, .. } = &context.config;
        tracing::info!(node_id, pid = %context.pid, cluster, "master started");
        Ok(Master {
            detection: detection_port.map(|port| port.serve(context.clone())),
            relay: relay.map(|opened| opened.serve(&context)),
            _tasks: background_tasks(&context),
            context,
            server,
            actor,
        })
    }

    /// A handle for reloads.
    pub fn access(&self) -> Access {
        let context = self.context.clone();
        Access { context }
    }

    /// See [`Access::reload_credentials`].
    pub fn reload_credentials(&self) -> Result<(), credentials::CredentialsError> {
        self.access().reload_credentials()
    }

    /// See [`Access::set_acls`].
    pub fn set_acls(&self, acls: Arc<Acls>) {
        self.access().set_acls(acls);
    }

    /// The address really bound for HTTP and libprocess messages.
    pub fn local_addr(&self) -> SocketAddr {
        self.server.local_addr()
    }

    /// What its leaderships share.
    #[cfg(test)]
    pub(crate) async fn samples(&self) -> Vec<metrics::Sample> {
        crate::http::monitoring::metrics::collect(self.context()).await
    }

    #[cfg(test)]
    pub(crate) fn context(&self) -> &Arc<Context> {
        &self.context
    }

    /// Raft's state of this replica.
    pub fn status(&self) -> watch::Receiver<Status> {
        self.context.log.status()
    }

    /// What this replica's log has done since it was started.
    pub fn log_counters(&self) -> &Counters {
        self.context.log.counters()
    }

    /// All counters of this replica by their names in `/metrics/snapshot`, since it was started.
    pub fn counters(&self) -> BTreeMap<String, u64> {
        crate::http::monitoring::metrics::counters(&self.context)
    }

    /// The hash of the registry as last applied here, with the index it was applied at. Equal index, equal hash, on
    /// every replica.
    pub fn state_hash(&self) -> (u64, u128) {
        let published = self.context.published.load();
        (published.applied.index, published.registry.state_hash())
    }

    /// The registry as last applied here, which may be stale.
    pub fn registry(&self) -> Registry {
        self.context.published.load().registry.clone()
    }

    /// Writes a snapshot soon, however few entries there are since the last one. For tests.
    ///
    /// Errors: the replica has stopped.
    pub async fn snapshot(&self) -> Result<(), replicated_log::ProposeError> {
        self.context.log.snapshot().await
    }

    /// Resolves with the reason when this replica can no longer work (its disk failed, an invariant broke, it is stuck).
    pub async fn failed(&self) -> String {
        let mut status = self.context.log.status();
        let broken = tokio::select! {
            biased;
            broken = status.wait_for(|status| status.fatal.is_some()) => broken,
            reason = self.context.service.failure.wait() => return reason.clone(),
        };
        match broken {
            Ok(status) => status.fatal.clone().unwrap_or_default(),
            Err(_) => "the replicated log stopped".to_owned(),
        }
    }

    /// Stops this replica. With `hand_over` a follower leads before this one lets go, so that clients notice nothing
    /// but a redirect.
    pub fn shutdown(self, hand_over: bool) -> BoxFuture<'static, ()> {
        Box::pin(self.stop(hand_over))
    }

    async fn stop(mut self, hand_over: bool) {
        let has_handed_over = hand_over && self.hand_over().await;
        self.context.stopping.cancel();
        if let Some(relay) = self.relay.take() {
            relay.stop().await;
        }
        if has_handed_over {
            // Its clients have been told of the next leader, and go on watching elsewhere.
            self.detection = None;
            // The log goes last: it tells what became of calls that were on their way.
            self.server.stop(STOP_GRACE).await;
            self.context.log.shutdown(false).await;
            self.actor.abort();
            return;
        }
        self.detection = None;
        self.context.log.shutdown(false).await;
        // The actor has seen by now, or sees below, that it no longer leads: its streams have ended.
        self.server.stop(STOP_GRACE).await;
        self.actor.abort();
    }

    /// Makes a follower the leader and sends this replica's clients there; `false` if it did not lead or nobody took
    /// over.
    async fn hand_over(&self) -> bool {
        let node_id = self.context.config.node_id;
        let status = self.context.log.status().peek().clone();
        if !status.is_leader() || status.voters.len() < 2 {
            return false;
        }
        let transferred = match self.context.log.transfer_leadership(None).await {
            Ok(()) => {
                let patience = HAND_OVER_PATIENCE + 6 * self.context.log.step_time();
                tokio::time::timeout(patience, self.successor(status.term)).await
            }
            Err(error) => Ok(Err(error)),
        };
        match transferred {
            Ok(Ok(next)) => tracing::info!(node_id, ?next, "leadership transferred"),
            Ok(Err(error)) => {
                tracing::warn!(node_id, %error, "leadership transfer failed");
                return false;
            }
            Err(_) => {
                tracing::warn!(node_id, "leadership transfer timed out");
                return false;
            }
        }
        tokio::time::sleep(LINGER).await;
        true
    }

    /// Repeats the transfer if the successor fails and this master is elected again.
    async fn successor(&self, mut led_in: u64) -> Result<LeaderView, MembershipError> {
        let mut leader = self.context.leader.subscribe();
        loop {
            let is_next = |view: &LeaderView| match view {
                LeaderView::Here { term } => *term > led_in,
                view => matches!(view, LeaderView::Elsewhere { .. }),
            };
            let next = leader.wait_for(is_next).await.map(|view| view.clone());
            match next.map_err(|_| MembershipError::NotLeader { leader: None })? {
                LeaderView::Here { term } => led_in = term,
                next => return Ok(next),
            }
            self.context.log.transfer_leadership(None).await?;
        }
    }
}

fn background_tasks(context: &Arc<Context>) -> JoinSet<()> {
    let mut tasks = JoinSet::from_iter([crate::security::spare_connections::keep(context.clone())]);
    tasks.spawn(relay::upstream::serve(context.clone()));
    let log_runtime = context.config.log_runtime.clone().unwrap_or_else(Handle::current);
    tasks.spawn_on(service::run(context.clone()), &log_runtime);
    tasks.spawn(crate::security::audited::autopilot(context.clone()));
    if context.config.issuer.is_some() {
        tasks.spawn(upkeep::enforce_revocations(context.clone()));
        tasks.spawn(upkeep::maintain(context.clone()));
    }
    if context.config.has_identity {
        tasks.spawn(migration::follow(context.clone()));
    }
    if let Some(file) = context.config.whitelist.clone() {
        tasks.spawn(Whitelist::follow(context.clone(), file));
    }
    if let Some(backups) = context.backups.clone() {
        tasks.spawn(backups.run(context.clone()));
    }
    tasks
}

async fn open_port(config: &MasterConfig, seams: &Seams) -> Result<(Server, Arc<Starting>), StartError> {
    let address = SocketAddr::new(config.ip.into(), config.port);
    let starting = Arc::new(Starting {
        edge: OnceLock::new(),
        repair: config.repair.clone(),
    });
    let server = Server::start(seams.clone(), address, limits(config), starting.clone()).await;
    Ok((
        server.map_err(|source| StartError::Listen { address, source })?,
        starting,
    ))
}

fn limits(config: &MasterConfig) -> Limits {
    Limits {
        max_body_bytes: config.max_body_bytes,
        max_bodies_bytes: config.max_bodies_bytes,
        requires_peer_address: config.require_peer_address_ip_match,
        max_connections: config.max_connections,
        ..Limits::default()
    }
}

/// Binds the detection port, where there shall be one.
async fn open_detection(config: &MasterConfig, seams: Seams) -> Result<Option<Port>, StartError> {
    let of_relay = || {
        let mut settings = config.local_clients()?.store.clone();
        (settings.tls_port, settings.tls_only, settings.mutual_tls) = (None, false, None);
        settings.sweeps_as_follower = true;
        Some(settings)
    };
    let store = match config.store.clone().or_else(of_relay) {
        Some(settings) => Some(StoreService::open(config, settings, &seams).await?),
        None => None,
    };
    let Some(settings) = &config.detection else {
        return Ok(None);
    };
    let opened = Port::open(config, settings, seams, store).await;
    opened.map(Some).map_err(|source| StartError::Listen {
        address: SocketAddr::new(config.ip.into(), settings.port),
        source,
    })
}

/// Where agents and frameworks are told to connect.
fn advertised(config: &MasterConfig, bound: SocketAddr) -> Upid {
    let ip = config.advertise_ip.unwrap_or(config.ip);
    let port = config.advertise_port.unwrap_or(bound.port());
    Upid::new("master", SocketAddrV4::new(ip, port))
}

/// Starts the log on its own runtime, where there is one: all its loops stay there.
async fn start_log(
    config: &MasterConfig,

    seams: Seams,
    machine: ReplicatedRegistry,
) -> Result<ReplicatedLog<ReplicatedRegistry>, replicated_log::StartError> {
    let seams = match &config.encryption.raft_network {
        Some(network) => seams.with_network(network.clone()),
        None => seams.unencrypted(),
    };
    let log = log_config(config);
    let starting = ReplicatedLog::open(log, seams, machine);
    match &config.log_runtime {
        None => starting.await,
        Some(runtime) => {
            let started = runtime.spawn(starting).await;
            started.unwrap_or_else(|error| Err(replicated_log::StartError::Core(error.to_string())))
        }
    }
}

fn log_config(config: &MasterConfig) -> ReplicaConfig {
    let listen = SocketAddr::new(config.ip.into(), config.raft_port);
    let mut log = ReplicaConfig::new(config.node_id, config.cluster.clone(), listen);
    log.advertise = config.raft_address();
    log.data_dir = config.work_dir.as_ref().map(|dir| dir.join(LOG_DIRECTORY));
    log.initial_members = config.initial_cluster.clone();
    log.founding_terms = config
        .initial_state
        .as_ref()
        .map(|state| state.to_string())
        .unwrap_or_default();
    log.join = config.join.clone();
    log.timers = Timers {
        heartbeat: config.raft_heartbeat,
        election_min: config.raft_election_min,
        election_max: config.raft_election_max,
    };
    log.memory_store = config.memory_store.clone();
    log.support = config.support();
    log.client_address = config.client_address();
    log.snapshot_every = config.snapshot_every;
    log.entries_kept = config.entries_kept;
    log.propose_timeout = config.propose_timeout;
    log.is_learner = config.is_learner;
    log.is_spare = config.spare;
    log.zone = config
        .location()
        .map(|(region, zone)| format!("{region}/{zone}"))
        .unwrap_or_default();
    log.replace_voter_after = config.replace_voter_after;
    log.description = Some(Description::of(config).to_json());
    log.repair = config.repair.clone();
    log.holds_version = config.hold_cluster_version;
    log
}
