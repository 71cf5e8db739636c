//! The status updates of the node executor.

use std::time::SystemTime;

use proto::v1::task_status::{Reason, Source};
use proto::v1::{Label, Labels, TaskState, TaskStatus};

use super::pod_state::{OOM_KILLED, Phase, PodState};

/// Labels of a status update. The masters' web UI reads them.
const STATE_LABEL: &str = "mesoraft/pod-state";
const REASON_LABEL: &str = "mesoraft/pod-reason";

/// A status update from an executor, with a new UUID and the current time.
pub fn plain(id: &str, state: TaskState, message: Option<&str>) -> TaskStatus {
    TaskStatus {
        task_id: id.into(),
        state: state.into(),
        message: message.map(str::to_owned),
        source: Some(Source::Executor.into()),
        uuid: Some(uuid::Uuid::new_v4().as_bytes().to_vec().into()),
        timestamp: SystemTime::UNIX_EPOCH.elapsed().ok().map(|since| since.as_secs_f64()),
        ..TaskStatus::default()
    }
}

/// For a task that has not ended.
pub(super) fn active(id: &str, is_killed: bool, pod: Option<&PodState>) -> TaskStatus {
    let state = if is_killed {
        TaskState::TaskKilling
    } else {
        TaskState::TaskRunning
    };
    let Some(pod) = pod else { return plain(id, state, None) };
    let word = if pod.phase == Phase::Deleted {
        "Terminating"
    } else {
        &pod.word
    };
    TaskStatus {
        healthy: matches!(pod.phase, Phase::Failing | Phase::Failed).then_some(false),
        ..of_pod(id, state, word, &pod.detail)
    }
}

/// `pod` is `None` if the task was not needed, or the pod's outcome is unknown.
pub(super) fn terminal(id: &str, pod: Option<&PodState>) -> TaskStatus {
    let Some(pod) = pod else {
        return plain(
            id,
            TaskState::TaskFinished,
            Some("The framework has released the task's resources"),
        );
    };
    let state = match pod.phase {
        Phase::Failed => TaskState::TaskFailed,
        Phase::Deleted => TaskState::TaskKilled,
        Phase::Succeeded | Phase::Active | Phase::Failing => TaskState::TaskFinished,
    };
    TaskStatus {
        reason: (pod.word == OOM_KILLED).then_some(Reason::ContainerLimitationMemory.into()),
        ..of_pod(id, state, &pod.word, &pod.detail)
    }
}

fn of_pod(id: &str, state: TaskState, word: &str, detail: &str) -> TaskStatus {
    let pairs = [(STATE_LABEL, word), (REASON_LABEL, detail)].into_iter();
    let labels = pairs.filter(|(_, value)| !value.is_empty()).map(|(key, value)| Label {
        key: key.to_owned(),
        value: Some(value.to_owned()),
    });
    let colon = if detail.is_empty() { "" } else { ": " };
    TaskStatus {
        labels: Some(Labels {
            labels: labels.collect(),
        }),
        ..plain(id, state, Some(&format!("Pod {word}{colon}{detail}")))
    }
}
