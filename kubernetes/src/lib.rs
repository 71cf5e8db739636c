//! Kubernetes as a Mesos framework.
//!
//! A stock control plane decides what should run, and Mesos offers decide where. No pod notices when the leading master dies.
//! There are two kinds of nodes:
//!
//! * [`run_kubelets`]: an executor runs a stock kubelet on each agent, and kube-scheduler asks at every placement.
//! * [`run`]: the agent runs a pod as a task group, and this crate is scheduler, node manager and kubelet API for all agents.
//!
//! | file or folder | job |
//! | --- | --- |
//! | `kubelet_mode/` | nodes that are kubelets: the framework, and its executor |
//! | `task_mode/` | pods as task groups: placement, Nodes, statuses, and the kubelet API for all agents |
//! | `pod/`, `pool.rs`, `agents.rs`, `listing.rs` | what pods need, and what offers and agents have |
//! | `certificates.rs`, `server_tls.rs` | keys, certificates and ports with TLS |
//! | `api_proxy/` | one address for several API servers |
//! | `supervision.rs` | logs and checksums of supervised programs, shared with the manager |
//! | `election/` | one of several processes is the framework |
//! | `cluster.rs`, `copies.rs` | everything that is written to the API server, and what is watched there |
//! | `status_port.rs`, `metrics.rs` | health and metrics of the process itself |
//!
//! Must never launch before the intent is written on the pod, acknowledge an update before its content is stored, or depend on the
//! master's crates.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod agents;
pub mod api_proxy;
pub mod certificates;
mod cluster;
mod config;
mod copies;
mod election;
mod identity;
mod kubelet_mode;
mod listing;
mod metrics;
mod names;
mod plain_port;
mod pod;
mod pool;
mod quantity;
mod server_tls;
mod status_port;
pub mod supervision;
mod task_mode;

use std::net::SocketAddr;

use futures_util::future::BoxFuture;
use kube::Client;
use kube::config::{KubeConfigOptions, Kubeconfig};
use proto::v1::FrameworkInfo;
use proto::v1::framework_info::{Capability, capability};
use seams::Seams;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

pub use config::Config;
pub use kubelet_mode::framework::{KubeletsConfig, MemoryAccounting};
pub use kubelet_mode::node::{NodePrograms, check_kubelet_flag, check_machine, run_node_executor};
pub use kubelet_mode::registration::{check_registration, parse_kubelet_config};
pub use names::node as node_name;
pub use task_mode::kubelet_api::KubeletTls;

use cluster::Cluster;
use election::Election;
use identity::Identity;
use kubelet_mode::framework::{Extender, Kubelets};
use metrics::Metrics;
use task_mode::copies::Copies;
use task_mode::kubelet_api::{self};

/// Why the framework ended. None of these heals by itself.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// There is no way to the API server.
    #[error("cannot find the API server: {0}")]
    Kubeconfig(String),
    /// The framework's id cannot be kept.
    #[error("cannot persist the framework id: {0}")]
    Identity(String),
    /// Another process has registered another framework at the same time.
    #[error(
        "registered as framework {framework_id}, but the ConfigMap {object} names another one: two processes started \
         at once; restart this one to use the stored id"
    )]
    Second {
        /// Where the id is kept.
        object: String,
        /// The id this process was given.
        framework_id: String,
    },
    /// The master will have the framework no more.
    #[error(
        "the master ended framework '{framework_id}': {reason}. If it has rejected the credential, correct that; the pods \
         keep running. If it has removed the framework, its pods are no longer running. To register as a new framework \
         in that case, delete the ConfigMap {object} and restart; this never happens automatically"
    )]
    Ended {
        /// The framework.
        framework_id: String,
        /// The master's text.
        reason: String,
        /// Where the id is kept.
        object: String,
    },
    /// The kubelet API cannot be served.
    #[error("cannot serve the kubelet API at {address}: {problem}")]
    Kubelet {
        /// Where.
        address: SocketAddr,
        /// A sentence.
        problem: String,
    },
    /// Health and metrics cannot be served.
    #[error("cannot serve health and metrics at {address}: {problem}")]
    Status {
        /// Where.
        address: SocketAddr,
        /// A sentence.
        problem: String,
    },
    /// Everybody could run commands in every container.
    #[error(
        "the kubelet API at {0} would be unauthenticated: set --kubelet_client_ca to the CA of the API server's client \
         certificate, or listen on a loopback address"
    )]
    OpenKubelet(SocketAddr),
    /// A setting cannot be used; the sentence names it.
    #[error("{0}")]
    Settings(String),
    /// A watch ended that never ends.
    #[error("the API server watch ended permanently")]
    Watch,
    /// The settings make no sense.
    #[error(transparent)]
    Scheduler(#[from] client::SchedulerConfigError),
}

