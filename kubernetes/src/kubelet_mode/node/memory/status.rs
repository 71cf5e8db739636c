//! Records an eviction in Kubernetes, with the kubelet's credentials and in the form that the kubelet uses.
//!
//! The kubelet tears down a pod that the API server shows as failed, and the pod's controller replaces it. If the API
//! server is unavailable, the containers restart instead, as after an OOM kill.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::time::Duration;

use k8s_openapi::api::core::v1::{Event, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams};
use kube::{Resource, ResourceExt};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::cluster::limited;
use crate::kubelet_mode::node::HOME;

/// After this time, a pod that has restarted is left alone.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The kubelet can need a sync period to see the phase, and then the grace period to stop a restarted container. Both
/// take longer on a node that is short of memory.
const REASSERT_TIMEOUT: Duration = Duration::from_secs(10 * 60);
const RETRY: Duration = Duration::from_secs(1);

pub(super) struct Eviction {
    pub(super) node: String,
    pub(super) uid: String,
    pub(super) cgroup: PathBuf,
    /// A critical pod restarts in place, and only gets an event.
    pub(super) is_critical: bool,
    pub(super) reason: String,
}

impl Eviction {
    pub(super) async fn publish(self) {
        let deadline = Instant::now() + TIMEOUT;
        while let Err(error) = self.attempt().await {
            if Instant::now() >= deadline {
                return tracing::warn!(pod = self.uid, %error, "cannot record an eviction");
            }
            sleep(RETRY).await;
        }
    }

    async fn attempt(&self) -> Result<(), Box<dyn Error + Send + Sync>> {
        let cluster = crate::connect(Some(&Path::new(HOME).join("kubeconfig")), false).await?;
        let here = ListParams::default().fields(&format!("spec.nodeName={}", self.node));
        let listed = limited(Api::<Pod>::all(cluster.client()).list(&here)).await?;
        let has_succeeded = |pod: &Pod| pod.status.as_ref().and_then(|it| it.phase.as_deref()) == Some("Succeeded");
        let found = listed.iter().find(|pod| pod.metadata.uid.as_ref() == Some(&self.uid));
        let Some(pod) = found.filter(|pod| !has_succeeded(pod)) else {
            return Ok(());
        };
        let (name, namespace) = (pod.name_any(), pod.namespace().unwrap_or_default());
        let (pods, events) = (
            cluster.in_namespace::<Pod>(&namespace),
            cluster.in_namespace(&namespace),
        );
        let (options, status) = (PatchParams::default(), Patch::Strategic(self.status()));
        if !self.is_critical {
            limited(pods.patch_status(&name, &options, &status)).await?;
        }
        limited(events.create(&PostParams::default(), &self.event(pod)?)).await?;
        // Until the kubelet has torn the pod down, its own updates can overwrite the phase and the reason.
        let deadline = Instant::now() + REASSERT_TIMEOUT;
        while !self.is_critical && self.cgroup.exists() && Instant::now() < deadline {
            sleep(RETRY).await;
            if let Err(error) = limited(pods.patch_status(&name, &options, &status)).await {
                tracing::debug!(pod = self.uid, %error, "cannot reassert an eviction");
            }
        }
        Ok(())
    }

    fn status(&self) -> Value {
        let condition = json!({
            "type": "DisruptionTarget",
            "status": "True",
            "reason": "TerminationByKubelet",
            "message": self.reason,
            "lastTransitionTime": Time(Timestamp::now()),
        });
        json!({
            "metadata": {"uid": self.uid},
            "status": {"phase": "Failed", "reason": "Evicted", "message": self.reason, "conditions": [condition]},
        })
    }

    fn event(&self, pod: &Pod) -> serde_json::Result<Event> {
        let now = Time(Timestamp::now());
        serde_json::from_value(json!({
            "metadata": {"generateName": format!("{}-", self.uid)},
            "involvedObject": pod.object_ref(&()),
            "type": "Warning",
            "reason": if self.is_critical { "OOMKilling" } else { "Evicted" },
            "message": self.reason,
            "source": {"component": "mesoraft", "host": self.node},
            "firstTimestamp": now,
            "lastTimestamp": now,
            "count": 1,
        }))
    }
}
