//! `mesoraft kubernetes`: managed clusters or, without a subcommand, the framework alone, whose flags are the fields of
//! [`kubernetes::Config`].

mod changes;
mod clusters;
mod download;
mod kubeconfig;
mod kubelets;
mod manager;
mod members_file;
pub(crate) mod progress;
mod report;
mod spec;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::bail;
use client::ExecutorConfig;
use kubernetes::{Config, KubeletTls};
use tracing::info;

use crate::credential::MasterFlags;
use crate::duration::MesosDuration;
use crate::flags::Declaration;
use crate::hangup::Hangups;
use crate::logging::{self, LogFlags};
use crate::process;
use crate::shutdown::StopSignals;

/// Defaults of `--port`. The second leaves the first to a real kubelet on the same machine.
const KUBELET_PORT: u16 = 10250;
const STANDBY_PORT: u16 = 10262;

/// What runs pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Nodes {
    /// Agents run pods as Mesos tasks; needs neither root nor containerd, but ignores or rejects many pod fields
    Tasks,
    /// A stock kubelet on each agent, with containerd, a pod network and kube-scheduler
    Kubelets,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    #[command(flatten)]
    Cluster(clusters::Command),
    /// Download and verify the programs of a version, for managers without internet access
    Download(download::Args),
    /// Run one manager, which creates and repairs clusters; start one beside each master
    Manager(Box<manager::ManagerFlags>),
    #[command(flatten)]
    Machine(kubelets::Command),
    /// Internal: the executor of a control plane component
    #[command(hide = true)]
    Component,
}

impl Command {
    fn run(self, masters: MasterFlags, log: &LogFlags, warnings: &[String]) -> anyhow::Result<ExitCode> {
        match self {
            Command::Cluster(command) => super::run_command(command.run(masters)).map(|()| ExitCode::SUCCESS),
            Command::Download(args) => super::run_command(download::run(args)),
            Command::Manager(flags) => manager::main(*flags, warnings),
            Command::Machine(command) => command.run(log),
            Command::Component => {
                logging::start(log)?;
                let config = ExecutorConfig::from_env(|name| std::env::var(name).ok())?;
                super::run_to_end(kubernetes_manager::run_component(
                    config,
                    tls::seams_from_environment()?,
                ))?;
                Ok(ExitCode::SUCCESS)
            }
        }
    }
}

/// Whether a subcommand is a client of the masters and managers, rather than a service.
pub(crate) fn is_client(subcommand: &str) -> bool {
    <clusters::Command as clap::Subcommand>::has_subcommand(subcommand)
}

/// Flags of the framework.
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Option<Command>,

    /// How pods are run
    #[arg(long = "nodes", value_name = "KIND", default_value = "kubelets")]
    nodes: Nodes,

    #[command(flatten)]
    masters: MasterFlags,

    /// File in which to remember the masters, so that a restart finds them after all in --master have been replaced
    #[arg(long, setting = "FILE")]
    members_file: Option<PathBuf>,

    /// Kubeconfig for the API server [default: $KUBECONFIG, ~/.kube/config, or the in-cluster configuration]
    #[arg(long = "kubeconfig", value_name = "FILE")]
    kubeconfig: Option<PathBuf>,

    /// Namespace for the framework's own objects, which store its framework id
    #[arg(long = "namespace", value_name = "NAME", default_value = "kube-system")]
    namespace: String,

    /// Name of the framework
    #[arg(long = "name", value_name = "NAME", default_value = "kubernetes")]
    name: String,

    /// User that containers run as on the agent hosts
    #[arg(long = "user", value_name = "USER", default_value = "root")]
    user: String,

    /// Comma-separated Mesos roles; a namespace selects one with the annotation mesoraft/role, or gets the first
    #[arg(long = "roles", value_name = "ROLES", value_delimiter = ',', default_value = "*")]
    roles: Vec<String>,

    /// Schedule pods that have this schedulerName; applies only to --nodes=tasks
    #[arg(long = "scheduler_name", value_name = "NAME", default_value = "default-scheduler")]
    scheduler_name: String,

    /// Address to listen on for standbys or, with --nodes=tasks, for the API server's logs and exec requests
    #[arg(long = "ip", value_name = "IP", default_value = "127.0.0.1")]
    ip: IpAddr,

    /// Port to listen on at --ip [default: 10262, or 10250 with --nodes=tasks]
    #[arg(long = "port", value_name = "PORT")]
    port: Option<u16>,

    /// Port for /health and /metrics
    #[arg(long = "status_port", value_name = "PORT", default_value_t = 10255)]
    status_port: u16,

    /// CA (PEM) that verifies the API server's client certificate for logs and exec; required unless --ip is a loopback
    /// address. Use a dedicated CA: any certificate it signs can run commands in every container
    #[arg(long = "kubelet_client_ca", value_name = "FILE")]
    kubelet_client_ca: Option<PathBuf>,

    /// Server certificate (PEM) presented to the API server [default: generated at each start]
    #[arg(long = "tls_cert_file", value_name = "FILE", requires = "tls_private_key_file")]
    tls_cert_file: Option<PathBuf>,

    /// Private key (PEM) for --tls_cert_file
    #[arg(long = "tls_private_key_file", value_name = "FILE", requires = "tls_cert_file")]
    tls_private_key_file: Option<PathBuf>,

    /// Run pods even if agents cannot enforce their security settings, such as capabilities and seccomp
    #[arg(long = "ignore_security_context")]
    ignore_security_context: bool,

    /// How long a standby waits for the active instance to renew its lease before taking over
    #[arg(long = "lease_duration", value_name = "DURATION", default_value = "8secs")]
    lease_duration: MesosDuration,

    /// How long the master keeps pods running while this framework is disconnected
    #[arg(long = "failover_timeout", value_name = "DURATION", default_value = "7days")]
    failover_timeout: MesosDuration,

    /// How long a container can be unknown to the master before it is considered lost
    #[arg(long = "unknown_limit", value_name = "DURATION", default_value = "10mins")]
    unknown_limit: MesosDuration,

    /// Let every user of this host use the loopback ports, which have no authentication: the scheduler extender, the status
    /// port, and the kubelet API without --kubelet_client_ca
    #[arg(long, switch = false)]
    insecure: bool,

    #[command(flatten)]
    log: LogFlags,

    #[command(flatten)]
    kubelets: kubelets::KubeletsFlags,
}

