use libprocess::Message;
use master_core::fixture::{Fixture, status, understanding, uuid_of};
use master_core::ids::FrameworkId;
use prost::Message as _;
use proto::internal::{StatusUpdateAcknowledgementMessage, StatusUpdateMessage};
use proto::v1::TaskState::{TaskFinished, TaskKilling, TaskRunning, TaskStarting};

use super::*;
use crate::leadership::fixture::{Led, Listening, admitted, master, record_in, reregistration, status_update};
use crate::leadership::frameworks::stream::MediaType;

/// A task whose agent has reported these states. Their uuids and timestamps count from 1.
fn task_after(states: &[TaskState], agent: &Listening) -> (Fixture, FrameworkId, AgentId) {
    let mut log = Fixture::new();
    let framework = log.framework(&[]);
    let id = admitted(&mut log, agent, understanding(0));
    log.launch(&framework, &id, "t");
    for (uuid, state) in (1..).zip(states) {
        log.status(&framework, &id, "t", *state, uuid);
    }
    (log, framework, id)
}

#[tokio::test]
async fn only_an_update_that_has_a_successor_is_late() {
    let agent = Listening::start().await;
    let all = [TaskStarting, TaskRunning, TaskKilling, TaskFinished];
    for (reported, state, uuid, is_late) in [
        (0, TaskStarting, 1, false),
        (1, TaskStarting, 1, false),
        (1, TaskRunning, 2, false),
        (2, TaskStarting, 1, true),
        (2, TaskStarting, 9, false),
        (2, TaskRunning, 9, false),
        (2, TaskKilling, 3, false),
        (3, TaskRunning, 2, true),
        (3, TaskRunning, 9, false),
        (4, TaskRunning, 2, true),
        (4, TaskRunning, 9, true),
        (4, TaskFinished, 4, false),
        (4, TaskFinished, 9, false),
    ] {
        let (log, framework, id) = task_after(&all[..reported], &agent);
        let task = log.registry.task(&framework, &"t".into()).unwrap();
        let update = status(&framework, &id, "t", state, uuid).update.decode().unwrap();
        assert_eq!(is_superseded(task, &update), is_late, "{reported} {state:?} {uuid}");
    }
}

#[tokio::test]
async fn a_late_update_of_a_completed_task_is_acknowledged_and_not_proposed() {
    let mut agent = Listening::start().await;
    let (mut log, framework, id) = task_after(&[TaskRunning, TaskFinished], &agent);
    log.acknowledge(&framework, &id, "t", 2);
    let master = master().await;
    let mut led = Led::new(master.context(), log);
    led.leadership.message(&reregistration(&id, &agent.pid));
    led.confirm(1);
    let message = StatusUpdateMessage {
        update: status(&framework, &id, "t", TaskRunning, 1).update.decode().unwrap(),
        ..StatusUpdateMessage::default()
    };
    let proposed = led.leadership.view().soft_state().proposals;
    led.leadership.message(&Message {
        body: message.encode_to_vec().into(),
        ..status_update(&id, &agent.pid)
    });
    assert_eq!(led.leadership.view().soft_state().proposals, proposed);
    let acknowledged = loop {
        let message = agent.next().await;
        if message.name == "mesos.internal.StatusUpdateAcknowledgementMessage" {
            break StatusUpdateAcknowledgementMessage::decode(message.body).unwrap();
        }
    };
    assert_eq!(acknowledged.uuid[..], uuid_of(1));
    master.shutdown(false).await;
}

#[tokio::test]
async fn an_update_that_is_committed_behind_the_terminal_one_is_not_forwarded() {
    let agent = Listening::start().await;
    let (log, framework, id) = task_after(&[TaskRunning], &agent);
    let master = master().await;
    let mut led = Led::new(master.context(), log);
    let mut events = led.events_of(&framework, MediaType::Json);
    for (state, uuid) in [(TaskFinished, 2), (TaskRunning, 1)] {
        led.commit([(0, status(&framework, &id, "t", state, uuid).into())]);
    }
    let records = std::iter::from_fn(|| events.try_recv().ok()).flat_map(record_in);
    let text = String::from_utf8(records.collect()).unwrap();
    assert!(
        text.contains("TASK_FINISHED") && !text.contains("TASK_RUNNING"),
        "{text}"
    );
    master.shutdown(false).await;
}
