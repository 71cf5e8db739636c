//! `mesoraft agent`: one agent. Its flags are the fields of [`agent::Config`].

mod isolation;

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::ExitCode;

use agent::{Agent, Config, ReconfigurationPolicy};
use anyhow::Context;
use clap::builder::BoolishValueParser;
use client::MasterList;
use credentials::{Credential, Credentials};
use seams::Seams;
use tracing::info;

use crate::access::{AccessFlags, with_last_lines};
use crate::duration::MesosDuration;
use crate::logging::LogFlags;
use crate::patient_network;
use crate::shutdown::StopSignals;
use crate::tls_flags::{self, ServerTlsFlags};

/// Flags of an agent. Flags that Mesos has too keep their names; every flag is also read from the environment
/// variable MESOS_NAME in capitals.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Masters, best all of them: host:port[,host:port…], or where they are named: zk://[user:password@]host:port[,host:port…]/path,
    /// file:///path
    #[arg(long = "master", env = "MESOS_MASTER", value_name = "MASTERS")]
    master: MasterList,

    /// Address to listen on
    #[arg(long = "ip", env = "MESOS_IP", value_name = "IP", default_value = "127.0.0.1")]
    ip: Ipv4Addr,

    /// Port to listen on; 0 takes a free one
    #[arg(long = "port", env = "MESOS_PORT", value_name = "PORT", default_value_t = 5051)]
    port: u16,

    /// Address told to masters and executors, when it is not the one listened on
    #[arg(long = "advertise_ip", env = "MESOS_ADVERTISE_IP", value_name = "IP")]
    advertise_ip: Option<Ipv4Addr>,

    /// Port told to masters and executors, when it is not the one listened on: that of a port mapping, for example
    #[arg(long = "advertise_port", env = "MESOS_ADVERTISE_PORT", value_name = "PORT")]
    advertise_port: Option<u16>,

    /// Name in offers [default: the advertised address]
    #[arg(long = "hostname", env = "MESOS_HOSTNAME", value_name = "NAME")]
    hostname: Option<String>,

    /// Directory of sandboxes and checkpoints; belongs to one agent
    #[arg(long = "work_dir", env = "MESOS_WORK_DIR", value_name = "DIR")]
    work_dir: PathBuf,

    /// What is offered: cpus:4;mem:4096;disk:10000;ports:[31000-32000] (memory and disk in MB, roles as cpus(web):2), or the same
    /// as JSON [default: what this host has]
    #[arg(
        long = "resources",
        env = "MESOS_RESOURCES",
        value_name = "RESOURCES",
        default_value = "",
        hide_default_value = true
    )]
    resources: String,

    /// Reserve for this role what --resources names without one
    #[arg(
        long = "default_role",
        env = "MESOS_DEFAULT_ROLE",
        value_name = "ROLE",
        default_value = "*"
    )]
    default_role: String,

    /// Told to frameworks: rack:r1;zone:z1
    #[arg(
        long = "attributes",
        env = "MESOS_ATTRIBUTES",
        value_name = "ATTRIBUTES",
        default_value = "",
        hide_default_value = true
    )]
    attributes: String,

    /// File with this agent's principal and secret, proved to each leading master before registering:
    /// {"principal":"agent1","secret":"…"} or the two words on one line
    #[arg(long = "credential", env = "MESOS_CREDENTIAL", value_name = "FILE")]
    credential: Option<PathBuf>,

    /// File with those who may use this agent's port, where a flag below asks for a proof: {"credentials":[{"principal":"ops","secret":"…"}]}
    /// or lines of two words
    #[arg(long = "http_credentials", env = "MESOS_HTTP_CREDENTIALS", value_name = "FILE")]
    http_credentials: Option<PathBuf>,

    /// Readers of state, metrics and sandbox files have to prove a principal
    #[arg(long = "authenticate_http_readonly", env = "MESOS_AUTHENTICATE_HTTP_READONLY",
          value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true",
          default_value = "false", value_parser = BoolishValueParser::new(), action = clap::ArgAction::Set)]
    authenticate_http_readonly: bool,

    /// Callers of the operator API have to prove a principal: they can run commands beside the tasks
    #[arg(long = "authenticate_http_readwrite", env = "MESOS_AUTHENTICATE_HTTP_READWRITE",
          value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true",
          default_value = "false", value_parser = BoolishValueParser::new(), action = clap::ArgAction::Set)]
    authenticate_http_readwrite: bool,

    /// Custom executors have to show the token in their variable MESOS_EXECUTOR_AUTHENTICATION_TOKEN
    #[arg(long = "authenticate_http_executors", env = "MESOS_AUTHENTICATE_HTTP_EXECUTORS",
          value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true",
          default_value = "false", value_parser = BoolishValueParser::new(), action = clap::ArgAction::Set)]
    authenticate_http_executors: bool,

    /// What may differ from the last start of this agent: nothing (equal), or resources and attributes may be added (additive)
    #[arg(
        long = "reconfiguration_policy",
        env = "MESOS_RECONFIGURATION_POLICY",
        value_name = "POLICY",
        default_value = "equal"
    )]
    reconfiguration_policy: ReconfigurationPolicy,

    #[command(flatten)]
    access: AccessFlags,

    #[command(flatten)]
    timers: TimerFlags,

    #[command(flatten)]
    history: HistoryFlags,

    /// Run tasks as the user their framework names (only when this agent runs as root)
    #[arg(long = "switch_user", env = "MESOS_SWITCH_USER", value_name = "BOOL", default_value_t = true,
          action = clap::ArgAction::Set)]
    switch_user: bool,

    /// Where control groups are mounted; without usable ones tasks have no limits
    #[arg(
        long = "cgroups_hierarchy",
        env = "MESOS_CGROUPS_HIERARCHY",
        value_name = "DIR",
        default_value = "/sys/fs/cgroup"
    )]
    cgroups_hierarchy: PathBuf,
    /// Isolators of Apache Mesos. With cgroups/mem or cgroups/all, tasks are limited on hosts with cgroups v1, too
    #[arg(long = "isolation", env = "MESOS_ISOLATION", value_name = "LIST", value_parser = isolation::parse)]
    isolation: Option<isolation::Isolation>,

    /// Images for containers: NAME:TAG.tar (made by `docker save`) or NAME:TAG/ (an OCI image layout)
    #[arg(long = "image_dir", env = "MESOS_IMAGE_DIR", value_name = "DIR")]
    image_dir: Option<PathBuf>,

    #[command(flatten)]
    tls: ServerTlsFlags,

    #[command(flatten)]
    log: LogFlags,
}

