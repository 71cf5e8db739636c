//! Evicts the pods of a node that Mesos shuts down without a drain.
//!
//! After a teardown there is no framework to do it. So the executor asks as its kubelet, which Kubernetes allows to evict the pods of
//! its own node and no others.

use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams, PostParams};
use kube::core::Status;
use tokio::time::{sleep, timeout};

use super::HOME;
use crate::cluster::{Cluster, limited};
use crate::kubelet_mode::framework::pod::{Facts, PodName};

/// Half of the executor's shutdown grace period. The other half is for the pods that are left.
const PATIENCE: Duration = Duration::from_secs(45);
const RETRY: Duration = Duration::from_secs(1);

/// Returns when only daemons are left on the node, the API server fails, or [`PATIENCE`] is over.
pub(super) async fn empty(node: &str) {
    match timeout(PATIENCE, evict_all(node)).await {
        Ok(Ok(())) => tracing::info!("all pods were evicted"),
        Ok(Err(error)) => tracing::warn!(%error, "cannot evict pods; stopping them despite their disruption budgets"),
        Err(_) => tracing::warn!("pods remain after {PATIENCE:?}; stopping them despite their disruption budgets"),
    }
}

async fn evict_all(node: &str) -> Result<(), Box<dyn std::error::Error>> {
    let cluster = crate::connect(Some(&Path::new(HOME).join("kubeconfig")), false).await?;
    let here = ListParams::default().fields(&format!("spec.nodeName={node}"));
    loop {
        let listed = limited(Api::<Pod>::all(cluster.client()).list(&here)).await?;
        let pods = listed.iter().map(|pod| Facts::of(pod, 0));
        // A pod that is deleted needs its kubelet once more, to confirm that.
        let left: Vec<Facts> = pods
            .filter(|pod| !pod.is_daemon && !pod.is_purged && (!pod.is_over || pod.is_deleted))
            .collect();
        if left.is_empty() {
            return Ok(());
        }
        join_all(
            left.iter()
                .filter(|pod| !pod.is_deleted)
                .map(|pod| evict(&cluster, &pod.id)),
        )
        .await;
        sleep(RETRY).await;
    }
}

async fn evict(cluster: &Cluster, pod: &PodName) {
    let (api, options, eviction) = (
        cluster.in_namespace::<Pod>(&pod.namespace),
        PostParams::default(),
        pod.eviction(),
    );
    if let Err(error) = api
        .create_subresource::<_, Status>("eviction", &pod.name, &options, &eviction)
        .await
    {
        tracing::info!(namespace = pod.namespace, pod = pod.name, %error, "not evicted yet");
    }
}
