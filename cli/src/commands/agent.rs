//! `mesoraft agent`: one agent. Its flags are the fields of [`agent::AgentConfig`].

mod containers;
pub(super) mod isolation;
mod output;
mod tasks;

use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::PathBuf;
use std::process::ExitCode;

use agent::{Agent, AgentConfig, CredentialsHandle, DefaultHostname, ReconfigurationPolicy};
use anyhow::Context;
use client::MasterList;
use credentials::{Credential, Credentials};
use enrollment::Role;
use proto::v1::ContainerInfo;
use seams::Seams;
use tokio::signal::unix::{SignalKind, signal};
use tracing::info;

use crate::access::{AccessFlags, with_last_lines};
use crate::duration::MesosDuration;
use crate::exposure::{ExposureFlags, OpenPorts};
use crate::flags::Declaration;
use crate::hangup::Hangups;
use crate::host_flags::{HostFlags, look_up_hostname};
use crate::identity::IdentityDir;
use crate::identity::owner::DataDir;
use crate::logging::LogFlags;
use crate::patient_network;
use crate::shutdown::StopSignals;
use crate::tls_flags::{self, ServerTlsFlags};

/// Flags of an agent. Flags that Mesos has too keep their names; every flag is also read from the environment
/// variable MESOS_NAME in capitals.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Masters to register with, preferably all: host:port[,host:port…],
    /// zk://[user:password@]host:port[,host:port…]/path or file:///path
    #[arg(long, setting = "MASTERS")]
    master: MasterList,

    /// IPv4 address to listen on
    #[arg(long, setting = "IP", default_value = "127.0.0.1")]
    ip: Ipv4Addr,

    /// Port to listen on; 0 picks a free port
    #[arg(long, setting = "PORT", default_value_t = 5051)]
    port: u16,

    /// IPv4 address advertised to masters and executors [default: --ip]
    #[arg(long, setting = "IP")]
    advertise_ip: Option<Ipv4Addr>,

    /// Port advertised to masters and executors, for example behind a port mapping [default: --port]
    #[arg(long, setting = "PORT")]
    advertise_port: Option<u16>,

    /// Host name reported in offers [default: the advertised address]
    #[arg(long, setting = "NAME")]
    hostname: Option<String>,

    /// Directory for sandboxes and checkpoints; each agent needs its own
    #[arg(long, setting = "DIR")]
    work_dir: PathBuf,

    /// Resources to offer, as JSON or as cpus:4;mem:4096;disk:10000;ports:[31000-32000]. Memory and disk are in MB;
    /// cpus(web):2 reserves for a role. Any of these four that is omitted gets the default for this host
    #[arg(long, setting = "RESOURCES", default_value = "", hide_default_value = true)]
    resources: String,

    /// Leave room for a master on this machine: offer 1 CPU, 1 GB of memory and 10 GB of disk less than is detected, but
    /// at least three quarters of each
    #[arg(long, switch = false)]
    room_for_master: bool,

    /// Reserve resources that name no role for this role; * leaves them unreserved
    #[arg(long, setting = "ROLE", default_value = "*")]
    default_role: String,

    /// Attributes included in offers, such as rack:r1;zone:z1
    #[arg(long, setting = "ATTRIBUTES", default_value = "", hide_default_value = true)]
    attributes: String,

    /// File with the credential that authenticates this agent to the masters: {"principal":"agent1","secret":"…"} or
    /// one line "principal secret"
    #[arg(long, setting = "FILE")]
    credential: Option<PathBuf>,

    /// File with the credentials accepted for HTTP authentication: {"credentials":[{"principal":"ops","secret":"…"}]}
    /// or lines of "principal secret"
    #[arg(long, setting = "FILE")]
    http_credentials: Option<PathBuf>,

    /// Require authentication to read state, metrics and sandbox files
    #[arg(long, switch = false)]
    authenticate_http_readonly: bool,

    /// Require authentication for the operator API, which can run commands in task containers
    #[arg(long, switch = false)]
    authenticate_http_readwrite: bool,

    /// Require custom executors to authenticate with the token in MESOS_EXECUTOR_AUTHENTICATION_TOKEN
    #[arg(long, switch = false)]
    authenticate_http_executors: bool,

    /// Configuration changes allowed across a restart: none (equal), or added resources, attributes and a domain (additive)
    #[arg(long, setting = "POLICY", default_value = "equal")]
    reconfiguration_policy: ReconfigurationPolicy,

    /// What to do with the tasks of the previous agent: reconnect to them, or kill them, forget the agent's id and exit
    #[arg(long, setting = "MODE", default_value = "reconnect", value_parser = ["reconnect", "cleanup"])]
    recover: String,

    /// Container of executors and command tasks that specify none: a ContainerInfo as JSON or file:///path
    #[arg(long, setting = "JSON", value_parser = container_info, hide_env_values = true)]
    default_container_info: Option<ContainerInfo>,

    #[command(flatten)]
    host: HostFlags,

    #[command(flatten)]
    exposure: ExposureFlags,

    #[command(flatten)]
    access: AccessFlags,

    #[command(flatten)]
    timers: TimerFlags,

    #[command(flatten)]
    history: HistoryFlags,

    #[command(flatten)]
    tasks: tasks::TaskFlags,

    /// Run tasks as the user that their framework specifies; applies only if the agent runs as root
    #[arg(long, setting = "BOOL", default_value_t = true, action = clap::ArgAction::Set)]
    switch_user: bool,

    /// Mount point of the cgroup file system; without usable cgroups, resource limits are not enforced
    #[arg(long, setting = "DIR", default_value = "/sys/fs/cgroup")]
    cgroups_hierarchy: PathBuf,
    /// Comma-separated Apache Mesos isolators. cgroups/mem or cgroups/all enables resource limits on hosts with cgroups
    /// v1, disk/du measures disk usage, and linux/nnp sets no_new_privs. Unsupported ones are logged or rejected
    #[arg(long, setting = "LIST", value_parser = isolation::parse)]
    isolation: Option<isolation::Isolation>,

    /// Directory of container images: NAME:TAG.tar (from `docker save`) or NAME:TAG/ (an OCI image layout). Containers
    /// of type MESOS then take their images from it, and do not use containerd
    #[arg(long, setting = "DIR")]
    image_dir: Option<PathBuf>,

    #[command(flatten)]
    containers: containers::ContainerFlags,

    #[command(flatten)]
    output: output::OutputFlags,

    #[command(flatten)]
    tls: ServerTlsFlags,

    #[command(flatten)]
    log: LogFlags,
}

