use serde_json::json;

use super::*;
use crate::names::Attempt;
use crate::task_mode::pod::sample;

/// A pod as the API server has it, and what is known beyond that.
struct Case {
    pod: Pod,
    reports: BTreeMap<String, TaskStatus>,
    attempt: u32,
    rejected: Option<(String, String)>,
    now: i64,
}

impl Case {
    fn new(policy: &str) -> Self {
        let spec = json!({
            "nodeName": "n1",
            "restartPolicy": policy,
            "containers": [{"name": "a", "image": "host"}, {"name": "b", "image": "host"}],
        });
        Case {
            pod: sample(spec),
            reports: BTreeMap::new(),
            attempt: 1,
            rejected: None,
            now: 1_000,
        }
    }

    /// A task of the attempt under way reports.
    fn hears(&mut self, container: &str, state: TaskState, message: &str) -> &mut Self {
        let status = TaskStatus {
            state: state as i32,
            message: Some(message.to_owned()),
            timestamp: Some(self.now as f64 + 0.5),
            ..TaskStatus::default()
        };
        self.reports.insert(container.to_owned(), status);
        self
    }

    /// Judges and stores; judging the stored pod again must change nothing.
    fn judged(&mut self) -> Outlook {
        let intent = Intent {
            attempt: Attempt {
                pod: "u-1".to_owned(),
                number: self.attempt,
            },
            agent_id: "a-1".to_owned(),
            ports: BTreeMap::new(),
        };
        let host = Host {
            node: "n1".to_owned(),
            ip: "10.0.0.1".to_owned(),
            ..Host::default()
        };
        let judge_with = |pod: &Pod, reports: &BTreeMap<String, TaskStatus>, now: i64| {
            let known = Known {
                intent: Some(&intent),
                reports,
                host: &host,
                unplaced: None,
                rejected: self.rejected.as_ref(),
                now: Timestamp::from_second(now).unwrap(),
            };
            judge(pod, &known)
        };
        let (status, outlook) = judge_with(&self.pod, &self.reports, self.now);
        // What is stored has passed through JSON.
        let text = serde_json::to_string(&status).unwrap();
        self.pod.status = Some(serde_json::from_str(&text).unwrap());
        assert_eq!(self.pod.status.as_ref(), Some(&status));
        let again = judge_with(&self.pod, &self.reports, self.now + 7);
        assert_eq!(again, (status.clone(), outlook), "stored and judged again");
        // A process that starts anew knows no reports.
        assert_eq!(
            judge_with(&self.pod, &BTreeMap::new(), self.now + 7),
            (status, outlook),
            "after a restart"
        );
        outlook
    }

    fn status(&self) -> &PodStatus {
        self.pod.status.as_ref().unwrap()
    }

    fn phase(&self) -> &str {
        self.status().phase.as_deref().unwrap()
    }

    fn container(&self, index: usize) -> &ContainerStatus {
        &self.status().container_statuses.as_ref().unwrap()[index]
    }

    fn condition(&self, kind: &str) -> &str {
        let conditions = self.status().conditions.as_ref().unwrap();
        &conditions
            .iter()
            .find(|condition| condition.type_ == kind)
            .unwrap()
            .status
    }
}

#[test]
fn a_pod_starts_runs_and_succeeds() {
    let mut case = Case::new("Never");
    assert_eq!(case.judged(), Outlook::Active);
    assert_eq!((case.phase(), case.condition("PodScheduled")), ("Pending", "True"));
    case.hears("a", TaskState::TaskRunning, "")
        .hears("b", TaskState::TaskStarting, "unpacking");
    assert_eq!(case.judged(), Outlook::Active);
    assert_eq!((case.phase(), case.condition("Ready")), ("Running", "False"));
    case.hears("b", TaskState::TaskRunning, "");
    case.judged();
    assert_eq!(case.condition("Ready"), "True");
    assert_eq!(case.status().pod_ip.as_deref(), Some("10.0.0.1"));
    case.hears("a", TaskState::TaskFinished, "")
        .hears("b", TaskState::TaskFinished, "");
    assert_eq!(case.judged(), Outlook::Over);
    assert_eq!(case.phase(), "Succeeded");
    let terminated = case.container(0).state.as_ref().unwrap().terminated.as_ref().unwrap();
    assert_eq!(
        (terminated.exit_code, terminated.reason.as_deref()),
        (0, Some("Completed"))
    );
    assert!(terminated.started_at.is_some());
}

