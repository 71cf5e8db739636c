//! What the tasks of a pod's containers say, as the status of the pod, and what follows from it.
//!
//! [`judge`] is a pure function of the pod as it is stored and of what is known beyond that. Whatever it finds is stored first;
//! judged again, the stored pod gives the same, and only then is anything done about it. So a crash at any point loses nothing.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Container, ContainerState, ContainerStateRunning, ContainerStateTerminated, ContainerStateWaiting, ContainerStatus,
    HostIP, Pod, PodIP, PodStatus,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use proto::v1::task_status::Reason;
use proto::v1::{TaskState, TaskStatus, check_info};

use super::environment::Host;
use super::task_group::{is_checked, network};
use super::{Intent, containers, exit, is_deleted, is_over, restarts_on_failure, task_of};
use crate::names::ContainerTask;
use crate::task_mode::conditions::{Condition, set};

/// First pause before a container that has failed twice is started again, and the longest. As kubelets do.
const BACK_OFF_MIN: SignedDuration = SignedDuration::from_secs(10);
const BACK_OFF_MAX: SignedDuration = SignedDuration::from_secs(300);
/// Who ran so long has not failed at its start: no pause.
const LONG_RUN: SignedDuration = SignedDuration::from_secs(600);

/// Reason of a waiting container that the agent prepares.
const CREATING: &str = "ContainerCreating";
/// Reason of a waiting container whose launch never took place.
const NOT_LAUNCHED: &str = "NotLaunched";
/// Reason of a pod whose machine is gone.
const NODE_LOST: &str = "NodeLost";
/// Reason of a pod whose time is up.
pub(crate) const TIME_UP: &str = "DeadlineExceeded";
/// Reason of a pod whose machine is being emptied.
pub(crate) const DRAINED: &str = "AgentDrained";

/// What is known of a pod beyond what the API server has.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Known<'a> {
    /// The last attempt.
    pub(crate) intent: Option<&'a Intent>,
    /// What was last heard of its containers, by their names.
    pub(crate) reports: &'a BTreeMap<String, TaskStatus>,
    /// Where it runs.
    pub(crate) host: &'a Host,
    /// Why it is not placed: a reason in one word, and a sentence.
    pub(crate) unplaced: Option<&'a (String, String)>,
    /// Why it is to be started no more; as above.
    pub(crate) rejected: Option<&'a (String, String)>,
    pub(crate) now: Timestamp,
}

/// What is to be done about a pod whose status is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outlook {
    /// It wants to be launched, not before then.
    Launch(Option<Timestamp>),
    /// Something of its last attempt may still run.
    Active,
    /// It has ended for good.
    Over,
}

/// What became of a container of the last attempt.
enum Fate {
    /// Nothing yet: reason and message.
    Waiting(String, Option<String>),
    Running {
        since: Time,
        is_ready: bool,
    },
    Ended(ContainerStateTerminated),
    /// Its launch never took place.
    NotLaunched(String),
}

