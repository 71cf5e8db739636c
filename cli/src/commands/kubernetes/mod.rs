//! `mesoraft kubernetes`: Kubernetes as a framework. Its flags are the fields of [`kubernetes::Config`].

mod kubelets;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::bail;
use kubernetes::{Config, KubeletTls};
use tracing::info;

use crate::credential::MasterFlags;
use crate::duration::MesosDuration;
use crate::logging::{self, LogFlags};
use crate::process;
use crate::shutdown::StopSignals;

/// Defaults of `--port`. The second leaves the first to a real kubelet on the same machine.
const KUBELET_PORT: u16 = 10250;
const STANDBY_PORT: u16 = 10262;

/// What runs pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Nodes {
    /// The agents themselves: no container runtime is needed, and many fields of a pod are refused
    Tasks,
    /// A stock kubelet on each agent, with containerd, a pod network and kube-scheduler
    Kubelets,
}

/// Flags of the framework.
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Option<kubelets::Command>,

    /// What runs pods
    #[arg(long = "nodes", value_name = "KIND", default_value = "tasks")]
    nodes: Nodes,

    #[command(flatten)]
    masters: MasterFlags,

    /// How to reach the API server [default: $KUBECONFIG, ~/.kube/config, or the pod this runs in]
    #[arg(long = "kubeconfig", value_name = "FILE")]
    kubeconfig: Option<PathBuf>,

    /// Namespace of the framework's own objects; its id is kept there
    #[arg(long = "namespace", value_name = "NAME", default_value = "kube-system")]
    namespace: String,

    /// Name of the framework
    #[arg(long = "name", value_name = "NAME", default_value = "kubernetes")]
    name: String,

    /// User of the agents' hosts that containers run as
    #[arg(long = "user", value_name = "USER", default_value = "root")]
    user: String,

    /// Mesos roles to use resources of; a namespace chooses one by the annotation mesoraft/role, otherwise the first counts
    #[arg(long = "roles", value_name = "ROLES", value_delimiter = ',', default_value = "*")]
    roles: Vec<String>,

    /// Pods with this schedulerName are placed
    #[arg(long = "scheduler_name", value_name = "NAME", default_value = "default-scheduler")]
    scheduler_name: String,

    /// Address at which the API server reaches this process for logs and exec; with --nodes=kubelets, at which standbys do
    #[arg(long = "ip", value_name = "IP", default_value = "127.0.0.1")]
    ip: IpAddr,

    /// Port at that address [default: 10250, with --nodes=kubelets 10262]
    #[arg(long = "port", value_name = "PORT")]
    port: Option<u16>,

    /// Port for /health and /metrics
    #[arg(long = "status_port", value_name = "PORT", default_value_t = 10255)]
    status_port: u16,

    /// Authority (PEM) of the certificate that the API server shows when it asks for logs and exec; needed unless --ip is this
    /// machine's own. It should sign nothing else: whoever has one of its certificates may run commands in every container
    #[arg(long = "kubelet_client_ca", value_name = "FILE")]
    kubelet_client_ca: Option<PathBuf>,

    /// Certificate (PEM) to show the API server [default: one made up at each start]
    #[arg(long = "tls_cert_file", value_name = "FILE", requires = "tls_private_key_file")]
    tls_cert_file: Option<PathBuf>,

    /// Its private key (PEM)
    #[arg(long = "tls_private_key_file", value_name = "FILE", requires = "tls_cert_file")]
    tls_private_key_file: Option<PathBuf>,

    /// Run pods that ask for protections which agents do not give (capabilities, seccomp and the like), without them
    #[arg(long = "ignore_security_context")]
    ignore_security_context: bool,

    /// How long a waiting process has to see nothing of the one that is the framework, before it takes over
    #[arg(long = "lease_duration", value_name = "DURATION", default_value = "8secs")]
    lease_duration: MesosDuration,

    /// How long the master keeps the pods running when this framework is away
    #[arg(long = "failover_timeout", value_name = "DURATION", default_value = "7days")]
    failover_timeout: MesosDuration,

    /// How long a container that the master does not know may still turn up, before it is taken for lost
    #[arg(long = "unknown_limit", value_name = "DURATION", default_value = "10mins")]
    unknown_limit: MesosDuration,

    #[command(flatten)]
    log: LogFlags,

    #[command(flatten)]
    kubelets: kubelets::KubeletsFlags,
}

/// Runs until it is stopped; pods run on. Exit code 1 when the framework cannot go on, with the reason and what to do.
pub(crate) fn main(args: Args) -> anyhow::Result<ExitCode> {
    if let Some(command) = args.command {
        return command.run(&args.log);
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
    logging::start(&args.log)?;
    process::die_with_local()?;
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
        ..Config::new(masters, SocketAddr::new(args.ip, args.port.unwrap_or(port)))
    };
    super::run_to_end(async {
        let mut signals = StopSignals::catch()?;
        let stop = async {
            let signal = signals.next().await;
            info!(signal, "stopping; pods run on");
        };
        match kubelets {
            None => kubernetes::run(config, seams, stop).await?,
            Some(kubelets) => kubernetes::run_kubelets(config, kubelets, seams, stop).await?,
        }
        Ok(ExitCode::SUCCESS)
    })
}