/// Times.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Timeouts")]
struct TimerFlags {
    /// Maximum random delay before the first registration attempt; doubles with each retry, up to one minute
    #[arg(long, setting = "DURATION", default_value = "1secs")]
    registration_backoff_factor: MesosDuration,

    /// Maximum delay before the agent reregisters with a new leader that has not called it; capped by --registration_backoff_factor
    #[arg(long, setting = "DURATION", default_value = "100ms")]
    failover_jitter: MesosDuration,

    /// Maximum random time added to --authentication_timeout_min; doubles with each retry
    #[arg(long, setting = "DURATION", default_value = "1secs")]
    authentication_backoff_factor: MesosDuration,

    /// Minimum timeout of an authentication attempt
    #[arg(long, setting = "DURATION", default_value = "5secs")]
    authentication_timeout_min: MesosDuration,

    /// Maximum timeout of an authentication attempt
    #[arg(long, setting = "DURATION", default_value = "1mins")]
    authentication_timeout_max: MesosDuration,

    /// Timeout for a custom executor to subscribe after it starts
    #[arg(long, setting = "DURATION", default_value = "1mins")]
    executor_registration_timeout: MesosDuration,

    /// Timeout for a custom executor to resubscribe after an agent restart
    #[arg(long, setting = "DURATION", default_value = "15secs")]
    executor_reregistration_timeout: MesosDuration,

    /// Time that a custom executor gets to shut down before it is killed
    #[arg(long, setting = "DURATION", default_value = "5secs")]
    executor_shutdown_grace_period: MesosDuration,

    /// How long custom executors wait for the agent to restart before they exit
    #[arg(long, setting = "DURATION", default_value = "15mins")]
    recovery_timeout: MesosDuration,

    /// Time after which the sandbox of a completed executor is removed
    #[arg(long, setting = "DURATION", default_value = "1weeks")]
    gc_delay: MesosDuration,
}

/// How much of the past is kept.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "History")]
struct HistoryFlags {
    /// Maximum number of completed frameworks to keep; older ones are removed with their sandboxes
    #[arg(long, setting = "N", default_value_t = 50)]
    max_completed_frameworks: usize,

    /// Maximum number of completed executors to keep per framework; older ones are removed with their sandboxes
    #[arg(long, setting = "N", default_value_t = 1000)]
    max_completed_executors_per_framework: usize,

    /// Maximum number of completed tasks to keep per running executor
    #[arg(long, setting = "N", default_value_t = 200)]
    max_completed_tasks_per_executor: usize,
}

