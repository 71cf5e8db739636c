use master_core::fixture::{dynamic, status, task_with_executor};
use proto::internal::{ExitedExecutorMessage, StatusUpdateMessage};
use proto::v1::scheduler::call;

use super::*;
use crate::leadership::scenario::{NOTHING, REQUEST_FOR_REPORT, Scenario};

#[track_caller]
fn assert_has(events: &str, words: &[&str]) {
    assert!(words.iter().all(|word| events.contains(word)), "{words:?} in {events}");
}

#[tokio::test]
async fn confirmed_requests_cause_no_message_and_leave_no_state() {
    let mut it = Scenario::start(true).await;
    for (uuid, task) in [(1, "runs"), (2, "killed")] {
        it.launch(task);
        it.status(task, TaskState::TaskRunning, uuid);
    }
    it.kill("killed", 0);
    it.status("killed", TaskState::TaskKilled, 3);
    it.received().await;
    assert_eq!(it.round().await, NOTHING);
    let unconfirmed = &mut it.led.leadership.unconfirmed;
    assert!(unconfirmed.iter().next().is_none() && unconfirmed.pop_expired(it.now).is_none());
    it.end().await;
}

#[tokio::test]
async fn a_slow_launch_causes_one_question_that_rescinds_no_offer() {
    for deduplicates in [true, false] {
        let mut it = Scenario::start(deduplicates).await;
        it.launch("slow");
        it.led.leadership.agent_handler().agent_total_changed(&it.agent_id);
        it.led.leadership.agent_handler().recount_agents();
        assert_eq!(it.received().await, ["RunTask"]);
        match deduplicates {
            true => assert_eq!(it.round_with(&["slow"]).await, NOTHING),
            false => assert_eq!(it.round().await, ["reconciliation"]),
        }
        for _ in 0..5 {
            assert_eq!(it.round().await, NOTHING);
            assert_eq!(it.stuck(), NOTHING);
        }
        let events = it.events();
        assert!(
            events.contains("OFFERS") && !events.contains("RESCIND") && !events.contains("TASK_"),
            "{events}"
        );
        it.end().await;
    }
}

/// As a 0.3.0 agent does that has shut the framework down once.
#[tokio::test]
async fn an_ignored_launch_is_resent_then_reconciled_and_the_denial_gets_the_cause() {
    let mut it = Scenario::start(true).await;
    it.launch("t");
    it.received().await;
    assert_eq!(it.round_with(&[]).await, ["RunTask"]);
    assert_eq!(it.stuck(), ["The agent ignored the launch"]);
    assert_eq!(it.round_with(&[]).await, ["reconciliation"]);

    let denial = status(&it.framework_id, &it.agent_id, "t", TaskState::TaskDropped, 1);
    let mut update = denial.update.decode().unwrap();
    update.status.reason = Some(Reason::Reconciliation.into());
    it.send(&StatusUpdateMessage {
        update,
        ..StatusUpdateMessage::default()
    });
    it.settle();
    assert_has(&it.events(), &["TASK_DROPPED", "The agent ignored the launch"]);
    assert_eq!(it.stuck(), NOTHING);
    assert_eq!(it.round().await, NOTHING);
    it.end().await;
}

