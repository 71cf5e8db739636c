//! How the launcher sets up a process.

use super::*;

pub(super) fn contained(id: &str, command: &str, mut container: Value) -> Value {
    let mut task = shell_task(id, command);
    container["type"] = json!("MESOS");
    task["container"] = container;
    task
}

pub(super) fn health_check(command: &str) -> Value {
    json!({
        "type": "COMMAND", "command": {"value": command},
        "delay_seconds": 0, "interval_seconds": 0.05, "grace_period_seconds": 0, "consecutive_failures": 2,
    })
}

#[test]
fn settings_are_applied_or_reported() -> Result<()> {
    let mut stage = stage(&[r#"--executor_environment_variables={"A":"agent","B":"agent"}"#])?;
    // The last test fails if the task is in the agent's session instead of its supervisor's.
    let mut plain = shell_task(
        "plain",
        "sleep 0.1; echo $0 $A $B; [ $(cut -d' ' -f6 /proc/$$/stat) = $PPID ]",
    );
    plain["command"]["environment"] = json!({"variables": [{"name": "B", "value": "task"}]});
    plain["max_completion_time"] = json!({"nanoseconds": 0});
    let mut local = shell_task("local", "");
    local["command"] = json!({
        "shell": false, "value": "tool", "arguments": ["echo", "found"],
        "uris": [{"value": "/bin/echo", "output_file": "tool"}],
    });
    let mut sick = shell_task("sick", "exec sleep 100");
    sick["health_check"] = health_check("exit 3");
    let files = |soft| json!({"rlimit_info": {"rlimits": [{"type": "RLMT_NOFILE", "soft": soft, "hard": 200}]}});
    stage.launch(&[
        plain,
        local,
        sick,
        contained("limited", "ulimit -Sn; ulimit -Hn", files(100)),
        contained("inverted", "true", files(300)),
        contained(
            "seccomp",
            "true",
            json!({"linux_info": {"seccomp": {"profile_name": "strict"}}}),
        ),
        contained("shm", "true", json!({"linux_info": {"shm_size": 1}})),
    ])?;
    assert_eq!(stage.output("plain")?, "sh agent task\n");
    assert_eq!(stage.output("local")?, "found\n");
    assert_eq!(stage.output("limited")?, "100\n200\n");
    ensure_fails(&mut stage, "inverted", "RLMT_NOFILE")?;
    ensure_fails(&mut stage, "seccomp", "seccomp.profile_name")?;
    stage.until("shm", "TASK_FINISHED")?;
    ensure!(
        stage
            .read("shm", "stderr")?
            .contains("ignored a container setting: 'linux_info.shm_size'")
    );
    assert_eq!(
        stage.until("sick", "TASK_KILLED")?["message"],
        "Killed as unhealthy: the health check failed 2 times in a row (exit code 3). \
         Command terminated with signal Terminated"
    );
    stage.passed()
}

#[test]
#[ignore = "needs root"]
fn a_task_has_its_users_groups_and_the_namespaces_that_it_requests() -> Result<()> {
    enter_mount_namespace()?;
    let files = tempfile::tempdir()?;
    let script = "chmod 755 .; (cat /etc/group; echo team:x:4711:nobody) > group; mount --bind group /etc/group
        echo shared > file; chgrp 4711 file; chmod 640 file";
    sh(files.path(), script)?;
    // The agent inherits a duplicate, which is not close-on-exec.
    let _inherited = nix::unistd::dup(std::fs::File::open(files.path().join("group"))?)?;
    let mut stage = stage(&[])?;
    let mut member = shell_task("member", "id -G; cat file; ! ls -l /proc/$$/fd | grep /group");
    member["command"]["user"] = json!("nobody");
    member["command"]["uris"] = json!([{"value": files.path().join("file")}]);
    let host_ipc = std::fs::read_link("/proc/self/ns/ipc")?;
    let script = format!(
        "set -ex; [ $(uname -n) = web-1 ]; grep -w web-1 /etc/hosts; df -k /dev/shm | grep -w 3072
         [ $(readlink /proc/self/ns/ipc) != '{}' ]; grep -a agent-executor /proc/1/cmdline",
        host_ipc.display()
    );
    let container = json!({"hostname": "web-1", "linux_info": {"ipc_mode": "PRIVATE", "shm_size": 3, "share_pid_namespace": false}});
    let mut checked = contained("checked", "exec sleep 100", container.clone());
    checked["health_check"] = health_check(&script);
    stage.launch(&[member, checked, contained("private", &script, container)])?;
    assert_eq!(stage.output("member")?, "65534 4711\nshared\n");
    stage.until("private", "TASK_FINISHED")?;
    stage.until_status("checked", "healthy", |status| status["healthy"] == true)?;
    stage.kill("checked")?;
    stage.until("checked", "TASK_KILLED")?;
    stage.passed()
}

#[test]
#[ignore = "needs root"]
fn capabilities_stay_within_the_operators_bounds() -> Result<()> {
    let mut stage = stage(&[
        "--isolation=linux/capabilities,linux/nnp",
        r#"--bounding_capabilities={"capabilities":["CHOWN","NET_BIND_SERVICE"]}"#,
    ])?;
    let show = "echo $(sed -nE 's/^(CapEff|CapBnd|NoNewPrivs):\\s0*(.)/\\2/p' /proc/self/status)";
    let task = |id, set: &str, names: &[&str]| {
        let mut task = contained(id, show, json!({"linux_info": {set: {"capabilities": names}}}));
        task["command"]["user"] = json!("nobody");
        task
    };
    stage.launch(&[
        shell_task("root", show),
        task("granted", "effective_capabilities", &["NET_BIND_SERVICE"]),
        task("none", "bounding_capabilities", &[]),
        task("effective", "effective_capabilities", &["SYS_ADMIN"]),
        task("bounding", "bounding_capabilities", &["SYS_ADMIN"]),
    ])?;
    assert_eq!(stage.output("root")?, "401 401 1\n");
    assert_eq!(stage.output("granted")?, "400 401 1\n");
    assert_eq!(stage.output("none")?, "0 0 1\n");
    ensure_fails(&mut stage, "effective", "SYS_ADMIN")?;
    ensure_fails(&mut stage, "bounding", "SYS_ADMIN")?;
    stage.passed()
}
