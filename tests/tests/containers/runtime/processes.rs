//! The process of a container: its setup, volumes, sessions and end.

use std::fs;

use cluster_tests::http;
use cluster_tests::image::Layer;
use cluster_tests::terminal::Terminal;

use super::*;

/// Has a user and more layers than fit into the options of a mount.
fn push_application(host: &Host) -> Result<String> {
    let accounts = [
        ("etc/passwd", "app:x:70:71::/home/app:/bin/sh\n"),
        ("etc/group", "audio:x:29:app\n"),
    ];
    let (busybox, accounts) = (Layer::of_busybox()?, Layer::of_files(&accounts)?);
    let mut layers = vec![&busybox];
    layers.extend([&accounts; 60]);
    let config = json!({
        "User": "app", "WorkingDir": "/srv", "Env": ["PATH=/bin", "A=image", "B=image"], "StopSignal": "SIGUSR1",
        "Entrypoint": ["sh", "-c", "echo $(id -u; id -G; pwd) $HOME $PATH $A $B $0"], "Cmd": ["default"],
    });
    host.registry.push("app:1", &layers, &config)?;
    Ok(host.registry.image("app:1"))
}

#[test]
#[ignore = "needs root and containerd"]
fn the_image_and_the_task_set_up_the_process() -> Result<()> {
    let host = Host::enter()?;
    let image = push_application(&host)?;
    let registry = format!("--docker_registry=http://{}", host.registry.address());
    let mut stage = Stage::on(&host, &[&registry, "--docker_stop_timeout=1hrs"])?;
    let (mut docker, mut mesos) = (docker_task("docker", &image, ""), mesos_task("mesos", "app:1", ""));
    docker["command"] = json!({"shell": false, "environment": {"variables": [{"name": "B", "value": "task"}]}});
    mesos["command"] = json!({"shell": false, "arguments": ["given"]});
    let mut nobody = mesos_task("nobody", &image, "id -u");
    nobody["command"]["user"] = json!("nobody");
    let script = "id -u; id -G; pwd; hostname; ulimit -n; echo $A $PPID; cat /proc/sys/kernel/msgmax; nproc; \
                  grep db.example /etc/hosts; grep nameserver /etc/resolv.conf; stat -fc %b /dev/shm; \
                  touch /scratch/a /named/a /anonymous/a && grep -c ' / overlay ro' /proc/mounts";
    let parameters = "user=5:6 group-add=audio workdir=/bin hostname=web ulimit=nofile=100:200 env=A=parameter \
                      init=true sysctl=kernel.msgmax=4000 cpuset-cpus=0 add-host=db.example:192.0.2.1 dns=192.0.2.2 \
                      shm-size=1m tmpfs=/scratch:mode=1777 volume=data:/named volume=/anonymous read-only=true \
                      label=a=b log-driver=json-file pids-limit=50 memory-swap=128m memory-swappiness=0 cpus=1";
    let mut missing = mesos_task("missing", &image, "");
    missing["command"] = json!({"shell": false, "value": "no-such-program"});
    stage.launch(&[
        docker,
        mesos,
        nobody,
        missing,
        with_parameters(docker_task("parameters", &image, script), parameters),
        with_parameters(docker_task("unknown", &image, "true"), "link=db"),
        with_parameters(docker_task("stranger", &image, "true"), "user=stranger"),
        with_parameters(docker_task("terminal", &image, "stty size"), "tty=true"),
        docker_task(
            "stopped",
            &image,
            "trap 'sleep 4; exit 7' USR1; echo ready; sleep 1000 & wait",
        ),
    ])?;
    until_printed(&stage, "stopped", "ready")?;
    stage.kill("stopped")?;
    expect_output(&mut stage, "docker", "70 71 29 /srv /home/app /bin image task default")?;
    expect_output(&mut stage, "mesos", "70 71 29 /srv /home/app /bin image image given")?;
    expect_output(&mut stage, "nobody", "65534")?;
    expect_output(
        &mut stage,
        "parameters",
        "5 6 29 /bin web 100 parameter 1 4000 1 192.0.2.1 db.example nameserver 192.0.2.2 256 1",
    )?;
    expect_output(&mut stage, "terminal", "24 80")?;
    expect_failure(&mut stage, "missing", "no-such-program")?;
    expect_failure(&mut stage, "unknown", "Docker parameter 'link': not supported")?;
    expect_failure(&mut stage, "stranger", "the image has no user 'stranger'")?;
    let stopped = stage.until("stopped", "TASK_KILLED")?;
    ensure!(stopped["message"] == "Command exited with status 7", "{stopped}");
    passed(host, stage)
}