/// Runs the framework until `stop`, or until it fails for good. Pods run on, and the next process takes them over. Of several
/// processes one is the framework, the others wait.
///
/// # Errors
/// See [`RunError`].
pub async fn run(config: Config, seams: Seams, stop: impl Future<Output = ()>) -> Result<(), RunError> {
    run_either(config, None, seams, stop).await
}

/// Like [`run`], with nodes that are stock kubelets. [`Config::kubelet`] is where standbys reach this process.
///
/// # Errors
/// See [`RunError`].
pub async fn run_kubelets(
    config: Config,
    kubelets: KubeletsConfig,
    seams: Seams,
    stop: impl Future<Output = ()>,
) -> Result<(), RunError> {
    run_either(config, Some(kubelets), seams, stop).await
}

/// What a process keeps ready for its turn, by the kind of nodes.
enum Mode {
    Tasks(Copies),
    Kubelets(Box<Kubelets>),
}

async fn run_either(
    config: Config,
    kubelets: Option<KubeletsConfig>,
    seams: Seams,
    stop: impl Future<Output = ()>,
) -> Result<(), RunError> {
    let (sender, stopped) = oneshot::channel();
    let mut running = run_until(config, kubelets, seams, stopped);
    tokio::select! {
        result = &mut running => return result,
        () = stop => drop(sender),
    }
    running.await
}

/// Boxed, so that it is compiled here and not anew in every program that awaits it. The other half of `stopped` is dropped when
/// the framework has to stop.
fn run_until(
    config: Config,
    kubelets: Option<KubeletsConfig>,
    seams: Seams,
    stopped: oneshot::Receiver<()>,
) -> BoxFuture<'static, Result<(), RunError>> {
    Box::pin(wait_and_lead(config, kubelets, seams, stopped))
}