/// Runs until it is stopped; pods run on. Exit code 1 when the framework cannot go on, with the reason and what to do.
pub(crate) fn main(args: Args, warnings: &[String]) -> anyhow::Result<ExitCode> {
    if let Some(command) = args.command {
        return command.run(args.masters, &args.log, warnings);
    }
    let (kubelets, port) = match (args.nodes, args.kubelets.given()) {
        (Nodes::Tasks, None) => (None, KUBELET_PORT),
        (Nodes::Tasks, Some(flag)) => bail!("{flag} needs --nodes=kubelets"),
        (Nodes::Kubelets, _)
            if args.kubelet_client_ca.is_some() || args.tls_cert_file.is_some() || args.ignore_security_context =>
        {
            bail!(
                "--kubelet_client_ca, --tls_cert_file and --ignore_security_context belong to --nodes=tasks; kubelets take --kubelet_config"
            )
        }
        (Nodes::Kubelets, _) if args.ip.is_unspecified() => bail!(
            "--ip={}: expected the address at which standbys reach this process",
            args.ip
        ),
        (Nodes::Kubelets, _) => (Some(args.kubelets.config()?), STANDBY_PORT),
    };
    logging::start_service(&args.log)?;
    warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    process::die_with_local()?;
    args.masters
        .tls_dir()
        .identity()
        .map(|it| it.keep_current(None))
        .transpose()?;
    let masters = args.masters.masters()?;
    let seams = masters.seams();
    let config = Config {
        kubeconfig: args.kubeconfig,
        namespace: args.namespace,
        name: args.name,
        user: args.user,
        roles: args.roles,
        scheduler_name: args.scheduler_name,
        ignores_security: args.ignore_security_context,
        lease_duration: args.lease_duration.0,
        failover_timeout: args.failover_timeout.0,
        unknown_limit: args.unknown_limit.0,
        kubelet_tls: KubeletTls {
            identity: args.tls_cert_file.zip(args.tls_private_key_file),
            client_ca: args.kubelet_client_ca,
        },
        status: SocketAddr::new(args.ip, args.status_port),
        gate: (!args.insecure).then(Default::default),
        ..Config::new(masters, SocketAddr::new(args.ip, args.port.unwrap_or(port)))
    };
    super::run_to_end(async {
        let mut signals = StopSignals::catch()?;
        // The framework keeps its credential for as long as it runs.
        Hangups::catch()?.handle(|| Ok(()));
        if let Some(path) = args.members_file {
            members_file::keep(&config.masters, path);
        }
        seams::spawn(members_file::follow(config.masters.clone()));
        // It may have to wait for the API server or for its turn, and neither must hold up a boot.
        crate::systemd::notify_ready();
        let stop = async {
            let signal = signals.next().await;
            info!(signal, "stopping; pods keep running");
        };
        match kubelets {
            None => kubernetes::run(config, seams, stop).await?,
            Some(kubelets) => kubernetes::run_kubelets(config, kubelets, seams, stop).await?,
        }
        Ok(ExitCode::SUCCESS)
    })
}