/// The status that the pod should have, and what follows.
pub(crate) fn judge(pod: &Pod, known: &Known<'_>) -> (PodStatus, Outlook) {
    let mut status = pod.status.clone().unwrap_or_default();
    status.observed_generation = pod.metadata.generation.or(status.observed_generation);
    if is_over(pod) {
        return (status, Outlook::Over);
    }
    let now = whole_seconds(known.now);
    let Some(intent) = known.intent else {
        if let Some((reason, message)) = known.unplaced {
            set(
                &mut status.conditions,
                &Condition::no("PodScheduled", reason, message),
                &now,
            );
        }
        status.phase.get_or_insert_with(|| "Pending".to_owned());
        return (status, Outlook::Launch(None));
    };
    let old = status.container_statuses.take().unwrap_or_default();
    let of_name = |name: &str| old.iter().find(|status| status.name == name);
    let fates: Vec<(&Container, ContainerTask, Fate)> = containers(pod)
        .iter()
        .map(|container| {
            let task = task_of(pod, &intent.attempt, &container.name);
            let report = known.reports.get(&container.name);
            let fate = fate(pod, container, &task, report, of_name(&container.name), &now);
            (container, task, fate)
        })
        .collect();
    let end = match end(pod, &fates, &old) {
        End::NotLaunched | End::Again { .. } | End::Final { reason: None, .. }
            if known.rejected.is_some() && !is_deleted(pod) =>
        {
            End::Final {
                is_success: false,
                reason: known.rejected.cloned(),
            }
        }
        end => end,
    };
    let container_statuses: Vec<ContainerStatus> = fates
        .iter()
        .map(|(container, task, fate)| container_status(pod, container, task, fate, of_name(&container.name), &end))
        .collect();

    let is_unreachable = known
        .reports
        .values()
        .any(|report| report.state() == TaskState::TaskUnreachable);
    let are_ready = !is_unreachable && container_statuses.iter().all(|status| status.ready);
    let has_started = container_statuses
        .iter()
        .any(|status| status.restart_count > 0 || status.started == Some(true) || has_ended(status));
    let phase = match &end {
        End::Final { is_success: true, .. } => "Succeeded",
        End::Final { .. } => "Failed",
        _ if has_started => "Running",
        _ => "Pending",
    };
    status.phase = Some(phase.to_owned());
    let (reason, message) = match &end {
        End::Final {
            reason: Some((reason, message)),
            ..
        } => (Some(reason.clone()), Some(message.clone())),
        _ => (None, None),
    };
    (status.reason, status.message) = (reason, message);
    status.container_statuses = Some(container_statuses);
    status.start_time.get_or_insert_with(|| now.clone());
    set_addresses(&mut status, pod, known);
    let why = match () {
        () if is_unreachable => (
            "AgentUnreachable",
            "the agent is unreachable; its containers may still be running",
        ),
        () if matches!(end, End::Final { is_success: true, .. }) => ("PodCompleted", ""),
        () => ("ContainersNotReady", "not every container is ready"),
    };
    set_conditions(&mut status, pod, (!are_ready).then_some(why), &now);
    let outlook = match end {
        End::NotYet => Outlook::Active,
        End::NotLaunched => Outlook::Launch(None),
        End::Again { not_before, .. } => Outlook::Launch(not_before),
        End::Final { .. } => Outlook::Over,
    };
    (status, outlook)
}

/// `why_not`: reason and message if the containers are not ready.
fn set_conditions(status: &mut PodStatus, pod: &Pod, why_not: Option<(&str, &str)>, now: &Time) {
    // Others have a say in whether the pod is ready, too, by conditions of their own.
    let mut gates = pod.spec.iter().flat_map(|spec| spec.readiness_gates.iter().flatten());
    let holds = |kind: &str| {
        let mut conditions = status.conditions.iter().flatten();
        conditions.any(|it| it.type_ == kind && it.status == "True")
    };
    let why_not_pod = match gates.all(|gate| holds(&gate.condition_type)) {
        true => why_not,
        false => why_not.or(Some(("ReadinessGatesNotReady", "a readiness gate is not satisfied"))),
    };
    let readiness = |kind, why_not: Option<(&str, &str)>| match why_not {
        None => Condition::yes(kind),
        Some((reason, message)) => Condition::no(kind, reason, message),
    };
    for condition in [
        Condition::yes("PodScheduled"),
        Condition::yes("Initialized"),
        readiness("ContainersReady", why_not),
        readiness("Ready", why_not_pod),
    ] {
        set(&mut status.conditions, &condition, now);
    }
}

/// The pod has the address of its host, or one in a network of its own.
fn set_addresses(status: &mut PodStatus, pod: &Pod, known: &Known<'_>) {
    let host = Some(known.host.ip.as_str()).filter(|ip| !ip.is_empty());
    if let Some(ip) = host {
        status.host_ip = Some(ip.to_owned());
        status.host_ips = Some(vec![HostIP { ip: ip.to_owned() }]);
    }
    let own = match network(pod) {
        None => host,
        Some(_) => known.reports.values().find_map(own_address),
    };
    if let Some(ip) = own {
        status.pod_ip = Some(ip.to_owned());
        status.pod_ips = Some(vec![PodIP { ip: ip.to_owned() }]);
    }
}

