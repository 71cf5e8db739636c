//! Ten tasks as Marathon builds them, modelled on packages of the DC/OS Universe and on Marathon's manual.
//!
//! Except for Redis, the images are busybox with a script that relies on the same container features as the application.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use cluster_tests::cluster::PATIENCE;
use cluster_tests::containers::{CNI_PLUGINS, Host, IP, PASSWORD, Registry, Stage, ports, resources, shell_task};
use cluster_tests::image::Layer;
use cluster_tests::wait::wait_until;
use serde_json::{Value, json};

const BASE_FILES: [(&str, &str); 4] = [
    ("tmp/", ""),
    ("www/index.html", "welcome"),
    (
        "etc/passwd",
        "root:x:0:0::/root:/bin/sh\nservice:x:999:999::/tmp:/bin/sh\nnobody:x:65534:65534::/:/bin/sh\n",
    ),
    ("etc/group", "root:x:0:\nservice:x:999:\nnogroup:x:65534:\n"),
];

struct Site {
    stage: Stage,
    private: Registry,
    host: Host,
}

#[test]
#[ignore = "needs root and containerd"]
fn ten_marathon_applications_run_side_by_side() -> Result<()> {
    let host = Host::enter()?;
    let network = json!({
        "cniVersion": "0.3.1", "name": "dcos", "type": "bridge", "bridge": "m-dcos", "isGateway": true,
        "ipam": {"type": "host-local", "subnet": "198.18.9.0/24"},
    });
    std::fs::create_dir("/run/networks")?;
    std::fs::write("/run/networks/dcos.conf", network.to_string())?;
    let flags = [
        "--image_providers=docker",
        "--isolation=filesystem/linux,docker/runtime,network/cni,volume/sandbox_path",
        "--network_cni_config_dir=/run/networks",
        &format!("--network_cni_plugins_dir={CNI_PLUGINS}"),
        "--allow_privileged_containers",
    ];
    let mut site = Site {
        stage: Stage::on(&host, &flags)?,
        private: Registry::private(host.folder())?,
        host,
    };
    let applications = [
        nginx,
        redis,
        postgresql,
        marathon_lb,
        cadvisor,
        monitoring_agent,
        spark,
        private_image,
        jenkins,
        pod,
    ];
    let failures: Vec<_> = applications.iter().filter_map(|run| run(&mut site).err()).collect();
    ensure!(failures.is_empty(), "{failures:#?}");
    site.stage.scheduler.accepted(json!({"type": "TEARDOWN"}))?;
    wait_until("no container is left", PATIENCE, || {
        Ok(site.host.list("containers")?.is_empty())
    })?;
    site.stage.passed()?;
    site.host.passed();
    Ok(())
}

/// Two mapped ports, content from a URI, logs through `/dev/stdout`, a command check, and the image's stop signal.
fn nginx(site: &mut Site) -> Result<()> {
    let script = "trap 'echo graceful >>/dev/stdout; exit' QUIT
        httpd -p 80 -h $MESOS_SANDBOX; httpd -p 443 -h /www; touch /tmp/started; sleep 1000 & wait";
    push(
        &site.host.registry,
        "library/nginx:latest",
        script,
        json!({"StopSignal": "SIGQUIT"}),
    )?;
    let mut task = app(
        "nginx",
        bridged("nginx", &[(31000, 80), (31001, 443)]),
        &[31000, 31001],
        &[],
    );
    task["kill_policy"] = json!({"grace_period": {"nanoseconds": 30_000_000_000_u64}});
    task["command"]["uris"] = site.archive("content.tar.gz", "index.html", "fetched")?;
    site.run_healthy(
        task,
        json!({"type": "COMMAND", "command": {"value": "test -e /tmp/started"}}),
    )?;
    serves(IP, 31000, "fetched")?;
    serves("127.0.0.1", 31001, "welcome")?;
    site.stage.kill("nginx")?;
    site.stage.until("nginx", "TASK_KILLED")?;
    site.prints("nginx", "graceful\n")
}

