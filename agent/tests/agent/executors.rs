//! Task groups and custom executors on a real agent process, driven by a scripted master.

use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use proto::ext::resource::scalar;
use proto::internal::{
    DrainSlaveMessage, ExecutorToFrameworkMessage, ExitedExecutorMessage, FrameworkToExecutorMessage, PingSlaveMessage,
    PongSlaveMessage, ShutdownExecutorMessage, ShutdownFrameworkMessage,
};
use proto::v1::task_status::Reason;
use proto::v1::{CommandInfo, DrainConfig, ExecutorInfo, TaskInfo, TaskState, executor_info};

use crate::support::{self, AGENT, AgentProcess, FRAMEWORK, Master, group, shell};

/// A task for an executor process that is this crate's helper.
fn custom(id: &str) -> TaskInfo {
    let executor = ExecutorInfo {
        executor_id: "custom".into(),
        framework_id: Some(FRAMEWORK.into()),
        r#type: Some(executor_info::Type::Custom as i32),
        command: Some(CommandInfo {
            shell: Some(false),
            value: Some(env!("CARGO_BIN_EXE_agent-for-tests").into()),
            arguments: vec!["agent-for-tests".into(), "executor".into()],
            ..Default::default()
        }),
        ..Default::default()
    };
    TaskInfo {
        command: None,
        executor: Some(executor),
        ..shell(id, "")
    }
}

#[tokio::test]
async fn a_killed_member_of_a_task_group_takes_its_siblings_and_then_the_executor_with_it() {
    let work_dir = tempfile::tempdir().unwrap();
    let mut master = Master::start().await;
    let _agent = AgentProcess::start(work_dir.path(), master.address);
    master.register().await;
    let tasks = vec![shell("first", "exec sleep 1000"), shell("second", "exec sleep 1000")];
    master.send("RunTaskGroupMessage", &group(&master, true, tasks));
    let mut running = Vec::new();
    while running.len() < 2 {
        let message = master.update().await;
        master.acknowledge(&message);
        if message.update.status.state == TaskState::TaskRunning as i32 {
            assert!(
                message
                    .update
                    .status
                    .container_status
                    .unwrap()
                    .container_id
                    .unwrap()
                    .parent
                    .is_some()
            );
            running.push(message.update.status.task_id.value);
        }
    }
    master.kill("first");
    master.until("first", TaskState::TaskKilled).await;
    let status = master.until("second", TaskState::TaskKilled).await;
    assert_eq!(
        status.message.as_deref(),
        Some("Command terminated with signal Terminated")
    );
    let exited: ExitedExecutorMessage = master.received("ExitedExecutorMessage").await;
    assert_eq!((exited.executor_id.value.as_str(), exited.status), ("pod", 0));
}

#[tokio::test]
async fn groups_share_an_executor_and_a_finished_member_leaves_its_siblings_alone() {
    let work_dir = tempfile::tempdir().unwrap();
    let mut master = Master::start().await;
    let _agent = AgentProcess::start(work_dir.path(), master.address);
    master.register().await;
    let go = work_dir.path().join("go");
    let wait = format!("while ! [ -e {} ]; do sleep 0.02; done", go.display());
    master.send(
        "RunTaskGroupMessage",
        &group(&master, true, vec![shell("done", "true"), shell("waits", &wait)]),
    );
    master.until("done", TaskState::TaskFinished).await;
    master.send(
        "RunTaskGroupMessage",
        &group(&master, false, vec![shell("fails", "exit 1")]),
    );
    master.until("fails", TaskState::TaskFailed).await;
    std::fs::write(go, "").unwrap();
    master.until("waits", TaskState::TaskFinished).await;

    master.send(
        "RunTaskGroupMessage",
        &group(&master, false, vec![shell("late", "true")]),
    );
    let status = master.until("late", TaskState::TaskDropped).await;
    assert_eq!(status.reason, Some(Reason::ExecutorTerminated as i32));
}

