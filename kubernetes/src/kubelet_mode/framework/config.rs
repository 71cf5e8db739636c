//! What the framework needs besides [`Config`](crate::Config) when nodes are kubelets.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use crate::kubelet_mode::node::{Bootstrap, NodePrograms};
use crate::kubelet_mode::registration::Registration;

/// Settings of [`run_kubelets`](crate::run_kubelets). Those of nodes take effect when a node is next started.
#[derive(Clone, Debug)]
pub struct KubeletsConfig {
    /// Port on 127.0.0.1 at which kube-scheduler asks.
    pub extender_port: u16,
    /// Names and values: only agents that have all of these attributes become nodes.
    pub attributes: Vec<(String, String)>,
    /// The kubeconfig with which kubelets join. It is read again for each of them, so that its token can be replaced.
    pub bootstrap_kubeconfig: PathBuf,
    /// `mesoraft` on the agents' machines: a path, or a name in `PATH`.
    pub executor: String,
    /// The other programs there.
    pub programs: NodePrograms,
    /// Name servers of pods.
    pub cluster_dns: Vec<IpAddr>,
    /// The text of a KubeletConfiguration that overrides the defaults.
    pub kubelet_config: Option<String>,
    /// Further arguments of kube-proxy.
    pub kube_proxy_flags: Vec<String>,
    /// Memory that is taken for a container with neither request nor limit, with [`MemoryAccounting::Limits`].
    pub container_megabytes: u64,
    /// How long pods have to leave a machine that is drained, or due for maintenance.
    pub drain_timeout: Duration,
    /// Also applies to running nodes.
    pub memory_accounting: MemoryAccounting,
    /// The cluster has a manager, which names the nodes' programs and the API servers in a ConfigMap.
    pub is_managed: bool,
    /// A manager that serves the programs if the one in the ConfigMap is down.
    pub programs_url: Option<String>,
    /// Further arguments of the kubelets.
    pub kubelet_flags: Vec<String>,
}

/// What a pod's task takes of an agent's memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MemoryAccounting {
    /// The pod's requests. It may burst into free memory, up to its limits.
    #[default]
    Requests,
    /// The pod's limits. The pods of a node cannot exceed their sum.
    Limits,
}

impl KubeletsConfig {
    /// An invalid file must not stop the framework of a running cluster. Its kubelets report it too.
    pub(super) fn registration(&self) -> Registration {
        let config = crate::parse_kubelet_config(self.kubelet_config.as_deref().unwrap_or_default());
        config
            .and_then(|it| Registration::new(&it, &self.kubelet_flags))
            .unwrap_or_else(|problem| {
                tracing::error!("the Nodes do not get the kubelets' taints and labels: {problem}");
                Registration::default()
            })
    }

    /// Errors: a sentence.
    pub(crate) fn check(&self) -> Result<(), String> {
        self.kubelet_flags
            .iter()
            .try_for_each(|flag| crate::check_kubelet_flag(flag))?;
        self.programs
            .runtime_socket
            .to_str()
            .ok_or("the path of the runtime's socket is not UTF-8")?;
        if self
            .kubelet_config
            .as_ref()
            .is_some_and(|text| !text.contains("KubeletConfiguration"))
        {
            return Err("the file of --kubelet_config lacks 'kind: KubeletConfiguration'".to_owned());
        }
        self.read_bootstrap().map(drop)
    }

    /// Errors: a sentence.
    pub(super) fn read_bootstrap(&self) -> Result<String, String> {
        let path = self.bootstrap_kubeconfig.display();
        let text = user_text::read(&self.bootstrap_kubeconfig, user_text::Kind::Kubeconfig)
            .map_err(|error| format!("cannot read the bootstrap kubeconfig {path}: {error}"))?;
        Bootstrap::parse(&text).map_err(|problem| format!("{path}: {problem}"))?;
        Ok(text)
    }
}
