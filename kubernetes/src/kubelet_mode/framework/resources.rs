//! A pod's requests and limits, as kube-scheduler adds them up. Source: `PodRequests` in `k8s.io/component-helpers`.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod, PodSpec, PodStatus};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::pod::demand::Demand;
use crate::quantity;

/// Mesos makes no smaller offer.
const CPUS_MIN: f64 = 0.01;
/// Mesos accepts a memory limit only beside a request.
const MEGABYTES_MIN: f64 = 1.0;
const MEGABYTE: f64 = 1_048_576.0;
const MEMORY: &str = "memory";

type List = Option<BTreeMap<String, Quantity>>;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct PodResources {
    pub(crate) requests: Demand,
    /// Infinite unless the pod or all its containers have one.
    pub(crate) limit_megabytes: f64,
    /// What the pod takes of a node on which it cannot burst: limits, else requests, else `--container_memory`.
    pub(crate) capped_megabytes: f64,
}

impl PodResources {
    pub(super) fn of(pod: &Pod, container_megabytes: u64) -> Self {
        let (no_spec, no_status) = (PodSpec::default(), PodStatus::default());
        let pod = Reader {
            spec: pod.spec.as_ref().unwrap_or(&no_spec),
            status: pod.status.as_ref().unwrap_or(&no_status),
        };
        let overhead = |name| amount(&pod.spec.overhead, name).unwrap_or(0.0);
        let request = |name| {
            let of_containers = || pod.peak(|container| pod.request(container, name).unwrap_or(0.0));
            pod.own_request(name).unwrap_or_else(of_containers) + overhead(name)
        };
        let limit = |of_containers: f64| megabytes(pod.own_limit().unwrap_or(of_containers) + overhead(MEMORY));
        let mem = megabytes(request(MEMORY)).max(MEGABYTES_MIN);
        let default = if pod.own_request(MEMORY).is_some() {
            0.0
        } else {
            container_megabytes as f64 * MEGABYTE
        };
        // Any pod-level limit makes the API server fill in the pod-level requests, which must not hide containers' limits.
        let capped = pod.peak(|container| {
            pod.limit(container)
                .or(pod.request(container, MEMORY))
                .unwrap_or(default)
        });
        PodResources {
            requests: Demand {
                cpus: request("cpu").max(CPUS_MIN),
                mem,
                disk: megabytes(request("ephemeral-storage")),
                gpus: pod.gpu_names().into_iter().map(request).sum(),
            },
            limit_megabytes: limit(pod.peak(|container| pod.limit(container).unwrap_or(f64::INFINITY))).max(mem),
            capped_megabytes: limit(capped).max(mem),
        }
    }
}

fn megabytes(bytes: f64) -> f64 {
    (bytes / MEGABYTE).ceil()
}

fn amount(list: &List, name: &str) -> Option<f64> {
    quantity::parse(list.as_ref()?.get(name)?).filter(|amount| *amount > 0.0)
}

struct Reader<'a> {
    spec: &'a PodSpec,
    status: &'a PodStatus,
}