#[tokio::test]
async fn a_custom_executor_gets_tasks_kills_and_messages_and_its_updates_arrive() {
    let work_dir = tempfile::tempdir().unwrap();
    let mut master = Master::start().await;
    let mut agent = AgentProcess::start(work_dir.path(), master.address);
    master.register().await;
    master.run(custom("one"));
    let status = master.until("one", TaskState::TaskRunning).await;
    assert_eq!(status.executor_id, Some("custom".into()));
    let mut second = master.run_message(custom("two"));
    second.launch_executor = Some(false);
    master.send("RunTaskMessage", &second);
    master.until("two", TaskState::TaskRunning).await;

    let message = FrameworkToExecutorMessage {
        slave_id: AGENT.into(),
        framework_id: FRAMEWORK.into(),
        executor_id: "custom".into(),
        data: "hello".into(),
    };
    master.send("FrameworkToExecutorMessage", &message);
    let echo: ExecutorToFrameworkMessage = master.received("ExecutorToFrameworkMessage").await;
    assert_eq!(&echo.data[..], b"hello");
    master.kill("one");
    master.until("one", TaskState::TaskKilled).await;

    // The executor outlives the agent and comes back to its successor.
    agent.kill();
    let port = master.agent.as_ref().unwrap().address.port();
    let successor = AgentProcess::start_on(work_dir.path(), master.address, port);
    std::mem::replace(&mut agent, successor).forget();
    let report = master.reregister().await;
    assert_eq!(report.executor_infos.len(), 1);
    // The last acknowledgement may have come too late for the former agent; that task is reported as killed.
    let running = report
        .tasks
        .iter()
        .filter(|task| task.state == TaskState::TaskRunning as i32);
    assert_eq!(
        running.map(|task| task.task_id.value.as_str()).collect::<Vec<_>>(),
        ["two"]
    );
    let mut third = master.run_message(custom("three"));
    third.launch_executor = Some(false);
    master.send("RunTaskMessage", &third);
    master.until("three", TaskState::TaskRunning).await;

    let shutdown = ShutdownExecutorMessage {
        executor_id: Some("custom".into()),
        framework_id: Some(FRAMEWORK.into()),
    };
    master.send("ShutdownExecutorMessage", &shutdown);
    let exited: ExitedExecutorMessage = master.received("ExitedExecutorMessage").await;
    assert_eq!((exited.executor_id.value.as_str(), exited.status), ("custom", 0));
}

#[tokio::test]
async fn a_drained_agent_kills_its_tasks_and_refuses_launches_until_it_is_empty() {
    let work_dir = tempfile::tempdir().unwrap();
    let mut master = Master::start().await;
    let _agent = AgentProcess::start(work_dir.path(), master.address);
    master.register().await;
    // The drain lasts as long as this task, which ends when the test lets it.
    let (ready, released) = (work_dir.path().join("ready"), work_dir.path().join("released"));
    let script = format!(
        "trap '' TERM; touch {}; until [ -e {} ]; do sleep 0.05; done",
        ready.display(),
        released.display()
    );
    let grace_period = Some(proto::v1::DurationInfo { nanoseconds: 1 << 40 });
    master.run(TaskInfo {
        kill_policy: Some(proto::v1::KillPolicy { grace_period }),
        ..shell("t", &script)
    });
    master.until("t", TaskState::TaskRunning).await;
    support::wait_until(|| ready.exists()).await;
    let config = DrainConfig {
        max_grace_period: None,
        mark_gone: None,
    };
    master.send("DrainSlaveMessage", &DrainSlaveMessage { config });
    master.run(shell("refused", "true"));
    let mut seen = Vec::new();
    while seen.len() < 2 {
        let message = master.update().await;
        master.acknowledge(&message);
        let status = message.update.status;
        assert_eq!(status.reason, Some(Reason::AgentDraining as i32));
        if status.state != TaskState::TaskKilling as i32 {
            seen.push((status.task_id.value, status.state));
            std::fs::write(&released, "").unwrap();
        }
    }
    seen.sort();
    assert_eq!(
        seen,
        [
            ("refused".to_owned(), TaskState::TaskDropped as i32),
            ("t".to_owned(), TaskState::TaskKilled as i32)
        ]
    );
    master.run(shell("again", "true"));
    master.until("again", TaskState::TaskFinished).await;
}

