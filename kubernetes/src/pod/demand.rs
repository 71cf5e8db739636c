//! What a pod takes of an agent.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, Pod};

use super::{containers, ports};
use crate::quantity;

/// What a container without requests is given: enough to start a small program.
const CPUS_DEFAULT: f64 = 0.01;
const MEGABYTES_DEFAULT: f64 = 32.0;
/// What the executor of a pod takes for itself: unmodified agents run a process of this size for each, and masters refuse one
/// that takes nothing of any of these.
pub(crate) const EXECUTOR: Demand = Demand {
    cpus: 0.01,
    mem: 32.0,
    disk: 32.0,
    gpus: 0.0,
};
const MEGABYTE: f64 = 1_048_576.0;

/// Amounts as Mesos counts them: cores, megabytes, megabytes, pieces.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Demand {
    pub(crate) cpus: f64,
    pub(crate) mem: f64,
    pub(crate) disk: f64,
    pub(crate) gpus: f64,
}

impl Demand {
    /// Name and amount of everything that is above zero.
    pub(crate) fn amounts(&self) -> impl Iterator<Item = (&'static str, f64)> {
        let all = [
            ("cpus", self.cpus),
            ("mem", self.mem),
            ("disk", self.disk),
            ("gpus", self.gpus),
        ];
        all.into_iter().filter(|(_, amount)| *amount > 0.0)
    }

    /// One after the other.
    pub(crate) fn plus(self, other: Demand) -> Demand {
        Demand {
            cpus: self.cpus + other.cpus,
            mem: self.mem + other.mem,
            disk: self.disk + other.disk,
            gpus: self.gpus + other.gpus,
        }
    }
}

/// A container's requests. As in Kubernetes, a limit without a request is one.
pub(crate) fn of_container(container: &Container) -> Demand {
    let resources = container.resources.as_ref();
    let amount = |name: &str| {
        let lists = [
            resources.and_then(|resources| resources.requests.as_ref()),
            resources.and_then(|resources| resources.limits.as_ref()),
        ];
        lists
            .into_iter()
            .flatten()
            .find_map(|list| quantity::parse(list.get(name)?))
    };
    let megabytes = |bytes: f64| (bytes / MEGABYTE).ceil();
    Demand {
        cpus: amount("cpu").filter(|cpus| *cpus > 0.0).unwrap_or(CPUS_DEFAULT),
        mem: amount("memory")
            .filter(|bytes| *bytes > 0.0)
            .map_or(MEGABYTES_DEFAULT, megabytes),
        disk: amount("ephemeral-storage").map_or(0.0, megabytes),
        gpus: amount("nvidia.com/gpu").unwrap_or(0.0),
    }
}

/// A container's limits, by the names of Mesos. Cores and megabytes.
pub(crate) fn limits(container: &Container) -> BTreeMap<String, f64> {
    let limits = container
        .resources
        .as_ref()
        .and_then(|resources| resources.limits.as_ref());
    let limit = |name: &str| quantity::parse(limits?.get(name)?).filter(|amount| *amount > 0.0);
    let cpus = limit("cpu").map(|cpus| ("cpus".to_owned(), cpus));
    let mem = limit("memory").map(|bytes| ("mem".to_owned(), (bytes / MEGABYTE).ceil()));
    cpus.into_iter().chain(mem).collect()
}

/// Everything that a pod takes of an agent.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Wish {
    pub(crate) amounts: Demand,
    pub(crate) ports: ports::Wanted,
}

impl Wish {
    /// What `other` does not cover, in the thousandths that Mesos counts.
    pub(crate) fn beyond(mut self, other: &Wish) -> Wish {
        let (own, less) = (&mut self.amounts, other.amounts);
        for (own, less) in [
            (&mut own.cpus, less.cpus),
            (&mut own.mem, less.mem),
            (&mut own.disk, less.disk),
            (&mut own.gpus, less.gpus),
        ] {
            *own = ((*own - less) * 1000.0).round().max(0.0) / 1000.0;
        }
        self.ports.fixed.retain(|port| !other.ports.fixed.contains(port));
        self
    }
}

/// The whole pod, with its executor.
pub(crate) fn of_pod(pod: &Pod) -> Wish {
    Wish {
        amounts: containers(pod).iter().map(of_container).fold(EXECUTOR, Demand::plus),
        ports: ports::wanted(pod),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::pod::sample;

    #[test]
    fn requests_limits_and_defaults_add_up() {
        let pod = sample(json!({"containers": [
            {"name": "a", "resources": {"requests": {"cpu": "250m", "memory": "64Mi"}, "limits": {"cpu": "1", "memory": "128Mi"}}},
            {"name": "b", "resources": {"limits": {"memory": "1Gi"}}},
        ]}));
        let demand = of_pod(&pod).amounts;
        assert!((demand.cpus - 0.27).abs() < 1e-9, "{demand:?}");
        assert_eq!(demand.mem, 64.0 + 1024.0 + 32.0);
        let limits = limits(&containers(&pod)[0]);
        assert_eq!((limits["cpus"], limits["mem"]), (1.0, 128.0));
    }
}
