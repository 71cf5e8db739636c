//! kubelet and kube-proxy of a node: their files and command lines.

use std::fs::{self, File, TryLockError};
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube::config::Kubeconfig;
use kubernetes_api::ProgramExit;
use serde_json::{Value, json};

use super::daemon::Daemon;
use super::groups::Groups;
use super::protocol::{NODE_MEGABYTES, NODE_MILLICORES, NodeSettings, encode};
use super::{HOME, at, isolation, replace};
use crate::names::KUBELET_LABEL;

/// The kubelet keeps this link at its newest client certificate.
pub(super) const CERTIFICATE: &str = "pki/kubelet-client-current.pem";
const BOOTSTRAP: &str = "bootstrap.kubeconfig";
const CONFIG_HEADER: &str = "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n";
const RESOLV_CONF: &str = "/etc/resolv.conf";
/// The servers behind the stub of systemd-resolved.
const RESOLVED_UPSTREAMS: &str = "/run/systemd/resolve/resolv.conf";
const ISOLATION_INTERVAL: Duration = Duration::from_secs(2);

/// The kubelet's flags on which a node's identity and guarantees rest.
const OWN_FLAGS: [&str; 11] = [
    "kubeconfig",
    "hostname-override",
    "config",
    "config-dir",
    "cert-dir",
    "bootstrap-kubeconfig",
    "node-ip",
    "container-runtime-endpoint",
    "cgroup-root",
    "cgroup-driver",
    "cgroups-per-qos",
];

/// Checks an additional flag for the nodes' kubelets.
///
/// # Errors
/// The node executor sets it itself, or it has an invalid taint or label.
pub fn check_kubelet_flag(flag: &str) -> Result<(), String> {
    let (name, _) = kubernetes_api::split_flag(flag);
    match OWN_FLAGS.contains(&name.as_str()) {
        true => Err(format!(
            "the kubelet's --{name} cannot be changed, because the node executor sets it from the agent's flags, \
             containerd's settings and --kubelet_config"
        )),
        false => crate::check_registration(&Value::Null, &[flag.to_owned()]),
    }
}

pub(super) fn home(file: &str) -> PathBuf {
    Path::new(HOME).join(file)
}

/// Whether this machine has joined before, and needs no token.
pub(super) fn has_certificate() -> bool {
    home(CERTIFICATE).exists()
}

/// A kubeconfig that works on another machine.
pub(crate) struct Bootstrap {
    /// PEM.
    pub(super) authority: Vec<u8>,
}

impl Bootstrap {
    /// Errors: a sentence that quotes nothing of the text, which holds a secret.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let file = Kubeconfig::from_yaml(text).map_err(|_| "the bootstrap kubeconfig is not a kubeconfig")?;
        let ([cluster], [user]) = (&file.clusters[..], &file.auth_infos[..]) else {
            return Err("the bootstrap kubeconfig must have exactly one cluster and one user".to_owned());
        };
        // An administrator's file, given by mistake, must not travel to every machine.
        if user
            .auth_info
            .as_ref()
            .is_none_or(|user| user.token.is_none() || user.client_key_data.is_some())
        {
            return Err("the user of the bootstrap kubeconfig must have a token and no client key".to_owned());
        }
        let authority = cluster
            .cluster
            .as_ref()
            .and_then(|it| STANDARD.decode(it.certificate_authority_data.as_ref()?).ok());
        let authority = authority
            .ok_or("the bootstrap kubeconfig lacks certificate-authority-data: create it with --embed-certs")?;
        Ok(Bootstrap { authority })
    }
}

/// The programs of the one node that a machine can be.
pub(super) struct Services {
    kubelet: Daemon,
    kube_proxy: Daemon,
    lock: Option<File>,
    isolated_at: Option<Instant>,
    /// Then it does not show that the new kubelet accepts its settings, for which a rollout waits.
    has_former_certificate: bool,
}

impl Services {
    pub(super) fn adopt() -> Self {
        Services {
            kubelet: Daemon::adopt("kubelet"),
            kube_proxy: Daemon::adopt("kube-proxy"),
            lock: None,
            isolated_at: None,
            has_former_certificate: false,
        }
    }

