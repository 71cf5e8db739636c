//! The objects that task mode watches. A standby keeps them too, so that it can begin at once.

use k8s_openapi::api::core::v1::{Namespace, Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::runtime::reflector::Store;
use tokio::task::JoinSet;

use crate::RunError;
use crate::cluster::{Cluster, MANAGER};
use crate::copies::{watch_config, watched};
use crate::names::{MANAGED_BY, NODE_LABEL};

/// All objects of some kinds. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Copies {
    /// Those of this framework.
    pub(crate) nodes: Store<Node>,
    pub(crate) namespaces: Store<Namespace>,
    pub(crate) services: Store<Service>,
    /// Those of this framework.
    pub(crate) slices: Store<EndpointSlice>,
}

impl Copies {
    /// Begins to watch; complete when this returns. The watches end with `watches`.
    pub(crate) async fn keep(cluster: &Cluster, watches: &mut JoinSet<()>) -> Result<Self, RunError> {
        let all = watch_config;
        let ours = format!("{MANAGED_BY}={MANAGER}");
        let copies = Copies {
            nodes: watched(cluster, all().labels(NODE_LABEL), watches),
            namespaces: watched(cluster, all(), watches),
            services: watched(cluster, all(), watches),
            slices: watched(cluster, all().labels(&ours), watches),
        };
        let ended = |_| RunError::Watch;
        copies.nodes.wait_until_ready().await.map_err(ended)?;
        copies.namespaces.wait_until_ready().await.map_err(ended)?;
        copies.services.wait_until_ready().await.map_err(ended)?;
        copies.slices.wait_until_ready().await.map_err(ended)?;
        Ok(copies)
    }
}