#[tokio::test]
async fn an_apache_agent_never_gets_a_launch_twice_and_a_task_that_starts_after_its_end_is_killed() {
    let mut it = Scenario::start(false).await;
    it.launch_task(task_with_executor(&it.framework_id, &it.agent_id, "t", "e"));
    let mut late = it.report_of(&["t"]);
    it.received().await;
    assert_eq!(it.round().await, ["reconciliation"]);
    it.now += BACKOFF_MAX;
    for _ in 1..MISSES_TO_ABANDON {
        assert_eq!(it.round_with(&[]).await, ["reconciliation"]);
        assert!(!it.events().contains("TASK_"));
    }
    assert_eq!(it.round_with(&[]).await, ["reconciliation", "KillTask"]);
    assert_has(&it.events(), &["TASK_DROPPED", "The agent ignored the launch"]);
    let is_idle = |it: &Scenario| it.led.log.registry.agent(&it.agent_id).unwrap().used.is_empty();
    assert!(is_idle(&it), "the executor is gone too");

    it.status("t", TaskState::TaskStarting, 1);
    assert_eq!(it.received().await, ["KillTask"]);
    assert_eq!(it.round().await, [REQUEST_FOR_REPORT]);
    late.tasks[0].state = TaskState::TaskStarting.into();
    assert_eq!(it.report(&late).await, ["KillTask"]);
    assert!(!is_idle(&it), "it counts for as long as it lives");
    it.end().await;
}

#[tokio::test]
async fn a_new_leader_follows_up_on_the_requests_of_its_predecessor() {
    let mut it = Scenario::start(true).await;
    it.launch("killed");
    it.status("killed", TaskState::TaskRunning, 1);
    it.kill("killed", 0);
    it.launch("t");
    it.reserve(1);
    it.received().await;
    it.fail_over();
    let resent = it.report(&it.report_of(&["killed"])).await;
    assert_eq!(resent, ["ApplyOperation", "RunTask", "KillTask"]);
    assert_eq!(it.round().await, ["KillTask", REQUEST_FOR_REPORT]);
    assert_eq!(it.report(&it.report_of(&["killed"])).await, resent);
    assert_eq!(it.stuck().len(), 2);
    it.end().await;
}

#[tokio::test]
async fn a_kill_is_repeated_and_is_stuck_only_after_its_grace_period() {
    let mut it = Scenario::start(true).await;
    it.launch("t");
    it.status("t", TaskState::TaskRunning, 1);
    it.kill("t", 142);
    it.received().await;
    assert_eq!(it.round().await, ["KillTask"]);
    for _ in 0..9 {
        assert_eq!(it.round().await, NOTHING);
        assert_eq!(it.stuck(), NOTHING);
    }
    let mut reports = 0;
    for _ in 0..20 {
        if it.round().await == [REQUEST_FOR_REPORT] {
            assert_eq!(it.report(&it.report_of(&["t"])).await, ["KillTask"]);
            reports += 1;
        }
    }
    assert_eq!(reports, 5, "the pauses double");
    assert_eq!(it.stuck(), ["The task has outlived its grace period"]);
    let task = it.led.log.registry.task(&it.framework_id, &"t".into()).unwrap();
    assert!(!task.is_terminal(), "its agent says that it runs");
    it.end().await;
}

#[tokio::test]
async fn a_killed_task_that_its_agent_has_forgotten_ends() {
    let mut it = Scenario::start(false).await;
    it.launch("t");
    it.status("t", TaskState::TaskRunning, 1);
    it.kill("t", 0);
    it.round().await;
    for _ in 0..MISSES_TO_ABANDON {
        assert!(!it.events().contains("TASK_GONE"));
        assert_eq!(it.round_with(&[]).await, ["reconciliation", "KillTask"]);
    }
    assert_has(&it.events(), &["TASK_GONE", "no longer has the task"]);
    it.end().await;
}

#[tokio::test]
async fn an_unconfirmed_operation_ends_as_the_reservations_of_its_agent_show() {
    for (is_applied, state) in [(false, "OPERATION_DROPPED"), (true, "OPERATION_FINISHED")] {
        let mut it = Scenario::start(true).await;
        it.reserve(1);
        it.received().await;
        let mut report = it.report_of(&[]);
        (report.checkpointed_resources).extend(is_applied.then(|| dynamic("disk", 100.0, "web")));
        for misses in 1..=MISSES_TO_ABANDON {
            assert!(!it.events().contains(state));
            assert_eq!(it.round().await, [REQUEST_FOR_REPORT]);
            let is_resent = !is_applied && misses < MISSES_TO_ABANDON;
            assert_eq!(
                it.report(&report).await,
                Vec::from_iter(is_resent.then_some("ApplyOperation"))
            );
        }
        assert_has(&it.events(), &[state]);
        let registry = &it.led.log.registry;
        assert_eq!(registry.operations().count(), 0);
        assert_eq!(
            registry.agent(&it.agent_id).unwrap().total.checkpointed().is_empty(),
            !is_applied
        );
        it.end().await;
    }
}

