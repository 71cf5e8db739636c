//! The messages that libraries other than libmesos still send.

use proto::internal::{
    DeactivateFrameworkMessage, ExecutorToFrameworkMessage, ExitedExecutorMessage, FrameworkReregisteredMessage,
    FrameworkToExecutorMessage, KillTaskMessage, LaunchTasksMessage, LostSlaveMessage, ReconcileTasksMessage,
    RescindResourceOfferMessage, ResourceOffersMessage, ReviveOffersMessage, RunTaskMessage, StatusUpdate,
    StatusUpdateAcknowledgementMessage, StatusUpdateMessage, UnregisterSlaveMessage,
};
use proto::v0::scheduler::Call;
use proto::v1::offer::{Operation, operation};
use proto::v1::scheduler::call::{self, Type};
use proto::v1::{self, AgentId, Filters, TaskId, TaskState, TaskStatus};

use super::framework::{error, named, registered, subscribe, task, version};
use super::peer::{Peer, agent, master, scalar};

fn running(framework_id: &v1::FrameworkId, agent_id: &AgentId) -> StatusUpdate {
    let uuid = Some(vec![0x49; 16].into());
    StatusUpdate {
        framework_id: framework_id.clone(),
        executor_id: Some(v1::ExecutorId { value: "e".to_owned() }),
        slave_id: Some(agent_id.clone()),
        status: TaskStatus {
            task_id: TaskId { value: "t".to_owned() },
            state: TaskState::TaskRunning as i32,
            uuid: uuid.clone(),
            ..TaskStatus::default()
        },
        timestamp: 7.0,
        uuid,
        latest_state: None,
    }
}

/// Messages to an executor and back, its task's end and its own.
async fn executor_is_reached(driver: &mut Peer, agent: &mut Peer, framework_id: &v1::FrameworkId, agent_id: &AgentId) {
    let executor_id = v1::ExecutorId { value: "e".to_owned() };
    let to_executor = FrameworkToExecutorMessage {
        slave_id: agent_id.clone(),
        framework_id: framework_id.clone(),
        executor_id: executor_id.clone(),
        data: "hello".into(),
    };
    driver.send(&to_executor);
    assert_eq!(agent.next::<FrameworkToExecutorMessage>().await, to_executor);
    let answer = ExecutorToFrameworkMessage {
        slave_id: agent_id.clone(),
        framework_id: framework_id.clone(),
        executor_id: executor_id.clone(),
        data: "hello".into(),
    };
    agent.send(&answer);
    assert_eq!(driver.next::<ExecutorToFrameworkMessage>().await, answer);
    let kill = KillTaskMessage {
        framework_id: framework_id.clone(),
        task_id: TaskId { value: "t".to_owned() },
        ..KillTaskMessage::default()
    };
    driver.send(&kill);
    let passed_on: KillTaskMessage = agent.next().await;
    assert_eq!(
        (passed_on.framework_id, passed_on.task_id),
        (kill.framework_id, kill.task_id)
    );
    let exited = ExitedExecutorMessage {
        slave_id: agent_id.clone(),
        framework_id: framework_id.clone(),
        executor_id,
        status: 9,
    };
    agent.send(&exited);
    assert_eq!(driver.next::<ExitedExecutorMessage>().await, exited);
}

#[tokio::test]
async fn the_messages_of_older_drivers_do_what_calls_do() {
    let master = master().await;
    let total = vec![scalar("cpus", 2.0), scalar("mem", 512.0)];
    let (mut agent, agent_id) = agent(&master, total, Vec::new(), version()).await;
    let (mut driver, framework_id) = registered(&master, "scheduler(1)", 60.0).await;
    let offers: ResourceOffersMessage = driver.next().await;
    assert_eq!(offers.pids, [agent.pid.to_string()]);

    // An aborted driver keeps nothing; when it is back it is offered the same again.
    driver.send(&DeactivateFrameworkMessage {
        framework_id: framework_id.clone(),
    });
    assert_eq!(
        driver.next::<RescindResourceOfferMessage>().await.offer_id,
        offers.offers[0].id
    );
    driver.send(&subscribe(named(&framework_id, 60.0), false));
    driver.next::<FrameworkReregisteredMessage>().await;
    let decline = |offers: &ResourceOffersMessage, tasks| LaunchTasksMessage {
        framework_id: framework_id.clone(),
        tasks,
        filters: Filters {
            refuse_seconds: Some(0.0),
        },
        offer_ids: offers.offers.iter().map(|offer| offer.id.clone()).collect(),
    };
    let offers = driver.next().await;
    driver.send(&decline(&offers, Vec::new()));
    driver.send(&ReviveOffersMessage {
        framework_id: framework_id.clone(),
        roles: Vec::new(),
    });
    let offers = driver.next().await;
    driver.send(&decline(&offers, vec![task(&agent_id)]));
    let run: RunTaskMessage = agent.next().await;
    assert_eq!(run.pid, Some(driver.pid.to_string()));

    let update = running(&framework_id, &agent_id);
    agent.send(&StatusUpdateMessage {
        update: update.clone(),
        pid: Some(agent.pid.to_string()),
        launched_at: None,
    });
    let told: StatusUpdateMessage = driver.next().await;
    assert_eq!(
        told.pid,
        Some(agent.pid.to_string()),
        "whoever waits for the acknowledgement"
    );
    assert_eq!(
        (&told.update.uuid, told.update.latest_state),
        (&update.uuid, Some(TaskState::TaskRunning as i32))
    );
    driver.send(&StatusUpdateAcknowledgementMessage {
        slave_id: agent_id.clone(),
        framework_id: framework_id.clone(),
        task_id: told.update.status.task_id,
        uuid: told.update.uuid.unwrap(),
    });
    assert_eq!(
        agent.next::<StatusUpdateAcknowledgementMessage>().await.uuid,
        vec![0x49; 16]
    );

    let unknown = TaskStatus {
        task_id: TaskId { value: "u".to_owned() },
        ..TaskStatus::default()
    };
    driver.send(&ReconcileTasksMessage {
        framework_id: framework_id.clone(),
        statuses: vec![unknown],
        ..ReconcileTasksMessage::default()
    });
    let told: StatusUpdateMessage = driver.next().await;
    assert_eq!(
        (told.update.status.state(), told.update.uuid, told.pid),
        (TaskState::TaskLost, None, None)
    );

    executor_is_reached(&mut driver, &mut agent, &framework_id, &agent_id).await;

    // Nobody would tell a driver what became of an operation that it named.
    let offers: ResourceOffersMessage = driver.next().await;
    let reserve = Operation {
        r#type: Some(operation::Type::Reserve as i32),
        id: Some(v1::OperationId { value: "o".to_owned() }),
        ..Operation::default()
    };
    driver.send(&Call {
        framework_id: Some(framework_id.clone()),
        r#type: Some(Type::Accept as i32),
        accept: Some(call::Accept {
            offer_ids: offers.offers.into_iter().map(|offer| offer.id).collect(),
            operations: vec![reserve],
            filters: None,
        }),
        ..Call::default()
    });
    let refusal = error(&mut driver).await;
    assert!(
        refusal.ends_with("please use the HTTP scheduler API for this feature"),
        "{refusal}"
    );

    agent.send(&UnregisterSlaveMessage {
        slave_id: agent_id.clone(),
    });
    assert_eq!(driver.next::<LostSlaveMessage>().await.slave_id, agent_id);
    master.shutdown(false).await;
}
