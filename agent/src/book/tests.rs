//! Requests that must end, and state that must not outlive its reason, across restarts at any point of a commit.

use std::path::Path;
use std::time::Duration;

use prost::Message;
use proto::internal::{
    ExitedExecutorMessage, KillTaskMessage, ReregisterSlaveMessage, RunTaskGroupMessage, RunTaskMessage,
    StatusUpdateAcknowledgementMessage, StatusUpdateMessage, UpdateFrameworkMessage,
};
use proto::v1::executor::{Call, call};
use proto::v1::task_status::Source;
use proto::v1::{
    CommandInfo, DrainConfig, ExecutorInfo, FrameworkInfo, TaskGroupInfo, TaskInfo, TaskState, TaskStatus,
    executor_info,
};

use super::garbage::tests::book;
use super::{Book, Effect};
use crate::messages;
use crate::simulated::Machine;
use crate::spec::{Exit, Phase, ProcessStatus};
use crate::store::recover;

const AGENT: &str = "m-S0";
const FRAMEWORK: &str = "f";
const EXECUTOR: &str = "e";

/// A registered agent's book, and its disk.
struct Stored {
    book: Book,
    machine: Machine,
}

fn framework() -> FrameworkInfo {
    FrameworkInfo {
        id: Some(FRAMEWORK.into()),
        checkpoint: Some(true),
        ..Default::default()
    }
}

fn task(id: &str) -> TaskInfo {
    TaskInfo {
        task_id: id.into(),
        agent_id: AGENT.into(),
        command: Some(CommandInfo::default()),
        ..Default::default()
    }
}

fn command(id: &str) -> RunTaskMessage {
    RunTaskMessage {
        framework: framework(),
        task: task(id),
        ..Default::default()
    }
}

fn custom(id: &str) -> RunTaskMessage {
    let mut message = command(id);
    message.task.executor = Some(ExecutorInfo {
        executor_id: EXECUTOR.into(),
        command: message.task.command.take(),
        ..Default::default()
    });
    message
}

fn status(task: &str, state: TaskState) -> (String, TaskState) {
    (task.to_owned(), state)
}

impl Stored {
    fn new() -> Stored {
        Stored {
            book: book(10, 10).0,
            machine: Machine::new(Path::new("/w")).0,
        }
    }

    /// Commits, and acknowledges updates until none is left. Returns them.
    fn settle(&mut self) -> Vec<(String, TaskState)> {
        let mut statuses = Vec::new();
        loop {
            self.book.changes().commit(&self.machine).unwrap();
            let updates = self.sent::<StatusUpdateMessage>(messages::STATUS_UPDATE);
            if updates.is_empty() {
                return statuses;
            }
            for StatusUpdateMessage { update, .. } in updates {
                statuses.push(status(&update.status.task_id.value, update.status.state()));
                self.book.acknowledge(&StatusUpdateAcknowledgementMessage {
                    slave_id: AGENT.into(),
                    framework_id: update.framework_id,
                    task_id: update.status.task_id,
                    uuid: update.uuid.unwrap(),
                });
            }
        }
    }

    fn sent<M: Message + Default>(&mut self, wanted: &str) -> Vec<M> {
        let decode = |effect| match effect {
            Effect::ToMaster { name, body } if name == wanted => Some(M::decode(body).unwrap()),
            _ => None,
        };
        self.book.take_effects().into_iter().filter_map(decode).collect()
    }

    /// Returns the number of processes that the new agent kills.
    fn restart(&mut self) -> usize {
        self.machine.kill_agent_after(u32::MAX);
        self.book = book(10, 10).0;
        self.book.disconnected();
        self.book.restore(recover(&self.machine, &self.book.layout).unwrap());
        let killed = self.book.take_effects().into_iter().filter_map(|effect| match effect {
            Effect::Kill { directory, .. } => Some(directory),
            _ => None,
        });
        let killed: std::collections::BTreeSet<_> = killed.collect();
        self.book.registered(AGENT);
        killed.len()
    }

    /// The agent is killed after this many changes of its commit, and restarts.
    fn crash_after(&mut self, changes: u32) -> usize {
        self.machine.kill_agent_after(changes);
        self.book.changes().commit(&self.machine).unwrap_err();
        self.restart()
    }

    fn exit(&mut self, process: &str) {
        let status = ProcessStatus {
            phase: Phase::Exited,
            exit: Some(Exit::Code(1)),
            ..ProcessStatus::running(1)
        };
        self.book.process_changed(process, &status);
    }

    fn exit_all(&mut self) {
        for (process, _) in self.book.live_processes() {
            self.exit(&process);
        }
    }

    /// A custom executor that has subscribed and reported `state` for its task.
    fn run_custom(&mut self, id: &str, state: TaskState) {
        self.book.run_task(custom(id));
        self.book
            .subscribe_executor(FRAMEWORK, EXECUTOR, Default::default(), None);
        self.update(id, state);
        assert_eq!(self.settle(), [status(id, state)]);
    }