/// Times.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Times")]
struct TimerFlags {
    /// Longest random time before the first registration; later pauses double from it
    #[arg(
        long = "registration_backoff_factor",
        env = "MESOS_REGISTRATION_BACKOFF_FACTOR",
        value_name = "DURATION",
        default_value = "1secs"
    )]
    registration_backoff_factor: MesosDuration,

    /// Longest random time before a registered agent speaks to a new leader
    #[arg(
        long = "failover_jitter",
        env = "MESOS_FAILOVER_JITTER",
        value_name = "DURATION",
        default_value = "100ms"
    )]
    failover_jitter: MesosDuration,

    /// How much longer than the shortest time an authentication may take; doubles with each attempt
    #[arg(
        long = "authentication_backoff_factor",
        env = "MESOS_AUTHENTICATION_BACKOFF_FACTOR",
        value_name = "DURATION",
        default_value = "1secs"
    )]
    authentication_backoff_factor: MesosDuration,

    /// Shortest time after which an authentication is given up and tried again
    #[arg(
        long = "authentication_timeout_min",
        env = "MESOS_AUTHENTICATION_TIMEOUT_MIN",
        value_name = "DURATION",
        default_value = "5secs"
    )]
    authentication_timeout_min: MesosDuration,

    /// Longest time after which an authentication is given up and tried again
    #[arg(
        long = "authentication_timeout_max",
        env = "MESOS_AUTHENTICATION_TIMEOUT_MAX",
        value_name = "DURATION",
        default_value = "1mins"
    )]
    authentication_timeout_max: MesosDuration,

    /// Time within which a custom executor subscribes after its start
    #[arg(
        long = "executor_registration_timeout",
        env = "MESOS_EXECUTOR_REGISTRATION_TIMEOUT",
        value_name = "DURATION",
        default_value = "1mins"
    )]
    executor_registration_timeout: MesosDuration,

    /// Time within which a custom executor comes back after the agent was restarted
    #[arg(
        long = "executor_reregistration_timeout",
        env = "MESOS_EXECUTOR_REREGISTRATION_TIMEOUT",
        value_name = "DURATION",
        default_value = "15secs"
    )]
    executor_reregistration_timeout: MesosDuration,

    /// Time between the order to end and the kill of a custom executor
    #[arg(
        long = "executor_shutdown_grace_period",
        env = "MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD",
        value_name = "DURATION",
        default_value = "5secs"
    )]
    executor_shutdown_grace_period: MesosDuration,

    /// Time after which executors give up on a dead agent
    #[arg(
        long = "recovery_timeout",
        env = "MESOS_RECOVERY_TIMEOUT",
        value_name = "DURATION",
        default_value = "15mins"
    )]
    recovery_timeout: MesosDuration,

    /// Time after which the sandbox of a completed executor is removed
    #[arg(
        long = "gc_delay",
        env = "MESOS_GC_DELAY",
        value_name = "DURATION",
        default_value = "1weeks"
    )]
    gc_delay: MesosDuration,
}

