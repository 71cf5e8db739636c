//! Task groups as the DC/OS SDK builds them.

use cluster_tests::cluster::binary;
use cluster_tests::wait::wait_until;

use super::process::{contained, health_check};
use super::*;

#[test]
#[ignore = "needs root"]
fn members_share_their_executors_ipc_namespace_and_shm_across_a_restart_of_the_agent() -> Result<()> {
    enter_mount_namespace()?;
    let mut stage = stage(&[])?;
    let pod = json!({"type": "MESOS", "linux_info": {"ipc_mode": "PRIVATE", "shm_size": 5}});
    let member = |id, mode: Option<&str>, script: &str| {
        let mut task = contained(
            id,
            &format!("set -ex; {script}"),
            json!({"linux_info": {"ipc_mode": mode}}),
        );
        task["command"]["user"] = json!("nobody");
        task
    };
    let (has_queue, has_file) = ("grep -qw 621 /proc/sysvipc/msg", "test -e /dev/shm/pod-mark");
    let has_both = format!("{has_queue} && {has_file} && df -k /dev/shm | grep -w 5120");
    let mut server = member("server", Some("SHARE_PARENT"), "exec sleep 1000");
    server["health_check"] = health_check(&has_both);
    server["health_check"]["consecutive_failures"] = json!(10_000);
    let writer = member(
        "writer",
        Some("SHARE_PARENT"),
        "ipcmk -Q -p 621; touch /dev/shm/pod-mark",
    );
    stage.launch_group("pod", Some(pod.clone()), &[writer, server])?;
    stage.until_status("server", "healthy", |status| status["healthy"] == true)?;
    let has_neither = format!("! ({has_queue} || {has_file})");
    sh(Path::new("/"), &has_neither)?;

    stage.kill_agent()?;
    stage.start_agent()?;
    for (executor, id, mode, script) in [
        ("pod", "later", Some("SHARE_PARENT"), &has_both),
        ("pod", "unset", None, &format!("{has_queue}; ! {has_file}")),
        ("pod", "private", Some("PRIVATE"), &has_neither),
        ("other", "stranger", Some("SHARE_PARENT"), &has_neither),
    ] {
        stage.until_offered(|it| it["name"] == "cpus" && it["scalar"]["value"].as_f64() > Some(0.5))?;
        stage.launch_group(executor, Some(pod.clone()), &[member(id, mode, script)])?;
        ensure!(stage.until(id, "TASK_FINISHED")?["labels"].is_null());
    }
    stage.kill("server")?;
    stage.until("server", "TASK_KILLED")?;
    let folder = stage.cluster.folder().display().to_string();
    wait_until("the mounts are gone", PATIENCE, || {
        Ok(!std::fs::read_to_string("/proc/thread-self/mountinfo")?.contains(&folder))
    })?;
    stage.passed()
}

#[test]
fn an_ignored_setting_shows_in_updates_the_command_and_the_page() -> Result<()> {
    let mut stage = stage(&[])?;
    let pod = json!({"type": "MESOS", "rlimit_info": {"rlimits": [{"type": "RLMT_CORE"}]}});
    stage.launch_group("pod", Some(pod), &[shell_task("server", "exec sleep 1000")])?;
    stage.until("server", "TASK_RUNNING")?;
    let (port, reason) = (stage.cluster.port(0), "tasks do not inherit 'rlimit_info'");
    for (words, expected) in [
        (&["list"][..], "running, ignored settings"),
        (&["show", "server"], reason),
    ] {
        let output = Command::new(binary()?)
            .arg("tasks")
            .args(words)
            .arg(format!("--master=127.0.0.1:{port}"))
            .output()?;
        ensure!(String::from_utf8_lossy(&output.stdout).contains(expected), "{output:?}");
    }
    let framework = stage.scheduler.framework_id()?;
    let path = format!(
        "/ui/task?framework={}&id=server",
        framework["value"].as_str().unwrap_or_default()
    );
    let page = http::get(port, &path, PATIENCE)?.text();
    ensure!(
        page.contains("Ignored setting") && page.contains("rlimit_info"),
        "{page}"
    );
    stage.kill_agent()?;
    stage.start_agent()?;
    stage.kill("server")?;
    ensure!(
        stage.until("server", "TASK_KILLED")?["labels"]
            .to_string()
            .matches(reason)
            .count()
            == 1
    );
    stage.passed()
}

#[test]
fn tasks_find_the_hosts_libmesos_unless_the_operator_names_another() -> Result<()> {
    let flag = r#"--executor_environment_variables={"MESOS_NATIVE_LIBRARY":"/own"}"#;
    let mut cluster = Cluster::builder().masters(1).agents(1).agent_flag(flag).lay_out()?;
    let folder = cluster.folder().display().to_string();
    std::fs::write(cluster.folder().join("libmesos.so"), "")?;
    cluster.agents[0].set_env("LD_LIBRARY_PATH", &folder);
    cluster.start()?;
    let mut stage = Stage::new(cluster)?;
    stage.launch(&[shell_task(
        "task",
        "echo $MESOS_NATIVE_JAVA_LIBRARY $MESOS_NATIVE_LIBRARY",
    )])?;
    assert_eq!(stage.output("task")?, format!("{folder}/libmesos.so /own\n"));
    stage.passed()
}
