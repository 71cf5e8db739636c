//! A real agent is restarted, shut down and told of teardowns, and takes launches again afterwards.

use std::path::Path;

use proto::internal::{DatedShutdownFrameworkMessage, RunTaskMessage, ShutdownMessage, SlaveRegisteredMessage};
use proto::v1::task_status::Reason;
use proto::v1::{FrameworkInfo, TaskState};

use crate::support::{self, AgentProcess, FRAMEWORK, Master, framework, shell};

fn without_checkpoint(master: &Master, task: &str, command: &str) -> RunTaskMessage {
    RunTaskMessage {
        framework: FrameworkInfo {
            checkpoint: None,
            ..framework()
        },
        ..master.run_message(shell(task, command))
    }
}

#[tokio::test]
async fn a_framework_without_checkpointing_loses_its_tasks_in_a_restart_and_launches_again() {
    let work_dir = tempfile::tempdir().unwrap();
    let mut master = Master::start().await;
    let mut agent = AgentProcess::start(work_dir.path(), master.address);
    master.register().await;
    master.send(
        "RunTaskMessage",
        &without_checkpoint(&master, "before", "exec sleep 1000"),
    );
    let running = master.until("before", TaskState::TaskRunning).await;
    let pid = running.container_status.unwrap().executor_pid.unwrap();
    agent.kill();
    agent.forget();

    let _agent = AgentProcess::start(work_dir.path(), master.address);
    assert_eq!(master.reregister().await.tasks, []);
    support::wait_until(|| !Path::new(&format!("/proc/{pid}")).exists()).await;
    // A master that has not seen any update sends the launch again.
    master.send(
        "RunTaskMessage",
        &without_checkpoint(&master, "before", "exec sleep 1000"),
    );
    let status = master.until("before", TaskState::TaskGone).await;
    assert_eq!(status.reason(), Reason::AgentRestarted);
    master.send("RunTaskMessage", &without_checkpoint(&master, "after", "true"));
    master.until("after", TaskState::TaskFinished).await;
}

#[tokio::test]
async fn an_agent_that_its_master_has_shut_down_takes_launches_after_its_next_start() {
    let work_dir = tempfile::tempdir().unwrap();
    let mut master = Master::start().await;
    let mut agent = AgentProcess::start(work_dir.path(), master.address);
    master.register().await;
    master.run(shell("before", "exec sleep 1000"));
    master.until("before", TaskState::TaskRunning).await;
    master.send("ShutdownMessage", &ShutdownMessage::default());
    let mut agent = tokio::task::spawn_blocking(move || {
        assert!(agent.wait().success());
        agent
    })
    .await
    .unwrap();
    agent = AgentProcess::start(&agent.work_dir, master.address);
    master.reregister().await;
    master.run(shell("after", "true"));
    master.until("after", TaskState::TaskFinished).await;
    drop(agent);
}

#[tokio::test]
async fn a_launch_from_before_a_teardown_does_not_run_and_a_later_one_does() {
    let work_dir = tempfile::tempdir().unwrap();
    let mut master = Master::start().await;
    let _agent = AgentProcess::start(work_dir.path(), master.address);
    master.register().await;
    let teardown = DatedShutdownFrameworkMessage {
        framework_id: FRAMEWORK.into(),
        removed_at: Some(10),
    };
    master.send("ShutdownFrameworkMessage", &teardown);
    master.run_taken_at(Some(10), shell("late", "true"));
    master.run_taken_at(Some(11), shell("restored", "true"));
    master.until("restored", TaskState::TaskFinished).await;
    assert_eq!(support::status_files(work_dir.path()).len(), 1, "only one has run");
}

#[tokio::test]
async fn an_agent_that_is_admitted_a_second_time_reregisters_under_its_first_id() {
    let work_dir = tempfile::tempdir().unwrap();
    let mut master = Master::start().await;
    let _agent = AgentProcess::start(work_dir.path(), master.address);
    master.register().await;
    let second = SlaveRegisteredMessage {
        slave_id: "second".into(),
        connection: None,
    };
    master.send("SlaveRegisteredMessage", &second);
    assert_eq!(master.reregister().await.slave.id, Some(support::AGENT.into()));
    master.run(shell("t", "true"));
    master.until("t", TaskState::TaskFinished).await;
}