#[test]
fn restart_policies_decide_with_growing_pauses() {
    for (policy, succeeds, outlook) in [
        ("Never", false, Outlook::Over),
        ("OnFailure", true, Outlook::Over),
        ("OnFailure", false, Outlook::Launch(Timestamp::from_second(1_000).ok())),
        ("Always", true, Outlook::Launch(Timestamp::from_second(1_000).ok())),
    ] {
        let mut case = Case::new(policy);
        case.hears("a", TaskState::TaskRunning, "")
            .hears("b", TaskState::TaskRunning, "");
        case.judged();
        case.hears("a", TaskState::TaskFinished, "");
        match succeeds {
            true => case.hears("b", TaskState::TaskFinished, ""),
            false => case.hears("b", TaskState::TaskFailed, "Command exited with status 3"),
        };
        assert_eq!(case.judged(), outlook, "{policy} {succeeds}");
    }
    let mut case = Case::new("Always");
    for (attempt, pause) in [(1, 0), (2, 10), (3, 20), (4, 40), (5, 80), (6, 160), (7, 300), (8, 300)] {
        case.attempt = attempt;
        case.reports.clear();
        assert_eq!(case.judged(), Outlook::Active);
        assert_eq!(case.container(0).restart_count, i32::try_from(attempt).unwrap() - 1);
        case.hears("a", TaskState::TaskFailed, "Command exited with status 1");
        case.hears("b", TaskState::TaskKilled, "Command terminated with signal Terminated");
        assert_eq!(
            case.judged(),
            Outlook::Launch(Timestamp::from_second(case.now + pause).ok()),
            "{attempt}"
        );
        assert_eq!(case.phase(), "Running");
        let status = case.container(0);
        assert_eq!(
            status
                .state
                .as_ref()
                .unwrap()
                .waiting
                .as_ref()
                .unwrap()
                .reason
                .as_deref(),
            Some("CrashLoopBackOff")
        );
        assert_eq!(
            status
                .last_state
                .as_ref()
                .unwrap()
                .terminated
                .as_ref()
                .unwrap()
                .exit_code,
            1
        );
        case.now += 1_000;
    }
}

#[test]
fn a_launch_that_never_took_place_is_no_restart() {
    let mut case = Case::new("Always");
    case.judged();
    case.hears("a", TaskState::TaskDropped, "offer gone")
        .hears("b", TaskState::TaskDropped, "offer gone");
    assert_eq!(case.judged(), Outlook::Launch(None));
    assert_eq!(case.phase(), "Pending");
    case.attempt = 2;
    case.reports.clear();
    assert_eq!(case.judged(), Outlook::Active);
    assert_eq!(case.container(0).restart_count, 0);
}

#[test]
fn an_unreachable_agent_changes_readiness_only_and_a_gone_one_ends_the_pod() {
    let mut case = Case::new("Always");
    case.hears("a", TaskState::TaskRunning, "")
        .hears("b", TaskState::TaskRunning, "");
    case.judged();
    case.hears("a", TaskState::TaskUnreachable, "")
        .hears("b", TaskState::TaskUnreachable, "");
    let intent = crate::task_mode::pod::intent(&annotated(&case.pod)).unwrap();
    let known = Known {
        intent: Some(&intent),
        reports: &case.reports,
        host: &Host::default(),
        unplaced: None,
        rejected: None,
        now: Timestamp::from_second(2_000).unwrap(),
    };
    let (status, outlook) = judge(&case.pod, &known);
    assert_eq!((status.phase.as_deref(), outlook), (Some("Running"), Outlook::Active));
    let ready = status
        .conditions
        .unwrap()
        .into_iter()
        .find(|it| it.type_ == "Ready")
        .unwrap();
    assert_eq!(
        (ready.status.as_str(), ready.reason.as_deref()),
        ("False", Some("AgentUnreachable"))
    );
    case.hears("a", TaskState::TaskRunning, "")
        .hears("b", TaskState::TaskRunning, "");
    case.judged();
    assert_eq!(case.condition("Ready"), "True");
    case.hears("a", TaskState::TaskGoneByOperator, "")
        .hears("b", TaskState::TaskGoneByOperator, "");
    assert_eq!(case.judged(), Outlook::Over);
    assert_eq!(
        (case.phase(), case.status().reason.as_deref()),
        ("Failed", Some("NodeLost"))
    );
}

#[test]
fn a_pod_whose_agent_is_emptied_fails_and_is_not_started_there_again() {
    let mut case = Case::new("Always");
    case.hears("a", TaskState::TaskRunning, "")
        .hears("b", TaskState::TaskRunning, "");
    case.judged();
    for container in ["a", "b"] {
        case.hears(
            container,
            TaskState::TaskKilled,
            "Command terminated with signal Terminated",
        );
        case.reports.get_mut(container).unwrap().reason = Some(Reason::AgentDraining as i32);
    }
    assert_eq!(case.judged(), Outlook::Over);
    assert_eq!(
        (case.phase(), case.status().reason.as_deref()),
        ("Failed", Some(DRAINED))
    );

    let mut late = Case::new("Always");
    late.judged();
    late.rejected = Some((DRAINED.to_owned(), "the agent is being emptied".to_owned()));
    assert_eq!(late.judged(), Outlook::Active, "what runs is left alone");
    late.hears("a", TaskState::TaskDropped, "")
        .hears("b", TaskState::TaskDropped, "");
    assert_eq!(late.judged(), Outlook::Over);
    assert_eq!(late.status().message.as_deref(), Some("the agent is being emptied"));
}

