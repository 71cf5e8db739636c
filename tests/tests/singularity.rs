//! Singularity 1.5.0 through changes of the leader. It resubscribes only when its event stream breaks off.

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::node::Node;
use cluster_tests::wait::{wait_for_slowly, wait_until};
use cluster_tests::{framework, http, master, network};
use serde_json::{Value, json};
use test_ports::free_port;

const FRAMEWORK_ID: &str = "Singularity";

/// Options of both Java processes: a quick start in little memory, and what libraries for Java 8 need on later versions.
const JAVA_OPTIONS: [&str; 6] = [
    "-Xmx400m",
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseSerialGC",
    "-XX:+IgnoreUnrecognizedVMOptions",
    "--add-opens=java.base/java.lang=ALL-UNNAMED",
    "-Dzookeeper.jmx.log4j.disable=true",
];

/// The scheduler, and the ZooKeeper server in which it keeps its state.
struct Singularity {
    scheduler: Node,
    _zookeeper: Node,
    port: u16,
    /// Ids of the tasks that have been seen running.
    tasks: Vec<String>,
}

impl Singularity {
    /// Starts both processes.
    fn start(cluster: &Cluster) -> Result<Self> {
        let (port, zookeeper_port) = (free_port(), free_port());
        let state = cluster.folder().join("zookeeper").display().to_string();
        let server = "org.apache.zookeeper.server.ZooKeeperServerMain";
        let zookeeper = java(cluster, "zookeeper", &[server, &zookeeper_port.to_string(), &state])?;
        let settings = json!({
            "server": {
                "type": "simple", "applicationContextPath": "/singularity",
                "connector": {"type": "http", "port": port, "bindHost": "127.0.0.1"},
            },
            "hostname": "127.0.0.1",
            "mesos": {
                "master": cluster.addresses(), "frameworkName": FRAMEWORK_ID, "frameworkId": FRAMEWORK_ID,
                "frameworkFailoverTimeout": 3600,
                // It declines the offers of a busy machine.
                "load1OverloadedThreshold": 1000, "load5OverloadedThreshold": 1000,
            },
            "zookeeper": {"quorum": format!("127.0.0.1:{zookeeper_port}"), "zkNamespace": "singularity"},
            "ui": {"baseUrl": format!("http://127.0.0.1:{port}/singularity")},
        });
        // JSON is YAML.
        let file = cluster.folder().join("singularity.yaml").display().to_string();
        std::fs::write(&file, settings.to_string())?;
        let service = "com.hubspot.singularity.SingularityService";
        let scheduler = java(cluster, "singularity", &[service, "server", &file])?;
        wait_for_slowly("Singularity answers", 5 * PATIENCE, || {
            Ok((http::get(port, "/singularity/api/requests", PATIENCE)?.status == 200).then_some(()))
        })?;
        Ok(Singularity {
            scheduler,
            _zookeeper: zookeeper,
            port,
            tasks: Vec::new(),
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

    /// Waits for the subscription, deploys a worker called `name`, and waits until it runs beside all earlier ones.
    fn launches(&mut self, cluster: &mut Cluster, name: &str) -> Result<()> {
        wait_until(&format!("Singularity subscribes ({name})"), PATIENCE, || {
            let entry = master::framework(cluster.leader_port()?, "frameworks", FRAMEWORK_ID)?;
            Ok(entry.is_some_and(|entry| entry["connected"] == true))
        })?;
        self.post(
            "requests",
            &json!({"id": name, "requestType": "WORKER", "instances": 1}),
        )?;
        let deploy = json!({
            "requestId": name, "id": "v1", "command": "exec sleep 3600",
            "resources": {"cpus": 0.1, "memoryMb": 32, "numPorts": 0},
        });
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

fn java(cluster: &Cluster, name: &str, arguments: &[&str]) -> Result<Node> {
    let jars = framework::singularity()?;
    let jars = ["zookeeper-3.4.12.jar", "SingularityService-1.5.0-shaded.jar"].map(|jar| jars.join(jar));
    let class_path = std::env::join_paths(jars)?;
    let class_path = ["-cp", class_path.to_str().context("the class path is not UTF-8")?];
    let words = [&JAVA_OPTIONS[..], &class_path, arguments].concat();
    let words = words.into_iter().map(str::to_owned).collect();
    let mut node = Node::new(name, "java", words, cluster.folder().join(format!("{name}.log")));
    node.start()?;
    Ok(node)
}

#[test]
#[ignore = "needs Java and Maven"]
fn singularity_launches_tasks_after_a_transfer_a_stop_and_a_kill_of_the_leader() -> Result<()> {
    // Singularity connects to port 5051 of each agent's host, and ZooKeeper listens on every address.
    network::enter_own("127.0.0.11/32")?;
    let mut cluster = Cluster::builder().agents(1).start()?;
    let mut singularity = Singularity::start(&cluster)?;
    singularity.launches(&mut cluster, "first")?;

    let leader = cluster.wait_for_leader()?;
    let transfer = std::process::Command::new(binary()?)
        .args([
            "members",
            &format!("--raft=127.0.0.1:{}", cluster.raft_port(leader)),
            "transfer-leader",
        ])
        .output()?;
    ensure!(
        transfer.status.success(),
        "{}",
        String::from_utf8_lossy(&transfer.stderr)
    );
    let leader = cluster.wait_for_other_leader(leader)?;
    singularity.launches(&mut cluster, "transferred")?;

    cluster.terminate_master(leader)?;
    let next = cluster.wait_for_other_leader(leader)?;
    singularity.launches(&mut cluster, "stopped")?;
    cluster.masters[leader].start()?;
    cluster.wait_until_follows(leader)?;

    cluster.masters[next].kill9()?;
    cluster.wait_for_other_leader(next)?;
    singularity.launches(&mut cluster, "killed")?;
    drop(singularity);
    cluster.passed()
}
