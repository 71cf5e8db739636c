//! What the framework keeps of a pod.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use k8s_openapi::api::core::v1::{Pod, PodSpec};
use kube::api::{DeleteParams, Preconditions};
use serde_json::{Value, json};

use super::resources::PodResources;
use crate::names::{AGENT, TASK};
use crate::pod::{is_deleted, is_over, node, uid};

/// On the API server's copy of a static pod: the uid that it has at its kubelet.
const MIRROR: &str = "kubernetes.io/config.mirror";

/// Names one pod, and no later one of the same name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PodName {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) uid: String,
}

impl fmt::Display for PodName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.namespace, self.name)
    }
}

impl PodName {
    pub(super) fn deletion(&self, grace_period_seconds: Option<u32>) -> DeleteParams {
        DeleteParams {
            grace_period_seconds,
            preconditions: Some(Preconditions {
                uid: Some(self.uid.clone()),
                resource_version: None,
            }),
            ..DeleteParams::default()
        }
    }

    /// What is posted to the pod's subresource `eviction`.
    pub(crate) fn eviction(&self) -> Value {
        json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": self.name}, "deleteOptions": self.deletion(None)})
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Facts {
    pub(crate) id: PodName,
    pub(crate) node: Option<String>,
    /// Ids of the task and the agent that it was bound with.
    pub(crate) bound_with: Option<(String, String)>,
    pub(crate) resources: PodResources,
    pub(crate) labels: BTreeMap<String, String>,
    /// Names the controller that replaces the pod, if it runs a service.
    pub(crate) workload: Option<String>,
    pub(crate) priority: i32,
    pub(crate) may_preempt: bool,
    /// It may prefer a few nodes to all others.
    pub(crate) has_preferences: bool,
    pub(crate) host_ports: BTreeSet<u16>,
    pub(crate) has_host_network: bool,
    pub(crate) grace_seconds: u64,
    /// See [`MIRROR`].
    pub(crate) static_uid: Option<String>,
    /// It belongs to its machine, so evicting it is pointless.
    pub(crate) is_daemon: bool,
    /// When a kubelet took it, in Unix seconds.
    pub(crate) started_at: Option<i64>,
    pub(crate) is_deleted: bool,
    /// Its grace period is over as well, and only a finalizer keeps it.
    pub(crate) is_purged: bool,
    pub(crate) is_over: bool,
}

impl Facts {
    pub(crate) fn of(pod: &Pod, container_megabytes: u64) -> Self {
        let no_spec = PodSpec::default();
        let spec = pod.spec.as_ref().unwrap_or(&no_spec);
        let annotation = |key: &str| pod.metadata.annotations.as_ref()?.get(key).cloned();
        let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
        let ports = containers.flat_map(|container| container.ports.iter().flatten());
        let mut owners = pod.metadata.owner_references.iter().flatten();
        // Anybody may write the annotation, and could name another's pod in it. The uids of static pods have no dashes.
        let static_uid = annotation(MIRROR).filter(|uid| !uid.contains('-'));
        Facts {
            id: PodName {
                namespace: pod.metadata.namespace.clone().unwrap_or_default(),
                name: pod.metadata.name.clone().unwrap_or_default(),
                uid: uid(pod).to_owned(),
            },
            node: node(pod).map(str::to_owned),
            // A copy of a pod has the annotations of its original.
            bound_with: annotation(TASK)
                .filter(|task| task.contains(uid(pod)))
                .zip(annotation(AGENT)),
            resources: PodResources::of(pod, container_megabytes),
            labels: pod.metadata.labels.clone().unwrap_or_default(),
            workload: workload(pod),
            priority: spec.priority.unwrap_or(0),
            may_preempt: spec.preemption_policy.as_deref() != Some("Never"),
            has_preferences: spec.affinity.is_some() || spec.topology_spread_constraints.is_some(),
            host_ports: ports.filter_map(|port| u16::try_from(port.host_port?).ok()).collect(),
            has_host_network: spec.host_network == Some(true),
            grace_seconds: spec
                .termination_grace_period_seconds
                .unwrap_or(0)
                .max(0)
                .cast_unsigned(),
            is_daemon: static_uid.is_some() || owners.any(|owner| owner.kind == "DaemonSet"),
            static_uid,
            started_at: pod
                .status
                .as_ref()
                .and_then(|status| Some(status.start_time.as_ref()?.0.as_second())),
            is_deleted: is_deleted(pod),
            is_purged: pod.metadata.deletion_grace_period_seconds == Some(0),
            is_over: is_over(pod),
        }
    }

    pub(super) fn is_pending(&self) -> bool {
        self.node.is_none() && !self.is_deleted
    }

    /// Whether it may have had processes on its node.
    pub(super) fn has_run(&self) -> bool {
        self.started_at.is_some() || self.bound_with.is_some()
    }

    pub(super) fn is_bound_with(&self, task: &str) -> bool {
        self.bound_with.as_ref().is_some_and(|(id, _)| id == task)
    }
}

/// A Job's next pod is new work, which has to compete with other frameworks.
fn workload(pod: &Pod) -> Option<String> {
    let mut owners = pod.metadata.owner_references.iter().flatten();
    let owner = owners.find(|owner| owner.controller == Some(true))?;
    if pod.spec.as_ref()?.restart_policy.as_deref() != Some("Always") {
        return None;
    }
    // A Deployment has a ReplicaSet for each revision.
    let revision = pod
        .metadata
        .labels
        .as_ref()
        .and_then(|labels| labels.get("pod-template-hash"));
    let name = revision
        .and_then(|hash| owner.name.strip_suffix(hash))
        .unwrap_or(&owner.name);
    Some(format!("{}/{}/{name}", pod.metadata.namespace.as_ref()?, owner.kind))
}
