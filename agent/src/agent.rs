//! Starting an agent: check the settings, recover what a former one left, open the port, run the loop.

use std::fs::File;
use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use client::{LeaderFinder, MasterList};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, select};
use libprocess::{Limits, Links, Server, Upid};
use nix::sys::resource::{Resource, getrlimit};
use proto::v1::AgentInfo;
use seams::Seams;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use crate::ACTOR_ID;
use crate::actor::{Actor, Inbox, Input};
use crate::authentication::Authentication;
use crate::book::Book;
use crate::config::{AgentConfig, ConfigError, DefaultHostname};
use crate::detector;
use crate::host::{Host, Linux, write_with_reserve};
use crate::http::Port;
use crate::identity::{Identity, Start};
use crate::members;
use crate::processes::Change;
use crate::reload::CredentialsHandle;
use crate::resources::Capacity;
use crate::store::{Layout, StoreError, recover};

/// Inputs that may wait for the loop; a peer whose message finds no place waits with it.
const INPUTS_MAX: usize = 4_096;

/// Leaders, ends of links and suspicions that may wait; each of them supersedes the one before.
const SIGNALS_MAX: usize = 64;

/// Changes of processes that may wait; supervisors wait with theirs.
pub(crate) const CHANGES_MAX: usize = 4_096;

/// How long requests in progress may take when the agent stops.
const STOP_GRACE: Duration = Duration::from_secs(1);

/// Why an agent cannot start, or cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    /// A setting cannot be used.
    #[error("invalid setting")]
    Config(#[source] ConfigError),
    /// The work directory failed: the agent may not say what it cannot keep.
    #[error("cannot use the work directory")]
    Store(#[from] StoreError),
    /// The port cannot be opened.
    #[error("cannot listen on {address}")]
    Listen {
        /// What was to be bound.
        address: SocketAddr,
        /// Why not.
        #[source]
        source: std::io::Error,
    },
    /// The settings no longer fit what was registered.
    #[error(
        "--{setting} changed from {former} to {present} since this agent was registered, as {path} records; restore it, or \
         run once with --recover=cleanup, which kills its tasks and keeps its volumes under a new id. An addition needs only \
         --reconfiguration_policy=additive"
    )]
    Incompatible {
        /// Which setting.
        setting: &'static str,
        /// As registered.
        former: String,
        /// As given now.
        present: String,
        /// The record that remembers it.
        path: String,
    },
    /// The leading master does not know this agent's principal, or another secret of it.
    #[error(
        "{master} refused to authenticate this agent as '{principal}': the principal is not in its --credentials, or \
         the secret differs"
    )]
    Refused {
        /// What the agent wanted to prove.
        principal: String,
        /// Who refused.
        master: String,
    },
}

/// A started agent.
#[derive(Debug)]
pub struct Agent {
    pub(crate) actor: Actor,
    inbox: Inbox,
    server: Server,
    /// `None` with `--recover=cleanup`.
    detector: Option<JoinHandle<()>>,
    pid: Upid,
    /// `None` on a simulated machine.
    lock: Option<File>,
    credentials: CredentialsHandle,
    inputs: mpsc::Sender<Input>,
}

