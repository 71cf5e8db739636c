//! Commands beside a task, terminals, and what containers use.

use super::*;

#[tokio::test]
#[ignore = "needs root"]
async fn a_command_beside_a_task_has_its_user_environment_files_and_volumes() {
    let work_dir = tempfile::tempdir().unwrap();
    std::fs::set_permissions(work_dir.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
    let mut master = Master::start().await;
    let _agent = AgentProcess::start(work_dir.path(), master.address);
    master.register().await;
    let mut task = shell("t", "exec sleep 1000");
    task.command.as_mut().unwrap().environment = Some(Environment {
        variables: vec![environment::Variable {
            name: "OF_TASK".into(),
            value: Some("yes".into()),
            ..Default::default()
        }],
    });
    task.command.as_mut().unwrap().user = Some("nobody".into());
    task = with_volumes(task, vec![volume("token", Mode::Ro, secret_source(SECRET))]);
    master.send("RunTaskGroupMessage", &group(&master, true, vec![task]));
    let container = master.until("t", TaskState::TaskRunning).await;
    let container = container.container_status.unwrap().container_id.unwrap();
    let address = master.agent.as_ref().unwrap().address.to_string();
    let json = AgentClient::new(&address, Encoding::Json, &Seams::real());
    let client = AgentClient::new(&address, Encoding::Protobuf, &Seams::real());

    let text = "id -un; echo $OF_TASK; pwd; cat token 2>/dev/null; echo oops >&2; exit 3";
    let mut session = json.launch_session(container.clone(), sh(text), None).await.unwrap();
    let (stdout, stderr, code) = outcome(&mut session).await;
    assert_eq!((stderr.as_str(), code), ("oops\n", Some(3)), "{stdout}");
    assert_eq!(session.next().await.unwrap(), None);
    let lines: Vec<&str> = stdout.lines().collect();
    assert_eq!(lines[0], "nobody", "{stdout}");
    assert_eq!(lines[1], "yes");
    assert_eq!(
        lines[2],
        run_of(work_dir.path(), "pod").join("tasks/t").to_str().unwrap()
    );
    assert_eq!(lines.get(3).copied(), Some(SECRET), "it sees what the task sees");

    let mut session = client
        .launch_session(container.clone(), sh("cat; echo end"), None)
        .await
        .unwrap();
    let input = session.input();
    assert!(input.write("one ").await && input.write("two ").await && input.close().await);
    assert_eq!(
        outcome(&mut session).await,
        ("one two end\n".into(), String::new(), Some(0))
    );
    input.finish().await.unwrap();
}

/// Launches the task `t`, which waits, and answers its container and a client of its agent.
async fn waiting_task(master: &mut Master) -> (ContainerId, AgentClient) {
    master.run(shell("t", "exec sleep 1000"));
    let status = master.until("t", TaskState::TaskRunning).await;
    let address = master.agent.as_ref().unwrap().address.to_string();
    let client = AgentClient::new(address, Encoding::Protobuf, &Seams::real());
    (status.container_status.unwrap().container_id.unwrap(), client)
}

#[tokio::test]
async fn a_shell_at_a_terminal_knows_its_size_and_can_be_interrupted() {
    let work_dir = tempfile::tempdir().unwrap();
    let mut master = Master::start().await;
    let _agent = AgentProcess::start(work_dir.path(), master.address);
    master.register().await;
    let (container, client) = waiting_task(&mut master).await;
    let size = WindowSize { rows: 10, columns: 20 };
    let command = sh("PS1='$ ' exec sh -i");
    let mut session = client
        .launch_session(container.clone(), command, Some(size))
        .await
        .unwrap();
    let input = session.input();
    input.write("stty size; tty\n").await;
    let said = until_said(&mut session, "/dev/pts/").await;
    assert!(said.contains("10 20\r\n"), "{said}");
    input.resize(30, 40).await;
    // Interrupted before the command is in the foreground, the shell would go on waiting for it.
    input.write("stty size; sh -c 'echo be''gun; exec sleep 1000'\n").await;
    let said = until_said(&mut session, "begun\r\n").await;
    assert!(said.contains("30 40\r\n"), "{said}");
    let second = client.attach_input(session.id().clone());
    let OperatorError::Refused { status, .. } = second.finish().await.unwrap_err() else {
        panic!("one at a time may write");
    };
    assert_eq!(status, 409);
    let mut listener = client.attach_output(session.id().clone()).await.unwrap();
    input.write("\x03").await;
    // What is typed before the prompt goes with the interrupted line.
    until_said(&mut session, "$ ").await;
    input.write("echo still $((40 + 2))\n").await;
    until_said(&mut session, "still 42").await;
    assert!(matches!(listener.next().await.unwrap(), Some(SessionEvent::Stdout(_))));
    input.write("exit 5\n").await;
    assert_eq!(outcome(&mut session).await.2, Some(5));
}

/// What is heard until `text` was said.
async fn until_heard(listener: &mut ContainerOutput, text: &str) -> String {
    let mut said = String::new();
    while !said.contains(text) {
        let next = tokio::time::timeout(std::time::Duration::from_secs(60), listener.next()).await;
        match next.unwrap_or_else(|_| panic!("nothing behind {said:?}")).unwrap() {
            Some(SessionEvent::Stdout(bytes)) => said.push_str(&String::from_utf8_lossy(&bytes)),
            other => panic!("{other:?} behind {said:?}"),
        }
    }
    said
}

#[tokio::test]
async fn whoever_attaches_to_a_task_with_a_terminal_types_at_it_also_after_the_agent_was_replaced() {
    let work_dir = tempfile::tempdir().unwrap();
    let mut master = Master::start().await;
    let mut agent = AgentProcess::start(work_dir.path(), master.address);
    master.register().await;
    let mut task = shell("t", "stty size; PS1='$ ' exec sh -i");
    task.container = Some(ContainerInfo {
        r#type: container_info::Type::Mesos as i32,
        tty_info: Some(TtyInfo {
            window_size: Some(WindowSize { rows: 11, columns: 22 }),
        }),
        ..Default::default()
    });
    master.run(task);
    let status = master.until("t", TaskState::TaskRunning).await;
    let container = status.container_status.unwrap().container_id.unwrap();
    let address = master.agent.as_ref().unwrap().address;
    let client = AgentClient::new(address.to_string(), Encoding::Protobuf, &Seams::real());
    let mut listener = client.attach_output(container.clone()).await.unwrap();
    let input = client.attach_input(container.clone());
    input.write("echo one $((40 + 2))\n").await;
    until_heard(&mut listener, "one 42").await;

    // The terminal is its supervisor's.
    agent.kill();
    let successor = AgentProcess::start_on(work_dir.path(), master.address, address.port());
    std::mem::replace(&mut agent, successor).forget();
    master.reregister().await;
    let mut listener = client.attach_output(container.clone()).await.unwrap();
    let input = client.attach_input(container);
    input.resize(33, 44).await;
    input.write("stty size\n").await;
    until_heard(&mut listener, "33 44\r\n").await;
    input.write("exit 3\n").await;
    let ended = master.until("t", TaskState::TaskFailed).await;
    assert!(ended.message().contains("status 3"), "{}", ended.message());
    while listener.next().await.unwrap().is_some() {}
    input.finish().await.unwrap();
    // The log has all of it.
    let sandbox = run_of(work_dir.path(), "t");
    let log = std::fs::read_to_string(sandbox.join("stdout")).unwrap();
    for text in ["11 22\r\n", "one 42\r\n", "33 44\r\n"] {
        assert!(log.contains(text), "{log:?}");
    }
}

#[tokio::test]
async fn a_session_ends_with_its_connection_with_the_agent_and_with_its_task() {
    let work_dir = tempfile::tempdir().unwrap();
    let mut master = Master::start().await;
    let mut agent = AgentProcess::start(work_dir.path(), master.address);
    master.register().await;
    let (container, client) = waiting_task(&mut master).await;
    let refused = client.attach_output(container.clone()).await.unwrap_err();
    assert!(refused.to_string().contains("has no terminal"), "{refused}");
    let mut killed = client
        .launch_session(container.clone(), sh("sleep 1000"), None)
        .await
        .unwrap();
    client.kill_container(killed.id().clone(), Some(15)).await.unwrap();
    assert_eq!(outcome(&mut killed).await.2, Some(128 + 15));

    let waits = || sh("echo $$; exec sleep 1000");
    let pid = |said: String| PathBuf::from(format!("/proc/{}", said.trim()));
    let mut dropped = client.launch_session(container.clone(), waits(), None).await.unwrap();
    let process = pid(until_said(&mut dropped, "\n").await);
    assert!(process.exists());
    drop(dropped);
    support::wait_until(|| !process.exists()).await;
    let mut orphaned = client.launch_session(container.clone(), waits(), None).await.unwrap();
    let process = pid(until_said(&mut orphaned, "\n").await);
    let port = master.agent.as_ref().unwrap().address.port();
    agent.kill();
    support::wait_until(|| !process.exists()).await;
    let successor = AgentProcess::start_on(work_dir.path(), master.address, port);
    std::mem::replace(&mut agent, successor).forget();
    master.reregister().await;
    let mut outlived = client.launch_session(container.clone(), waits(), None).await.unwrap();
    until_said(&mut outlived, "\n").await;
    master.kill("t");
    let code = outcome(&mut outlived).await.2;
    assert!(matches!(code, Some(137 | 143)), "{code:?}");
    master.until("t", TaskState::TaskKilled).await;
    let gone = client.launch_session(container, sh("true"), None).await.unwrap_err();
    assert!(gone.to_string().contains("404"), "{gone}");
}

#[tokio::test]
async fn what_containers_use_and_write_is_found_without_knowing_directories() {
    let work_dir = tempfile::tempdir().unwrap();
    let mut master = Master::start().await;
    let _agent = AgentProcess::start(work_dir.path(), master.address);
    master.register().await;
    let tasks = vec![
        shell("a", "echo of a; sleep 1000 & exec sleep 1000"),
        shell("b", "exec sleep 1000"),
    ];
    master.send("RunTaskGroupMessage", &group(&master, true, tasks));
    let mut running = BTreeMap::new();
    while running.len() < 2 {
        let message = master.update().await;
        master.acknowledge(&message);
        let status = message.update.status;
        if status.state() == TaskState::TaskRunning {
            running.insert(
                status.task_id.value,
                status.container_status.unwrap().container_id.unwrap(),
            );
        }
    }
    let address = master.agent.as_ref().unwrap().address.to_string();
    let client = AgentClient::new(&address, Encoding::Protobuf, &Seams::real());
    let stdout = format!("/frameworks/{FRAMEWORK}/executors/pod/runs/latest/tasks/a/stdout");
    let (size, content) = client.read_file(&stdout, 0, 100).await.unwrap();
    assert_eq!((size, &content[..]), (5, &b"of a\n"[..]));

    assert_eq!(client.containers(false).await.unwrap().len(), 1);
    let containers = client.containers(true).await.unwrap();
    assert_eq!(containers.len(), 3);
    let of = |id: &ContainerId| {
        let container = containers
            .iter()
            .find(|container| container.container_id == *id)
            .unwrap();
        container.resource_statistics.clone().unwrap()
    };
    let (a, b) = (of(&running["a"]), of(&running["b"]));
    let pod = of(running["a"].parent.as_ref().unwrap());
    assert_eq!((a.processes, b.processes, pod.processes), (Some(2), Some(1), Some(3)));
    assert!(a.mem_total_bytes.unwrap() > b.mem_total_bytes.unwrap() / 2 && b.mem_total_bytes.unwrap() > 0);
    assert!(a.cpus_user_time_secs.is_some() && a.cpus_system_time_secs.is_some());
}