#[test]
fn a_pod_with_a_network_of_its_own_has_an_address_there() {
    let mut case = Case::new("Always");
    case.pod.metadata.annotations = Some([(crate::names::NETWORK.to_owned(), "blue".to_owned())].into());
    case.hears("a", TaskState::TaskRunning, "")
        .hears("b", TaskState::TaskRunning, "");
    let address = proto::v1::network_info::IpAddress {
        ip_address: Some("192.168.7.2".to_owned()),
        ..Default::default()
    };
    let network = proto::v1::NetworkInfo {
        ip_addresses: vec![address],
        ..Default::default()
    };
    case.reports.get_mut("a").unwrap().container_status = Some(proto::v1::ContainerStatus {
        network_infos: vec![network],
        ..Default::default()
    });
    case.judged();
    let status = case.status();
    assert_eq!(
        (status.pod_ip.as_deref(), status.host_ip.as_deref()),
        (Some("192.168.7.2"), Some("10.0.0.1"))
    );
}

fn annotated(pod: &Pod) -> Pod {
    let mut pod = pod.clone();
    let annotations = [("mesoraft/attempt", "1"), ("mesoraft/agent", "a-1")];
    pod.metadata.annotations = Some(
        annotations
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into(),
    );
    pod
}

#[test]
fn a_deleted_pod_is_not_started_again() {
    let mut case = Case::new("Always");
    case.hears("a", TaskState::TaskRunning, "")
        .hears("b", TaskState::TaskRunning, "");
    case.judged();
    case.pod.metadata.deletion_timestamp = Some(Time(Timestamp::from_second(900).unwrap()));
    assert_eq!(case.judged(), Outlook::Active);
    case.hears("a", TaskState::TaskKilled, "")
        .hears("b", TaskState::TaskKilled, "");
    assert_eq!(case.judged(), Outlook::Over);
}

#[test]
fn readiness_follows_the_check() {
    let mut case = Case::new("Always");
    let probe = json!({"exec": {"command": ["true"]}});
    case.pod.spec.as_mut().unwrap().containers[0].readiness_probe = Some(serde_json::from_value(probe).unwrap());
    case.hears("a", TaskState::TaskRunning, "")
        .hears("b", TaskState::TaskRunning, "");
    case.judged();
    assert!(!case.container(0).ready && case.container(1).ready);
    let check = |exit_code| proto::v1::CheckStatusInfo {
        r#type: Some(check_info::Type::Command as i32),
        command: Some(proto::v1::check_status_info::Command {
            exit_code: Some(exit_code),
        }),
        ..Default::default()
    };
    case.reports.get_mut("a").unwrap().check_status = Some(check(0));
    case.judged();
    assert!(case.container(0).ready);
    case.reports.get_mut("a").unwrap().check_status = Some(check(1));
    case.judged();
    assert!(!case.container(0).ready);
}

#[test]
fn a_pod_without_a_place_says_why() {
    let pod = sample(json!({"containers": [{"name": "a"}]}));
    let unplaced = ("Unschedulable".to_owned(), "0/3 agents fit".to_owned());
    let known = Known {
        intent: None,
        reports: &BTreeMap::new(),
        host: &Host::default(),
        unplaced: Some(&unplaced),
        rejected: None,
        now: Timestamp::from_second(1).unwrap(),
    };
    let (status, outlook) = judge(&pod, &known);
    assert_eq!(outlook, Outlook::Launch(None));
    assert_eq!(status.conditions.unwrap()[0].message.as_deref(), Some("0/3 agents fit"));
}

#[test]
fn a_container_that_has_done_its_work_stays_so_while_a_sibling_starts_again() {
    let mut case = Case::new("OnFailure");
    case.hears("a", TaskState::TaskFinished, "")
        .hears("b", TaskState::TaskFailed, "Command exited with status 3");
    assert!(matches!(case.judged(), Outlook::Launch(_)));
    let done = case.container(0).clone();
    assert!(done.state.as_ref().unwrap().terminated.is_some());
    assert!(
        crate::task_mode::pod::unfinished(&case.pod)
            .map(|it| it.name.as_str())
            .eq(["b"])
    );

    case.attempt = 2;
    case.reports.clear();
    assert_eq!(case.judged(), Outlook::Active);
    assert_eq!(case.hears("b", TaskState::TaskFinished, "").judged(), Outlook::Over);
    assert_eq!(
        (case.phase(), case.container(0), case.container(1).restart_count),
        ("Succeeded", &done, 1)
    );
}

#[test]
fn a_container_that_is_ended_with_a_failing_sibling_has_not_done_its_work() {
    let mut case = Case::new("OnFailure");
    case.hears("a", TaskState::TaskKilled, "Command exited with status 0")
        .hears("b", TaskState::TaskFailed, "Command exited with status 3")
        .judged();
    assert_eq!(crate::task_mode::pod::unfinished(&case.pod).count(), 2);
}