/// How much of the past is kept.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "History")]
struct HistoryFlags {
    /// Completed frameworks kept
    #[arg(
        long = "max_completed_frameworks",
        env = "MESOS_MAX_COMPLETED_FRAMEWORKS",
        value_name = "N",
        default_value_t = 50
    )]
    max_completed_frameworks: usize,

    /// Completed executors kept of each framework
    #[arg(
        long = "max_completed_executors_per_framework",
        env = "MESOS_MAX_COMPLETED_EXECUTORS_PER_FRAMEWORK",
        value_name = "N",
        default_value_t = 1000
    )]
    max_completed_executors_per_framework: usize,

    /// Completed tasks kept of each live executor
    #[arg(
        long = "max_completed_tasks_per_executor",
        env = "MESOS_MAX_COMPLETED_TASKS_PER_EXECUTOR",
        value_name = "N",
        default_value_t = 200
    )]
    max_completed_tasks_per_executor: usize,
}

/// Runs the agent until SIGTERM or SIGINT. Its tasks go on running; the next agent with this work directory finds them.
pub(crate) fn main(args: Args, notes: &[String]) -> anyhow::Result<ExitCode> {
    super::run_member(&args.log.clone(), notes, || {
        let seams = args.seams()?;
        let authenticates_executors = args.authenticate_http_executors;
        let config = args.into_config()?;
        config.validate()?;
        Ok(with_last_lines(
            config.audit_log.clone(),
            serve(config, authenticates_executors, seams),
        ))
    })
}

async fn serve(config: Config, authenticates_executors: bool, seams: Seams) -> anyhow::Result<ExitCode> {
    let mut stop = StopSignals::catch()?;
    let mut agent = Agent::start(config, seams).await.context("cannot start the agent")?;
    if authenticates_executors {
        agent = agent.authenticating_executors();
    }
    info!(pid = %agent.pid(), "agent started");
    let stopped = async {
        let signal = stop.next().await;
        info!(signal, "stopping; tasks go on");
    };
    agent.run_until(stopped).await.context("the agent cannot go on")?;
    Ok(ExitCode::SUCCESS)
}

impl Args {
    fn seams(&self) -> anyhow::Result<Seams> {
        let mut settings = self.tls.settings(self.master.asks_for_tls())?;
        if let Some(settings) = &mut settings {
            // What executors say does not leave the host, and most of them cannot speak TLS.
            let own = [Ipv4Addr::LOCALHOST, self.ip].into_iter().chain(self.advertise_ip);
            settings.plain_from = own.map(Into::into).collect();
        }
        tls_flags::secured(patient_network::seams(), settings)
    }

    fn into_config(self) -> anyhow::Result<Config> {
        let work_dir =
            std::path::absolute(&self.work_dir).with_context(|| format!("--work_dir={}", self.work_dir.display()))?;
        let credential = self.credential.as_deref().map(Credential::read).transpose();
        let http_credentials = self.http_credentials.as_deref().map(Credentials::read).transpose();
        Ok(Config {
            credential: credential.context("--credential")?,
            http_credentials: http_credentials.context("--http_credentials")?,
            authenticate_http_readonly: self.authenticate_http_readonly,
            authenticate_http_readwrite: self.authenticate_http_readwrite,
            acls: self.access.acls()?,
            audit_log: self.access.audit_log()?,
            authentication_backoff_factor: self.timers.authentication_backoff_factor.0,
            authentication_timeout_min: self.timers.authentication_timeout_min.0,
            authentication_timeout_max: self.timers.authentication_timeout_max.0,
            ip: self.ip,
            port: self.port,
            advertise_ip: self.advertise_ip,
            advertise_port: self.advertise_port,
            hostname: self.hostname,
            resources: self.resources,
            default_role: self.default_role,
            attributes: self.attributes,
            reconfiguration_policy: self.reconfiguration_policy,
            registration_backoff_factor: self.timers.registration_backoff_factor.0,
            failover_jitter: self.timers.failover_jitter.0,
            executor_registration_timeout: self.timers.executor_registration_timeout.0,
            executor_reregistration_timeout: self.timers.executor_reregistration_timeout.0,
            executor_shutdown_grace_period: self.timers.executor_shutdown_grace_period.0,
            recovery_timeout: self.timers.recovery_timeout.0,
            gc_delay: self.timers.gc_delay.0,
            max_completed_frameworks: self.history.max_completed_frameworks,
            max_completed_executors_per_framework: self.history.max_completed_executors_per_framework,
            max_completed_tasks_per_executor: self.history.max_completed_tasks_per_executor,
            switch_user: self.switch_user,
            cgroups_hierarchy: self.cgroups_hierarchy,
            cgroups_v1: self.isolation.is_some_and(|isolation| isolation.limits_memory),
            image_dir: self
                .image_dir
                .map(std::path::absolute)
                .transpose()
                .context("--image_dir")?,
            ..Config::new(self.master.texts(), work_dir)
        })
    }
}