async fn wait_and_lead(
    config: Config,
    kubelets: Option<KubeletsConfig>,
    seams: Seams,
    stopped: oneshot::Receiver<()>,
) -> Result<(), RunError> {
    match &kubelets {
        Some(kubelets) => kubelets.check().map_err(RunError::Settings)?,
        None => kubelet_api::check(&config)?,
    }
    // An eviction that a budget refuses is answered with 429, which the client would repeat until it times out.
    let cluster = connect(config.kubeconfig.as_deref(), kubelets.is_none()).await?;
    let metrics = Metrics::default();
    // Everything that goes on beside ends with this function.
    let mut beside = JoinSet::new();
    beside.spawn(status_port::open(&config, metrics.clone()).await?);
    let identity = format!(
        "{}-{}-{:08x}",
        config.kubelet,
        std::process::id(),
        seams.random_u64() >> 32
    );
    let mut election = Election::new(&cluster, &config.namespace, identity, config.lease_duration);
    if kubelets.as_ref().is_some_and(|it| it.is_managed) {
        let (operator, name) = (listing::operator(&config, seams.clone()), config.name.clone());
        election.allow_unleased(Box::new(move || Box::pin(is_vacant(operator.clone(), name.clone()))));
    }
    let mut stop = std::pin::pin!(async { drop(stopped.await) });
    let kind = if kubelets.is_some() { "kubelets" } else { "tasks" };
    let prepared = async {
        let mode = match kubelets {
            None => Mode::Tasks(Copies::keep(&cluster, &mut beside).await?),
            Some(own) => {
                let extender = Extender::open(&own, &config, &mut election, &mut beside).await?;
                Mode::Kubelets(Box::new(
                    Kubelets::watch(own, extender, cluster.clone(), &mut beside).await?,
                ))
            }
        };
        // A standby of the wrong kind must not find out only when it is needed.
        Identity::read(&cluster, &config.namespace, kind).await.map(|_| mode)
    };
    let mode = tokio::select! {
        mode = prepared => mode?,
        () = &mut stop => return Ok(()),
    };
    loop {
        tokio::select! {
            () = election.win() => {}
            () = &mut stop => return Ok(()),
        }
        tracing::info!("this process is now the leader");
        metrics.leading.set(1);
        let leading = async {
            let identity = Identity::read(&cluster, &config.namespace, kind).await?;
            match &mode {
                Mode::Kubelets(kubelets) => kubelets.lead(&config, identity, seams.clone(), &metrics).await,
                Mode::Tasks(copies) => {
                    task_mode::lead(
                        config.clone(),
                        identity,
                        seams.clone(),
                        cluster.clone(),
                        copies.clone(),
                        metrics.clone(),
                    )
                    .await
                }
            }
        };
        let is_stopped = tokio::select! {
            // A process that was paused must notice the expired Lease before it acts again.
            biased;
            () = election.lose() => false,
            () = &mut stop => true,
            ended = leading => return ended,
        };
        metrics.leading.set(0);
        metrics.subscribed.set(0);
        if is_stopped {
            election.resign().await;
            return Ok(());
        }
        tracing::warn!("this process is no longer the leader; pods keep running");
    }
}

/// Whether the master confirms that no framework of this name is subscribed.
async fn is_vacant(operator: client::Operator, name: String) -> bool {
    let listed = operator.get_frameworks().await;
    let listed = listed.inspect_err(|error| tracing::debug!(%error, "cannot list the frameworks"));
    listed.is_ok_and(|listed| {
        !listed
            .frameworks
            .iter()
            .any(|it| it.connected && it.framework_info.name == name)
    })
}

async fn connect(kubeconfig: Option<&std::path::Path>, retries: bool) -> Result<Cluster, RunError> {
    let refuse = |error: &dyn std::fmt::Display| RunError::Kubeconfig(error.to_string());
    let mut settings = match kubeconfig {
        Some(path) => {
            // `kube` has to read it too, to resolve the relative paths in it. A pipe can be read only once.
            if path.is_file() {
                user_text::read(path, user_text::Kind::Kubeconfig)
                    .map_err(|error| refuse(&format!("{}: {error}", path.display())))?;
            }
            let file = Kubeconfig::read_from(path).map_err(|error| refuse(&error))?;
            let options = KubeConfigOptions::default();
            let read = kube::Config::from_custom_kubeconfig(file, &options).await;
            read.map_err(|error| refuse(&error))?
        }
        None => kube::Config::infer().await.map_err(|error| refuse(&error))?,
    };
    settings.default_retry = retries;
    // For the list that begins a watch, which has no other bound. An API server ends a request after a minute.
    settings.read_timeout = Some(std::time::Duration::from_secs(65));
    let url = settings.cluster_url.clone();
    let client = Client::try_from(settings).map_err(|error| refuse(&error))?;
    Ok(Cluster::new(client, &url))
}

fn framework_info(config: &Config, id: Option<proto::v1::FrameworkId>) -> FrameworkInfo {
    let capabilities = [
        capability::Type::PartitionAware,
        capability::Type::MultiRole,
        capability::Type::ReservationRefinement,
        capability::Type::RegionAware,
        capability::Type::TaskKillingState,
    ];
    FrameworkInfo {
        user: config.user.clone(),
        name: config.name.clone(),
        id,
        failover_timeout: Some(config.failover_timeout.as_secs_f64()),
        checkpoint: Some(true),
        roles: config.roles.clone(),
        capabilities: capabilities
            .into_iter()
            .map(|kind| Capability {
                r#type: Some(kind as i32),
            })
            .collect(),
        ..FrameworkInfo::default()
    }
}
