//! A report that is read without its unchanged tasks leads to the same as the whole of it.

use prost::Message;

use super::*;
use crate::decide::{Report, TaskDigest};
use crate::validate;

/// Tasks with and without executor that run, one whose launch is unconfirmed, and one that has ended.
fn busy_cluster() -> (Fixture, ReregisterSlaveMessage) {
    let (mut fixture, framework, agent) = cluster();
    let mut infos = vec![task_with_executor(&framework, &agent, "a", "e")];
    infos.extend(["b", "c", "ended", "staging"].map(|id| task_info(&agent, id, 0.1)));
    fixture.apply(launch(&framework, &agent, infos));
    for (number, id, state) in [
        (1, "a", TaskRunning),
        (2, "b", TaskRunning),
        (3, "c", TaskRunning),
        (4, "ended", TaskFinished),
    ] {
        fixture.status(&framework, &agent, id, state, number);
    }
    let report = ReregisterSlaveMessage {
        tasks_launched_at: (1..=5).collect(),
        ..full_report(&fixture, &agent)
    };
    (fixture, report)
}

fn read(fixture: &Fixture, body: &[u8]) -> Report {
    Report::read(&fixture.registry, body, |_| false).unwrap()
}

#[test]
fn only_what_may_be_news_is_decoded() {
    let (fixture, whole) = busy_cluster();
    let report = read(&fixture, &whole.encode_to_vec());
    let unchanged: Vec<&str> = report.unchanged.iter().map(|task| task.id.as_str()).collect();
    assert_eq!(unchanged, ["a", "b", "c"]);
    assert_eq!(report.message.tasks, whole.tasks[3..]);
    assert_eq!(report.message.tasks_launched_at, [4, 5]);
    let after_a_break = Report::read(&fixture.registry, &whole.encode_to_vec(), |_| true).unwrap();
    assert_eq!(after_a_break, whole.into());
}

#[test]
fn every_mix_of_changes_is_validated_and_decided_as_in_the_whole_report() {
    let changes: [fn(&mut ReregisterSlaveMessage); 9] = [
        |report| report.tasks[0].state = TaskFinished as i32,
        |report| report.tasks[1].task_id.value = "new".to_owned(),
        |report| report.tasks[2].agent_id.value = "other".to_owned(),
        |report| report.tasks[4].state = TaskRunning as i32,
        |report| report.tasks.push(report.tasks[1].clone()),
        |report| report.executor_infos.clear(),
        |report| report.frameworks.clear(),
        |report| drop(report.tasks.remove(2)),
        |report| report.tasks.reverse(),
    ];
    let (fixture, unchanged) = busy_cluster();
    for mix in 0..1_u32 << changes.len() {
        let mut whole = unchanged.clone();
        let chosen = changes.iter().enumerate().filter(|(bit, _)| mix >> bit & 1 == 1);
        chosen.for_each(|(_, change)| change(&mut whole));
        let report = read(&fixture, &whole.encode_to_vec());
        let verdict = validate::reregister_agent(&whole);
        assert_eq!(validate::reregister_agent(&report.message), verdict, "{mix:09b}");
        if verdict.is_ok() {
            let decision = report.decide(&fixture.registry, PID, OTHER_MASTER, false);
            assert_eq!(decision, decide(&fixture, &whole, OTHER_MASTER), "{mix:09b}");
        }
    }
}

#[test]
fn of_a_state_that_is_written_twice_the_last_counts() {
    let (fixture, mut whole) = busy_cluster();
    let mut task = std::mem::take(&mut whole.tasks)[1].encode_to_vec();
    prost::encoding::int32::encode(6, &(TaskLost as i32), &mut task);
    let mut body = whole.encode_to_vec();
    prost::encoding::bytes::encode(3, &task, &mut body);
    let report = read(&fixture, &body);
    assert_eq!((report.unchanged.len(), report.message.tasks[0].state()), (0, TaskLost));
}

#[test]
fn a_report_that_is_cut_off_or_has_a_task_without_its_fields_is_refused() {
    let (fixture, whole) = busy_cluster();
    let body = whole.encode_to_vec();
    for broken in [&body[..body.len() - 1], &[&body[..], b"\x1a\x00"].concat()] {
        assert!(Report::read(&fixture.registry, broken, |_| false).is_err());
    }
}

#[test]
fn a_digest_matches_only_if_the_omitted_tasks_are_no_news() {
    let (fixture, whole) = busy_cluster();
    let framework = &whole.tasks[0].framework_id.value;
    // Each of the five tasks is listed, in the digest, or unknown to the agent. The first three run.
    for mix in 0..3_usize.pow(5) {
        let place = |task: usize| mix / 3_usize.pow(task as u32) % 3;
        let with = |places: &[usize]| ReregisterSlaveMessage {
            tasks: (0..5)
                .filter(|at| places.contains(&place(*at)))
                .map(|at| whole.tasks[at].clone())
                .collect(),
            ..whole.clone()
        };
        let (mut body, mut digest) = (with(&[0]).encode_to_vec(), TaskDigest::default());
        for task in with(&[1]).tasks.iter().rev() {
            digest.add(framework, &task.task_id.value);
        }
        let has_digest = digest.seal(&mut body) == TaskDigest::MESSAGE;
        let matches = has_digest && (0..3).all(|at| place(at) != 2) && (3..5).all(|at| place(at) != 1);
        let mut report = Report::read_limited(&fixture.registry, &body, |_| false).unwrap();
        assert!(!report.resolve_digest(&fixture.registry, &body, true), "{mix}");
        assert_eq!(report.resolve_digest(&fixture.registry, &body, false), matches, "{mix}");
        if matches {
            let decision = report.decide(&fixture.registry, PID, OTHER_MASTER, false);
            assert_eq!(decision, decide(&fixture, &with(&[0, 1]), OTHER_MASTER), "{mix}");
        }
    }
}
