//! Singularity 1.5.0 through changes of the leader, with the masters as its only ZooKeeper. It resubscribes only when its
//! event stream breaks off.

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::containers::Host;
use cluster_tests::node::Node;
use cluster_tests::wait::{wait_for_slowly, wait_until};
use cluster_tests::zookeeper::{self, Ensemble, Fault};
use cluster_tests::{framework, http, master, network};
use local_cluster::ports::free_port;
use serde_json::{Value, json};

const FRAMEWORK_ID: &str = "Singularity";

/// JVM options: a quick start in little memory, and what libraries for Java 8 need on later versions.
pub(crate) const JAVA_OPTIONS: [&str; 5] = [
    "-Xmx400m",
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseSerialGC",
    "-XX:+IgnoreUnrecognizedVMOptions",
    "--add-opens=java.base/java.lang=ALL-UNNAMED",
];

/// The scheduler.
struct Singularity {
    scheduler: Node,
    port: u16,
    /// Ids of the tasks that have been seen running.
    tasks: Vec<String>,
}

impl Singularity {
    fn start(cluster: &Cluster, quorum: &str) -> Result<Self> {
        let port = free_port();
        let settings = json!({
            "server": {
                "type": "simple", "applicationContextPath": "/singularity",
                "connector": {"type": "http", "port": port, "bindHost": "127.0.0.1"},
            },
            "hostname": "127.0.0.1",
            // It aborts after 5 s by default, which includes loading classes on a busy machine.
            "zookeeperAsyncTimeout": 60_000,
            "mesos": {
                "master": cluster.addresses(), "frameworkName": FRAMEWORK_ID, "frameworkId": FRAMEWORK_ID,
                "frameworkFailoverTimeout": 3600,
                // It declines the offers of a busy machine.
                "load1OverloadedThreshold": 1000, "load5OverloadedThreshold": 1000,
            },
            "zookeeper": {"quorum": quorum, "zkNamespace": "singularity"},
            "ui": {"baseUrl": format!("http://127.0.0.1:{port}/singularity")},
        });
        // JSON is YAML.
        let file = cluster.folder().join("singularity.yaml").display().to_string();
        std::fs::write(&file, settings.to_string())?;
        let service = "com.hubspot.singularity.SingularityService";
        let scheduler = java(cluster, "singularity", &[service, "server", &file])?;
        Ok(Singularity {
            scheduler,
            port,
            tasks: Vec::new(),
        })
    }

    /// Waits until Singularity lists as active exactly the tasks that have been seen running.
    fn knows_its_tasks(&self) -> Result<()> {
        wait_for_slowly("Singularity lists its tasks", 5 * PATIENCE, || {
            let active = http::get(self.port, "/singularity/api/tasks/active", PATIENCE)?.json()?;
            let active = active.as_array().context("no list of tasks")?;
            let is_listed = |id: &String| active.iter().any(|task| task["taskId"]["id"] == **id);
            Ok((active.len() == self.tasks.len() && self.tasks.iter().all(is_listed)).then_some(()))
        })
    }

    fn post(&self, path: &str, body: &Value) -> Result<()> {
        let body = serde_json::to_vec(body)?;
        let (path, headers) = (
            format!("/singularity/api/{path}"),
            [("Content-Type", "application/json")],
        );
        let response = http::request(self.port, "POST", &path, &headers, &body, PATIENCE)?;
        ensure!(
            response.status == 200,
            "{path}: {} {}",
            response.status,
            response.text()
        );
        Ok(())
    }

    /// Deploys a worker; see [`Singularity::deploys`].
    fn launches(&mut self, cluster: &mut Cluster, name: &str) -> Result<()> {
        let deploy = json!({"command": "exec sleep 3600", "resources": {"cpus": 0.1, "memoryMb": 32, "numPorts": 0}});
        self.deploys(cluster, name, "WORKER", deploy)
    }

    /// Deploys a web server in a bridged Docker container, and waits until Singularity's health check has passed.
    /// Returns its host port. Its page is different after each start.
    fn deploys_service(&mut self, cluster: &mut Cluster, name: &str, image: &str) -> Result<u16> {
        let mapping = json!({
            "containerPortType": "LITERAL", "containerPort": 80, "hostPortType": "FROM_OFFER", "hostPort": 0,
        });
        let deploy = json!({
            "command": "cat /proc/sys/kernel/random/uuid >/index.html; exec httpd -f -h /", "shell": true,
            "containerInfo": {"type": "DOCKER", "docker": {"image": image, "network": "BRIDGE", "portMappings": [mapping]}},
            "resources": {"cpus": 0.1, "memoryMb": 64, "numPorts": 1},
            "healthcheck": {"uri": "/index.html", "startupIntervalSeconds": 1, "intervalSeconds": 1},
        });
        self.deploys(cluster, name, "SERVICE", deploy)?;
        let id = self.tasks.iter().find(|id| id.starts_with(name)).context("no task")?;
        let get = |path: &str| http::get(self.port, &format!("/singularity/api/{path}"), PATIENCE)?.json();
        wait_for_slowly("the deploy succeeds", 2 * PATIENCE, || {
            let history = get(&format!("history/request/{name}/deploy/v1"))?;
            ensure!(history["deployResult"]["deployState"] == "SUCCEEDED", "{history}");
            Ok(Some(()))
        })?;
        let history = get(&format!("history/task/{id}"))?;
        let mut checks = history["healthcheckResults"].as_array().into_iter().flatten();
        ensure!(checks.any(|check| check["statusCode"] == 200), "{history}");
        let tasks = master::operator(cluster.leader_port()?, "GET_TASKS")?;
        let task = tasks["tasks"]
            .as_array()
            .into_iter()
            .flatten()
            .find(|task| task["task_id"]["value"] == *id);
        let port = task.and_then(|task| task["container"]["docker"]["port_mappings"][0]["host_port"].as_u64());
        Ok(port.context("no host port")?.try_into()?)
    }