#[test]
#[ignore = "needs root and containerd"]
fn volumes_and_secrets_reach_the_user_of_a_container() -> Result<()> {
    let host = Host::enter()?;
    let mut stage = Stage::on(&host, &["--resources=cpus:4;mem:4096;disk(apps):1000"])?;
    fs::create_dir("/run/shared")?;
    fs::write("/run/shared/app.conf", "fetched\n")?;
    let disk = json!({
        "name": "disk", "type": "SCALAR", "scalar": {"value": 10}, "reservations": [{"type": "STATIC", "role": "apps"}],
        "disk": {"persistence": {"id": "db"}, "volume": {"container_path": "data", "mode": "RW"}},
    });
    let script = "set -e; cd $MESOS_SANDBOX; echo kept > /var/db/a; cat data/a /etc/app.conf /host/app.conf token; \
                  echo warning >&2; touch own; touch /host/new 2>&1 | grep -o Read-only";
    let mut task = with_resource(
        with_parameters(docker_task("db", &host.busybox(), script), "user=70"),
        disk.clone(),
    );
    task["agent_id"] = stage.agent_id()?;
    task["command"]["uris"] = json!([{"value": "/run/shared/app.conf"}]);
    let secret = json!({"type": "SECRET", "secret": {"type": "VALUE", "value": {"data": "aHVzaAo="}}});
    task["container"]["volumes"] = json!([
        {"host_path": "data", "container_path": "/var/db", "mode": "RW"},
        {"host_path": "app.conf", "container_path": "/etc/app.conf", "mode": "RO"},
        {"host_path": "/run/shared", "container_path": "/host", "mode": "RO"},
        {"host_path": "/run/created", "container_path": "/created", "mode": "RW"},
        {"source": secret, "container_path": "token", "mode": "RO"},
    ]);
    stage.accept(&[
        json!({"type": "CREATE", "create": {"volumes": [disk]}}),
        json!({"type": "LAUNCH", "launch": {"task_infos": [task]}}),
    ])?;
    expect_output(&mut stage, "db", "kept fetched fetched hush Read-only")?;
    ensure!(stage.read("db", "stderr")?.ends_with("warning\n") && stage.read("db", "token")?.is_empty());
    ensure!(fs::read_to_string(stage.cluster.folder().join("agent-1/volumes/roles/apps/db/a"))? == "kept\n");
    ensure!(Path::new("/run/created").is_dir());
    passed(host, stage)
}

#[test]
#[ignore = "needs root and containerd"]
fn sessions_checks_limits_and_kills_work_in_a_container() -> Result<()> {
    let host = Host::enter()?;
    let (mut stage, image) = (Stage::on(&host, &[])?, host.busybox());
    let mut service = docker_task("service", &image, "touch /well; exec sleep 1000");
    service["kill_policy"] = json!({"grace_period": {"nanoseconds": 100_000_000}});
    service["health_check"] = json!({
        "type": "COMMAND", "command": {"value": "test -e /well"}, "delay_seconds": 0, "interval_seconds": 0.5,
        "grace_period_seconds": 600, "consecutive_failures": 1,
    });
    let child = "sh -c 'trap \"sleep 0.3; echo saved; exit\" TERM; echo ready; sleep 1000 & wait'; echo continued";
    let mut graceful = mesos_task("graceful", &image, child);
    graceful["kill_policy"] = json!({"grace_period": {"nanoseconds": 3_600_000_000_000_u64}});
    stage.launch(&[
        service,
        graceful,
        docker_task("greedy", &image, "dd if=/dev/zero of=/dev/null bs=200M count=1"),
    ])?;
    stage.until_status("service", "healthy", |status| status["healthy"] == true)?;

    let input = host.folder().join("input");
    fs::write(&input, "x".repeat(1 << 20))?;
    let output = exec(
        &stage,
        &["-i"],
        "service",
        "cat; grep Seccomp: /proc/self/status >&2; exit 5",
    )?
    .stdin(fs::File::open(input)?)
    .output()?;
    let seen = (
        output.status.code(),
        output.stdout.len(),
        String::from_utf8(output.stderr)?,
    );
    ensure!(seen == (Some(5), 1 << 20, "Seccomp:\t2\n".into()), "{seen:?}");
    let mut shell = Terminal::start(&mut exec(&stage, &["-it"], "service", "tty; read code; exit $code")?)?;
    shell.wait_for("/dev/pts/0", PATIENCE)?;
    shell.write("6\n")?;
    ensure!(shell.wait_for_exit(PATIENCE)?.code() == Some(6), "{}", shell.seen());

    let listed = http::get(stage.cluster.agent_port(0), "/containers", http::TIMEOUT)?.json()?;
    let is_measured =
        |it: &Value| it["executor_id"] == "service" && it["statistics"]["mem_rss_bytes"].as_u64() > Some(0);
    ensure!(
        listed.as_array().is_some_and(|all| all.iter().any(is_measured)),
        "{listed}"
    );

    // The kill may end this session, too.
    exec(&stage, &[], "service", "rm /well")?.output()?;
    ensure!(stage.until("service", "TASK_KILLED")?["healthy"] == false);
    let greedy = stage.until("greedy", "TASK_FAILED")?;
    ensure!(greedy["reason"] == "REASON_CONTAINER_LIMITATION_MEMORY", "{greedy}");
    until_printed(&stage, "graceful", "ready")?;
    stop(&mut stage, "graceful")?;
    ensure!(stage.read("graceful", "stdout")? == "ready\nsaved\n");
    passed(host, stage)
}
