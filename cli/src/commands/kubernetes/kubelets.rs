//! What belongs to `--nodes=kubelets`: its flags, and the commands that run on the agents' machines.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use client::ExecutorConfig;
use kubernetes::{KubeletsConfig, MemoryAccounting, NodePrograms};
use user_text::Kind;

use crate::commands::{run_command, run_to_end};
use crate::duration::MesosDuration;
use crate::logging::{self, LogFlags};
use crate::output::say;

/// What the framework and `check` both have to know of a machine.
#[derive(Debug, clap::Args)]
pub(super) struct MachineFlags {
    /// Kubeconfig with the bootstrap token that kubelets use to join; the token can be rotated at any time
    #[arg(long = "bootstrap_kubeconfig", value_name = "FILE")]
    bootstrap_kubeconfig: Option<PathBuf>,

    /// Name or path of the kubelet binary on the agent hosts
    #[arg(long = "kubelet", value_name = "PROGRAM", default_value = "kubelet")]
    kubelet: String,

    /// Name or path of the kube-proxy binary on the agent hosts; empty if the pod network implements Services
    #[arg(long = "kube_proxy", value_name = "PROGRAM", default_value = "kube-proxy")]
    kube_proxy: String,

    /// Socket of the container runtime on the agent hosts
    #[arg(
        long = "runtime_socket",
        value_name = "PATH",
        default_value = "/run/containerd/containerd.sock"
    )]
    runtime_socket: PathBuf,
}

impl MachineFlags {
    fn programs(self) -> NodePrograms {
        NodePrograms {
            kubelet: self.kubelet,
            kube_proxy: Some(self.kube_proxy).filter(|program| !program.is_empty()),
            runtime_socket: self.runtime_socket,
        }
    }
}

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "With --nodes=kubelets")]
pub(super) struct KubeletsFlags {
    #[command(flatten)]
    machine: MachineFlags,

    /// Name or path of the mesoraft binary on the agent hosts
    #[arg(long = "executor", value_name = "PROGRAM", default_value = "mesoraft")]
    executor: String,

    /// Only agents with all of these attributes become nodes, such as pool:web;rack:r1 [default: all agents]
    #[arg(long = "attributes", value_name = "ATTRIBUTES", value_delimiter = ';', value_parser = crate::commands::attribute)]
    attributes: Vec<(String, String)>,

    /// Port on 127.0.0.1 of the scheduler extender that kube-scheduler calls
    #[arg(long = "extender_port", value_name = "PORT", default_value_t = 10261)]
    extender_port: u16,

    /// DNS servers for pods: the address of the cluster's DNS Service
    #[arg(
        long = "cluster_dns",
        value_name = "IPS",
        value_delimiter = ',',
        default_value = "10.96.0.10"
    )]
    cluster_dns: Vec<IpAddr>,

    /// A KubeletConfiguration that overrides the defaults on every node
    #[arg(long = "kubelet_config", value_name = "FILE")]
    kubelet_config: Option<PathBuf>,

    /// Extra argument for the kubelets; may be repeated
    #[arg(long = "kubelet_flag", value_name = "FLAG", allow_hyphen_values = true)]
    kubelet_flags: Vec<String>,

    /// Extra argument for kube-proxy; may be repeated
    #[arg(long = "kube_proxy_flag", value_name = "FLAG", allow_hyphen_values = true)]
    kube_proxy_flags: Vec<String>,

    /// Internal: the manager provides the nodes' programs and the addresses of the API servers
    #[arg(long, hide = true)]
    managed: bool,

    /// What a pod's task takes of an agent's memory
    #[arg(long = "memory_accounting", value_name = "MODE", default_value = "requests")]
    memory_accounting: Accounting,

    /// With --memory_accounting=limits, the memory of a container that has neither a request nor a limit
    #[arg(long = "container_memory", value_name = "SIZE", default_value = "64MB", value_parser = megabytes)]
    container_megabytes: u64,

    /// Maximum time that PodDisruptionBudgets can delay a drain; eviction also starts this long before a maintenance
    /// window
    #[arg(long = "drain_timeout", value_name = "DURATION", default_value = "1hrs")]
    drain_timeout: MesosDuration,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Accounting {
    /// Its requests; the pod may burst into free memory
    Requests,
    /// Its limits; the pods of a node cannot exceed their sum
    Limits,
}