/// Runs the agent until SIGTERM or SIGINT. Its tasks go on running; the next agent with this work directory finds them.
/// On SIGUSR1 it unregisters and kills them, as an Apache Mesos agent does.
pub(crate) fn main(args: Args, notes: &[String], warnings: Vec<String>) -> anyhow::Result<ExitCode> {
    let open = args.open_ports()?;
    // A cleanup has no client to serve, and the gate keeps them out.
    if args.recover != "cleanup" {
        let meta = args.work_dir.join("meta");
        DataDir::new(args.work_dir.clone(), &Role::Agent).check_holder(args.tls.folder().identity(), &meta)?;
        args.exposure.check("agent", args.ip, &open)?;
    }
    if args.exposure.is_check {
        return args.access.acls().map(|_| ExitCode::SUCCESS);
    }
    super::run_member(&args.log.clone(), notes, || {
        let identity = args.identity();
        let is_gone = match identity.as_ref().filter(|it| it.has_identity()) {
            Some(identity) => super::run_to_end(async { Ok(identity.prepare_start().await) })?,
            None => false,
        };
        let seams = args.seams(open)?;
        let files = ReloadedFiles {
            own: args.credential.clone(),
            http: args.http_credentials.clone(),
            access: args.access.clone(),
        };
        let mut config = args.into_config()?;
        config.warnings = warnings;
        config.validate()?;
        config.cleans_up |= is_gone;
        let serving = with_last_lines(config.audit_log.clone(), serve(config, files, seams, identity));
        // A restart cannot help a gone agent.
        Ok(async move {
            serving
                .await
                .map(|code| if is_gone { crate::BAD_USAGE.into() } else { code })
        })
    })
}

/// The files that SIGHUP reloads.
struct ReloadedFiles {
    own: Option<PathBuf>,
    http: Option<PathBuf>,
    access: AccessFlags,
}

impl ReloadedFiles {
    /// An error in the ACLs does not delay the revocation of a credential, nor the reverse.
    fn reload(&self, agent: &CredentialsHandle) -> anyhow::Result<()> {
        let acls = self.access.reload(|acls| agent.set_acls(acls));
        self.reload_credentials(agent).and(acls)
    }

    /// Changes nothing unless both files are usable.
    fn reload_credentials(&self, agent: &CredentialsHandle) -> anyhow::Result<()> {
        let http = self.http.as_deref().map(Credentials::read).transpose()?;
        if let Some(file) = &self.own {
            agent.set_credential(Credential::read(file)?)?;
        }
        if let Some(credentials) = http {
            agent.set_http_credentials(&credentials);
        }
        Ok(())
    }
}

async fn serve(
    config: AgentConfig,
    files: ReloadedFiles,
    seams: Seams,
    identity: Option<IdentityDir>,
) -> anyhow::Result<ExitCode> {
    let mut stop = StopSignals::catch()?;
    let hangups = Hangups::catch()?;
    let mut departures = signal(SignalKind::user_defined1()).context("cannot catch SIGUSR1")?;
    let agent = Agent::open(config, seams).await.context("cannot start the agent")?;
    info!(pid = %agent.pid(), "agent started");
    let credentials = agent.credentials();
    hangups.handle(move || files.reload(&credentials));
    crate::systemd::notify_ready();
    if let Some(identity) = identity {
        // The masters no longer connect to a gone agent, so they cannot shut it down.
        let (gone, leave) = (identity.keep_current(None)?, agent.leave());
        seams::spawn(async move {
            if gone.await.is_ok() {
                leave.await;
            }
        });
    }
    let leave = agent.leave();
    seams::spawn(async move {
        departures.recv().await;
        info!(signal = "SIGUSR1", "unregistering and killing all tasks");
        leave.await;
    });
    let stopped = async {
        let signal = stop.next().await;
        info!(signal, "stopping; tasks keep running");
    };
    agent.run_until(stopped).await.context("the agent failed")?;
    Ok(ExitCode::SUCCESS)
}

fn container_info(text: &str) -> Result<ContainerInfo, String> {
    proto::json::from_slice(text.as_bytes(), "ContainerInfo").map_err(|error| error.to_string())
}

impl Args {
    /// `None` for a cleanup, which needs no masters.
    fn identity(&self) -> Option<IdentityDir> {
        let directory = self.tls.folder().identity().filter(|_| self.recover != "cleanup")?;
        let location = SocketAddrV4::new(
            self.advertise_ip.unwrap_or(self.ip),
            self.advertise_port.unwrap_or(self.port),
        );
        let data = DataDir::new(self.work_dir.clone(), &Role::Agent);
        Some(
            directory
                .with_masters(self.master.addresses().to_vec())
                .of_service(location, data),
        )
    }