/// The real server as the image's user, with a TCP check and the tuning that its startup warnings ask for.
fn redis(site: &mut Site) -> Result<()> {
    let server = Layer::of_programs(&[("redis-server", Path::new("/usr/bin/redis-check-rdb"))])?;
    let config = json!({"Cmd": ["redis-server", "--protected-mode", "no"], "User": "service", "WorkingDir": "/tmp"});
    site.host
        .registry
        .push("library/redis:7", &[&server, &Layer::of_files(&BASE_FILES)?], &config)?;
    let parameters = ["sysctl=net.core.somaxconn=1024", "ulimit=nofile=1032:1032"];
    let task = app("redis", bridged("redis:7", &[(31010, 6379)]), &[31010], &parameters);
    site.run_healthy(task, json!({"type": "TCP", "tcp": {"port": 6379}}))?;
    // Redis keeps 32 descriptors for itself. SAVE writes to the working directory.
    let reply = exchange(IP, 31010, "CONFIG GET maxclients\r\nSAVE\r\nQUIT\r\n")?;
    ensure!(reply.ends_with("\n1000\r\n+OK\r\n+OK\r\n"), "Redis replied {reply:?}");
    Ok(())
}

/// A resident task. Its entrypoint takes over a persistent volume and drops root, and the next instance finds the data.
fn postgresql(site: &mut Site) -> Result<()> {
    let script =
        "chown -R service $PGDATA; chmod 700 $PGDATA; exec su service -c 'id -u >>$PGDATA/log; cat $PGDATA/log'";
    let data = "/var/lib/postgresql/data/";
    let config = json!({"Env": ["PATH=/bin", format!("PGDATA={data}")], "Volumes": {data: {}}});
    push(&site.host.registry, "library/postgres:9.6", script, config)?;
    let mut disk = resources(&[("disk", 100.0)]).remove(0);
    disk["reservations"] = json!([{"type": "DYNAMIC", "role": "apps"}]);
    let mut volume = disk.clone();
    volume["disk"] =
        json!({"persistence": {"id": "postgresql#pgdata#1"}, "volume": {"container_path": "pgdata", "mode": "RW"}});
    site.stage.accept(&[
        json!({"type": "RESERVE", "reserve": {"resources": [disk]}}),
        json!({"type": "CREATE", "create": {"volumes": [volume]}}),
    ])?;
    for (id, output) in [("postgresql.1", "999\n"), ("postgresql.2", "999\n999\n")] {
        let mut task = app(id, bridged("postgres:9.6", &[]), &[], &[]);
        task["container"]["volumes"] = json!([{"container_path": data, "host_path": "pgdata", "mode": "RW"}]);
        task["resources"]
            .as_array_mut()
            .context("no resources")?
            .push(volume.clone());
        site.stage
            .until_offered(|resource| resource["disk"]["persistence"].is_object())?;
        site.run_to_end(task, output)?;
    }
    Ok(())
}

/// Privileged on the host's network, whose settings it tunes, with arguments in place of the image's command.
fn marathon_lb(site: &mut Site) -> Result<()> {
    let script = "echo \"$@\"; echo 31 >/proc/sys/net/ipv4/tcp_fin_timeout; exec httpd -f -p $PORT0 -h /www";
    let image = "mesosphere/marathon-lb:v1";
    push(&site.host.registry, image, script, json!({"Cmd": ["poll"]}))?;
    let docker = json!({"image": image, "network": "HOST", "privileged": true});
    let mut task = app("marathon-lb", docker, &[31020], &["label=created_by=marathon"]);
    task["command"]["arguments"] = json!(["sse", "--group", "external"]);
    site.run_healthy(task, http_check(31020))?;
    let timeout = std::fs::read_to_string("/proc/sys/net/ipv4/tcp_fin_timeout")?;
    ensure!(timeout == "31\n", "tcp_fin_timeout is {timeout}");
    serves(IP, 31020, "welcome")?;
    site.prints("marathon-lb", "sse --group external\n")
}

