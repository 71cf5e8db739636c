use libprocess::Message;
use master_core::command::AgentFacts;
use master_core::decide;
use master_core::fixture::{Fixture, MASTER_PID, understanding};
use prost::Message as _;
use proto::internal::{RunTaskMessage, StatusUpdate};
use proto::v1::{self, TaskState, TaskStatus};

use super::*;
use crate::leadership::fixture::{Led, Listening, admitted, master, reregistration, status_update};

#[tokio::test]
async fn what_is_said_of_a_former_task_is_not_taken_for_news_of_the_one_that_has_its_id_now() {
    let mut agent = Listening::start().await;
    let mut log = Fixture::new();
    let framework = log.framework(&[]);
    let facts = AgentFacts {
        deduplicates_launches: true,
        ..understanding(0)
    };
    let id = admitted(&mut log, &agent, facts);
    let launched_at = |log: &Fixture| log.registry.task(&framework, &"t".into()).unwrap().launched_at.0;
    log.launch(&framework, &id, "t");
    let first = launched_at(&log);
    log.status(&framework, &id, "t", TaskState::TaskFinished, 1);
    let ended = log.registry.task(&framework, &"t".into()).unwrap().to_proto();
    log.acknowledge(&framework, &id, "t", 1);
    log.launch(&framework, &id, "t");
    let second = launched_at(&log);
    assert!(second > first);

    let master = master().await;
    let mut led = Led::new(master.context(), log);
    // The acknowledgement was lost with the connection: the agent reports the former task, and has not got the new one.
    let mut report = ReregisterSlaveMessage::decode(reregistration(&id, &agent.pid).body).unwrap();
    report.deduplicates_launches = Some(true);
    report.frameworks = vec![
        led.log
            .registry
            .framework(&framework)
            .unwrap()
            .info
            .message()
            .as_ref()
            .clone(),
    ];
    report.tasks = vec![ended];
    report.tasks_launched_at = vec![first];
    led.leadership.message(&Message {
        body: report.encode_to_vec().into(),
        ..reregistration(&id, &agent.pid)
    });
    led.leadership.launch_handler().forget_former(&mut report);
    assert_eq!(report.tasks, []);
    let pid = agent.pid.to_string();
    let decision = decide::reregistration(&led.log.registry, &report, &pid, MASTER_PID, false);
    let command = decision.command.expect("the launch is sent again");
    led.commit([(1, command.into())]);
    let run = loop {
        let message = agent.next().await;
        if message.name == "mesos.internal.RunTaskMessage" {
            break RunTaskMessage::decode(message.body).unwrap();
        }
    };
    assert_eq!(run.launched_at, Some(second));

    let update = |launched_at: u64| StatusUpdateMessage {
        update: StatusUpdate {
            framework_id: framework.to_proto(),
            slave_id: Some(id.to_proto()),
            uuid: Some(vec![1; 16].into()),
            status: TaskStatus {
                task_id: v1::TaskId::from("t"),
                state: TaskState::TaskFinished as i32,
                ..TaskStatus::default()
            },
            ..StatusUpdate::default()
        },
        pid: Some(agent.pid.to_string()),
        launched_at: Some(launched_at),
    };
    let proposed = led.leadership.view().soft_state().proposals;
    for (launched_at, news) in [(first, 0), (second, 1)] {
        led.leadership.message(&Message {
            body: update(launched_at).encode_to_vec().into(),
            ..status_update(&id, &agent.pid)
        });
        assert_eq!(led.leadership.view().soft_state().proposals, proposed + news);
    }
    let acknowledged = loop {
        let message = agent.next().await;
        if message.name == "mesos.internal.StatusUpdateAcknowledgementMessage" {
            break StatusUpdateAcknowledgementMessage::decode(message.body).unwrap();
        }
    };
    assert_eq!(acknowledged.uuid[..], [1; 16]);
    master.shutdown(false).await;
}