    fn lock(&mut self) -> io::Result<()> {
        if self.lock.is_some() {
            return Ok(());
        }
        let path = home("lock");
        let file = fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(home("kubelet.d"))
            .and_then(|()| File::create(&path))
            .map_err(at(&path))?;
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => io::Error::other("another executor already runs a node on this machine"),
            TryLockError::Error(error) => at(&path)(error),
        })?;
        self.lock = Some(file);
        Ok(())
    }

    /// Clears away what a destroyed executor has left, and writes the settings.
    pub(super) fn prepare(&mut self, settings: &NodeSettings, groups: &Groups) -> io::Result<()> {
        self.lock()?;
        self.has_former_certificate = settings.managed.is_some() && has_certificate();
        let former = fs::read(home("groups.json")).ok();
        if let Some(former) = former.and_then(|former| serde_json::from_slice::<Groups>(&former).ok()) {
            former.kill_all()?;
            former.remove()?;
        }
        replace(&home("groups.json"), &encode(groups))?;
        groups.create()?;
        replace(&home("kubelet.json"), &encode(&kubelet_config(settings)?))?;
        replace(
            &home("kubelet.d/50-framework.conf"),
            settings.kubelet_config.as_deref().unwrap_or(CONFIG_HEADER).as_bytes(),
        )
    }

    /// Stores the token. A kubelet reads it only when it starts.
    pub(super) fn join_with(&mut self, bootstrap: &str) -> io::Result<()> {
        if fs::read_to_string(home(BOOTSTRAP)).is_ok_and(|stored| stored == bootstrap) {
            return Ok(());
        }
        replace(
            &home("ca.crt"),
            &Bootstrap::parse(bootstrap).map_err(io::Error::other)?.authority,
        )?;
        replace(&home(BOOTSTRAP), bootstrap.as_bytes())?;
        self.kubelet.kill()
    }

    /// Starts what does not run.
    pub(super) fn keep(&mut self, settings: &NodeSettings, groups: &Groups) -> io::Result<()> {
        self.lock()?;
        // First, so that the daemons inherit the executor's OOM score. They must run even if it fails.
        let isolated = self.isolate(groups);
        let configured = self.configure_serving(settings.managed.as_ref().is_some_and(|it| it.signs_kubelets));
        self.keep_daemons(settings, groups).and(isolated).and(configured)
    }

    /// A manager can begin to sign while the node runs. The kubelet then restarts, and its pods do not.
    fn configure_serving(&mut self, is_signed: bool) -> io::Result<()> {
        let path = home("kubelet.d/40-serving.conf");
        match (is_signed, path.exists()) {
            (true, false) => replace(&path, format!("{CONFIG_HEADER}serverTLSBootstrap: true\n").as_bytes())?,
            (false, true) => fs::remove_file(&path).map_err(at(&path))?,
            _ => return Ok(()),
        }
        self.kubelet.kill()
    }

    fn isolate(&mut self, groups: &Groups) -> io::Result<()> {
        match self.isolated_at {
            None => isolation::protect_executor(groups)?,
            Some(at) if at.elapsed() < ISOLATION_INTERVAL => return Ok(()),
            Some(_) => {}
        }
        isolation::keep(groups)?;
        self.isolated_at = Some(Instant::now());
        Ok(())
    }

    fn keep_daemons(&mut self, settings: &NodeSettings, groups: &Groups) -> io::Result<()> {
        self.kubelet.keep(|| {
            // Flags override all files, so what the guarantees rest on is a flag.
            let mut command = on_node(&settings.programs.kubelet, settings);
            command.args([
                format!("--config={HOME}/kubelet.json"),
                format!("--config-dir={HOME}/kubelet.d"),
                format!("--cert-dir={HOME}/pki"),
                format!("--bootstrap-kubeconfig={HOME}/{BOOTSTRAP}"),
                format!("--node-ip={}", settings.ip),
                format!("--node-labels={KUBELET_LABEL}=true"),
                format!(
                    "--container-runtime-endpoint=unix://{}",
                    settings.programs.runtime_socket.display()
                ),
                format!("--cgroup-root={}", groups.root().display()),
                format!("--cgroup-driver={}", groups.driver.name()),
                "--cgroups-per-qos=true".to_owned(),
            ]);
            command.args(&settings.kubelet_flags);
            command
        })?;
        match &settings.programs.kube_proxy {
            // It uses the kubelet's certificate, and follows its rotation.
            Some(program) if has_certificate() => self.kube_proxy.keep(|| {
                let mut command = on_node(program, settings);
                command
                    .arg(format!("--bind-address={}", settings.ip))
                    .args(&settings.kube_proxy_flags);
                command
            }),
            _ => Ok(()),
        }
    }

    pub(super) fn has_joined(&self) -> bool {
        let is_proven = !self.has_former_certificate || self.kubelet.is_settled();
        self.kubelet.is_running() && self.kubelet.problem.is_none() && has_certificate() && is_proven
    }

    pub(super) fn exit(&self) -> Option<ProgramExit> {
        self.kubelet.exit.as_ref().or(self.kube_proxy.exit.as_ref()).cloned()
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = &String> {
        self.kubelet.problem.iter().chain(&self.kube_proxy.problem)
    }

    pub(super) fn kill(&mut self) -> io::Result<()> {
        self.kubelet.kill()?;
        self.kube_proxy.kill()
    }
}

