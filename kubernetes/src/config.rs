//! What the framework is started with.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use client::MasterList;
use seams::Gate;

use crate::KubeletTls;

/// Port of health and metrics, the one that kubelets have for reading only.
const STATUS_PORT: u16 = 10255;

/// Settings of [`run`](crate::run).
#[derive(Clone, Debug)]
pub struct Config {
    /// Masters, any one suffices, with the credential that is shown to them.
    pub masters: MasterList,
    /// A kubeconfig file; otherwise `KUBECONFIG`, `~/.kube/config` or the pod this runs in.
    pub kubeconfig: Option<std::path::PathBuf>,
    /// Namespace of the objects that belong to the framework itself. Default `kube-system`.
    pub namespace: String,
    /// Name of the framework, for people. Default `kubernetes`.
    pub name: String,
    /// User of the agents' hosts that containers run as. Default `root`.
    pub user: String,
    /// Mesos roles whose resources are used; the first one for pods of namespaces that name none. Default `*`.
    pub roles: Vec<String>,
    /// Pods with this scheduler are placed. Default `default-scheduler`.
    pub scheduler_name: String,
    /// Where the API server reaches the kubelet API.
    pub kubelet: SocketAddr,
    /// Certificates of the kubelet API.
    pub kubelet_tls: KubeletTls,
    /// Where health and metrics are served. Default the kubelet's address with port 10255.
    pub status: SocketAddr,
    /// Restricts the loopback ports without authentication to their owner; `None` with `--insecure`.
    pub gate: Option<Arc<Gate>>,
    /// How long a process that waits to be the framework has to see the one that is do nothing. Default 8 s.
    pub lease_duration: Duration,
    /// Whether pods run that ask for protections which agents do not give, without them. Default no.
    pub ignores_security: bool,
    /// How long the master keeps the tasks of a framework that is away. Default a week.
    pub failover_timeout: Duration,
    /// How often the agents are looked at. Default 5 s.
    pub agents_interval: Duration,
    /// How long a task that the master does not know may still turn up. Default 10 min, the time agents have to come back.
    pub unknown_limit: Duration,
}

impl Config {
    /// The defaults.
    pub fn new(masters: MasterList, kubelet: SocketAddr) -> Self {
        Config {
            masters,
            kubeconfig: None,
            namespace: "kube-system".to_owned(),
            name: "kubernetes".to_owned(),
            user: "root".to_owned(),
            roles: vec!["*".to_owned()],
            scheduler_name: "default-scheduler".to_owned(),
            kubelet,
            status: SocketAddr::new(kubelet.ip(), STATUS_PORT),
            kubelet_tls: KubeletTls::default(),
            gate: Some(Arc::default()),
            ignores_security: false,
            lease_duration: Duration::from_secs(8),
            failover_timeout: Duration::from_secs(7 * 86_400),
            agents_interval: Duration::from_secs(5),
            unknown_limit: Duration::from_secs(600),
        }
    }
}