/// The address that a container has in a network of its own.
fn own_address(report: &TaskStatus) -> Option<&str> {
    let networks = report.container_status.iter().flat_map(|status| &status.network_infos);
    let mut addresses = networks.flat_map(|network| &network.ip_addresses);
    addresses.find_map(|address| address.ip_address.as_deref())
}

/// Whether the attempt is over, and what comes behind it.
enum End {
    NotYet,
    /// It never began: another may take its place at once.
    NotLaunched,
    /// The pod's containers are started again.
    Again {
        not_before: Option<Timestamp>,
        message: String,
    },
    Final {
        is_success: bool,
        /// Reason and message of the pod.
        reason: Option<(String, String)>,
    },
}

fn end(pod: &Pod, fates: &[(&Container, ContainerTask, Fate)], old: &[ContainerStatus]) -> End {
    let mut ended = Vec::new();
    let mut not_launched = 0;
    for (.., fate) in fates {
        match fate {
            Fate::Ended(terminated) if terminated.exit_code == 0 && restarts_on_failure(pod) => {}
            Fate::Ended(terminated) => ended.push(terminated),
            Fate::NotLaunched(_) => not_launched += 1,
            Fate::Waiting(..) | Fate::Running { .. } => return End::NotYet,
        }
    }
    if not_launched > 0 && ended.is_empty() {
        return match is_deleted(pod) {
            false => End::NotLaunched,
            true => End::Final {
                is_success: false,
                reason: None,
            },
        };
    }
    let is_lost = |terminated: &&&ContainerStateTerminated| {
        matches!(terminated.reason.as_deref(), Some(NODE_LOST | DRAINED | TIME_UP))
    };
    if let Some(terminated) = ended.iter().find(is_lost) {
        let text = |part: &Option<String>| part.clone().unwrap_or_default();
        return End::Final {
            is_success: false,
            reason: Some((text(&terminated.reason), text(&terminated.message))),
        };
    }
    let is_success = not_launched == 0 && ended.iter().all(|terminated| terminated.exit_code == 0);
    let policy = pod.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref());
    let is_restarted = match policy.unwrap_or("Always") {
        "Never" => false,
        "OnFailure" => !is_success,
        _ => true,
    };
    if is_deleted(pod) || !is_restarted {
        return End::Final {
            is_success,
            reason: None,
        };
    }
    let counts = fates.iter().map(|(container, task, _)| {
        let old = old.iter().find(|status| status.name == container.name);
        restarts(task, old).0
    });
    let pause = pause(counts.max().unwrap_or(0), &ended);
    let last = ended
        .iter()
        .filter_map(|terminated| terminated.finished_at.as_ref())
        .max();
    End::Again {
        not_before: last.and_then(|time| time.0.checked_add(pause).ok()),
        message: format!("back-off {}s restarting the containers", pause.as_secs()),
    }
}

/// How long to wait after an attempt: nothing the first time, then 10 s, 20 s … 5 min.
fn pause(restarts: i32, ended: &[&ContainerStateTerminated]) -> SignedDuration {
    let ran_long = ended.iter().any(|terminated| {
        let times = terminated.started_at.as_ref().zip(terminated.finished_at.as_ref());
        times.is_some_and(|(start, end)| end.0.duration_since(start.0) >= LONG_RUN)
    });
    let Some(doublings) = u32::try_from(restarts)
        .ok()
        .and_then(|restarts| restarts.checked_sub(1))
    else {
        return SignedDuration::ZERO;
    };
    if ran_long {
        return SignedDuration::ZERO;
    }
    let factor = 1_i32 << doublings.min(8);
    BACK_OFF_MIN.saturating_mul(factor).min(BACK_OFF_MAX)
}

