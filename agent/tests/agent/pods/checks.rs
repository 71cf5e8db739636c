//! Health checks and checks.

use super::*;

fn seconds(check: HealthCheck) -> HealthCheck {
    HealthCheck {
        delay_seconds: Some(0.0),
        interval_seconds: Some(0.02),
        grace_period_seconds: Some(0.0),
        consecutive_failures: Some(3),
        ..check
    }
}

/// Takes and acknowledges updates until one of `task` has this reason.
async fn until_reason(master: &mut Master, task: &str, reason: Reason) -> TaskStatus {
    loop {
        let message = master.update().await;
        master.acknowledge(&message);
        let status = message.update.status;
        if status.task_id.value == task && status.reason == Some(reason as i32) {
            assert_eq!(status.state, TaskState::TaskRunning as i32);
            return status;
        }
    }
}

#[tokio::test]
async fn checks_go_on_while_the_agent_is_away_and_a_task_that_is_not_healthy_is_killed() {
    let work_dir = tempfile::tempdir().unwrap();
    let mut master = Master::start().await;
    let mut agent = AgentProcess::start(work_dir.path(), master.address);
    master.register().await;
    let fact = work_dir.path().join("fact");
    std::fs::write(&fact, "3").unwrap();
    let command = |text: String| CommandInfo {
        value: Some(text),
        ..Default::default()
    };
    let mut task = shell("t", "exec sleep 1000");
    // The check runs in the sandbox, with the task's environment.
    task.check = Some(CheckInfo {
        r#type: Some(check_info::Type::Command as i32),
        command: Some(check_info::Command {
            command: command(format!("[ $PWD = $MESOS_SANDBOX ] && exit $(cat {})", fact.display())),
        }),
        delay_seconds: Some(0.0),
        interval_seconds: Some(0.02),
        ..Default::default()
    });
    task.health_check = Some(seconds(HealthCheck {
        r#type: Some(health_check::Type::Command as i32),
        command: Some(command(format!("[ $(cat {}) != 9 ]", fact.display()))),
        ..Default::default()
    }));
    let code = |exit_code| {
        Some(CheckStatusInfo {
            r#type: Some(check_info::Type::Command as i32),
            command: Some(check_status_info::Command { exit_code }),
            ..Default::default()
        })
    };
    master.run(task);
    let running = master.until("t", TaskState::TaskRunning).await;
    assert_eq!((running.check_status, running.healthy), (code(None), None));
    let (mut healthy, mut check) = (None, code(None));
    while healthy != Some(true) || check != code(Some(3)) {
        let message = master.update().await;
        master.acknowledge(&message);
        (healthy, check) = (message.update.status.healthy, message.update.status.check_status);
    }

    agent.kill();
    std::fs::write(&fact, "4").unwrap();
    std::mem::replace(&mut agent, AgentProcess::start(work_dir.path(), master.address)).forget();
    master.reregister().await;
    // What was not acknowledged in time comes again first.
    let mut status = TaskStatus::default();
    while status.check_status != code(Some(4)) {
        status = until_reason(&mut master, "t", Reason::TaskCheckStatusUpdated).await;
    }
    assert_eq!(status.healthy, Some(true));

    std::fs::write(&fact, "9").unwrap();
    let status = until_reason(&mut master, "t", Reason::TaskHealthCheckStatusUpdated).await;
    assert_eq!(status.healthy, Some(false));
    master.until("t", TaskState::TaskKilling).await;
    let killed = master.until("t", TaskState::TaskKilled).await;
    assert_eq!(killed.healthy, Some(false));
}

#[tokio::test]
async fn an_http_server_that_answers_with_an_error_is_not_healthy() {
    let work_dir = tempfile::tempdir().unwrap();
    let mut master = Master::start().await;
    let _agent = AgentProcess::start(work_dir.path(), master.address);
    master.register().await;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = u32::from(listener.local_addr().unwrap().port());
    let is_failing = Arc::new(AtomicBool::new(false));
    let fails = is_failing.clone();
    std::thread::spawn(move || {
        loop {
            let (mut connection, _) = listener.accept().unwrap();
            let answer = if fails.load(Ordering::Relaxed) {
                "503 Service Unavailable"
            } else {
                "200 OK"
            };
            let mut request = [0; 1024];
            if connection.read(&mut request).is_ok_and(|count| count > 0) {
                connection
                    .write_all(format!("HTTP/1.1 {answer}\r\n\r\n").as_bytes())
                    .ok();
            }
        }
    });
    let mut task = shell("t", "exec sleep 1000");
    task.health_check = Some(seconds(HealthCheck {
        r#type: Some(health_check::Type::Http as i32),
        http: Some(HttpCheckInfo {
            port,
            path: Some("/ready".into()),
            ..Default::default()
        }),
        ..Default::default()
    }));
    let sibling = shell("sibling", "exec sleep 1000");
    master.send("RunTaskGroupMessage", &group(&master, true, vec![task, sibling]));
    let status = until_reason(&mut master, "t", Reason::TaskHealthCheckStatusUpdated).await;
    assert_eq!(status.healthy, Some(true));
    is_failing.store(true, Ordering::Relaxed);
    let mut ended = Vec::new();
    while ended.len() < 2 {
        let message = master.update().await;
        master.acknowledge(&message);
        let status = message.update.status;
        if status.state() == TaskState::TaskKilled {
            ended.push((status.task_id.value, status.healthy));
        }
    }
    // Each task has a stream of updates of its own.
    ended.sort();
    assert_eq!(ended, [("sibling".to_owned(), None), ("t".to_owned(), Some(false))]);
}
