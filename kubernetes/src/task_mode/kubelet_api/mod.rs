//! What the API server asks kubelets for, answered for every agent by this one process: logs, exec, attach, and what pods use.
//!
//! Nodes name this address as theirs. Clients need a certificate of the given authority; without one, it serves only root
//! and this process's user.

mod logs;
mod metrics_api;
mod remote;
mod usage;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use axum::Router;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use client::{AgentClient, Encoding, MasterList};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use proto::v1::{ContainerId, FrameworkId};
use seams::{Peek, Seams};
use tokio::sync::watch;

use crate::agents::Agents;
use crate::cluster::{Cluster, WriteError, limited};
use crate::names::{Attempt, ContainerTask};
use crate::task_mode::pod::{Intent, containers, intent, title};
use crate::{Config, RunError, server_tls as tls};
pub(crate) use metrics_api::be_found;
pub(crate) use usage::Usage;

/// Containers of running tasks by task id, as their updates name them. The loop writes, exec reads.
#[derive(Clone, Debug, Default)]
pub(crate) struct Running(Arc<Mutex<BTreeMap<String, ContainerId>>>);

impl Running {
    /// The task has this container, or none any more.
    pub(crate) fn set(&self, task_id: &str, container: Option<ContainerId>) {
        let mut containers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match container {
            Some(container) => drop(containers.insert(task_id.to_owned(), container)),
            None => drop(containers.remove(task_id)),
        }
    }

    fn get(&self, task_id: &str) -> Option<ContainerId> {
        let containers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        containers.get(task_id).cloned()
    }
}

/// How the port proves who it is, and who may ask.
#[derive(Clone, Debug, Default)]
pub struct KubeletTls {
    /// Certificate chain and private key, PEM; made up at each start without them, which API servers accept unless they are told
    /// an authority for kubelets.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// Authority of the certificates that callers have to show, PEM. Use one that signs nobody but the API server as a client of
    /// kubelets.
    pub client_ca: Option<PathBuf>,
}

/// Answers for all agents.
#[derive(Clone)]
pub(crate) struct Kubelet {
    pub(crate) cluster: Cluster,
    pub(crate) agents: watch::Receiver<Arc<Agents>>,
    /// Known once the framework is registered.
    pub(crate) framework_id: watch::Receiver<Option<FrameworkId>>,
    pub(crate) running: Running,
    pub(crate) usage: Usage,
    /// Their credential is shown to agents, too.
    pub(crate) masters: MasterList,
    pub(crate) seams: Seams,
}

/// A container that was asked for, found.
#[derive(Clone)]
struct Found {
    task: ContainerTask,
    agent: AgentClient,
    /// The container was started with one.
    has_terminal: bool,
    /// When its pod was created.
    created: Option<Timestamp>,
}

/// Why a question has no answer: a status and a sentence.
struct Refusal(StatusCode, String);

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        (self.0, self.1).into_response()
    }
}

/// Whether the port can be opened with these settings. Asked at the start: a process that waits for its turn must not find out only when
/// it is needed.
///
/// # Errors
/// A file cannot be read, or everybody could run commands.
pub(crate) fn check(config: &Config) -> Result<(), RunError> {
    let address = config.kubelet;
    if config.kubelet_tls.client_ca.is_none() && !address.ip().is_loopback() {
        return Err(RunError::OpenKubelet(address));
    }
    tls::check(address, &config.kubelet_tls).map_err(|problem| RunError::Kubelet { address, problem })
}

impl Kubelet {
    /// Opens the port; answers until the returned future is dropped.
    ///
    /// # Errors
    /// The address cannot be used, a file cannot be read, or everybody could run commands.
    pub(crate) async fn open(self, config: &Config) -> Result<impl Future<Output = ()> + Send + 'static, RunError> {
        check(config)?;
        let address = config.kubelet;
        let listener = tls::listen(config)
            .await
            .map_err(|problem| RunError::Kubelet { address, problem })?;
        let routes = Router::new()
            .route("/healthz", get(async || "ok"))
            .route("/containerLogs/{namespace}/{pod}/{container}", get(logs::logs))
            .route("/exec/{namespace}/{pod}/{container}", get(remote::exec))
            .route("/exec/{namespace}/{pod}/{uid}/{container}", get(remote::exec_by_uid))
            .route("/attach/{namespace}/{pod}/{container}", get(remote::attach))
            .route(
                "/attach/{namespace}/{pod}/{uid}/{container}",
                get(remote::attach_by_uid),
            )
            .merge(metrics_api::routes())
            .with_state(self);
        Ok(async move {
            if let Err(error) = axum::serve(listener, routes).await {
                tracing::error!(%error, "the kubelet API stopped");
            }
        })
    }

    /// The task behind a container of a pod; `back` counts attempts before the last one.
    async fn find(&self, namespace: &str, pod: &str, container: &str, back: u32) -> Result<Found, Refusal> {
        let missing = |text: String| Refusal(StatusCode::NOT_FOUND, text);
        let found = limited(self.cluster.in_namespace::<Pod>(namespace).get(pod)).await;
        let pod = found.map_err(|error| match error {
            WriteError::Gone => missing(format!("there is no pod {namespace}/{pod}")),
            error => Refusal(StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
        })?;
        let Some(described) = containers(&pod).iter().find(|it| it.name == container) else {
            return Err(missing(format!(
                "the pod {} has no container '{container}'",
                title(&pod)
            )));
        };
        let Some(Intent { attempt, agent_id, .. }) = intent(&pod) else {
            return Err(missing(format!("the pod {} has not been started", title(&pod))));
        };
        let attempt = crate::task_mode::pod::task_of(&pod, &attempt, container).attempt;
        let number = attempt.number.checked_sub(back).filter(|number| *number > 0);
        let number = number.ok_or_else(|| missing(format!("the pod {} was never restarted", title(&pod))))?;
        let agent = self.agent(&agent_id).ok_or_else(|| {
            let text = format!("the agent {agent_id} of the pod {} is unavailable", title(&pod));
            Refusal(StatusCode::SERVICE_UNAVAILABLE, text)
        })?;
        Ok(Found {
            task: ContainerTask {
                attempt: Attempt { number, ..attempt },
                container: container.to_owned(),
            },
            has_terminal: described.tty == Some(true),
            created: pod.metadata.creation_timestamp.as_ref().map(|time| time.0),
            agent,
        })
    }

    /// A client of an agent, if the master has it.
    fn agent(&self, id: &str) -> Option<AgentClient> {
        let agents = self.agents.peek();
        let agent = agents.get(id)?;
        self.seams.network.set_peer_name(&agent.address, &agent.hostname);
        let agent = AgentClient::new(&agent.address, Encoding::Protobuf, &self.seams);
        Some(agent.authorized_by(&self.masters))
    }
}