#[tokio::test]
async fn a_shut_down_framework_ends_without_a_word_and_an_outdated_launch_is_dropped() {
    let work_dir = tempfile::tempdir().unwrap();
    let mut master = Master::start().await;
    let _agent = AgentProcess::start(work_dir.path(), master.address);
    master.register().await;
    let mut outdated = master.run_message(shell("outdated", "true"));
    outdated.resource_version_uuids[0].uuid = [7; 16].into();
    master.send("RunTaskMessage", &outdated);
    let status = master.until("outdated", TaskState::TaskDropped).await;
    assert_eq!(status.reason, Some(Reason::InvalidOffers as i32));

    master.run(shell("t", "exec sleep 1000"));
    let pid = master
        .until("t", TaskState::TaskRunning)
        .await
        .container_status
        .unwrap()
        .executor_pid
        .unwrap();
    master.send(
        "ShutdownFrameworkMessage",
        &ShutdownFrameworkMessage {
            framework_id: FRAMEWORK.into(),
        },
    );
    support::wait_until(|| !std::path::Path::new(&format!("/proc/{pid}")).exists()).await;
    master.send("PingSlaveMessage", &PingSlaveMessage { connected: true });
    let _: PongSlaveMessage = master.next("PongSlaveMessage").await;
}

#[tokio::test]
async fn an_agent_follows_to_the_next_leader_and_a_ping_that_says_disconnected_makes_it_register_again() {
    let work_dir = tempfile::tempdir().unwrap();
    let mut first = Master::start().await;
    let mut second = Master::start().await;
    let masters = format!("{},{}", first.address, second.address);
    second.names(first.address);
    let _agent = AgentProcess::start_with(
        work_dir.path(),
        &masters,
        "cpus:4;mem:1024;disk:1000;ports:[31000-31009]",
    );
    first.register().await;
    first.run(shell("t", "sleep 1000"));
    first.until("t", TaskState::TaskRunning).await;
    first.send("PingSlaveMessage", &PingSlaveMessage { connected: false });
    first.reregister().await;

    second.names(second.address);
    drop(first);
    let report = second.reregister().await;
    assert_eq!(report.tasks.len(), 1);
    second.kill("t");
    second.until("t", TaskState::TaskKilled).await;
}

#[tokio::test]
async fn a_custom_executor_has_the_persistent_volume_of_a_task_while_that_runs() {
    let work_dir = tempfile::tempdir().unwrap();
    let mut master = Master::start().await;
    let _agent = AgentProcess::start(work_dir.path(), master.address);
    master.register().await;
    let volume = |mode: &str| {
        let resource = serde_json::json!({
            "name": "disk", "type": "SCALAR", "scalar": {"value": 1}, "reservations": [{"type": "DYNAMIC", "role": "db"}],
            "disk": {"persistence": {"id": "v"}, "volume": {"container_path": "data", "mode": mode}},
        });
        vec![proto::json::from_slice(resource.to_string().as_bytes(), "Resource").unwrap()]
    };
    master.send(
        "CheckpointResourcesMessage",
        &proto::internal::CheckpointResourcesMessage {
            resources: volume("RW"),
        },
    );
    let launch = |master: &Master, id, mode| {
        let mut message = master.run_message(TaskInfo {
            resources: volume(mode),
            ..custom(id)
        });
        message.resource_version_uuids.clear();
        message.launch_executor = None;
        master.send("RunTaskMessage", &message);
    };
    launch(&master, "reader", "RO");
    assert!(
        master
            .update()
            .await
            .update
            .status
            .message()
            .contains("must be a resource of the executor")
    );
    for id in ["first", "second"] {
        launch(&master, id, "RW");
        master.until(id, TaskState::TaskRunning).await;
        let link = support::sandbox_of(work_dir.path(), "custom").join("data");
        std::fs::write(link.join(id), "").unwrap();
        master.kill(id);
        master.until(id, TaskState::TaskKilled).await;
        assert!(!link.exists());
        assert!(work_dir.path().join("volumes/roles/db/v").join(id).exists());
    }
}

