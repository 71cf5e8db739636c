//! Everything that runs for a test of Kubernetes on Mesos agents, and what pods leave behind for it to count.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use local_cluster::ports::free_port;
use serde_json::{Value, json};

use super::ControlPlane;
use crate::cluster::{Builder, Cluster, binary};
use crate::journal::wait_for_starts;
use crate::node::Node;
use crate::processes::Trace;

/// A cluster, a control plane, and our framework, which has only the rights that its documentation gives it.
pub struct Stage {
    /// Masters and agents.
    pub cluster: Cluster,
    /// What decides which pods there are.
    pub control_plane: ControlPlane,
    /// The process that is the framework, unless a standby has taken over.
    pub framework: Node,
    account: PathBuf,
    /// Where every start of a container leaves a file.
    pub pids: PathBuf,
}

impl Stage {
    /// Starts all of it.
    pub fn set(cluster: Builder) -> Result<Self> {
        let cluster = cluster.start()?;
        // The API server's proxy speaks plain text.
        crate::http::trust(None)?;
        let control_plane = ControlPlane::start(cluster.folder())?;
        control_plane.kubectl(&["apply", "-f", &manifest("rbac.yaml")])?;
        let account = control_plane.kubeconfig_of("kube-system", "mesoraft-kubernetes")?;
        let pids = cluster.folder().join("pids");
        std::fs::create_dir_all(&pids)?;
        let mut stage = Stage {
            framework: Node::new("none", "none", Vec::new(), pids.clone()),
            cluster,
            control_plane,
            account,
            pids,
        };
        stage.framework = stage.framework("kubernetes")?;
        stage.framework.start()?;
        Ok(stage)
    }

    /// Another process of the same framework, not started yet.
    pub fn framework(&self, name: &str) -> Result<Node> {
        let mut arguments = vec![
            "kubernetes".to_owned(),
            "--nodes=tasks".to_owned(),
            format!("--master={}", self.cluster.addresses()),
            format!("--kubeconfig={}", self.account.display()),
            format!("--port={}", free_port()),
            format!("--status_port={}", free_port()),
            "--lease_duration=4secs".to_owned(),
        ];
        arguments.extend(self.cluster.pki().map(|pki| pki.flag("operator")));
        let log = self.cluster.folder().join(format!("{name}.log"));
        Ok(Node::new(name, binary()?, arguments, log).env("RUST_LOG", "info,kubernetes=debug"))
    }

    /// A container that says where it started, then does as it is told.
    pub fn container(&self, name: &str, then: &str) -> Value {
        // Kubernetes makes one dollar of two.
        let script = format!("touch {}/$POD_UID.{name}.$$$$; {then}", self.pids.display());
        json!({
            "name": name,
            "image": "host",
            "command": ["/bin/sh", "-c", script],
            "env": [{"name": "POD_UID", "valueFrom": {"fieldRef": {"fieldPath": "metadata.uid"}}}],
            "resources": {"requests": {"cpu": "50m", "memory": "16Mi"}},
        })
    }

    /// A Deployment of pods that wait.
    pub fn deployment(&self, app: &str, replicas: u32, version: &str) -> Value {
        let replicas = json!({"replicas": replicas});
        let mut made = maker(
            "apps/v1",
            "Deployment",
            app,
            &self.container("main", "exec sleep 100000"),
            &replicas,
        );
        made["spec"]["template"]["metadata"]["labels"]["version"] = json!(version);
        made
    }

    /// Every pod runs in one process, started once.
    pub fn check_processes(&self, pods: &[Value]) -> Result<()> {
        for pod in pods {
            let uid = pod["metadata"]["uid"].as_str().context("a pod without uid")?;
            let started = wait_for_starts(&self.pids, &format!("{uid}.main"))?;
            ensure!(started.len() == 1, "{uid} was started {} times", started.len());
            ensure!(started[0].is_alive(), "the process of {uid} has ended");
            let restarts = &pod["status"]["containerStatuses"][0]["restartCount"];
            ensure!(restarts == 0, "{uid} was restarted {restarts} times");
        }
        Ok(())
    }

    /// Containers by their pods' uids that run in more than one process, and how many run at all.
    pub fn live(&self) -> Result<(BTreeSet<String>, usize)> {
        let mut live: BTreeMap<String, usize> = BTreeMap::new();
        for entry in std::fs::read_dir(&self.pids)? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let (container, pid) = name.rsplit_once('.').context("a file that no container left")?;
            if Trace::read(&path, pid.parse()?)?.is_alive() {
                *live.entry(container.to_owned()).or_default() += 1;
            }
        }
        let total = live.values().sum();
        let twice = live.into_iter().filter(|(_, count)| *count > 1).map(|(name, _)| name);
        Ok((twice.collect(), total))
    }

    /// `kill -9` of the leading master, which comes back at once.
    pub fn kill_leader(&mut self) -> Result<()> {
        let leader = self.cluster.wait_for_leader()?;
        self.cluster.masters[leader].kill9()?;
        self.cluster.masters[leader].start()
    }
}

/// A file of `docs/kubernetes`.
pub fn manifest(name: &str) -> String {
    format!("{}/../docs/kubernetes/{name}", env!("CARGO_MANIFEST_DIR"))
}

/// A pod of its own.
pub fn pod(app: &str, policy: &str, container: &Value) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": app, "labels": {"app": app}},
        "spec": {"restartPolicy": policy, "terminationGracePeriodSeconds": 2, "containers": [container]},
    })
}

/// What makes pods like this one: a kind, its labels and the template.
pub fn maker(group: &str, kind: &str, name: &str, container: &Value, more: &Value) -> Value {
    let template = json!({
        "metadata": {"labels": {"app": name}},
        "spec": {"terminationGracePeriodSeconds": 2, "containers": [container]},
    });
    let mut spec = json!({"selector": {"matchLabels": {"app": name}}, "template": template});
    for (key, value) in more.as_object().into_iter().flatten() {
        spec[key] = value.clone();
    }
    json!({"apiVersion": group, "kind": kind, "metadata": {"name": name}, "spec": spec})
}

/// A condition of a pod, or null.
pub fn condition<'a>(pod: &'a Value, kind: &str) -> &'a Value {
    let conditions = pod["status"]["conditions"].as_array();
    let mut conditions = conditions.into_iter().flatten();
    conditions
        .find(|condition| condition["type"] == kind)
        .unwrap_or(&Value::Null)
}

/// The pods' uids.
pub fn uids(pods: &[Value]) -> BTreeSet<String> {
    let uid = |pod: &Value| pod["metadata"]["uid"].as_str().map(str::to_owned);
    pods.iter().filter_map(uid).collect()
}

/// How often the pod's only container was started again.
pub fn restarts(pod: &Value) -> u64 {
    pod["status"]["containerStatuses"][0]["restartCount"]
        .as_u64()
        .unwrap_or(0)
}