impl Agent {
    /// Recovers what a former agent of this work directory left and opens the port. Nothing is said to a master before
    /// [`Agent::run_until`]. Must be called within a Tokio runtime.
    ///
    /// Errors: an unusable setting or work directory, a busy port, or settings that no longer fit what was registered.
    pub fn open(config: AgentConfig, seams: Seams) -> BoxFuture<'static, Result<Agent, AgentError>> {
        // Boxed, so that it is compiled here and not again in every program that awaits it.
        Box::pin(Self::open_on_linux(config, seams))
    }

    async fn open_on_linux(config: AgentConfig, seams: Seams) -> Result<Agent, AgentError> {
        config.validate().map_err(AgentError::Config)?;
        let config = Arc::new(config);
        let (changed, changes) = mpsc::channel(CHANGES_MAX);
        let (host, lock) = Linux::claim(config.clone(), changed).await?;
        let agent = Self::open_on(Box::new(host), changes, config, seams).await?;
        Ok(Agent {
            lock: Some(lock),
            ..agent
        })
    }

    /// `changes` is where `host` reports on its processes.
    pub(crate) async fn open_on(
        mut host: Box<dyn Host>,
        changes: mpsc::Receiver<Change>,
        config: Arc<AgentConfig>,
        seams: Seams,
    ) -> Result<Agent, AgentError> {
        seams.network.declare_agent();
        let layout = Layout::new(config.work_dir.clone());
        let recovery_start = tokio::time::Instant::now();
        let recovered = recover(host.files(), &layout)?;
        let boot_id = host.boot_id();
        let is_same_boot = recovered.boot_id.as_ref() == Some(&boot_id);
        let rebooted = recovered.boot_id.as_ref().is_some_and(|former| *former != boot_id);

        let (inputs_sender, inputs) = mpsc::channel(INPUTS_MAX);
        let address = SocketAddr::from((config.ip, config.port));
        let masters = config.masters.join(",").parse::<MasterList>();
        let masters = masters.map_err(unusable("master"))?.with_lineage(&config.lineage, None);
        let port = Port::new(&config, &masters, layout.clone(), inputs_sender.clone(), &seams);
        let of_firewall = port.check_firewall().map_err(unusable("firewall_rules"))?;
        let warnings = log_warnings(&config, of_firewall, &seams);
        let (http, acls) = (port.access.known.clone(), port.access.acls.clone());
        let principals = port.access.principals.clone();
        let server = Server::start(seams.clone(), address, limits(), Arc::new(port))
            .await
            .map_err(|source| AgentError::Listen { address, source })?;
        let listens_on = server.local_addr().port();
        let own = SocketAddrV4::new(config.advertised_ip(), config.advertise_port.unwrap_or(listens_on));
        let pid = Upid::new(ACTOR_ID, own);
        let record = recovered.agent.as_ref();
        let registered = record.and_then(|agent| agent.info.as_ref());
        let reserved = record.map_or(&[][..], |it| &it.checkpointed_resources);
        let mut info = agent_info(&config, own, registered, host.capacity().for_tasks(&config, reserved))?;
        let cleans_up = config.cleans_up;
        let mut identity = Identity::new(&config, &recovered, host.fingerprint(), own, rebooted);
        let start = identity.decide(&config, &recovered, &mut info, rebooted)?;

        let groups = host.attach(listens_on)?;

        let mut book = Book::new(
            config.clone(),
            layout.clone(),
            seams.clone(),
            pid.to_string(),
            info.clone(),
            groups,
            host.is_root(),
        );
        (book.warnings, book.acls, book.principals) = (warnings, acls.clone(), principals.clone());
        book.restore(recovered);
        match start {
            Start::Resume => {}
            Start::NewId => book.forget_id(),
            Start::NewAgent => book.become_new_agent(),
        }
        identity.record_start(&*host, book.resource_version(), &info)?;
        // The processes in a copy's records are those of the original, and must not be killed as orphans.
        let has_no_processes =
            rebooted || identity.is_copy() && !book.live_processes().iter().any(|(_, it)| host.is_supervised(it));
        let (exited_sender, exited) = mpsc::channel(SIGNALS_MAX);
        let (leader_sender, leaders) = mpsc::channel(SIGNALS_MAX);
        let links = Links::new(seams.clone(), own, exited_sender);
        let finder = LeaderFinder::new(&masters, seams.clone()).sharing_with(&links);
        let authentication = Authentication::new(&config, pid.clone()).map(|it| it.claiming(&seams, &info.hostname));
        let credentials = CredentialsHandle {
            own: authentication.as_ref().map(|it| it.credential.clone()),
            http,
            acls,
            principals,
            seams: seams.clone(),
        };
        let (detection, signs) = detector::Detection::new(finder, SIGNALS_MAX);
        let mut actor = Actor::new(
            config,
            seams.clone(),
            book,
            links,
            (masters.clone(), detection.clone()),
            (host, identity),
            authentication,
        );
        actor.recover_processes(has_no_processes)?;
        actor.book.set_recovery_time(recovery_start.elapsed());
        // Only now: until the processes of the former boot are settled, one of this boot may be taken for them.
        if !is_same_boot {
            write_with_reserve(actor.host(), &layout.boot_id(), boot_id.as_bytes())?;
        }
        if cleans_up {
            actor.end_everything();
        }
        let saving = members::keep(&masters, actor.host().files(), &layout, inputs_sender.clone());
        let following = detector::follow(detection, seams, signs, leader_sender);
        let detector = (!cleans_up).then(|| seams::spawn(select(Box::pin(following), saving).map(drop)));
        let inbox = Inbox {
            inputs,
            leaders,
            exited,
            changes,
        };
        Ok(Agent {
            actor,
            inbox,
            server,
            detector,
            pid,
            lock: None,
            credentials,
            inputs: inputs_sender,
        })
    }

    /// A handle that replaces the agent's credentials.
    pub fn credentials(&self) -> CredentialsHandle {
        self.credentials.clone()
    }

    /// A future that, once it is polled, makes the agent leave the cluster: it unregisters, kills its tasks, and
    /// [`Agent::run_until`] returns. Its id, reservations and volumes stay in the work directory.
    pub fn leave(&self) -> BoxFuture<'static, ()> {
        let inputs = self.inputs.clone();
        Box::pin(async move {
            if inputs.send(Input::Leave).await.is_err() {
                tracing::debug!("the agent has already stopped");
            }
        })
    }

    /// The agent's own address, e.g. `slave(1)@10.0.0.7:5051`.
    pub fn pid(&self) -> &Upid {
        &self.pid
    }

    /// Runs until `shutdown` resolves; tasks go on running and are found again by the next agent of this work directory.
    /// Also ends, with its tasks killed, when the master tells the agent to shut down.
    ///
    /// Errors: the work directory failed, or the master says something this agent cannot go on with.
    pub async fn run_until(self, shutdown: impl Future<Output = ()>) -> Result<(), AgentError> {
        let (stop, stopped) = oneshot::channel();
        let mut running = self.run(stopped);
        tokio::select! {
            result = &mut running => return result,
            () = shutdown => drop(stop),
        }
        running.await
    }

    /// Boxed for the reason that [`Agent::open`] is. The other half of `stopped` is dropped when the agent has to stop.
    fn run(self, stopped: oneshot::Receiver<()>) -> BoxFuture<'static, Result<(), AgentError>> {
        Box::pin(self.run_and_close(stopped))
    }

    async fn run_and_close(self, stopped: oneshot::Receiver<()>) -> Result<(), AgentError> {
        // The lock ends with this function.
        let Agent {
            actor,
            inbox,
            server,
            detector,
            lock: _lock,
            ..
        } = self;
        let result = actor.run(inbox, async { drop(stopped.await) }).await;
        detector.inspect(JoinHandle::abort);
        server.stop(STOP_GRACE).await;
        result
    }
}