/// The host's root, `/sys` and `/var/run` as volumes, and one whose host directory is missing.
fn cadvisor(site: &mut Site) -> Result<()> {
    let script = "ls /var/run/networks; ls -d /rootfs/usr /sys/fs/cgroup /var/lib/docker
        grep -c ' /rootfs [^ ]* ro,' /proc/mounts; exec httpd -f -p 8080 -h /www";
    push(&site.host.registry, "google/cadvisor:v0", script, json!({}))?;
    let mut task = app(
        "cadvisor",
        bridged("google/cadvisor:v0", &[(31030, 8080)]),
        &[31030],
        &[],
    );
    task["container"]["volumes"] = json!([
        {"container_path": "/rootfs", "host_path": "/", "mode": "RO"},
        {"container_path": "/var/run", "host_path": "/var/run", "mode": "RW"},
        {"container_path": "/sys", "host_path": "/sys", "mode": "RO"},
        {"container_path": "/var/lib/docker", "host_path": "/var/lib/docker", "mode": "RO"},
    ]);
    site.run_healthy(task, http_check(8080))?;
    site.prints(
        "cadvisor",
        "dcos.conf\n/rootfs/usr\n/sys/fs/cgroup\n/var/lib/docker\n1\n",
    )
}

/// The agents of Instana and Dynatrace: the host's PID and IPC namespaces, and variables as parameters.
fn monitoring_agent(site: &mut Site) -> Result<()> {
    let script = "echo $TAGS $(readlink /proc/self/ns/pid) $(readlink /proc/self/ns/ipc)";
    push(&site.host.registry, "instana/agent:latest", script, json!({}))?;
    let docker = json!({"image": "instana/agent", "network": "HOST", "privileged": true});
    let task = app(
        "monitoring",
        docker,
        &[],
        &["pid=host", "ipc=host", "env=TAGS=zone=a,rack=1"],
    );
    let (pid, ipc) = (
        std::fs::read_link("/proc/self/ns/pid")?,
        std::fs::read_link("/proc/self/ns/ipc")?,
    );
    site.run_to_end(task, &format!("zone=a,rack=1 {} {}\n", pid.display(), ipc.display()))
}