pub(super) fn megabytes(text: &str) -> Result<u64, String> {
    match crate::size::bytes(text)? >> 20 {
        0 => Err("expected at least 1MB; a number without a unit means bytes".to_owned()),
        megabytes => Ok(megabytes as u64),
    }
}

pub(super) fn read(flag: &str, kind: Kind, path: Option<&Path>) -> anyhow::Result<Option<String>> {
    let text =
        path.map(|path| user_text::read(path, kind).with_context(|| format!("{flag}: cannot read {}", path.display())));
    text.transpose()
}

impl KubeletsFlags {
    /// A flag without a default that was given.
    pub(super) fn given(&self) -> Option<&'static str> {
        let flags = [
            ("--bootstrap_kubeconfig", self.machine.bootstrap_kubeconfig.is_some()),
            ("--attributes", !self.attributes.is_empty()),
            ("--kubelet_config", self.kubelet_config.is_some()),
            ("--kubelet_flag", !self.kubelet_flags.is_empty()),
            ("--kube_proxy_flag", !self.kube_proxy_flags.is_empty()),
        ];
        flags.into_iter().find_map(|(flag, is_given)| is_given.then_some(flag))
    }

    pub(super) fn config(mut self) -> anyhow::Result<KubeletsConfig> {
        let bootstrap = self.machine.bootstrap_kubeconfig.take();
        Ok(KubeletsConfig {
            extender_port: self.extender_port,
            attributes: self.attributes,
            bootstrap_kubeconfig: bootstrap
                .context("--nodes=kubelets, the default, needs --bootstrap_kubeconfig so that kubelets can join. A framework whose pods are Mesos tasks needs --nodes=tasks")?,
            executor: self.executor,
            programs: self.machine.programs(),
            cluster_dns: self.cluster_dns,
            kubelet_config: read("--kubelet_config", Kind::KubeletConfig, self.kubelet_config.as_deref())?,
            kube_proxy_flags: self.kube_proxy_flags,
            container_megabytes: self.container_megabytes,
            drain_timeout: self.drain_timeout.0,
            is_managed: self.managed,
            programs_url: std::env::var("MESORAFT_PROGRAMS_URL").ok(),
            kubelet_flags: self.kubelet_flags,
            memory_accounting: match self.memory_accounting {
                Accounting::Requests => MemoryAccounting::Requests,
                Accounting::Limits => MemoryAccounting::Limits,
            },
        })
    }
}

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Check that this machine meets the requirements of a node; exit with 1 if it does not
    Check(MachineFlags),
    /// Internal: the executor that agents start
    #[command(hide = true)]
    Node,
}

impl Command {
    pub(super) fn run(self, log: &LogFlags) -> anyhow::Result<ExitCode> {
        match self {
            Command::Check(flags) => run_command(async {
                let bootstrap = read(
                    "--bootstrap_kubeconfig",
                    Kind::Kubeconfig,
                    flags.bootstrap_kubeconfig.as_deref(),
                )?;
                let problems = kubernetes::check_machine(&flags.programs(), bootstrap.as_deref()).await;
                if problems.is_empty() {
                    say("this machine can become a node");
                }
                problems.iter().for_each(|problem| say(problem));
                Ok(ExitCode::from(u8::from(!problems.is_empty())))
            }),
            Command::Node => {
                logging::start(log)?;
                let config = ExecutorConfig::from_env(|name| std::env::var(name).ok())?;
                run_to_end(async { Ok(kubernetes::run_node_executor(config, tls::seams_from_environment()?).await?) })?;
                Ok(ExitCode::SUCCESS)
            }
        }
    }
}
