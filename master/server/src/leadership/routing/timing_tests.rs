//! Valid requests that arrive at a bad moment: behind a command in flight, or while the log rejects commands.

use master_core::command::{DrainAgent, FrameworkRemoval, RemoveFramework};
use master_core::fixture::{operation_status, task_info, uuid_of};
use proto::v1::offer::{Operation, operation};
use proto::v1::scheduler::{Call, call};
use proto::v1::{OperationState, TaskState};

use crate::actor::reply::Reply;
use crate::leadership::scenario::{NOTHING, Scenario};
use crate::leadership::*;

impl Scenario {
    /// A call as a v0 driver makes it, without waiting for a response.
    fn call(&mut self, kind: call::Type, call: Call) {
        let peer = ([127, 0, 0, 1], 1).into();
        (self.led.leadership).dispatch(
            &self.framework_id,
            peer,
            kind,
            call,
            Default::default(),
            Reply::to_nobody(),
        );
    }

    /// Launches a task on everything that is offered.
    fn accept(&mut self, task_id: &str, cpus: f64) {
        self.led.leadership.offering().allocate(None, Instant::now());
        let launch = Operation {
            r#type: Some(operation::Type::Launch.into()),
            launch: Some(operation::Launch {
                task_infos: vec![task_info(&self.agent_id, task_id, cpus)],
            }),
            ..Operation::default()
        };
        let accept = Some(call::Accept {
            offer_ids: self.led.leadership.offers.iter().map(|(id, _)| id.to_proto()).collect(),
            operations: vec![launch],
            filters: None,
        });
        self.call(
            call::Type::Accept,
            Call {
                accept,
                ..Call::default()
            },
        );
    }

    fn call_kill(&mut self, task_id: &str, agent_id: Option<&str>) {
        let kill = Some(call::Kill {
            task_id: task_id.into(),
            agent_id: agent_id.map(Into::into),
            kill_policy: None,
        });
        self.call(
            call::Type::Kill,
            Call {
                kill,
                ..Call::default()
            },
        );
    }

    fn call_acknowledge(&mut self, task_id: &str, uuid: u8) {
        let acknowledge = Some(call::Acknowledge {
            agent_id: self.agent_id.to_proto(),
            task_id: task_id.into(),
            uuid: uuid_of(uuid).to_vec().into(),
        });
        self.call(
            call::Type::Acknowledge,
            Call {
                acknowledge,
                ..Call::default()
            },
        );
    }
}

#[tokio::test]
async fn a_task_id_is_free_as_soon_as_its_acknowledgement_was_sent() {
    for is_acknowledged in [true, false] {
        let mut it = Scenario::start(true).await;
        it.accept("t", 4.0);
        it.settle();
        it.status("t", TaskState::TaskFailed, 1);
        it.received().await;
        if is_acknowledged {
            it.call_acknowledge("t", 1);
        }
        it.accept("t", 1.0);
        it.settle();
        assert_eq!(it.events().contains("duplicate ID"), !is_acknowledged);
        assert_eq!(it.received().await.contains(&"RunTask".to_owned()), is_acknowledged);
        it.end().await;
    }
}

#[tokio::test]
async fn the_resources_of_a_launch_in_flight_are_not_offered_again_when_its_agent_is_recounted() {
    let mut it = Scenario::start(true).await;
    let offered = |it: &mut Scenario| -> i64 {
        let leadership = &mut it.led.leadership;
        leadership.end_turn();
        leadership.offering().allocate(None, Instant::now());
        leadership
            .offers
            .iter()
            .map(|(_, it)| it.resources.scalar("cpus"))
            .sum()
    };
    it.accept("t", 3.0);
    it.led.leadership.agent_handler().agent_total_changed(&it.agent_id);
    assert_eq!(offered(&mut it), 0);
    it.settle();
    assert_eq!(offered(&mut it), 1_000);
    it.end().await;
}

#[tokio::test]
async fn the_kill_and_the_teardown_of_a_driver_are_retried_when_the_log_rejects_them() {
    let mut it = Scenario::start(true).await;
    it.launch("t");
    it.status("t", TaskState::TaskRunning, 1);
    it.call_kill("t", None);
    it.reject();
    it.round().await;
    it.settle();
    assert_eq!(it.received().await, ["KillTask"]);

    it.call(call::Type::Teardown, Call::default());
    it.reject();
    it.round().await;
    it.settle();
    assert!(it.led.log.registry.is_completed_framework(&it.framework_id));
    it.end().await;
}

#[tokio::test]
async fn a_kill_that_names_another_agent_is_answered_with_the_state_of_the_task() {
    let mut it = Scenario::start(true).await;
    it.launch("t");
    it.received().await;
    it.call_kill("t", Some("other"));
    it.settle();
    assert!(it.events().contains("TASK_STAGING"));
    assert_eq!(it.received().await, NOTHING);
    it.end().await;
}

#[tokio::test]
async fn an_operation_that_a_removed_framework_has_not_acknowledged_does_not_block_a_drain() {
    let mut it = Scenario::start(true).await;
    it.reserve(1);
    let finished = operation_status(&it.agent_id, 1, OperationState::OperationFinished, Some(2));
    it.send(&finished);
    it.settle();
    it.commit(RemoveFramework {
        framework_id: it.framework_id.clone(),
        reason: FrameworkRemoval::Teardown,
    });
    it.commit(DrainAgent {
        agent_id: it.agent_id.clone(),
        max_grace_period: None,
        mark_gone: false,
    });
    it.received().await;
    it.send(&finished);
    it.settle();
    assert_eq!(it.received().await, ["AcknowledgeOperationStatus"]);
    assert!(it.led.log.registry.drain(&it.agent_id).unwrap().is_done);
    it.end().await;
}

#[tokio::test]
async fn marking_a_disconnected_agent_unreachable_is_retried_when_the_log_rejects_it() {
    let mut it = Scenario::start(true).await;
    it.led.leadership.agent_handler().disconnect_agent(&it.agent_id);
    it.now = Instant::now() + it.led.leadership.context.config.agent_reregister_timeout;
    it.round().await;
    it.reject();
    it.round().await;
    it.settle();
    assert!(it.led.log.registry.unreachable_agent(&it.agent_id).is_some());
    it.end().await;
}
