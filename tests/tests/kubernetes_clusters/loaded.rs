//! A cluster under a steady load of API writes and requests to a Service.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use cluster_tests::http;
use cluster_tests::kube::Api;
use cluster_tests::kube::fleet::{eventually, items, output, text};
use cluster_tests::kube::managed::Fleet;
use serde_json::{Value, json};

const WRITES: &str = "/api/v1/namespaces/default/configmaps";
const WRITE_INTERVAL: Duration = Duration::from_millis(200);
const REPLICAS: usize = 3;
const WEB: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 5
      containers:
      - {name: web, image: 'busybox:1', command: [httpd, -f, -h, /etc]}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, clusterIP: 10.96.0.80, ports: [{port: 80}]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec: {selector: {matchLabels: {app: web}}, minAvailable: 2}
";

/// Runs a command that follows an operation to its end, and shows its progress.
pub(crate) fn operate(fleet: &Fleet, words: &str) -> Result<()> {
    println!(
        "{}",
        output(&mut fleet.command(&format!("kubernetes {words} --timeout=15mins"))?)?
    );
    Ok(())
}

/// Runs such a command, which has to fail with this cause.
pub(crate) fn fails(fleet: &Fleet, words: &str, cause: &str) -> Result<()> {
    let error = operate(fleet, words)
        .err()
        .with_context(|| format!("{words} has succeeded"))?;
    ensure!(error.to_string().contains(cause), "no '{cause}' in {error}");
    Ok(())
}

pub(crate) struct Loaded {
    pub(crate) api: Api,
    pub(crate) fleet: Fleet,
    /// The names of the acknowledged ConfigMaps. The writer ends when this is dropped.
    written: Arc<Mutex<BTreeSet<String>>>,
    /// The longest time between two of them, in milliseconds.
    longest_pause: Arc<AtomicU64>,
    started_at: Instant,
}

impl Loaded {
    /// Creates the cluster `prod`, with two managers.
    pub(crate) fn start(machines: usize, flags: &str) -> Result<Loaded> {
        Self::start_on(Fleet::start(2, machines)?, flags)
    }

    pub(crate) fn start_on(fleet: Fleet, flags: &str) -> Result<Loaded> {
        let started_at = Instant::now();
        let api = fleet.create("prod", flags)?;
        println!("created in {:.1?}, including the downloads", started_at.elapsed());
        eventually("the Service is created", || {
            api.kubectl_with(&["apply", "-f", "-"], WEB)
        })?;
        let port = api.port();
        let written = Arc::<Mutex<BTreeSet<String>>>::default();
        let weak = Arc::downgrade(&written);
        let longest_pause = Arc::<AtomicU64>::default();
        let (pause, mut written_at) = (Arc::clone(&longest_pause), Instant::now());
        std::thread::spawn(move || {
            for name in (0_u64..).map(|number| format!("write-{number}")) {
                let response = http::post_json(port, WRITES, &json!({"metadata": {"name": name}}), &[]);
                let Some(written) = weak.upgrade() else { return };
                if response.is_ok_and(|response| response.status == 201) {
                    written.lock().unwrap_or_else(PoisonError::into_inner).insert(name);
                    let previous = std::mem::replace(&mut written_at, Instant::now());
                    pause.fetch_max(previous.elapsed().as_millis() as u64, Ordering::Relaxed);
                }
                std::thread::sleep(WRITE_INTERVAL);
            }
        });
        let loaded = Loaded {
            api,
            fleet,
            written,
            longest_pause,
            started_at,
        };
        loaded.pods_are_ready()?;
        loaded.start_requests()?;
        loaded.recovers("the creation")?;
        Ok(loaded)
    }

    pub(crate) fn pods_are_ready(&self) -> Result<Vec<Value>> {
        eventually("the pods are ready", || self.api.wait_for_ready("web", REPLICAS))
    }

    /// From the last machine, until it is switched off.
    pub(crate) fn start_requests(&self) -> Result<()> {
        let log = self.fleet.folder.join("requests.log");
        let request = "busybox timeout 3 busybox wget -qO- http://10.96.0.80/hostname || echo failed";
        let script = format!("while sleep 0.3; do {request}; done >>{} 2>/dev/null &", log.display());
        self.fleet.machines.last().context("no machine")?.run(&script).map(drop)
    }

    fn requests(&self, outcome: &str) -> Result<usize> {
        Ok(std::fs::read_to_string(self.fleet.folder.join("requests.log"))?
            .matches(outcome)
            .count())
    }