    fn update(&mut self, id: &str, state: TaskState) {
        let status = TaskStatus {
            task_id: id.into(),
            state: state.into(),
            source: Some(Source::Executor.into()),
            uuid: Some(self.book.uuid()),
            ..Default::default()
        };
        let call = Call {
            framework_id: FRAMEWORK.into(),
            executor_id: EXECUTOR.into(),
            r#type: Some(call::Type::Update.into()),
            update: Some(call::Update { status }),
            ..Default::default()
        };
        self.book.executor_call(call).unwrap();
    }

    fn kill(&mut self, id: &str) {
        self.book.kill_task(&KillTaskMessage {
            framework_id: FRAMEWORK.into(),
            task_id: id.into(),
            ..Default::default()
        });
    }

    fn assert_launches(&mut self) {
        self.book.run_task(command("probe"));
        assert_eq!(self.settle(), [status("probe", TaskState::TaskStarting)]);
    }
}

#[tokio::test]
async fn the_flag_of_earlier_releases_ends_the_old_runs_and_no_later_one() {
    let mut agent = Stored::new();
    agent.book.run_task(command("old"));
    agent.book.shut_down_everything();
    agent.settle();
    agent.machine.store_as_0_3_0().unwrap();
    assert_eq!(agent.restart(), 1);
    let report = ReregisterSlaveMessage::decode(&*agent.book.registration(false).1).unwrap();
    assert_eq!((report.tasks, report.frameworks), (vec![], vec![]));
    agent.exit_all();
    agent.assert_launches();
    assert_eq!(agent.restart(), 0, "the flag was cleared");
}

#[tokio::test]
async fn after_an_undated_teardown_launches_are_rejected_until_the_framework_is_announced_again() {
    let mut agent = Stored::new();
    agent.book.tear_down(FRAMEWORK, None);
    agent.book.run_task(command("late"));
    assert_eq!(agent.settle(), [status("late", TaskState::TaskLost)]);
    assert!(agent.book.live_processes().is_empty());
    agent.book.update_framework(UpdateFrameworkMessage {
        framework_id: FRAMEWORK.into(),
        ..Default::default()
    });
    agent.assert_launches();
}

#[tokio::test]
async fn a_kill_for_an_unknown_framework_is_answered_and_its_launch_does_not_run() {
    let mut agent = Stored::new();
    agent.kill("t");
    assert_eq!(agent.settle(), [status("t", TaskState::TaskLost)]);
    agent.book.run_task(command("t"));
    assert!(agent.book.live_processes().is_empty());
}

#[tokio::test]
async fn a_rejected_launch_does_not_run_when_it_is_repeated_after_the_cause_has_passed() {
    let mut agent = Stored::new();
    let launch = |launched_at| RunTaskMessage {
        launched_at: Some(launched_at),
        ..command("t")
    };
    agent.book.run_task(command("drained"));
    agent.book.drain(DrainConfig::default());
    agent.book.run_task(launch(1));
    agent.exit_all();
    agent.book.run_task(launch(1));
    assert!(agent.book.live_processes().is_empty());
    agent.book.run_task(launch(2));
    assert_eq!(agent.book.live_processes().len(), 1);
}

#[tokio::test]
async fn a_drain_rejects_launches_after_a_reregistration_only_if_the_master_repeats_it() {
    for (is_repeated, state) in [(true, TaskState::TaskLost), (false, TaskState::TaskStarting)] {
        let mut agent = Stored::new();
        agent.run_custom("slow", TaskState::TaskRunning);
        agent.book.drain(DrainConfig::default());
        agent.settle();
        agent.book.registration(false);
        if is_repeated {
            agent.book.drain(DrainConfig::default());
        }
        agent.book.registered(AGENT);
        agent.book.run_task(command("t"));
        assert_eq!(agent.settle(), [status("t", state)]);
    }
}

#[tokio::test]
async fn an_idle_executor_does_not_keep_a_drain_in_force() {
    let mut agent = Stored::new();
    agent.run_custom("t", TaskState::TaskRunning);
    agent.book.drain(DrainConfig::default());
    agent.update("t", TaskState::TaskKilled);
    agent.settle();
    // Masters repeat the drain at each reregistration.
    agent.book.drain(DrainConfig::default());
    agent.assert_launches();
}

#[tokio::test]
async fn a_rejection_is_sent_although_a_completed_task_has_the_same_id() {
    let mut agent = Stored::new();
    agent.run_custom("t", TaskState::TaskFinished);
    let mut again = custom("t");
    again.task.executor.as_mut().unwrap().command = None;
    agent.book.run_task(again);
    assert_eq!(agent.settle(), [status("t", TaskState::TaskLost)]);
}