/// The control group that limits the memory of a process, and the file with that limit; `None` if the agent has made none.
fn memory_group(pid: u32) -> Option<(PathBuf, &'static str)> {
    let groups = std::fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap();
    groups
        .lines()
        .filter(|line| line.contains("/mesoraft-agent-"))
        .find_map(|line| match line.split_once(':')?.1.split_once(':')? {
            ("memory", group) => Some((format!("/sys/fs/cgroup/memory{group}").into(), "memory.limit_in_bytes")),
            ("", group) => Some((format!("/sys/fs/cgroup{group}").into(), "memory.max")),
            _ => None,
        })
}

#[tokio::test]
#[ignore = "needs root and cgroups"]
async fn the_limit_of_a_custom_executor_grows_with_its_tasks_and_groups_below_it_end_with_it() {
    let work_dir = tempfile::tempdir().unwrap();
    let mut master = Master::start().await;
    let _agent = AgentProcess::start_after("export CGROUPS_V1=1", work_dir.path(), master.address);
    master.register().await;
    let with_memory = |task, megabytes| TaskInfo {
        resources: vec![scalar("mem", megabytes)],
        ..task
    };
    master.run(with_memory(custom("one"), 64.0));
    master.until("one", TaskState::TaskRunning).await;
    let processes = || support::process_ids(&work_dir.path().join("meta/frameworks"));
    support::wait_until(|| !processes().is_empty()).await;
    let executor = processes()[0];
    let (group, limit) = memory_group(executor.cast_unsigned()).expect("the executor has a memory cgroup");
    let megabytes = || {
        std::fs::read_to_string(group.join(limit))
            .unwrap()
            .trim()
            .parse::<u64>()
            .unwrap_or(u64::MAX)
            >> 20
    };
    assert_eq!(megabytes(), 64);
    let mut second = master.run_message(with_memory(custom("two"), 128.0));
    second.launch_executor = Some(false);
    master.send("RunTaskMessage", &second);
    master.until("two", TaskState::TaskRunning).await;
    assert_eq!(megabytes(), 192);
    let unlimited = |task| TaskInfo {
        limits: [("mem".to_owned(), proto::v1::value::Scalar { value: f64::INFINITY })].into(),
        ..with_memory(task, 1.0)
    };
    let mut third = master.run_message(unlimited(custom("three")));
    third.launch_executor = Some(false);
    master.send("RunTaskMessage", &third);
    master.until("three", TaskState::TaskRunning).await;
    assert!(megabytes() > 1 << 40, "the limit was not lifted");
    let pids = PathBuf::from(group.to_str().unwrap().replace("/memory/", "/pids/")).join("pids.max");
    assert_eq!(std::fs::read_to_string(pids).unwrap(), "98304\n");
    master.run(unlimited(shell("bursting", "grep -x 999 /proc/self/oom_score_adj")));
    master.until("bursting", TaskState::TaskFinished).await;

    // As a container runtime does it: the process is no descendant of the executor.
    let mut pod = std::process::Command::new("sleep").arg("60").spawn().unwrap();
    std::fs::create_dir_all(group.join("pods/one")).unwrap();
    std::fs::write(group.join("pods/one/cgroup.procs"), pod.id().to_string()).unwrap();
    kill(Pid::from_raw(executor), Signal::SIGKILL).unwrap();
    master.until("two", TaskState::TaskFailed).await;
    assert!(!group.exists(), "nothing is left when the resources are offered again");
    assert_eq!(pod.wait().unwrap().signal(), Some(Signal::SIGKILL as i32));

    // With swap, the kernel would move it there instead.
    if std::fs::read_to_string("/proc/swaps")
        .unwrap_or_default()
        .lines()
        .count()
        <= 1
    {
        master.run(with_memory(
            shell("greedy", "exec dd if=/dev/zero of=/dev/null bs=200M count=1"),
            32.0,
        ));
        let status = master.until("greedy", TaskState::TaskFailed).await;
        assert_eq!(status.reason(), Reason::ContainerLimitationMemory);
    }
}
