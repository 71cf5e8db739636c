//! Directories and secrets where containers want them.

use super::*;

#[tokio::test]
#[ignore = "needs root"]
async fn containers_of_a_group_share_a_volume_and_see_secrets_where_the_host_has_nothing() {
    let work_dir = tempfile::tempdir().unwrap();
    std::fs::set_permissions(work_dir.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
    let outside = tempfile::tempdir().unwrap();
    std::fs::write(outside.path().join("file"), "of the host\n").unwrap();
    std::fs::set_permissions(outside.path(), std::fs::Permissions::from_mode(0o777)).unwrap();
    let mut master = Master::start().await;
    let agent = AgentProcess::start(work_dir.path(), master.address);
    master.register().await;

    // Neither `/` nor `/etc` has these; both are to be as they were afterwards.
    let unique = format!("mesoraft-test-{}", std::process::id());
    let (top, config) = (
        PathBuf::from(format!("/{unique}")),
        PathBuf::from(format!("/etc/{unique}")),
    );
    let script = "id -un; cat $1/token; stat -c %a $1/token; ls $1; test -e /etc/passwd && echo other files stay\n\
                  (: > host/new) 2>/dev/null || echo read-only; cat host/file; echo content > $2/cache/file";
    let mut writer = shell("writer", "");
    writer.command = Some(CommandInfo {
        shell: Some(false),
        value: Some("/bin/sh".into()),
        arguments: ["sh", "-c", script, "script"]
            .map(str::to_owned)
            .into_iter()
            .chain([config.display().to_string(), top.display().to_string()])
            .collect(),
        ..Default::default()
    });
    let is_root = nix::unistd::Uid::effective().is_root();
    let user = if is_root { "nobody" } else { "" };
    if is_root {
        writer.command.as_mut().unwrap().user = Some(user.into());
    }
    let writer = with_volumes(
        writer,
        vec![
            volume(&format!("/{unique}/cache"), Mode::Rw, shared("shared/cache")),
            volume(&format!("/etc/{unique}/token"), Mode::Ro, secret_source(SECRET)),
            volume("host", Mode::Ro, host(outside.path())),
        ],
    );
    let reader = with_volumes(
        shell(
            "reader",
            "until cat in/side/file 2>/dev/null; do sleep 0.02; done; touch in/side/from-reader; ls /etc | grep mesoraft-test",
        ),
        vec![volume("in/side", Mode::Rw, shared("shared/cache"))],
    );
    master.send("RunTaskGroupMessage", &group(&master, true, vec![writer, reader]));
    let mut states = Vec::new();
    while states.len() < 2 {
        let message: StatusUpdateMessage = master.update().await;
        master.acknowledge(&message);
        let status = message.update.status;
        if status.state() != TaskState::TaskStarting && status.state() != TaskState::TaskRunning {
            states.push((status.task_id.value, status.message));
        }
    }
    let pod = run_of(work_dir.path(), "pod");
    let said = |task: &str, name: &str| std::fs::read_to_string(pod.join("tasks").join(task).join(name)).unwrap();
    let expected = format!("{SECRET}400\ntoken\nother files stay\nread-only\nof the host\n");
    let writer = said("writer", "stdout");
    let (name, rest) = writer
        .split_once('\n')
        .unwrap_or_else(|| panic!("{states:?} {}", said("writer", "stderr")));
    assert_eq!(rest, expected, "{states:?} {}", said("writer", "stderr"));
    assert!(!is_root || name == user, "{name}");
    // Its last command finds nothing, so that it fails: the other container's mounts are its own.
    assert_eq!(
        said("reader", "stdout"),
        "content\n",
        "{states:?} {}",
        said("reader", "stderr")
    );
    assert!(pod.join("shared/cache/from-reader").exists());
    assert!(!top.exists() && !config.exists(), "nothing changed on the host");
    assert!(!outside.path().join("new").exists());
    drop(agent);
    // Neither records nor sandboxes have it, except where the container itself has written it to.
    let files = files_with(work_dir.path(), SECRET);
    assert_eq!(files, [pod.join("tasks/writer/stdout")]);
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_volume_that_cannot_be_had_fails_its_task_with_the_reason() {
    let work_dir = tempfile::tempdir().unwrap();
    let outside = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink("/etc", outside.path().join("link")).unwrap();
    let mut master = Master::start().await;
    let _agent = AgentProcess::start(work_dir.path(), master.address);
    master.register().await;
    let missing = outside.path().join("missing");
    let inside = outside.path().join("file").display().to_string();
    let own = |path: &str| {
        let mut source = shared(path);
        source.sandbox_path.as_mut().unwrap().r#type = Some(source::sandbox_path::Type::Self_ as i32);
        source
    };
    for (task, volumes, words) in [
        (
            "no-source",
            vec![volume("in", Mode::Rw, host(&missing))],
            ["'in'", missing.to_str().unwrap()],
        ),
        (
            "no-parent",
            vec![volume("in", Mode::Rw, shared("x"))],
            ["'in'", "task group"],
        ),
        (
            "upwards",
            vec![volume("../in", Mode::Rw, own("x"))],
            ["'../in'", "without '..'"],
        ),
        (
            "of-the-host",
            vec![
                volume(outside.path().to_str().unwrap(), Mode::Rw, host(outside.path())),
                volume(&format!("{inside}/x"), Mode::Rw, own("x")),
            ],
            [inside.as_str(), "belongs to the host"],
        ),
    ] {
        master.run(with_volumes(shell(task, "true"), volumes));
        let status = master.until(task, TaskState::TaskFailed).await;
        assert_eq!(status.reason, Some(Reason::ContainerLaunchFailed as i32));
        let message = status.message.unwrap();
        for word in words {
            assert!(message.contains(word), "{task}: {message}");
        }
    }
}
