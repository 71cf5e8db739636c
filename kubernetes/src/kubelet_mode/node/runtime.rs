//! The few calls of the Container Runtime Interface that check a runtime and end pods.
//!
//! Source of names and field numbers: `k8s.io/cri-api`, `pkg/apis/runtime/v1/api.proto`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use axum::http::uri::PathAndQuery;
use futures_util::future::join_all;
use prost::Message;
use tokio::time::timeout;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

use super::groups::Driver;
use crate::cluster::with_causes;

/// Limit of a call that waits for no container.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Kubelets label containers and sandboxes with it.
const POD_UID: &str = "io.kubernetes.pod.uid";

#[derive(Message)]
pub(super) struct Version {
    #[prost(string, tag = "2")]
    pub(super) name: String,
    #[prost(string, tag = "3")]
    pub(super) version: String,
}

#[derive(Message)]
pub(super) struct Health {
    #[prost(message, required, tag = "1")]
    pub(super) status: Conditions,
    /// containerd puts its settings here, as JSON under `config`.
    #[prost(btree_map = "string, string", tag = "2")]
    pub(super) info: BTreeMap<String, String>,
}

/// The places where a runtime looks for its pod network.
#[derive(Clone, Debug, serde::Deserialize)]
pub(super) struct CniDirectories {
    #[serde(rename = "PluginDirs")]
    pub(super) plugins: Vec<PathBuf>,
    #[serde(rename = "PluginConfDir")]
    pub(super) configurations: PathBuf,
}

impl Default for CniDirectories {
    fn default() -> Self {
        CniDirectories {
            plugins: vec!["/opt/cni/bin".into()],
            configurations: "/etc/cni/net.d".into(),
        }
    }
}

impl Health {
    /// Only containerd reports them.
    pub(super) fn cni(&self) -> Option<CniDirectories> {
        serde_json::from_str(self.info.get("cniconfig")?).ok()
    }

    /// The driver of containerd's default runtime.
    fn configured_driver(&self) -> Option<Driver> {
        let config: serde_json::Value = serde_json::from_str(self.info.get("config")?).ok()?;
        let containerd = &config["containerd"];
        let runtime = &containerd["runtimes"][containerd["defaultRuntimeName"].as_str()?];
        (runtime["options"]["SystemdCgroup"] == true).then_some(Driver::Systemd)
    }
}

#[derive(Message)]
struct RuntimeConfig {
    #[prost(message, optional, tag = "1")]
    linux: Option<LinuxConfig>,
}

#[derive(Message)]
struct LinuxConfig {
    /// 0 is systemd, 1 is cgroupfs.
    #[prost(int32, tag = "1")]
    cgroup_driver: i32,
}

#[derive(Message)]
pub(super) struct Conditions {
    #[prost(message, repeated, tag = "1")]
    pub(super) conditions: Vec<Condition>,
}

#[derive(Message)]
pub(super) struct Condition {
    #[prost(string, tag = "1")]
    pub(super) kind: String,
    #[prost(bool, tag = "2")]
    pub(super) holds: bool,
    #[prost(string, tag = "4")]
    pub(super) message: String,
}

#[derive(Message)]
struct Containers {
    #[prost(message, repeated, tag = "1")]
    items: Vec<Container>,
}

#[derive(Message)]
struct Container {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(btree_map = "string, string", tag = "8")]
    labels: BTreeMap<String, String>,
}

#[derive(Message)]
struct Sandboxes {
    #[prost(message, repeated, tag = "1")]
    items: Vec<Sandbox>,
}

#[derive(Message)]
struct Sandbox {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(btree_map = "string, string", tag = "5")]
    labels: BTreeMap<String, String>,
}

#[derive(Message)]
struct Stop {
    #[prost(string, tag = "1")]
    id: String,
    /// Containers only.
    #[prost(uint64, tag = "2")]
    grace_seconds: u64,
}

/// A connection to the runtime.
pub(super) struct Runtime(Channel);

impl Runtime {
    pub(super) async fn connect(socket: &Path) -> Result<Self, Status> {
        let unavailable = |error: tonic::transport::Error| Status::unavailable(with_causes(&error));
        let endpoint = Endpoint::from_shared(format!("unix://{}", socket.display())).map_err(unavailable)?;
        let endpoint = endpoint.connect_timeout(CALL_TIMEOUT);
        endpoint.connect().await.map(Runtime).map_err(unavailable)
    }

    pub(super) async fn version(&self) -> Result<Version, Status> {
        self.call("Version", (), CALL_TIMEOUT).await
    }

    pub(super) async fn health(&self) -> Result<Health, Status> {
        // As a message, a bool is its field 1: here `verbose`.
        self.call("Status", true, CALL_TIMEOUT).await
    }

    /// The cgroup driver that the runtime reports to kubelets. containerd 1 shows it only in its settings.
    pub(super) async fn driver(&self, health: &Health) -> Result<Driver, Status> {
        let reported = match self.call("RuntimeConfig", (), CALL_TIMEOUT).await {
            Ok(RuntimeConfig { linux }) => linux,
            Err(status) if status.code() == tonic::Code::Unimplemented => None,
            Err(status) => return Err(status),
        };
        Ok(match reported {
            Some(LinuxConfig { cgroup_driver: 0 }) => Driver::Systemd,
            Some(_) => Driver::Cgroupfs,
            None => health.configured_driver().unwrap_or_default(),
        })
    }

    /// Stops all containers of these pods at once, then frees their networks. `pods` are grace periods in seconds by uid.
    pub(super) async fn stop(&self, pods: &BTreeMap<String, u64>) -> Result<(), Status> {
        let grace = |labels: &BTreeMap<String, String>| pods.get(labels.get(POD_UID)?).copied();
        let stop = |method, id, grace_seconds| {
            let limit = CALL_TIMEOUT + Duration::from_secs(grace_seconds);
            self.call::<Stop, ()>(method, Stop { id, grace_seconds }, limit)
        };
        let Containers { items } = self.call("ListContainers", (), CALL_TIMEOUT).await?;
        let containers = items
            .into_iter()
            .filter_map(|it| Some(stop("StopContainer", it.id, grace(&it.labels)?)));
        let mut results = join_all(containers).await;
        let Sandboxes { items } = self.call("ListPodSandbox", (), CALL_TIMEOUT).await?;
        let sandboxes = items.into_iter().filter(|it| grace(&it.labels).is_some());
        results.extend(join_all(sandboxes.map(|it| stop("StopPodSandbox", it.id, 0))).await);
        results.into_iter().collect()
    }

    async fn call<Q, A>(&self, method: &str, request: Q, limit: Duration) -> Result<A, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let path =
            PathAndQuery::try_from(format!("/runtime.v1.RuntimeService/{method}")).expect("methods are plain words");
        let mut grpc = tonic::client::Grpc::new(self.0.clone());
        let call = async {
            grpc.ready()
                .await
                .map_err(|error| Status::unavailable(with_causes(&error)))?;
            grpc.unary(tonic::Request::new(request), path, tonic_prost::ProstCodec::default())
                .await
        };
        let late = |_| Status::deadline_exceeded(format!("no response within {limit:?}"));
        timeout(limit, call)
            .await
            .map_err(late)?
            .map(tonic::Response::into_inner)
    }
}