/// A shell command in place of the entrypoint, as a numeric user, with its own address on a virtual network.
fn spark(site: &mut Site) -> Result<()> {
    push(
        &site.host.registry,
        "mesosphere/spark:2",
        "exit 1",
        json!({"WorkingDir": "/www"}),
    )?;
    let parameters = [
        "user=65534",
        "hostname=dispatcher",
        "dns-search=marathon.mesos",
        "shm-size=350m",
    ];
    let mut task = app(
        "spark",
        json!({"image": "mesosphere/spark:2", "network": "USER"}),
        &[],
        &parameters,
    );
    task["container"]["network_infos"] = json!([{"name": "dcos", "ip_addresses": [{"protocol": "IPv4"}]}]);
    task["command"] = json!({"user": "nobody", "value": "set -e; touch $MESOS_SANDBOX/work
        echo $(id -u; hostname; grep search /etc/resolv.conf; df -m /dev/shm | awk 'END {print $2}'); httpd -f -p 8081"});
    let status = site.run_healthy(task, http_check(8081))?;
    let address = address(&status)?;
    ensure!(address.starts_with("198.18.9."), "{status}");
    serves(address, 8081, "welcome")?;
    site.prints("spark", "65534 dispatcher search marathon.mesos 350\n")
}

/// A private registry whose credentials are fetched as `docker.tar.gz`, and a tag that moves between deployments.
fn private_image(site: &mut Site) -> Result<()> {
    let credentials = site.private.docker_config(PASSWORD).to_string();
    for id in ["release-1", "release-2"] {
        push(&site.private, "team/app:stable", &format!("echo {id}"), json!({}))?;
        let docker = json!({"image": site.private.image("team/app:stable"), "force_pull_image": true});
        let mut task = app(id, docker, &[], &["log-driver=json-file", "log-opt=max-size=10m"]);
        task["command"]["uris"] = site.archive("docker.tar.gz", ".docker/config.json", &credentials)?;
        site.run_to_end(task, &format!("{id}\n"))?;
    }
    Ok(())
}

/// A container of type MESOS on `mesos-bridge`, with a pull secret, a user, and its home in the sandbox.
fn jenkins(site: &mut Site) -> Result<()> {
    let script = "id -u >/var/jenkins_home/index.html; exec httpd -f -p 8080 -h /var/jenkins_home";
    push(&site.private, "jenkins:lts", script, json!({}))?;
    let mut task = app("jenkins", json!({}), &[31040], &[]);
    task["command"]["user"] = json!("nobody");
    let mut container = mesos_container(&site.private.image("jenkins:lts"));
    let secret = BASE64_STANDARD.encode(site.private.docker_config(PASSWORD).to_string());
    container["mesos"]["image"]["docker"]["config"] = json!({"type": "VALUE", "value": {"data": secret}});
    container["network_infos"] = json!([{"name": "mesos-bridge", "port_mappings": mappings(&[(31040, 8080)])}]);
    container["volumes"] = json!([{"container_path": "/var/jenkins_home", "host_path": "jenkins_home", "mode": "RW"}]);
    task["container"] = container;
    site.run_healthy(task, http_check(8080))?;
    serves(IP, 31040, "65534\n")
}

/// A pod on `mesos-bridge` whose containers share an ephemeral volume and the loopback device.
fn pod(site: &mut Site) -> Result<()> {
    let member = |id: &str, command: &str| {
        let mut task = shell_task(id, command);
        task["container"] = mesos_container(&site.host.busybox());
        let source = json!({"type": "SANDBOX_PATH", "sandbox_path": {"type": "PARENT", "path": "volumes/html"}});
        task["container"]["volumes"] = json!([{"container_path": "html", "mode": "RW", "source": source}]);
        task
    };
    let mut server = member("pod.server", "exec httpd -f -p 80 -h html");
    server["resources"]
        .as_array_mut()
        .context("no resources")?
        .push(ports(31050, 31050));
    let sidecar = member(
        "pod.sidecar",
        "echo shared >html/index.html; until wget -qO- 127.0.0.1; do sleep 0.1; done",
    );
    let network = json!({"name": "mesos-bridge", "port_mappings": mappings(&[(31050, 80)])});
    let container = json!({"type": "MESOS", "network_infos": [network]});
    site.stage
        .launch_group("instance-pod", Some(container), &[server, sidecar])?;
    site.stage.until("pod.sidecar", "TASK_FINISHED")?;
    serves(IP, 31050, "shared\n")?;
    serves(
        address(&site.stage.until("pod.server", "TASK_RUNNING")?)?,
        80,
        "shared\n",
    )
}

impl Site {
    fn run_healthy(&mut self, mut task: Value, mut check: Value) -> Result<Value> {
        check["delay_seconds"] = json!(0.0);
        check["interval_seconds"] = json!(0.5);
        check["grace_period_seconds"] = json!(300.0);
        task["health_check"] = check;
        let id = self.launch(task)?;
        self.stage
            .until_status(&id, "healthy", |status| status["healthy"] == true)
    }

    fn run_to_end(&mut self, task: Value, output: &str) -> Result<()> {
        let id = self.launch(task)?;
        self.stage.until(&id, "TASK_FINISHED")?;
        self.prints(&id, output)
    }

    fn launch(&mut self, task: Value) -> Result<String> {
        let id = task["name"].as_str().context("no name")?.to_owned();
        // The first offer may have only what the previous task has freed.
        self.stage
            .until_offered(|resource| resource["name"] == "cpus" && resource["scalar"]["value"].as_f64() > Some(1.0))?;
        self.stage.launch(&[task])?;
        Ok(id)
    }

    fn prints(&self, id: &str, expected: &str) -> Result<()> {
        wait_until(&format!("{id} prints {expected:?}"), PATIENCE, || {
            let output = self.stage.read(id, "stdout")?;
            ensure!(output == expected, "it printed {output:?}");
            Ok(true)
        })
    }

    /// The `uris` for a compressed archive of one file.
    fn archive(&self, name: &str, file: &str, content: &str) -> Result<Value> {
        let (files, archive) = (tempfile::tempdir()?, self.host.folder().join(name));
        let path = files.path().join(file);
        std::fs::create_dir_all(path.parent().context("no parent")?)?;
        std::fs::write(path, content)?;
        let mut tar = std::process::Command::new("tar");
        ensure!(
            tar.arg("-czf")
                .arg(&archive)
                .arg(file)
                .current_dir(&files)
                .status()?
                .success()
        );
        Ok(json!([{"value": format!("file://{}", archive.display()), "extract": true}]))
    }
}

/// Pushes busybox with `script` as its entrypoint.
fn push(registry: &Registry, name: &str, script: &str, mut config: Value) -> Result<()> {
    let script = format!("#!/bin/sh -e\n{script}\n");
    let files = [&BASE_FILES[..], &[("entrypoint.sh", &script)]].concat();
    config["Entrypoint"] = json!(["/entrypoint.sh"]);
    registry
        .push(name, &[&Layer::of_busybox()?, &Layer::of_files(&files)?], &config)
        .map(drop)
}

/// The task of a Docker application without `cmd`. Source: Marathon's `TaskBuilder.scala`.
fn app(id: &str, mut docker: Value, host_ports: &[u16], parameters: &[&str]) -> Value {
    let label = format!("label=MESOS_TASK_ID={id}");
    let parameters = parameters
        .iter()
        .copied()
        .chain([label.as_str()])
        .filter_map(|text| text.split_once('='));
    docker["parameters"] = parameters
        .map(|(key, value)| json!({"key": key, "value": value}))
        .collect();
    let mut amounts = resources(&[("cpus", 0.2), ("mem", 64.0)]);
    let mut variables = vec![json!({"name": "MARATHON_APP_ID", "value": format!("/{id}")})];
    for (index, port) in host_ports.iter().enumerate() {
        amounts.push(ports(*port, *port));
        variables.push(json!({"name": format!("PORT{index}"), "value": port.to_string()}));
    }
    json!({
        "name": id, "task_id": {"value": id}, "resources": amounts,
        "command": {"shell": false, "environment": {"variables": variables}},
        "container": {"type": "DOCKER", "docker": docker},
    })
}

fn bridged(image: &str, ports: &[(u16, u16)]) -> Value {
    json!({"image": image, "network": "BRIDGE", "port_mappings": mappings(ports)})
}

fn mappings(ports: &[(u16, u16)]) -> Value {
    let mapping =
        |(host, container): &(u16, u16)| json!({"host_port": host, "container_port": container, "protocol": "tcp"});
    ports.iter().map(mapping).collect()
}

fn mesos_container(image: &str) -> Value {
    json!({"type": "MESOS", "mesos": {"image": {"type": "DOCKER", "docker": {"name": image}}}})
}

fn http_check(port: u16) -> Value {
    json!({"type": "HTTP", "http": {"scheme": "http", "port": port, "path": "/"}})
}

fn address(status: &Value) -> Result<&str> {
    let address = &status["container_status"]["network_infos"][0]["ip_addresses"][0]["ip_address"];
    address.as_str().with_context(|| format!("no address in {status}"))
}

fn exchange(ip: &str, port: u16, request: &str) -> Result<String> {
    let connected = TcpStream::connect_timeout(&format!("{ip}:{port}").parse()?, PATIENCE);
    let mut stream = connected.with_context(|| format!("cannot connect to {ip}:{port}"))?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.write_all(request.as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

fn serves(ip: &str, port: u16, page: &str) -> Result<()> {
    let response = exchange(ip, port, "GET / HTTP/1.0\r\n\r\n")?;
    ensure!(response.ends_with(page), "{ip}:{port} served {response:?}");
    Ok(())
}
