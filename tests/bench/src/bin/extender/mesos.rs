//! Kubernetes on Mesos: three masters, the framework with the manual's permissions, and hollow agents.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bench::fleet::{start_agents_with_executors, wait_for};
use bench::masters;
use chaos::hollow::Fleet;
use cluster_tests::cluster::{Cluster, binary};
use cluster_tests::kube::stage::manifest;
use cluster_tests::node::Node;
use local_cluster::ports::free_port;
use serde_json::json;
use tokio::runtime::Runtime;

use crate::executor;
use crate::placement::{ClientLimit, Kubernetes, Placement, STALL_TIMEOUT};

/// Pause between the pods that are created during a failover.
const POD_INTERVAL: Duration = Duration::from_millis(25);
/// Pods are created for this long before the kill, and again after it.
const LOAD_TIME: Duration = Duration::from_secs(1);
/// The most pods that one failover creates.
pub(crate) const PODS_PER_FAILOVER: usize = 2 * (LOAD_TIME.as_millis() / POD_INTERVAL.as_millis()) as usize;
/// Listing thousands of Nodes is expensive.
const NODES_POLL: Duration = Duration::from_secs(2);

pub(crate) struct OnMesos {
    framework: Node,
    kubernetes: Kubernetes,
    nodes: usize,
    fleet: Fleet,
    _runtime: Runtime,
    cluster: Cluster,
}

pub(crate) struct Failover {
    /// From the kill to the first binding of a pod that was created after it. An older pod may have had its task already.
    pub(crate) gap: Duration,
    /// From creation to binding, for the pods around the kill.
    pub(crate) latencies: Vec<Duration>,
}

impl OnMesos {
    /// Returns when every agent is a ready Node.
    pub(crate) fn start(nodes: usize, scheduler_config: &str) -> Result<Self> {
        let cluster = Cluster::builder().own_timers().start()?;
        println!("data and logs: {}", cluster.folder().display());
        let port = free_port();
        let config = scheduler_config.replace(":10261", &format!(":{port}"));
        let kubernetes = Kubernetes::start(cluster.folder(), config)?;
        kubernetes
            .control_plane
            .kubectl(&["apply", "-f", &manifest("nodes-rbac.yaml")])?;
        let account = kubernetes
            .control_plane
            .kubeconfig_of("kube-system", "mesoraft-kubernetes")?;
        let runtime = Runtime::new()?;
        let fleet = start_agents_with_executors(&runtime, &cluster, nodes, executor::start)?;
        let framework = start_framework(&cluster, &account, port)?;
        let mut mesos = OnMesos {
            framework,
            kubernetes,
            nodes,
            fleet,
            _runtime: runtime,
            cluster,
        };
        mesos.wait_for_nodes()?;
        mesos.kubernetes.objects.make_nodes_ready()?;
        Ok(mesos)
    }

    fn wait_for_nodes(&mut self) -> Result<()> {
        let (mut ready, began) = (0, Instant::now());
        while ready < self.nodes {
            ensure!(self.framework.is_running(), "{}", self.framework.log_text());
            ensure!(
                began.elapsed() < STALL_TIMEOUT,
                "only {ready} of {} nodes have joined",
                self.nodes
            );
            std::thread::sleep(NODES_POLL);
            let nodes = self.kubernetes.objects.nodes()?.into_iter();
            let conditions = nodes.filter_map(|node| node.status?.conditions).flatten();
            ready = conditions
                .filter(|it| it.type_ == "MesosReady" && it.status == "True")
                .count();
        }
        println!("{ready} nodes joined within {:.0?}", began.elapsed());
        Ok(())
    }

    pub(crate) fn place(&mut self, pods: usize, limit: ClientLimit) -> Result<Placement> {
        let leader = masters::settle(&mut self.cluster)?;
        let mut followers: Vec<_> = self.cluster.masters.iter().collect();
        let others = [
            ("framework", vec![&self.framework]),
            ("leading master", vec![followers.remove(leader)]),
            ("both followers", followers),
        ];
        let placement = self.kubernetes.place(pods, limit, &others)?;
        self.check_tasks()?;
        Ok(placement)
    }

    /// A rate counts only if the pods went through Mesos.
    fn check_tasks(&self) -> Result<()> {
        let (pods, nodes) = (self.kubernetes.objects.bound().len(), self.nodes);
        let tasks = self.fleet.counts().snapshot().running;
        ensure!(
            tasks >= (pods + nodes) as u64,
            "only {tasks} tasks run for {pods} pods and {nodes} nodes"
        );
        Ok(())
    }

    /// Kills the leading master while pods are being created.
    pub(crate) fn fail_over(&mut self) -> Result<Failover> {
        let leader = masters::settle(&mut self.cluster)?;
        wait_for("every agent is registered", || {
            self.fleet.counts().snapshot().registered == self.nodes as u64
        })?;
        let existing = self.kubernetes.objects.bound().len();
        let before = self.create_steadily(existing)?;
        let killed = Instant::now();
        self.cluster.masters[leader].kill9()?;
        let after = self.create_steadily(existing + before.len())?;
        self.kubernetes
            .wait_until_bound(existing + before.len() + after.len())?;
        self.check_tasks()?;
        self.cluster.masters[leader].start()?;
        let bound = self.kubernetes.objects.bound();
        let first = after.iter().map(|(name, _)| bound[name]).min();
        let latencies = before
            .iter()
            .chain(&after)
            .map(|(name, created)| bound[name] - *created);
        Ok(Failover {
            gap: first.context("no pod was created")? - killed,
            latencies: latencies.collect(),
        })
    }

    /// Returns the name and creation time of each pod.
    fn create_steadily(&self, first_number: usize) -> Result<Vec<(String, Instant)>> {
        let (mut pods, began) = (Vec::new(), Instant::now());
        while began.elapsed() < LOAD_TIME {
            let (name, created) = (format!("pod-{}", first_number + pods.len()), Instant::now());
            self.kubernetes.objects.create_pods([name.clone()])?;
            pods.push((name, created));
            std::thread::sleep(POD_INTERVAL.saturating_sub(created.elapsed()));
        }
        Ok(pods)
    }

    pub(crate) fn stop(self) -> Result<()> {
        drop((self.framework, self.kubernetes, self.fleet));
        self.cluster.passed()
    }
}

fn start_framework(cluster: &Cluster, kubeconfig: &Path, extender_port: u16) -> Result<Node> {
    // The framework checks its form, and no kubelet uses it.
    let bootstrap = json!({
        "clusters": [{"name": "unused", "cluster": {"certificate-authority-data": "AAAA"}}],
        "users": [{"name": "unused", "user": {"token": "unused"}}],
    });
    let file = cluster.folder().join("bootstrap.kubeconfig");
    fs::write(&file, bootstrap.to_string())?;
    let arguments = vec![
        "kubernetes".to_owned(),
        "--nodes=kubelets".to_owned(),
        "--roles=kubernetes".to_owned(),
        format!("--master={}", cluster.addresses()),
        format!("--kubeconfig={}", kubeconfig.display()),
        format!("--bootstrap_kubeconfig={}", file.display()),
        format!("--extender_port={extender_port}"),
        format!("--port={}", free_port()),
        format!("--status_port={}", free_port()),
    ];
    let mut framework = Node::new(
        "framework",
        binary()?,
        arguments,
        cluster.folder().join("framework.log"),
    );
    framework.start()?;
    Ok(framework)
}
