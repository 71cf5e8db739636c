//! What the framework keeps of a pod, and what the pod takes of an agent.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Container, Pod, PodSpec, ResourceRequirements};
use kube::api::{DeleteParams, Preconditions};
use serde_json::{Value, json};

use crate::names::{AGENT, TASK};
use crate::pod::demand::Demand;
use crate::pod::{is_deleted, is_over, node, uid};
use crate::quantity;

/// Taken for a pod that asks for less: Mesos makes no smaller offer.
const CPUS_MIN: f64 = 0.01;
const MEGABYTE: f64 = 1_048_576.0;
/// On the API server's copy of a static pod: the uid that it has at its kubelet.
const MIRROR: &str = "kubernetes.io/config.mirror";

/// Names one pod, and no later one of the same name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PodName {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) uid: String,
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
    pub(crate) demand: Demand,
    pub(crate) host_ports: BTreeSet<u16>,
    pub(crate) has_host_network: bool,
    pub(crate) grace_seconds: u64,
    /// See [`MIRROR`].
    pub(crate) static_uid: Option<String>,
    /// It belongs to its machine, so evicting it is pointless.
    pub(crate) is_daemon: bool,
    /// A kubelet has taken it.
    pub(crate) is_started: bool,
    /// It asks for more than its kubelet has granted.
    pub(crate) is_resize_pending: bool,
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
        let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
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
            demand: Demand {
                cpus: total(spec, "cpu", 0.0).max(CPUS_MIN),
                mem: (total(spec, "memory", container_megabytes as f64 * MEGABYTE) / MEGABYTE).ceil(),
                disk: (total(spec, "ephemeral-storage", 0.0) / MEGABYTE).ceil(),
                gpus: 0.0,
            },
            host_ports: ports.filter_map(|port| u16::try_from(port.host_port?).ok()).collect(),
            has_host_network: spec.host_network == Some(true),
            grace_seconds: spec
                .termination_grace_period_seconds
                .unwrap_or(0)
                .max(0)
                .cast_unsigned(),
            is_daemon: static_uid.is_some() || owners.any(|owner| owner.kind == "DaemonSet"),
            static_uid,
            is_started: pod.status.as_ref().is_some_and(|status| status.start_time.is_some()),
            is_resize_pending: conditions.any(|condition| condition.type_ == "PodResizePending"),
            is_deleted: is_deleted(pod),
            is_purged: pod.metadata.deletion_grace_period_seconds == Some(0),
            is_over: is_over(pod),
        }
    }
}

/// The most that the pod needs at any time, by Kubernetes's rule: init containers run one by one, each beside the sidecars before
/// it. Of memory the limit counts, because Mesos holds the node to what it has given.
fn total(spec: &PodSpec, name: &str, default: f64) -> f64 {
    let stated = |resources: Option<&ResourceRequirements>| {
        let lists = [
            resources?.limits.as_ref().filter(|_| name == "memory"),
            resources?.requests.as_ref(),
        ];
        let mut amounts = lists.into_iter().filter_map(|list| quantity::parse(list?.get(name)?));
        amounts.find(|amount| *amount > 0.0)
    };
    let of = |container: &Container| stated(container.resources.as_ref()).unwrap_or(default);
    let (mut sidecars, mut peak) = (0.0, 0.0_f64);
    for container in spec.init_containers.iter().flatten() {
        peak = peak.max(sidecars + of(container));
        if container.restart_policy.as_deref() == Some("Always") {
            sidecars += of(container);
        }
    }
    let of_containers = peak.max(sidecars + spec.containers.iter().map(of).sum::<f64>());
    let overhead = spec.overhead.as_ref().and_then(|list| quantity::parse(list.get(name)?));
    stated(spec.resources.as_ref()).unwrap_or(of_containers) + overhead.unwrap_or(0.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::sample;

    #[test]
    fn a_pod_takes_its_peak_and_the_limit_of_its_memory() {
        let pod = sample(json!({
            "initContainers": [
                {"name": "sidecar", "restartPolicy": "Always", "resources": {"requests": {"cpu": "250m", "memory": "10Mi"}}},
                {"name": "migrate", "resources": {"requests": {"cpu": "2"}}},
            ],
            "containers": [
                {"name": "a", "resources": {"requests": {"cpu": "1", "memory": "50Mi"}, "limits": {"cpu": "8", "memory": "100Mi"}}},
                {"name": "b"},
            ],
            "overhead": {"memory": "1Mi"},
        }));
        let demand = Facts::of(&pod, 64).demand;
        assert_eq!((demand.cpus, demand.mem), (2.25, 10.0 + 100.0 + 64.0 + 1.0));
    }
}