impl Reader<'_> {
    /// A pod grows at once unless its kubelet has objected, and shrinks when its kubelet has followed.
    fn effective(&self, desired: Option<f64>, granted: Option<f64>) -> Option<f64> {
        let mut conditions = self.status.conditions.iter().flatten();
        match desired.zip(granted) {
            Some(_) if conditions.any(|condition| condition.type_ == "PodResizePending") => granted,
            Some((desired, granted)) => Some(desired.max(granted)),
            None => desired,
        }
    }

    fn status_of(&self, container: &Container) -> Option<&ContainerStatus> {
        let lists = [&self.status.container_statuses, &self.status.init_container_statuses];
        lists
            .into_iter()
            .flatten()
            .flatten()
            .find(|status| status.name == container.name)
    }

    fn request(&self, container: &Container, name: &str) -> Option<f64> {
        let granted = self
            .status_of(container)
            .and_then(|status| amount(&status.allocated_resources, name));
        self.effective(amount(&container.resources.as_ref()?.requests, name), granted)
    }

    fn limit(&self, container: &Container) -> Option<f64> {
        let granted = self
            .status_of(container)
            .and_then(|status| amount(&status.resources.as_ref()?.limits, MEMORY));
        self.effective(amount(&container.resources.as_ref()?.limits, MEMORY), granted)
    }

    fn own_request(&self, name: &str) -> Option<f64> {
        let granted = amount(&self.status.allocated_resources, name);
        self.effective(amount(&self.spec.resources.as_ref()?.requests, name), granted)
    }

    fn own_limit(&self) -> Option<f64> {
        let granted = self.status.resources.as_ref().and_then(|it| amount(&it.limits, MEMORY));
        self.effective(amount(&self.spec.resources.as_ref()?.limits, MEMORY), granted)
    }

    /// Such as `nvidia.com/gpu` and `amd.com/gpu`.
    fn gpu_names(&self) -> BTreeSet<&str> {
        let containers = self
            .spec
            .containers
            .iter()
            .chain(self.spec.init_containers.iter().flatten());
        let lists = containers.filter_map(|container| container.resources.as_ref()?.requests.as_ref());
        lists
            .flat_map(BTreeMap::keys)
            .map(String::as_str)
            .filter(|name| name.ends_with("/gpu"))
            .collect()
    }

    /// The most that the pod needs at any time: init containers run one by one, each beside the sidecars before it.
    fn peak(&self, of: impl Fn(&Container) -> f64) -> f64 {
        let (mut sidecars, mut peak) = (0.0, 0.0_f64);
        for container in self.spec.init_containers.iter().flatten() {
            peak = peak.max(sidecars + of(container));
            if container.restart_policy.as_deref() == Some("Always") {
                sidecars += of(container);
            }
        }
        peak.max(sidecars + self.spec.containers.iter().map(of).sum::<f64>())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::pod::sample;

    fn memory(pod: &Pod) -> [f64; 3] {
        let resources = PodResources::of(pod, 64);
        [
            resources.requests.mem,
            resources.limit_megabytes,
            resources.capped_megabytes,
        ]
    }

    fn burstable() -> Value {
        json!({"name": "a", "resources": {
            "requests": {"cpu": "1", "memory": "50Mi", "amd.com/gpu": "2"}, "limits": {"cpu": "8", "memory": "100Mi"},
        }})
    }

    #[test]
    fn a_pod_takes_its_peak() {
        let pod = sample(json!({
            "initContainers": [
                {"name": "sidecar", "restartPolicy": "Always", "resources": {"requests": {"cpu": "250m", "memory": "10Mi"}}},
                {"name": "migrate", "resources": {"requests": {"cpu": "2"}}},
            ],
            "containers": [burstable(), {"name": "b"}],
            "overhead": {"memory": "1Mi"},
        }));
        let requests = PodResources::of(&pod, 64).requests;
        assert_eq!((requests.cpus, requests.gpus), (2.25, 2.0));
        assert_eq!(memory(&pod), [61.0, f64::INFINITY, 10.0 + 100.0 + 64.0 + 1.0]);
    }

    #[test]
    fn defaulted_pod_level_requests_do_not_hide_limits() {
        let with = |limits: Value| {
            let resources = json!({"requests": {"cpu": "1", "memory": "50Mi"}, "limits": limits});
            memory(&sample(json!({"containers": [burstable()], "resources": resources})))
        };
        assert_eq!(with(json!({"cpu": "8"})), [50.0, 100.0, 100.0]);
        assert_eq!(with(json!({"memory": "300Mi"})), [50.0, 300.0, 300.0]);
    }

    #[test]
    fn a_resize_counts_as_far_as_the_kubelet_follows() {
        let request = |allocated: &str, condition: &str| {
            let mut pod = sample(json!({"containers": [burstable()]}));
            let status = json!({
                "conditions": [{"type": condition, "status": "True"}],
                "containerStatuses": [{"name": "a", "allocatedResources": {"memory": allocated}}],
            });
            pod.status = serde_json::from_value(status).unwrap();
            memory(&pod)[0]
        };
        assert_eq!(request("20Mi", "Ready"), 50.0);
        assert_eq!(request("20Mi", "PodResizePending"), 20.0);
        assert_eq!(request("80Mi", "Ready"), 80.0);
    }
}
