//! A stock Kubernetes control plane of real processes: etcd, kube-apiserver, kube-controller-manager; and kubectl as a user has it.

pub mod addon_images;
pub mod conformance;
pub mod fleet;
pub mod invariants;
pub mod managed;
pub mod manager;
pub mod stage;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use local_cluster::ports::free_port;
use serde_json::{Value, json};

use crate::cluster::PATIENCE;
use crate::framework::client;
use crate::http;
use crate::node::Node;
use crate::wait::{wait_for_slowly, wait_until};

/// An API server that has just been started, on a busy machine.
const START: Duration = Duration::from_secs(180);
/// The running processes.
pub struct ControlPlane {
    api: Api,
    /// kube-apiserver.
    pub api_server: Node,
    /// kube-controller-manager.
    pub controllers: Node,
    etcd: Node,
}

impl std::ops::Deref for ControlPlane {
    type Target = Api;

    fn deref(&self) -> &Api {
        &self.api
    }
}

/// An API server, as its administrator uses it.
pub struct Api {
    /// Holds the kubeconfig.
    folder: PathBuf,
    /// The program, and the arguments that precede a command.
    kubectl: (PathBuf, Vec<String>),
    /// `kubectl proxy`: the API without TLS, for looking at it often.
    proxy: Node,
    proxy_port: u16,
}

/// The combined program.
pub fn program() -> Result<PathBuf> {
    client("MESORAFT_KUBE", "kube/kube")
}

/// conda-forge's kubectl.
pub fn kubectl_program() -> Result<PathBuf> {
    Ok(program()?.with_file_name("kubectl"))
}

impl ControlPlane {
    /// Starts everything below `folder`, and waits until the API answers.
    pub fn start(folder: &Path) -> Result<Self> {
        let folder = folder.join("kubernetes");
        std::fs::create_dir_all(&folder)?;
        let program = program()?;
        let ports: [u16; 4] = std::array::from_fn(|_| free_port());
        let prepared = Command::new(&program)
            .arg("prepare")
            .arg(&folder)
            .args(ports.map(|port| port.to_string()))
            .status()?;
        ensure!(prepared.success(), "the control plane was not prepared");
        let port = ports[0];
        let process = |name: &str| {
            let arguments = vec!["run".to_owned(), name.to_owned(), folder.display().to_string()];
            Node::new(name, &program, arguments, folder.join(format!("{name}.log")))
        };
        let (etcd, api_server) = (process("etcd"), process("kube-apiserver"));
        let controllers = process("kube-controller-manager");
        let mut control_plane = ControlPlane {
            api: Api::new(folder)?,
            api_server,
            controllers,
            etcd,
        };
        control_plane.etcd.start()?;
        control_plane.api_server.start()?;
        wait_until("the API server listens", START, || {
            Ok(http::connect(port, PATIENCE).is_ok())
        })?;
        control_plane.api.proxy.start()?;
        control_plane.wait_for_api_server()?;
        control_plane.controllers.start()?;
        wait_until("the controllers work", START, || {
            ensure!(
                control_plane.controllers.is_running(),
                "kube-controller-manager has ended"
            );
            control_plane.has_default_account()
        })?;
        Ok(control_plane)
    }

    /// The etcd process.
    pub fn etcd(&self) -> &Node {
        &self.etcd
    }

    /// Starts the API server again, and waits until it answers.
    pub fn restart_api_server(&mut self) -> Result<()> {
        self.api_server.start()?;
        self.wait_for_api_server()
    }
}

impl Api {
    /// Its proxy is not started yet.
    fn new(folder: PathBuf) -> Result<Self> {
        Ok(Api::with_kubectl(folder, program()?, vec!["kubectl".to_owned()]))
    }

    fn with_kubectl(folder: PathBuf, program: PathBuf, mut common: Vec<String>) -> Self {
        let proxy_port = free_port();
        common.push(format!("--kubeconfig={}", folder.join("kubeconfig").display()));
        let arguments = [common.clone(), vec!["proxy".to_owned(), format!("--port={proxy_port}")]].concat();
        let proxy = Node::new("proxy", &program, arguments, folder.join("proxy.log"));
        Api {
            folder,
            kubectl: (program, common),
            proxy,
            proxy_port,
        }
    }

    /// Uses `folder/kubeconfig` and conda-forge's kubectl, and waits until the API server is ready.
    pub fn connect(folder: PathBuf) -> Result<Self> {
        let mut api = Api::with_kubectl(folder, kubectl_program()?, Vec::new());
        api.proxy.start()?;
        api.wait_for_api_server()?;
        Ok(api)
    }

    /// Makes the proxy read the kubeconfig again.
    pub fn restart_proxy(&mut self) -> Result<()> {
        self.proxy.kill9()?;
        self.proxy.start()?;
        self.wait_for_api_server()
    }

    /// No pod can be created before.
    fn has_default_account(&self) -> Result<bool> {
        Ok(self.get("/api/v1/namespaces/default/serviceaccounts/default")?["kind"] == "ServiceAccount")
    }

    fn wait_for_api_server(&self) -> Result<()> {
        wait_until("the API server is ready", START, || {
            Ok(http::get(self.proxy_port, "/readyz", PATIENCE)?.text() == "ok")
        })
    }

    /// The kubeconfig of a user who may do everything.
    pub fn kubeconfig(&self) -> PathBuf {
        self.folder.join("kubeconfig")
    }

