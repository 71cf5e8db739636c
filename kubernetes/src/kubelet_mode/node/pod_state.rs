//! The state of a pod as its Mesos tasks report it, in the terms of `kubectl get pods`.

use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod, PodCondition, PodStatus};
use serde::{Deserialize, Serialize};

/// Messages go into the masters' log, and a registry's error can be long.
const MESSAGE_CHARS_MAX: usize = 500;
/// The reasons for which a container waits when nothing is wrong.
const STARTING: [&str; 2] = ["ContainerCreating", "PodInitializing"];
pub(super) const OOM_KILLED: &str = "OOMKilled";

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Phase {
    Active,
    /// A container cannot start or keeps exiting.
    Failing,
    Succeeded,
    Failed,
    /// Deleted before it had ended by itself.
    Deleted,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct PodState {
    pub(super) phase: Phase,
    /// Such as `CrashLoopBackOff`.
    pub(super) word: String,
    pub(super) detail: String,
}

impl PodState {
    pub(super) fn new(phase: Phase, word: &str, detail: &str) -> Self {
        let cut = |text: &str| text.chars().take(MESSAGE_CHARS_MAX).collect();
        PodState {
            phase,
            word: cut(word),
            detail: cut(detail),
        }
    }

    pub(super) fn deleted() -> Self {
        Self::new(Phase::Deleted, "Deleted", "")
    }

    /// Whether the outcome is final. Deleting a pod that has failed does not change why it ended.
    pub(super) fn has_ended(&self) -> bool {
        !matches!(self.phase, Phase::Active | Phase::Failing)
    }

    pub(super) fn of(pod: &Pod) -> Self {
        let no_status = PodStatus::default();
        let status = pod.status.as_ref().unwrap_or(&no_status);
        if pod.metadata.deletion_timestamp.is_some() {
            return Self::disrupted(status).unwrap_or_else(Self::deleted);
        }
        // The kubelet's final status can drop the reason of our eviction, but keeps the condition. One with another reason
        // belongs to a deletion that never happened.
        if let (Some("Failed"), None, Some(cause)) = (status.phase.as_deref(), &status.reason, disruption(status))
            && cause.reason.as_deref() == Some("TerminationByKubelet")
        {
            return Self::new(Phase::Failed, "Evicted", cause.message.as_deref().unwrap_or_default());
        }
        // Sidecars come last: they are killed when the pod ends, which is not the cause.
        let lists = [&status.container_statuses, &status.init_container_statuses];
        let containers = || lists.into_iter().flatten().flatten();
        let problem = containers().find_map(problem);
        match (status.phase.as_deref(), &status.reason, problem) {
            (Some("Succeeded"), ..) => Self::new(Phase::Succeeded, "Completed", ""),
            (Some("Failed"), None, Some((word, detail))) => Self::new(Phase::Failed, word, &detail),
            (Some("Failed"), reason, _) => Self::new(
                Phase::Failed,
                reason.as_deref().unwrap_or("Failed"),
                status.message.as_deref().unwrap_or_default(),
            ),
            (.., Some((word, detail))) => Self::new(Phase::Failing, word, &detail),
            (Some("Running"), ..) => {
                let mut conditions = status.conditions.iter().flatten();
                let unready = conditions.find(|it| it.type_ == "Ready" && it.status == "False");
                let why = unready.and_then(|it| it.message.clone());
                let details: Vec<String> = why.into_iter().chain(containers().filter_map(restarts)).collect();
                let word = if unready.is_some() { "NotReady" } else { "Running" };
                Self::new(Phase::Active, word, &details.join("; "))
            }
            _ => {
                let waiting = containers().find_map(|it| it.state.as_ref()?.waiting.as_ref()?.reason.as_deref());
                Self::new(Phase::Active, waiting.unwrap_or("Pending"), "")
            }
        }
    }

    fn disrupted(status: &PodStatus) -> Option<Self> {
        let cause = disruption(status)?;
        let word = match cause.reason.as_deref() {
            Some("PreemptionByScheduler") => "Preempted",
            _ => "Evicted",
        };
        Some(Self::new(
            Phase::Deleted,
            word,
            cause.message.as_deref().unwrap_or_default(),
        ))
    }
}

fn disruption(status: &PodStatus) -> Option<&PodCondition> {
    let mut conditions = status.conditions.iter().flatten();
    conditions.find(|it| it.type_ == "DisruptionTarget" && it.status == "True")
}

/// Why a container that should run does not.
fn problem(container: &ContainerStatus) -> Option<(&str, String)> {
    let (name, state) = (&container.name, container.state.as_ref()?);
    if let Some(end) = state.terminated.as_ref().filter(|end| end.exit_code != 0) {
        return Some((
            end.reason.as_deref().unwrap_or("Error"),
            format!("container {name} {}", exit(end)),
        ));
    }
    let waiting = state.waiting.as_ref()?;
    let reason = waiting.reason.as_deref().filter(|reason| !STARTING.contains(reason))?;
    let crash = restarts(container).filter(|_| reason == "CrashLoopBackOff");
    let message = waiting.message.as_deref().unwrap_or("waiting");
    Some((reason, crash.unwrap_or_else(|| format!("container {name}: {message}"))))
}

fn restarts(container: &ContainerStatus) -> Option<String> {
    let (name, count) = (&container.name, container.restart_count);
    let last = container.last_state.as_ref()?.terminated.as_ref()?;
    Some(format!(
        "container {name} {} in its previous run (restarts: {count})",
        exit(last)
    ))
}

/// A container's own termination message is left out: it can be the end of its log, which Kubernetes's RBAC protects.
fn exit(end: &ContainerStateTerminated) -> String {
    match (end.reason.as_deref(), &end.message) {
        (Some(OOM_KILLED), _) => "ran out of memory".to_owned(),
        (Some("StartError"), Some(message)) => format!("could not start ({message})"),
        _ => format!("exited with code {}", end.exit_code),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn state(metadata: Value, status: Value) -> PodState {
        PodState::of(&serde_json::from_value(json!({"metadata": metadata, "status": status})).unwrap())
    }

    fn exited(name: &str, code: i32) -> Value {
        json!([{"name": name, "state": {"terminated": {"exitCode": code, "reason": "Error", "message": "secret"}}}])
    }

    #[test]
    fn a_failure_names_its_cause_and_not_a_consequence() {
        let mut status = json!({
            "phase": "Failed", "initContainerStatuses": exited("sidecar", 137), "containerStatuses": exited("main", 3),
        });
        let failed = |word, detail| PodState::new(Phase::Failed, word, detail);
        assert_eq!(
            state(json!({}), status.clone()),
            failed("Error", "container main exited with code 3")
        );
        (status["reason"], status["message"]) = (json!("Evicted"), json!("low on disk"));
        assert_eq!(state(json!({}), status.clone()), failed("Evicted", "low on disk"));

        status["conditions"] =
            json!([{"type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler"}]);
        let deleted = json!({"deletionTimestamp": "2026-01-01T00:00:00Z"});
        assert_eq!(state(deleted, status), PodState::new(Phase::Deleted, "Preempted", ""));
    }

    #[test]
    fn an_eviction_is_recognised_after_the_kubelet_has_dropped_its_reason() {
        let cause =
            json!({"type": "DisruptionTarget", "status": "True", "reason": "TerminationByKubelet", "message": "low"});
        let status = json!({"phase": "Failed", "containerStatuses": exited("main", 137), "conditions": [cause]});
        assert_eq!(state(json!({}), status), PodState::new(Phase::Failed, "Evicted", "low"));
    }

    #[test]
    fn a_stale_disruption_does_not_hide_why_a_pod_failed() {
        let mut status = json!({"phase": "Failed", "containerStatuses": exited("main", 1)});
        let undisturbed = state(json!({}), status.clone());
        for reason in ["PreemptionByScheduler", "EvictionByEvictionAPI"] {
            status["conditions"] = json!([{"type": "DisruptionTarget", "status": "True", "reason": reason}]);
            assert_eq!(state(json!({}), status.clone()), undisturbed);
        }
    }

    #[test]
    fn a_failing_init_container_is_reported() {
        let waiting = json!([{"name": "main", "state": {"waiting": {"reason": "PodInitializing"}}}]);
        let with = |code| json!({"phase": "Pending", "initContainerStatuses": exited("init", code), "containerStatuses": waiting});
        assert_eq!(
            state(json!({}), with(0)),
            PodState::new(Phase::Active, "PodInitializing", "")
        );
        assert_eq!(
            state(json!({}), with(1)),
            PodState::new(Phase::Failing, "Error", "container init exited with code 1")
        );
    }
}
