//! The Nodes and pods of the benchmark, and a watch that records when each pod is bound.

use std::collections::HashMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use anyhow::Result;
use futures_util::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{ListParams, PartialObjectMeta, Patch, PatchParams, PostParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, ResourceExt};
use serde_json::{from_value, json};
use tokio::runtime::Runtime;

/// Concurrent requests while objects are created.
const REQUESTS_MAX: usize = 16;
/// The kubelet's default.
pub(crate) const PODS_PER_NODE: usize = 110;

pub(crate) struct Objects {
    client: Client,
    bound: Arc<Mutex<HashMap<String, Instant>>>,
    runtime: Runtime,
}

impl Objects {
    pub(crate) fn connect(kubeconfig: &Path) -> Result<Self> {
        let runtime = Runtime::new()?;
        let client = runtime.block_on(async {
            let file = Kubeconfig::read_from(kubeconfig)?;
            let config = kube::Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await?;
            anyhow::Ok(Client::try_from(config)?)
        })?;
        let bound = Arc::default();
        runtime.spawn(watch_bindings(client.clone(), Arc::clone(&bound)));
        Ok(Objects { client, bound, runtime })
    }

    /// The time at which each pod was first seen with a node, by name.
    pub(crate) fn bound(&self) -> MutexGuard<'_, HashMap<String, Instant>> {
        self.bound.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn for_each<T>(&self, items: impl IntoIterator<Item = T>, request: impl AsyncFn(T) -> Result<()>) -> Result<()> {
        let requests = stream::iter(items).map(|item| request(item));
        self.runtime
            .block_on(requests.buffer_unordered(REQUESTS_MAX).try_collect())
    }

    pub(crate) fn nodes(&self) -> Result<Vec<Node>> {
        let api = Api::all(self.client.clone());
        Ok(self.runtime.block_on(api.list(&ListParams::default()))?.items)
    }

    pub(crate) fn create_nodes(&self, count: usize) -> Result<()> {
        let api = Api::<Node>::all(self.client.clone());
        self.for_each(0..count, async |number| {
            let node = from_value(json!({"metadata": {"name": format!("hollow-{number}")}}))?;
            api.create(&PostParams::default(), &node).await?;
            Ok(())
        })
    }

    /// Writes what the kubelet of a hollow agent and the node controller would write to each Node.
    pub(crate) fn make_nodes_ready(&self) -> Result<()> {
        let (api, options) = (Api::<Node>::all(self.client.clone()), PatchParams::default());
        let size = json!({"cpu": "15900m", "memory": "65152Mi", "pods": PODS_PER_NODE.to_string()});
        let ready = json!({"type": "Ready", "status": "True", "reason": "KubeletReady"});
        let status = json!({"status": {"capacity": size, "allocatable": size, "conditions": [ready]}});
        self.for_each(self.nodes()?, async |node| {
            let name = node.name_any();
            api.patch_status(&name, &options, &Patch::Strategic(&status)).await?;
            let patch = json!({"metadata": {"labels": {"kubernetes.io/hostname": name}}, "spec": {"taints": null}});
            api.patch(&name, &options, &Patch::Merge(patch)).await?;
            Ok(())
        })
    }

    pub(crate) fn create_pods(&self, names: impl IntoIterator<Item = String>) -> Result<()> {
        let api = Api::<Pod>::default_namespaced(self.client.clone());
        let resources = json!({"requests": {"cpu": "100m", "memory": "128Mi"}});
        let spec = json!({"containers": [{"name": "main", "image": "pause", "resources": resources}]});
        self.for_each(names, async |name| {
            let pod = from_value(json!({"metadata": {"name": name}, "spec": spec}))?;
            api.create(&PostParams::default(), &pod).await?;
            Ok(())
        })
    }
}

/// Watches only the metadata of bound pods, to add little load to the API server.
async fn watch_bindings(client: Client, bound: Arc<Mutex<HashMap<String, Instant>>>) {
    let api = Api::<PartialObjectMeta<Pod>>::default_namespaced(client);
    let events = watcher(api, watcher::Config::default().fields("spec.nodeName!="));
    let mut pods = events.default_backoff().applied_objects().boxed();
    while let Some(pod) = pods.next().await {
        match pod {
            Ok(pod) => {
                let mut bound = bound.lock().unwrap_or_else(PoisonError::into_inner);
                bound.entry(pod.name_any()).or_insert_with(Instant::now);
            }
            Err(error) => eprintln!("restarting the pod watch: {error}"),
        }
    }
}