#[tokio::test]
async fn operations_that_cross_a_report_reach_an_apache_agent_once_and_before_their_launches() {
    let mut it = Scenario::start(false).await;
    let report = it.report_of(&[]);
    it.reserve(1);
    it.send(&report);
    it.reserve(2);
    it.launch("t");
    it.settle();
    let expected = ["ApplyOperation", "ApplyOperation", "RunTask", "reconciliation"];
    assert_eq!(it.received().await, expected);
    it.end().await;
}

#[tokio::test]
async fn an_operation_of_a_former_leader_is_fenced_with_everything_that_depends_on_it() {
    for arrives_late in [false, true] {
        let mut it = Scenario::start(false).await;
        it.reserve(1);
        for id in ["reserved", "killed"] {
            let mut task = master_core::fixture::task_info(&it.agent_id, id, 1.0);
            let allocation_info = task.resources[0].allocation_info.clone();
            task.resources.push(proto::v1::Resource {
                allocation_info,
                ..dynamic("disk", 10.0, "web")
            });
            it.commit(master_core::fixture::launch(&it.framework_id, &it.agent_id, vec![task]));
        }
        assert_eq!(it.received().await, ["ApplyOperation", "RunTask", "RunTask"]);
        it.fail_over();
        assert_eq!(it.report(&it.report_of(&[])).await, NOTHING);
        it.reserve(2);
        it.launch("free");
        it.status("free", TaskState::TaskRunning, 1);
        assert_eq!(it.report(&it.report_of(&["free"])).await, ["RunTask"]);
        assert_eq!(it.round().await, NOTHING);
        it.status("killed", TaskState::TaskKilled, 2);
        if arrives_late {
            let state = OperationState::OperationFinished;
            it.send(&master_core::fixture::operation_status(&it.agent_id, 1, state, Some(9)));
            it.settle();
            it.led.leadership.operation_handler().sweep_deliveries();
            assert_eq!(it.received().await, ["ApplyOperation", "RunTask"]);
        } else {
            assert_eq!(
                it.round_with(&["free", "killed"]).await,
                ["ApplyOperation", "ApplyOperation", "RunTask"]
            );
            it.status("reserved", TaskState::TaskRunning, 3);
            assert_eq!(
                it.round_with(&["free", "killed", "reserved"]).await,
                NOTHING,
                "they are on the same link"
            );
        }
        it.end().await;
    }
}

#[tokio::test]
async fn messages_to_executors_wait_for_the_end_of_a_reregistration() {
    for is_failover in [false, true] {
        let mut it = Scenario::start(false).await;
        if is_failover {
            it.fail_over();
        } else {
            it.led.leadership.confirmations().require_report(&it.agent_id);
            assert_eq!(it.round().await, [REQUEST_FOR_REPORT]);
        }
        let (agent_id, executor_id) = (it.agent_id.to_proto(), "e".into());
        let message = call::Message {
            agent_id: agent_id.clone(),
            ..Default::default()
        };
        it.led
            .leadership
            .launch_handler()
            .framework_message(&it.framework_id, message);
        it.led
            .leadership
            .launch_handler()
            .shutdown_executor(&it.framework_id, &call::Shutdown { agent_id, executor_id });
        assert_eq!(it.received().await, NOTHING);
        assert_eq!(
            it.report(&it.report_of(&[])).await,
            ["FrameworkToExecutor", "ShutdownExecutor"]
        );
        it.end().await;
    }
}