    fn open_ports(&self) -> anyhow::Result<OpenPorts> {
        let mut open = OpenPorts::default();
        if !tls_flags::is_mutual(self.tls.settings(self.master.asks_for_tls())?.as_ref()) {
            let flags = [
                // Without it, the agent runs the tasks of every sender that names the leader.
                ("credential", self.credential.is_some()),
                ("authenticate_http_readonly", self.authenticate_http_readonly),
                ("authenticate_http_readwrite", self.authenticate_http_readwrite),
            ];
            open.require([self.port], flags);
            if !self.authenticate_http_executors {
                open.watch(self.port);
            }
        }
        (open.host_names, open.passes_strangers) = (Vec::from_iter(self.hostname.clone()), true);
        Ok(open)
    }

    fn seams(&self, open: OpenPorts) -> anyhow::Result<Seams> {
        let mut settings = self.tls.settings(self.master.asks_for_tls())?;
        if let Some(settings) = &mut settings {
            // What executors say does not leave the host, and most of them cannot speak TLS.
            let own = [Ipv4Addr::LOCALHOST, self.ip].into_iter().chain(self.advertise_ip);
            settings.plain_from = own.map(Into::into).collect();
        }
        tls_flags::secured(patient_network::seams(self.exposure.network(open)), settings)
    }

    fn into_config(self) -> anyhow::Result<AgentConfig> {
        let work_dir =
            std::path::absolute(&self.work_dir).with_context(|| format!("--work_dir={}", self.work_dir.display()))?;
        let credential = self.credential.as_deref().map(Credential::read).transpose();
        let http_credentials = self.http_credentials.as_deref().map(Credentials::read).transpose();
        let mut config = AgentConfig::new(self.master.texts(), work_dir);
        config.lineage = self
            .identity()
            .map(|it| it.lineage_for(&self.master))
            .unwrap_or_default();
        let isolation = self.isolation.unwrap_or_default();
        isolation.warnings().for_each(|warning| tracing::warn!("{warning}"));
        config.tasks = self.tasks.into_settings(&isolation);
        config.containers = self.containers.into_settings()?;
        config.output = self.output.settings()?;
        config.domain = self.host.domain;
        config.firewall = self.host.firewall.unwrap_or_default();
        config.default_container = self.default_container_info;
        config.cleans_up = self.recover == "cleanup";
        if self.host.hostname_lookup && self.hostname.is_none() {
            let name = look_up_hostname(self.advertise_ip.unwrap_or(self.ip));
            config.default_hostname = name.map_or(DefaultHostname::Registered, DefaultHostname::LookedUp);
        }
        config.credential = credential.context("--credential")?;
        config.http_credentials = http_credentials.context("--http_credentials")?;
        config.authenticate_http_readonly = self.authenticate_http_readonly;
        config.authenticate_http_readwrite = self.authenticate_http_readwrite;
        config.authenticate_http_executors = self.authenticate_http_executors;
        config.acls = self.access.acls()?;
        config.audit_log = self.access.audit_log()?;
        config.authentication_backoff_factor = self.timers.authentication_backoff_factor.0;
        config.authentication_timeout_min = self.timers.authentication_timeout_min.0;
        config.authentication_timeout_max = self.timers.authentication_timeout_max.0;
        config.ip = self.ip;
        config.port = self.port;
        config.advertise_ip = self.advertise_ip;
        config.advertise_port = self.advertise_port;
        config.hostname = self.hostname;
        config.resources = self.resources;
        config.room_for_master = self.room_for_master;
        config.default_role = self.default_role;
        config.attributes = self.attributes;
        config.reconfiguration_policy = self.reconfiguration_policy;
        config.registration_backoff_factor = self.timers.registration_backoff_factor.0;
        config.failover_jitter = self.timers.failover_jitter.0;
        config.executor_registration_timeout = self.timers.executor_registration_timeout.0;
        config.executor_reregistration_timeout = self.timers.executor_reregistration_timeout.0;
        config.executor_shutdown_grace_period = self.timers.executor_shutdown_grace_period.0;
        config.recovery_timeout = self.timers.recovery_timeout.0;
        config.gc_delay = self.timers.gc_delay.0;
        config.max_completed_frameworks = self.history.max_completed_frameworks;
        config.max_completed_executors_per_framework = self.history.max_completed_executors_per_framework;
        config.max_completed_tasks_per_executor = self.history.max_completed_tasks_per_executor;
        config.switch_user = self.switch_user;
        config.cgroups_hierarchy = self.cgroups_hierarchy;
        config.cgroups_v1 = isolation.limits_memory();
        let image_dir = self.image_dir.map(std::path::absolute).transpose();
        config.image_dir = image_dir.context("--image_dir")?;
        Ok(config)
    }
}