fn fate(
    pod: &Pod,
    container: &Container,
    task: &ContainerTask,
    report: Option<&TaskStatus>,
    old: Option<&ContainerStatus>,
    now: &Time,
) -> Fate {
    let id = task.container_id();
    let old = old.filter(|old| old.container_id.as_ref() == Some(&id));
    if let Some(terminated) = old.and_then(|old| ended(old, &id)) {
        return Fate::Ended(terminated.clone());
    }
    let state = old.and_then(|old| old.state.as_ref());
    let since = state.and_then(|state| state.running.as_ref()?.started_at.clone());
    let stored = || match (&since, state.and_then(|state| state.waiting.as_ref())) {
        (Some(since), _) => Fate::Running {
            since: since.clone(),
            is_ready: old.is_some_and(|old| old.ready),
        },
        (None, Some(it)) if it.reason.as_deref() == Some(NOT_LAUNCHED) => {
            Fate::NotLaunched(it.message.clone().unwrap_or_default())
        }
        (None, Some(it)) => {
            let reason = it.reason.clone().unwrap_or_else(|| CREATING.to_owned());
            Fate::Waiting(reason, it.message.clone())
        }
        (None, None) => Fate::Waiting(CREATING.to_owned(), None),
    };
    let Some(report) = report else { return stored() };
    let message = report.message.clone().unwrap_or_default();
    let at = report
        .timestamp
        .and_then(|seconds| Timestamp::from_second(seconds as i64).ok());
    let at = at.map_or_else(|| now.clone(), Time);
    let terminated = |exit_code: i32, reason: &str| {
        Fate::Ended(ContainerStateTerminated {
            container_id: Some(id.clone()),
            exit_code,
            finished_at: Some(at.clone()),
            message: (!message.is_empty()).then(|| message.clone()),
            reason: Some(reason.to_owned()),
            signal: None,
            started_at: since.clone(),
        })
    };
    let has_run = since.is_some();
    match report.state() {
        TaskState::TaskStaging | TaskState::TaskStarting => match since {
            // An old report that came late.
            Some(_) => stored(),
            None => Fate::Waiting(CREATING.to_owned(), (!message.is_empty()).then_some(message)),
        },
        TaskState::TaskRunning | TaskState::TaskKilling => Fate::Running {
            since: since.unwrap_or(at),
            is_ready: is_ready(container, report),
        },
        TaskState::TaskUnreachable => match stored() {
            Fate::Running { since, .. } => Fate::Running { since, is_ready: false },
            other => other,
        },
        TaskState::TaskUnknown => stored(),
        TaskState::TaskFinished => terminated(0, "Completed"),
        TaskState::TaskFailed | TaskState::TaskKilled => {
            let is_memory = report.reason() == Reason::ContainerLimitationMemory;
            match exit::code(&message) {
                code if report.reason() == Reason::AgentDraining => {
                    terminated(code.unwrap_or(exit::of_signal(15)), DRAINED)
                }
                _ if report.reason() == Reason::MaxCompletionTimeReached => terminated(exit::of_signal(9), TIME_UP),
                _ if is_memory => terminated(exit::of_signal(9), "OOMKilled"),
                // Ended with a sibling that failed: however politely it went, its work is not done.
                Some(0) if restarts_on_failure(pod) && !is_deleted(pod) => terminated(exit::of_signal(15), "Error"),
                Some(0) => terminated(0, "Completed"),
                Some(code) => terminated(code, "Error"),
                None if report.state() == TaskState::TaskKilled => terminated(exit::of_signal(15), "Error"),
                None => terminated(exit::UNKNOWN, "Error"),
            }
        }
        TaskState::TaskGoneByOperator => terminated(exit::of_signal(9), NODE_LOST),
        TaskState::TaskGone | TaskState::TaskLost if has_run => terminated(exit::of_signal(9), NODE_LOST),
        TaskState::TaskGone | TaskState::TaskLost | TaskState::TaskDropped | TaskState::TaskError => {
            Fate::NotLaunched(message)
        }
    }
}