#[tokio::test]
async fn a_frozen_agent_is_asked_once_and_left_to_the_ping_timeout() {
    let mut it = Scenario::start(true).await;
    it.launch("t");
    it.received().await;
    it.responds_to_pings = false;
    assert_eq!(it.round().await, [REQUEST_FOR_REPORT]);
    for _ in 0..3 {
        assert_eq!(it.round().await, NOTHING);
    }
    it.settle();
    assert!(!it.events().contains("TASK_"));
    assert_eq!(it.stuck(), ["The agent does not respond"]);
    it.end().await;
}

#[tokio::test]
async fn an_agent_that_only_responds_to_pings_is_marked_unreachable_after_the_reregistration_timeout() {
    let mut it = Scenario::start(true).await;
    it.launch("t");
    it.received().await;
    let timeout = it.led.leadership.context.config.agent_reregister_timeout;
    for _ in 0..timeout.as_secs() / CONFIRMATION_TIMEOUT.as_secs() {
        assert_eq!(it.round().await, [REQUEST_FOR_REPORT]);
        it.settle();
    }
    assert_eq!(it.stuck(), ["The agent responds to pings, but does not reregister"]);
    it.round().await;
    it.settle();
    assert_has(&it.events(), &["TASK_UNREACHABLE"]);
    it.round().await;
    assert!(it.led.leadership.unconfirmed.iter().next().is_none());
    it.end().await;
}

#[tokio::test]
async fn the_exit_of_an_executor_that_the_log_rejected_is_learned_from_a_report() {
    let mut it = Scenario::start(true).await;
    it.launch_task(task_with_executor(&it.framework_id, &it.agent_id, "t", "e"));
    it.status("t", TaskState::TaskFinished, 1);
    it.send(&ExitedExecutorMessage {
        slave_id: it.agent_id.to_proto(),
        framework_id: it.framework_id.to_proto(),
        executor_id: "e".into(),
        status: 0,
    });
    it.reject();
    it.received().await;
    it.round_with(&["t"]).await;
    assert!(it.led.log.registry.agent(&it.agent_id).unwrap().used.is_empty());
    assert_eq!(it.round().await, NOTHING);
    it.end().await;
}

#[tokio::test]
async fn an_executor_that_a_restarted_agent_stopped_silently_is_released() {
    let mut it = Scenario::start(true).await;
    it.launch_task(task_with_executor(&it.framework_id, &it.agent_id, "t", "e"));
    it.status("t", TaskState::TaskRunning, 1);
    it.received().await;
    assert_eq!(it.report(&it.report_of(&[])).await, ["reconciliation"]);

    let gone = status(&it.framework_id, &it.agent_id, "t", TaskState::TaskGone, 2);
    let mut update = gone.update.decode().unwrap();
    update.status.reason = Some(Reason::AgentRestarted.into());
    it.send(&StatusUpdateMessage {
        update,
        ..StatusUpdateMessage::default()
    });
    it.settle();
    it.round_with(&[]).await;
    assert!(it.led.log.registry.agent(&it.agent_id).unwrap().used.is_empty());
    it.end().await;
}

#[tokio::test]
async fn a_task_that_was_declared_gone_because_of_an_outdated_report_is_killed() {
    let mut it = Scenario::start(true).await;
    it.launch("t");
    let (outdated, current) = (it.report_of(&[]), it.report_of(&["t"]));
    it.led
        .leadership
        .removals()
        .mark_unreachable(&it.agent_id, "test", it.now)
        .unwrap();
    it.settle();
    it.report(&outdated).await;
    assert_has(&it.events(), &["TASK_UNREACHABLE", "TASK_GONE"]);
    // Once as the effect of its command, and once with the answer.
    assert_eq!(it.report(&current).await, ["KillTask", "KillTask"]);
    assert!(!it.events().contains("TASK_"));
    it.end().await;
}