    /// Waits for the subscription, deploys a request called `name`, and waits until it runs beside all earlier ones.
    fn deploys(&mut self, cluster: &mut Cluster, name: &str, kind: &str, mut deploy: Value) -> Result<()> {
        self.knows_its_tasks()?;
        wait_until(&format!("Singularity subscribes ({name})"), PATIENCE, || {
            let entry = master::framework(cluster.leader_port()?, "frameworks", FRAMEWORK_ID)?;
            Ok(entry.is_some_and(|entry| entry["connected"] == true))
        })?;
        self.post("requests", &json!({"id": name, "requestType": kind, "instances": 1}))?;
        deploy["requestId"] = json!(name);
        deploy["id"] = json!("v1");
        self.post("deploys", &json!({ "deploy": deploy }))?;
        let running = wait_for_slowly(&format!("the task of {name} runs"), PATIENCE, || {
            let tasks = master::tasks(cluster.leader_port()?, "tasks", FRAMEWORK_ID)?.into_iter();
            let running: Vec<String> = tasks
                .filter(|(_, state)| state == "TASK_RUNNING")
                .map(|(id, _)| id)
                .collect();
            Ok(running.iter().any(|id| id.starts_with(name)).then_some(running))
        })?;
        ensure!(
            running.len() == self.tasks.len() + 1 && self.tasks.iter().all(|id| running.contains(id)),
            "{:?} ran before {name}, and now {running:?}",
            self.tasks
        );
        ensure!(self.scheduler.is_running(), "Singularity has exited");
        self.tasks = running;
        Ok(())
    }
}

pub(crate) fn class_path() -> Result<String> {
    let jars = framework::singularity()?;
    let jars = ["zookeeper-3.4.12.jar", "SingularityService-1.5.0-shaded.jar"].map(|jar| jars.join(jar));
    let class_path = std::env::join_paths(jars)?.into_string();
    class_path.ok().context("the class path is not UTF-8")
}

fn java(cluster: &Cluster, name: &str, arguments: &[&str]) -> Result<Node> {
    let class_path = ["-cp", &class_path()?];
    let words = [&JAVA_OPTIONS[..], &class_path, arguments].concat();
    let words = words.into_iter().map(str::to_owned).collect();
    let mut node = Node::new(name, "java", words, cluster.folder().join(format!("{name}.log")));
    node.start()?;
    Ok(node)
}

#[test]
#[ignore = "needs root, containerd, Java and Maven"]
fn singularity_keeps_its_state_and_launches_tasks_after_every_fault() -> Result<()> {
    let host = Host::enter()?;
    let cluster = zookeeper::store().agents(1).agent_flag("--hostname=127.0.0.1");
    let mut cluster = cluster.agent_flag("--containerizers=docker,mesos").start()?;
    let mut singularity = Singularity::start(&cluster, &zookeeper::hosts(&cluster))?;
    let port = singularity.deploys_service(&mut cluster, "web", &host.busybox())?;
    let page = || http::get(port, "/index.html", PATIENCE).map(|response| response.text());
    let first = page()?;
    for fault in Fault::ALL {
        fault.inject(&mut cluster)?;
        singularity.launches(&mut cluster, fault.name())?;
        ensure!(page()? == first, "the service restarted after {}", fault.name());
    }
    cluster.agents[0].kill9()?;
    cluster.wait_for_agents(0)?;
    ensure!(page()? == first, "the service restarted without its agent");
    cluster.agents[0].start()?;
    cluster.wait_for_agents(1)?;
    // A new process knows only what the store has kept.
    singularity.scheduler.terminate(2 * PATIENCE)?;
    singularity.scheduler.start()?;
    singularity.launches(&mut cluster, "last")?;
    ensure!(page()? == first, "the service restarted with its agent");
    drop(singularity);
    cluster.passed()?;
    host.passed();
    Ok(())
}

/// The steps of docs/operating/zookeeper-store.md.
#[test]
#[ignore = "long: cargo xtask soak"]
fn soak_singularity_migrates_from_an_ensemble_with_its_running_tasks() -> Result<()> {
    // Singularity connects to port 5051 of each agent's host.
    network::enter_own("127.0.0.11/32")?;
    let mut cluster = zookeeper::store().agents(1).start()?;
    let ensemble = Ensemble::start(cluster.folder(), 1)?;
    let mut before = Singularity::start(&cluster, &ensemble.hosts())?;
    before.launches(&mut cluster, "before")?;
    before.scheduler.terminate(2 * PATIENCE)?;

    let import = std::process::Command::new(binary()?)
        .args(["zk", "import", &format!("zk://{}/singularity", ensemble.hosts())])
        .env("MESOS_MASTER", cluster.addresses())
        .output()?;
    ensure!(import.status.success(), "{import:?}");
    drop(ensemble);

    let mut after = Singularity::start(&cluster, &zookeeper::hosts(&cluster))?;
    after.tasks = before.tasks;
    after.launches(&mut cluster, "after")?;
    drop(after);
    cluster.passed()
}