/// Apache Mesos's isolator `filesystem/linux` gives executors mounts of their own. The runtime would not see what the kubelet
/// mounts there, and tokens and Secrets of pods would be empty.
fn on_node(program: &str, settings: &NodeSettings) -> Command {
    let mounts = ["/proc/self/ns/mnt", "/proc/1/ns/mnt"].map(fs::read_link);
    let is_apart = matches!(&mounts, [Ok(own), Ok(machine)] if own != machine);
    let mut command = Command::new(if is_apart { "nsenter" } else { program });
    if is_apart {
        command.args(["--target=1", "--mount", "--", program]);
    }
    command.args([
        format!("--kubeconfig={HOME}/kubeconfig"),
        format!("--hostname-override={}", settings.name),
    ]);
    command
}

/// In a pod, the address of a local stub resolver is the pod itself: CoreDNS would forward to itself.
fn resolv_conf() -> &'static str {
    let has_stub = fs::read_to_string(RESOLV_CONF).is_ok_and(|text| {
        let mut servers = text
            .lines()
            .filter_map(|line| line.strip_prefix("nameserver")?.split_whitespace().next());
        servers.any(|server| server.parse::<IpAddr>().is_ok_and(|address| address.is_loopback()))
    });
    match has_stub && Path::new(RESOLVED_UPSTREAMS).exists() {
        true => RESOLVED_UPSTREAMS,
        false => RESOLV_CONF,
    }
}

/// Defaults; the operator's file overrides them.
fn kubelet_config(settings: &NodeSettings) -> io::Result<Value> {
    // What the agent does not offer is not allocatable, so that the scheduler spreads and preempts by the right sizes.
    let cores = fs::read_to_string("/proc/cpuinfo")?
        .lines()
        .filter(|line| line.starts_with("processor"))
        .count() as u64;
    let millicores = (cores * 1000).saturating_sub(settings.agent_millicores) + NODE_MILLICORES;
    let memory = nix::sys::sysinfo::sysinfo()?.ram_total() >> 20;
    let megabytes = memory.saturating_sub(settings.agent_megabytes) + NODE_MEGABYTES;
    Ok(json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "authentication": {"x509": {"clientCAFile": home("ca.crt")}},
        "rotateCertificates": true,
        "clusterDNS": settings.cluster_dns,
        "clusterDomain": "cluster.local",
        "resolvConf": resolv_conf(),
        "podPidsLimit": isolation::pod_pids_max()?,
        "systemReserved": {"cpu": format!("{millicores}m"), "memory": format!("{megabytes}Mi")},
        // Apache Mesos 1.11 knows only cgroups v1, and its machines may have swap.
        "failCgroupV1": false,
        "failSwapOn": false,
    }))
}