    /// Makes a kubeconfig for a service account; returns its path.
    pub fn kubeconfig_of(&self, namespace: &str, account: &str) -> Result<PathBuf> {
        let token = self.kubectl(&["create", "token", account, &format!("--namespace={namespace}")])?;
        let mut config: Value = serde_json::from_slice(&std::fs::read(self.kubeconfig())?)?;
        config["users"][0]["user"] = json!({"token": token.trim()});
        let path = self.folder.join(format!("{account}.kubeconfig"));
        std::fs::write(&path, config.to_string())?;
        Ok(path)
    }

    /// `kubectl` with these arguments, for tests that do more with it than read what it prints.
    pub fn kubectl_command(&self, arguments: &[&str]) -> Result<Command> {
        let mut command = Command::new(&self.kubectl.0);
        command.args(&self.kubectl.1).args(arguments);
        Ok(command)
    }

    /// Where a path of the API is reached without TLS and without proof.
    pub fn url(&self, path: &str) -> String {
        format!("http://127.0.0.1:{}{path}", self.proxy_port)
    }

    /// The port of [`Api::url`], for the functions of [`http`].
    pub fn port(&self) -> u16 {
        self.proxy_port
    }

    /// What the API answers to GET.
    pub fn get(&self, path: &str) -> Result<Value> {
        http::get(self.proxy_port, path, PATIENCE)?.json()
    }

    /// Runs kubectl, which has to succeed; returns what it printed.
    pub fn kubectl(&self, arguments: &[&str]) -> Result<String> {
        self.kubectl_with(arguments, "")
    }

    /// `kubectl apply` of an object.
    pub fn apply(&self, object: &Value) -> Result<()> {
        self.kubectl_with(&["apply", "-f", "-"], &object.to_string()).map(drop)
    }

    /// The same with something to read.
    pub fn kubectl_with(&self, arguments: &[&str], input: &str) -> Result<String> {
        let mut child = self
            .kubectl_command(arguments)?
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .context("cannot start kubectl")?;
        child
            .stdin
            .take()
            .context("kubectl has no input")?
            .write_all(input.as_bytes())?;
        let output = child.wait_with_output()?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        ensure!(
            output.status.success(),
            "kubectl {arguments:?}: {text}{}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(text)
    }

    /// Creates a pod without the time that kubectl takes to start.
    pub fn create_pod(&self, pod: &Value) -> Result<()> {
        let created = http::post_json(self.proxy_port, "/api/v1/namespaces/default/pods", pod, &[])?;
        ensure!(created.status == 201, "the pod was not created: {}", created.text());
        Ok(())
    }

    /// The pods with this value of the label `app`.
    pub fn pods(&self, app: &str) -> Result<Vec<Value>> {
        let list = self.get(&format!("/api/v1/namespaces/default/pods?labelSelector=app%3D{app}"))?;
        Ok(list["items"].as_array().cloned().unwrap_or_default())
    }

    /// Waits until exactly so many pods of the app exist, all of them ready, and returns them.
    pub fn wait_for_ready(&self, app: &str, count: usize) -> Result<Vec<Value>> {
        self.wait_for_ready_within(app, count, 2 * PATIENCE)
    }

    fn wait_for_ready_within(&self, app: &str, count: usize, bound: Duration) -> Result<Vec<Value>> {
        let mut last = Vec::new();
        let found = wait_for_slowly(&format!("{count} pods of {app} are ready"), bound, || {
            last = self.pods(app)?;
            let are_ready = last.len() == count && last.iter().all(is_ready);
            Ok(are_ready.then(|| last.clone()))
        });
        found.with_context(|| {
            let seen: Vec<String> = last
                .iter()
                .filter(|pod| !is_ready(pod))
                .take(5)
                .map(|pod| format!("{} {}", pod["metadata"]["name"], pod["status"]))
                .collect();
            format!(
                "there are {} pods, and these are not ready:\n{}",
                last.len(),
                seen.join("\n")
            )
        })
    }
}

/// Whether the pod's condition Ready holds, and nobody deletes it.
pub fn is_ready(pod: &Value) -> bool {
    let conditions = pod["status"]["conditions"].as_array();
    let is_ready = conditions
        .into_iter()
        .flatten()
        .any(|it| it["type"] == "Ready" && it["status"] == "True");
    is_ready && pod["metadata"]["deletionTimestamp"].is_null()
}

/// A status as a manager stores it, of a cluster whose third etcd is down for `reason`.
pub fn sample_status(name: &str, reason: &str) -> Value {
    let members = [1, 2, 3].map(|number| {
        let components = [
            "etcd",
            "kube-apiserver",
            "kube-controller-manager",
            "kube-scheduler",
            "framework",
        ]
        .map(|name| json!({"name": name, "task_id": name, "healthy": (name, number) != ("etcd", 3)}));
        let (host, ip) = (format!("agent-{number}"), format!("10.0.1.{number}"));
        json!({"agent_id": host, "hostname": host, "ip": ip, "role": "voter", "components": components})
    });
    json!({
        "name": name, "phase": "degraded", "version": "1.35.2", "roles": ["kubernetes"], "attributes": {"pool": "a"},
        "api_port": 16443, "control_plane_framework": "a", "nodes_framework": "b", "wanted_members": 3,
        "members": members, "nodes": {"wanted": 12, "ready": 12, "current": 12}, "certificates_expire": 1_900_000_000,
        "waits": [{"subject": "etcd on agent-3", "reason": reason}],
    })
}
