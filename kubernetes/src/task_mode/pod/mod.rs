//! From a pod to what Mesos runs, and back to the pod's status. Nothing here does I/O or reads a clock.
//!
//! | file | question |
//! | --- | --- |
//! | `support.rs` | can this pod run at all, and if not, why? |
//! | `sources.rs` | which ConfigMaps and Secrets does it need? |
//! | `environment.rs`, `volumes.rs`, `probes.rs`, `user.rs` | one part each of a container |
//! | `task_group.rs` | the pod as a task group |
//! | `status.rs` | what its containers' tasks say, as its status |

pub(crate) mod environment;
pub(crate) mod exit;
pub(crate) mod probes;
pub(crate) mod sources;
pub(crate) mod status;
pub(crate) mod support;
pub(crate) mod task_group;
pub(crate) mod user;
pub(crate) mod volumes;

use k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod};
use k8s_openapi::jiff::Timestamp;

use crate::names::{AGENT, ATTEMPT, Attempt, ContainerTask, PORTS};
#[cfg(test)]
pub(crate) use crate::pod::sample;
pub(crate) use crate::pod::{containers, demand, is_deleted, is_over, node, ports, uid};
use ports::Assigned;

/// Whether only those of its containers are started again that have failed.
pub(crate) fn restarts_on_failure(pod: &Pod) -> bool {
    pod.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref()) == Some("OnFailure")
}

/// The stored status of a container that has done its work, and so takes no part in later attempts of its pod.
fn finished<'a>(pod: &'a Pod, container: &str) -> Option<&'a ContainerStatus> {
    let statuses = pod.status.as_ref()?.container_statuses.as_ref()?;
    let status = statuses.iter().find(|status| status.name == container)?;
    let exit_code = status.state.as_ref()?.terminated.as_ref()?.exit_code;
    (exit_code == 0 && restarts_on_failure(pod)).then_some(status)
}

/// The containers that an attempt consists of.
pub(crate) fn unfinished(pod: &Pod) -> impl Iterator<Item = &Container> {
    containers(pod)
        .iter()
        .filter(|container| finished(pod, &container.name).is_none())
}

/// The task of a container: that of this attempt, or the one in which it has finished.
pub(crate) fn task_of(pod: &Pod, attempt: &Attempt, container: &str) -> ContainerTask {
    let id = finished(pod, container).and_then(|status| status.container_id.as_deref());
    id.and_then(ContainerTask::of_container_id)
        .unwrap_or_else(|| ContainerTask {
            attempt: attempt.clone(),
            container: container.to_owned(),
        })
}

/// `namespace/name`, for people.
pub(crate) fn title(pod: &Pod) -> String {
    let part = |text: &Option<String>| text.clone().unwrap_or_default();
    format!("{}/{}", part(&pod.metadata.namespace), part(&pod.metadata.name))
}

/// An attempt with where it was sent: written on the pod before anything is launched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Intent {
    pub(crate) attempt: Attempt,
    pub(crate) agent_id: String,
    /// Ports of the agent's host that the pod was given.
    pub(crate) ports: Assigned,
}

/// The last attempt that is written on the pod.
pub(crate) fn intent(pod: &Pod) -> Option<Intent> {
    let annotations = pod.metadata.annotations.as_ref()?;
    let attempt = Attempt {
        pod: uid(pod).to_owned(),
        number: annotations.get(ATTEMPT)?.parse().ok()?,
    };
    Some(Intent {
        attempt,
        agent_id: annotations.get(AGENT)?.clone(),
        ports: annotations
            .get(PORTS)
            .map(|text| ports::parse(text))
            .unwrap_or_default(),
    })
}

/// Seconds until the pod's time is up (`activeDeadlineSeconds`, which may change while it runs), counted from its first start.
pub(crate) fn time_left(pod: &Pod, now: Timestamp) -> Option<i64> {
    let limit = pod.spec.as_ref()?.active_deadline_seconds?;
    let start = pod.status.as_ref().and_then(|status| status.start_time.as_ref());
    let used = start.map_or(0, |start| now.duration_since(start.0).as_secs());
    Some(limit - used)
}

/// Whether somebody still holds the pod back from being placed.
pub(crate) fn is_gated(pod: &Pod) -> bool {
    let gates = pod.spec.as_ref().and_then(|spec| spec.scheduling_gates.as_ref());
    gates.is_some_and(|gates| !gates.is_empty())
}