/// A quarter of the file descriptors is kept for records, supervisors and the masters.
fn limits() -> Limits {
    let open_files = getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _)| soft);
    let for_clients = usize::try_from(open_files - open_files / 4).unwrap_or(usize::MAX);
    let mut limits = Limits::default();
    limits.max_connections = limits.max_connections.min(for_clients);
    limits
}

fn log_warnings(config: &AgentConfig, of_firewall: Vec<String>, seams: &Seams) -> Vec<String> {
    let mut warnings = Vec::from_iter(config.warnings.iter().cloned().chain(of_firewall));
    let has_name = config.hostname.is_some()
        || matches!(
            config.default_hostname,
            DefaultHostname::LookedUp(_) | DefaultHostname::Registered
        );
    if seams.network.is_known_by_name() && !has_name {
        warnings.push("its certificate has no IP address, so masters can verify it only with --hostname".to_owned());
    }
    warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    warnings
}

fn unusable<E: std::fmt::Display>(flag: &str) -> impl Fn(E) -> AgentError {
    move |error| AgentError::Config(ConfigError(format!("--{flag}: {error}")))
}

fn agent_info(
    config: &AgentConfig,
    own: SocketAddrV4,
    registered: Option<&AgentInfo>,
    capacity: Capacity,
) -> Result<AgentInfo, AgentError> {
    let resources = crate::resources::offered(&config.resources, &config.default_role, &config.work_dir, capacity);
    let attributes = crate::resources::parse_attributes(&config.attributes);
    let default_hostname = match &config.default_hostname {
        DefaultHostname::Address => None,
        DefaultHostname::LookedUp(name) => Some(name),
        DefaultHostname::Registered => registered
            .map(|it| &it.hostname)
            .filter(|it| it.parse::<Ipv4Addr>().is_err()),
    };
    Ok(AgentInfo {
        hostname: config
            .hostname
            .as_ref()
            .or(default_hostname)
            .cloned()
            .unwrap_or_else(|| own.ip().to_string()),
        resources: resources.map_err(unusable("resources"))?,
        attributes: attributes.map_err(unusable("attributes"))?,
        id: None,
        port: Some(i32::from(own.port())),
        domain: config.domain.clone(),
        checkpoint: Some(true),
    })
}
