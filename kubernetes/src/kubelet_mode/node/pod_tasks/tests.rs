use kube::runtime::watcher::Event;
use proto::v1::TaskState;
use serde_json::json;

use super::*;

const START: SystemTime = SystemTime::UNIX_EPOCH;

fn launch(tasks: &mut PodTasks, pod: &str, megabytes: u64) -> String {
    let share = json!({"pod": pod, "megabytes": megabytes, "grace_seconds": 30});
    let id = format!("pod.{pod}.10.{megabytes}.1");
    tasks.launch(&id, serde_json::from_value(share).unwrap(), START);
    id
}

fn watch_with(phase: Option<&str>) -> PodWatch {
    let mut watch = PodWatch::default();
    if let Some(phase) = phase {
        let pod = json!({"metadata": {"uid": "a"}, "status": {"phase": phase}});
        watch.apply(Event::InitApply(serde_json::from_value(pod).unwrap()));
    }
    watch.apply(Event::InitDone);
    watch
}

fn endings(tasks: &PodTasks, now: SystemTime) -> Vec<Ending> {
    tasks
        .ending(&BTreeSet::new(), now)
        .into_iter()
        .map(|(.., ending)| ending)
        .collect()
}

#[test]
fn a_released_task_waits_briefly_for_the_outcome_which_survives_deletion_and_restart() {
    let mut tasks = PodTasks::default();
    let ids = [launch(&mut tasks, "a", 10)];
    tasks.observe(&watch_with(Some("Running")), START);
    tasks.release(&ids, START);
    assert_eq!(endings(&tasks, START), []);
    assert_eq!(endings(&tasks, START + OUTCOME_TIMEOUT), [Ending::Exit]);

    for watch in [PodWatch::default(), watch_with(Some("Failed")), watch_with(None)] {
        tasks.observe(&watch, START);
    }
    assert_eq!(endings(&tasks, START), [Ending::Exit]);
    assert_eq!(tasks.end(&ids[0]).state(), TaskState::TaskFailed);
    let restored: PodTasks = serde_json::from_value(json!(tasks)).unwrap();
    assert_eq!(restored.unacknowledged().next().unwrap().state(), TaskState::TaskFailed);
}

#[test]
fn a_change_is_reported_once_and_not_too_soon() {
    let (mut tasks, watch) = (PodTasks::default(), watch_with(Some("Running")));
    launch(&mut tasks, "a", 10);
    assert_eq!(
        [0, 1, 2].map(|step| tasks.observe(&watch, START + UPDATE_INTERVAL * step).len()),
        [0, 1, 0]
    );
}

#[test]
fn a_shrinking_pod_keeps_its_guarantee_until_its_next_task_or_a_timeout() {
    let mut tasks = PodTasks::default();
    let ids = [100, 50].map(|megabytes| launch(&mut tasks, "a", megabytes));
    let states: Vec<_> = tasks.shrink(&ids, START).iter().map(TaskStatus::state).collect();
    assert_eq!(states, [TaskState::TaskFinished; 2]);
    assert!(tasks.shrink(&ids, START).is_empty() && tasks.ended_pods.is_empty());
    assert_eq!(tasks.guarantees(&[])["a"].megabytes, 150);

    let mut abandoned = tasks.clone();
    abandoned.observe(&PodWatch::default(), START + SHRINK_TIMEOUT);
    assert!(abandoned.guarantees(&[]).is_empty());
    launch(&mut tasks, "a", 20);
    assert_eq!(tasks.guarantees(&[])["a"].megabytes, 20);
}

#[test]
fn an_expired_kill_ends_all_tasks_of_its_pod_and_no_other() {
    let (mut tasks, grace) = (PodTasks::default(), Duration::from_secs(5));
    let ids = [100, 50].map(|megabytes| launch(&mut tasks, "a", megabytes));
    launch(&mut tasks, "b", 10);
    let deadline = START + grace;
    tasks.kills.insert(ids[0].clone(), (deadline, grace));
    assert!(tasks.force_expired(START).is_empty());
    assert_eq!(tasks.force_expired(deadline), BTreeMap::from([("a".to_owned(), 5)]));
    assert!(tasks.force_expired(deadline).is_empty());
    assert!(tasks.ending(&BTreeSet::from(["a".to_owned()]), deadline).is_empty());
    assert_eq!(endings(&tasks, deadline), [Ending::Kill, Ending::Kill]);
    assert_eq!(ids.map(|id| tasks.end(&id).state()), [TaskState::TaskKilled; 2]);
    assert_eq!(Vec::from_iter(&tasks.ended_pods), ["a"]);
}