    pub(crate) fn written(&self) -> BTreeSet<String> {
        self.written.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn longest_pause(&self) -> Duration {
        Duration::from_millis(self.longest_pause.load(Ordering::Relaxed))
    }

    /// Continues with a new kubeconfig.
    pub(crate) fn reconnect(&mut self) -> Result<()> {
        let kubeconfig = self.fleet.mesoraft("kubernetes kubeconfig prod")?;
        std::fs::write(self.api.kubeconfig(), kubeconfig)?;
        self.api.restart_proxy()
    }

    /// Forgets the writes that a restore has undone.
    pub(crate) fn rewind(&self, written: &BTreeSet<String>) {
        self.written
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone_from(written);
    }

    /// Waits for new writes and responses, and checks that no acknowledged write is lost.
    pub(crate) fn serves(&self) -> Result<()> {
        let (writes, responses) = (
            self.written().len(),
            eventually("requests start", || self.requests("web-"))?,
        );
        eventually("the API and the Service respond", || {
            ensure!(self.written().len() > writes + 3, "the API does not");
            ensure!(self.requests("web-")? > responses + 3, "the Service does not");
            Ok(())
        })?;
        let mut missing = self.written();
        for object in eventually("the writes are listed", || self.list(WRITES))? {
            missing.remove(text(&object["metadata"]["name"]));
        }
        ensure!(missing.is_empty(), "acknowledged writes are lost: {missing:?}");
        Ok(())
    }

    pub(crate) fn list(&self, path: &str) -> Result<Vec<Value>> {
        let list = self.api.get(path)?;
        list["items"].as_array().cloned().with_context(|| list.to_string())
    }

    pub(crate) fn voters(&self) -> Result<Vec<Value>> {
        let status = self.fleet.status("prod")?;
        Ok(items(&status["members"])
            .iter()
            .filter(|member| member["role"] == "voter")
            .cloned()
            .collect())
    }

    /// Waits for full strength. The status may be from before the fault, so each member's programs are probed too.
    pub(crate) fn recovers(&self, fault: &str) -> Result<()> {
        eventually(&format!("the control plane recovers from {fault}"), || {
            let status = self.fleet.status("prod")?;
            let is_awaited = |name: &str| {
                items(&status["waits"])
                    .iter()
                    .any(|it| it["subject"] == format!("node {name}"))
            };
            let off = self
                .fleet
                .machines
                .iter()
                .filter(|it| !it.is_on() && is_awaited(&it.name))
                .count() as u64;
            ensure!(
                status["phase"] == "ready"
                    && status["nodes"]["ready"].as_u64().map(|it| it + off) == status["nodes"]["wanted"].as_u64(),
                "{status}"
            );
            for voter in self.voters()? {
                let machine = self
                    .fleet
                    .machines
                    .iter()
                    .find(|machine| machine.name == voter["hostname"]);
                machine.context("unknown machine")?.run(&format!(
                    "curl --noproxy '*' -ksSf --fail-early -m 10 https://127.0.0.1:6443/readyz \
                     https://127.0.0.1:10257/healthz https://127.0.0.1:10259/healthz http://{}:10255/health",
                    text(&voter["ip"])
                ))?;
            }
            Ok(())
        })?;
        self.serves()?;
        let (writes, responses, failed) = (self.written().len(), self.requests("web-")?, self.requests("failed")?);
        println!(
            "{:.0?}, after {fault}: {writes} writes, {responses} responses, {failed} failed requests",
            self.started_at.elapsed()
        );
        Ok(())
    }

    /// The process of each web pod, by machine.
    pub(crate) fn pod_processes(&self) -> BTreeMap<String, Vec<u32>> {
        let of = |machine: &cluster_tests::kube::managed::Machine| {
            let all = machine.processes("httpd -f");
            let is_server =
                |pid: &&u32| cluster_tests::processes::parent(**pid).is_some_and(|parent| !all.contains(&parent));
            (machine.name.clone(), all.iter().filter(is_server).copied().collect())
        };
        self.fleet.machines.iter().map(of).collect()
    }

    /// See [`operate`].
    pub(crate) fn operate(&self, words: &str) -> Result<()> {
        operate(&self.fleet, words)
    }

    /// Deletes the cluster, which has to leave nothing behind.
    pub(crate) fn delete(&self) -> Result<()> {
        self.operate("delete prod --yes")?;
        let agents = json!(self.fleet.agents()?).to_string();
        ensure!(!agents.contains("control-plane"), "{agents}");
        let (_, listed) = self.fleet.ask_leader(&json!({"type": "GET_FRAMEWORKS"}))?;
        ensure!(items(&listed["get_frameworks"]["frameworks"]).is_empty(), "{listed}");
        eventually("the machines are clean", || {
            for machine in self
                .fleet
                .machines
                .iter()
                .filter(|machine| agents.contains(&machine.ip))
            {
                for program in ["etcd", "kube", "httpd"] {
                    ensure!(
                        machine.processes(program).is_empty(),
                        "{program} runs on {}",
                        machine.name
                    );
                }
                let data = machine.run(&format!("find {} -name '*.wal'", machine.work_dir.display()))?;
                ensure!(data.is_empty(), "{data}");
            }
            Ok(())
        })
    }
}