#[tokio::test(start_paused = true)]
async fn a_launch_or_kill_does_not_wait_for_ever_for_a_disconnected_executor() {
    for is_kill in [false, true] {
        let mut agent = Stored::new();
        agent.run_custom("t", TaskState::TaskRunning);
        let (container, _) = agent.book.live_processes().remove(0);
        agent.book.executor_disconnected(&container);
        tokio::time::advance(Duration::from_secs(3_600)).await;
        agent.book.fire_timers();
        assert_eq!(agent.settle(), [], "nothing waits for it yet");
        match is_kill {
            true => agent.kill("t"),
            false => agent.book.run_task(custom("u")),
        }
        tokio::time::advance(agent.book.config.executor_registration_timeout).await;
        agent.book.fire_timers();
        assert!(
            agent
                .settle()
                .contains(&status(if is_kill { "t" } else { "u" }, TaskState::TaskLost))
        );
    }
}

#[tokio::test]
async fn an_exit_between_the_report_and_its_answer_is_sent_after_the_answer() {
    let mut agent = Stored::new();
    agent.run_custom("t", TaskState::TaskFinished);
    agent.book.disconnected();
    agent.book.registration(false);
    agent.exit_all();
    assert_eq!(agent.sent::<ExitedExecutorMessage>(messages::EXITED_EXECUTOR), []);
    agent.book.registered(AGENT);
    assert_eq!(agent.sent::<ExitedExecutorMessage>(messages::EXITED_EXECUTOR).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_shutdown_of_an_executor_survives_a_restart() {
    let mut agent = Stored::new();
    agent.run_custom("t", TaskState::TaskRunning);
    agent.book.shut_down_executor(FRAMEWORK, EXECUTOR);
    agent.settle();
    agent.restart();
    assert!(
        agent.book.executor_container(FRAMEWORK, EXECUTOR).is_err(),
        "it cannot resubscribe"
    );
    tokio::time::advance(agent.book.config.executor_shutdown_grace_period).await;
    agent.book.fire_timers();
    assert!(
        agent
            .book
            .take_effects()
            .iter()
            .any(|effect| matches!(effect, Effect::Kill { .. }))
    );
}

#[tokio::test]
async fn tasks_fail_if_only_the_exit_of_their_executor_was_stored() {
    let mut agent = Stored::new();
    agent.run_custom("t", TaskState::TaskRunning);
    agent.exit_all();
    agent.crash_after(1);
    assert_eq!(agent.settle(), [status("t", TaskState::TaskFailed)]);
}

#[tokio::test]
async fn tasks_are_killed_if_only_the_drain_was_stored() {
    let mut agent = Stored::new();
    agent.book.run_task(command("t"));
    agent.settle();
    agent.book.drain(DrainConfig::default());
    assert_eq!(agent.crash_after(1), 1);
    agent.exit_all();
    agent.settle();
    agent.assert_launches();
}

fn group(tasks: &[&str]) -> RunTaskGroupMessage {
    RunTaskGroupMessage {
        framework: framework(),
        executor: ExecutorInfo {
            executor_id: EXECUTOR.into(),
            r#type: Some(executor_info::Type::Default.into()),
            ..Default::default()
        },
        task_group: TaskGroupInfo {
            tasks: tasks.iter().map(|id| task(id)).collect(),
        },
        ..Default::default()
    }
}

#[tokio::test]
async fn the_end_of_a_default_executor_is_reported_if_it_was_stored_without_that_of_its_task() {
    let mut agent = Stored::new();
    agent.book.run_task_group(group(&["a"]));
    agent.settle();
    agent.exit_all();
    agent.crash_after(1);
    assert_eq!(
        agent.book.live_processes().len(),
        1,
        "the end of the task was not stored"
    );
    agent.exit_all();
    assert_eq!(agent.sent::<ExitedExecutorMessage>(messages::EXITED_EXECUTOR).len(), 1);
}

#[tokio::test]
async fn a_group_ends_if_only_the_failure_of_one_member_was_stored() {
    let mut agent = Stored::new();
    agent.book.run_task_group(group(&["a", "b"]));
    agent.settle();
    let process = agent.book.task(FRAMEWORK, "a").unwrap().1.process.clone().unwrap();
    agent.exit(&process);
    assert_eq!(agent.crash_after(1), 1);
}

#[tokio::test]
async fn a_launch_that_was_stored_in_part_does_not_come_back_beside_its_repetition() {
    let mut agent = Stored::new();
    agent.settle();
    agent.book.run_task(command("t"));
    // Its executor and task are stored, its framework is not.
    agent.crash_after(2);
    agent.settle();
    agent.book.run_task(command("t"));
    agent.settle();
    agent.restart();
    assert_eq!(agent.book.processes.len(), 1);
}
