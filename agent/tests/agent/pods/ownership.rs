//! Who can write to each kind of volume, if the framework's user is not root.

use std::os::unix::fs::MetadataExt;

use proto::internal::CheckpointResourcesMessage;
use proto::v1::Resource;

use super::*;

const NOBODY: u32 = 65534;

fn persistent(id: &str) -> Resource {
    let resource = serde_json::json!({
        "name": "disk", "type": "SCALAR", "scalar": {"value": 1}, "reservations": [{"type": "DYNAMIC", "role": "db"}], "shared": {},
        "disk": {"persistence": {"id": id}, "volume": {"container_path": id, "mode": "RW"}},
    });
    proto::json::from_slice(resource.to_string().as_bytes(), "Resource").unwrap()
}

/// Runs a member of an executor that has the volume `data`, until it has the state.
async fn run(master: &mut Master, executor: &str, task: TaskInfo, state: TaskState) {
    let id = task.task_id.value.clone();
    let mut message = group(master, true, vec![task]);
    message.framework.user = "nobody".into();
    (message.executor.executor_id, message.executor.resources) = (executor.into(), vec![persistent("data")]);
    (message.launch_executor, message.resource_version_uuids) = (None, Vec::new());
    master.send("RunTaskGroupMessage", &message);
    master.until(&id, state).await;
}

fn member(id: &str, user: Option<&str>, script: &str) -> TaskInfo {
    let own = Volume {
        container_path: "/mnt".into(),
        host_path: Some("scratch".into()),
        mode: Mode::Rw as i32,
        ..Default::default()
    };
    let parents = [("data", "./data"), ("logs", "data/a/logs"), ("common", "common")]
        .map(|(name, path)| volume(name, Mode::Rw, shared(path)));
    let volumes = [own, volume("token", Mode::Ro, secret_source(SECRET))]
        .into_iter()
        .chain(parents);
    let mut task = with_volumes(shell(id, script), volumes.collect());
    task.command.as_mut().unwrap().user = user.map(Into::into);
    task.resources = vec![persistent("own")];
    task
}

#[tokio::test]
#[ignore = "needs root"]
async fn the_frameworks_user_writes_to_every_volume_and_nobody_takes_one_that_is_in_use() {
    let work_dir = tempfile::tempdir().unwrap();
    let mut master = Master::start().await;
    let _agent = AgentProcess::start_after("umask 077", work_dir.path(), master.address);
    master.register().await;
    master.send(
        "CheckpointResourcesMessage",
        &CheckpointResourcesMessage {
            resources: vec![persistent("data"), persistent("own")],
        },
    );
    let directory = |id: &str| work_dir.path().join("volumes/roles/db").join(id);
    let owners = || ["data", "own"].map(|id| directory(id).metadata().unwrap().uid());

    run(
        &mut master,
        "pod",
        member("first", Some("root"), "exec sleep 1000"),
        TaskState::TaskRunning,
    )
    .await;
    assert_eq!(owners(), [NOBODY, 0]);
    let script = "cat token && touch file /mnt/file data/file data/a/file logs/file common/file own/file";
    run(
        &mut master,
        "pod",
        member("writer", None, script),
        TaskState::TaskFinished,
    )
    .await;
    assert!(directory("data/a/logs/file").exists() && directory("data/file").exists());

    // As the start script of a database does.
    std::os::unix::fs::chown(directory("data"), Some(1), None).unwrap();
    run(
        &mut master,
        "pod",
        member("sidecar", None, "true"),
        TaskState::TaskFinished,
    )
    .await;
    run(
        &mut master,
        "other",
        member("stranger", Some("2"), "true"),
        TaskState::TaskFinished,
    )
    .await;
    assert_eq!(owners(), [1, NOBODY]);

    master.kill("first");
    master.until("first", TaskState::TaskKilled).await;
    run(
        &mut master,
        "next",
        member("successor", Some("2"), "true"),
        TaskState::TaskFinished,
    )
    .await;
    assert_eq!(owners(), [NOBODY, 2]);
}

#[test]
#[ignore = "needs root"]
fn the_tests_of_volumes_and_groups_pass_for_a_framework_that_is_not_root() {
    let mut tests = std::process::Command::new(std::env::current_exe().unwrap());
    tests.args([
        "--include-ignored",
        "pods::volumes::",
        "pods::checks::",
        "member_of_a_task_group",
        "groups_share_an_executor",
        "has_the_persistent_volume",
    ]);
    let output = tests.env(support::USER_VARIABLE, "nobody").output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && !report.contains(" 0 passed"), "{report}");
}