/// How the container with this id ended, also if it waits to be started again.
fn ended<'a>(status: &'a ContainerStatus, id: &str) -> Option<&'a ContainerStateTerminated> {
    let states = [&status.state, &status.last_state];
    let mut terminated = states
        .into_iter()
        .flatten()
        .filter_map(|state| state.terminated.as_ref());
    terminated.find(|terminated| terminated.container_id.as_deref() == Some(id))
}

fn has_ended(status: &ContainerStatus) -> bool {
    let mut states = [&status.state, &status.last_state].into_iter().flatten();
    states.any(|state| state.terminated.is_some())
}

/// How often the container had been started again when this attempt began, and how the run before ended if that is what it
/// follows.
fn restarts<'a>(task: &ContainerTask, old: Option<&'a ContainerStatus>) -> (i32, Option<&'a ContainerStateTerminated>) {
    let id = task.container_id();
    let before = old.filter(|old| old.container_id.as_ref() != Some(&id));
    let last_run = before.and_then(|before| ended(before, before.container_id.as_deref()?));
    let count = old.map_or(0, |old| old.restart_count);
    (count + i32::from(last_run.is_some()), last_run)
}

fn is_ready(container: &Container, report: &TaskStatus) -> bool {
    if report.healthy == Some(false) {
        return false;
    }
    if !is_checked(container) {
        return true;
    }
    let Some(check) = &report.check_status else {
        return false;
    };
    match check.r#type() {
        check_info::Type::Command => check.command.as_ref().and_then(|it| it.exit_code) == Some(0),
        check_info::Type::Http => {
            let code = check.http.as_ref().and_then(|it| it.status_code);
            code.is_some_and(|code| (200..400).contains(&code))
        }
        check_info::Type::Tcp => check.tcp.as_ref().and_then(|it| it.succeeded) == Some(true),
        check_info::Type::Unknown => false,
    }
}

fn container_status(
    pod: &Pod,
    container: &Container,
    task: &ContainerTask,
    fate: &Fate,
    old: Option<&ContainerStatus>,
    end: &End,
) -> ContainerStatus {
    let id = task.container_id();
    let (restart_count, last_run) = restarts(task, old);
    let mut last_state = match last_run {
        Some(terminated) => Some(terminated_state(terminated)),
        None => old.and_then(|old| old.last_state.clone()),
    };
    let waiting = |reason: &str, message: Option<String>| ContainerState {
        waiting: Some(ContainerStateWaiting {
            message,
            reason: Some(reason.to_owned()),
        }),
        ..ContainerState::default()
    };
    let mut ready = false;
    let state = match fate {
        Fate::Waiting(reason, message) => waiting(reason, message.clone()),
        Fate::NotLaunched(message) => waiting(NOT_LAUNCHED, Some(message.clone())),
        Fate::Running { since, is_ready } => {
            ready = *is_ready;
            ContainerState {
                running: Some(ContainerStateRunning {
                    started_at: Some(since.clone()),
                }),
                ..ContainerState::default()
            }
        }
        Fate::Ended(terminated) => match end {
            End::Again { message, .. } if terminated.exit_code != 0 || !restarts_on_failure(pod) => {
                last_state = Some(terminated_state(terminated));
                waiting("CrashLoopBackOff", Some(message.clone()))
            }
            _ => terminated_state(terminated),
        },
    };
    let image = container.image.clone().unwrap_or_default();
    ContainerStatus {
        name: container.name.clone(),
        container_id: Some(id),
        image_id: image.clone(),
        image,
        ready,
        restart_count,
        started: Some(state.running.is_some()),
        state: Some(state),
        last_state,
        ..ContainerStatus::default()
    }
}

fn terminated_state(terminated: &ContainerStateTerminated) -> ContainerState {
    ContainerState {
        terminated: Some(terminated.clone()),
        ..ContainerState::default()
    }
}

/// Times are stored in seconds: anything finer would differ from what is stored.
pub(crate) fn whole_seconds(time: Timestamp) -> Time {
    Time(Timestamp::from_second(time.as_second()).unwrap_or(time))
}

#[cfg(test)]
#[path = "status_tests.rs"]
mod tests;
