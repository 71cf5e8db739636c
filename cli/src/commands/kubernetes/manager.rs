//! `mesoraft kubernetes manager`: the service that runs the control planes.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use clap::builder::BoolishValueParser;
use clap::value_parser;
use client::MasterList;
use credentials::Credential;
use kubernetes_api::Manager;
use kubernetes_manager::{BackupSchedule, Config, Service};
use seams::Seams;
use tls::Settings;
use tls::pki::Authority;
use user_text::Kind;
use zookeeper_protocol::ZkUrl;

use super::members_file;
use crate::backup_flags::BackupFlags;
use crate::commands::{has_port, run_member};
use crate::exposure::{ExposureFlags, OpenPorts};
use crate::flags::Declaration;
use crate::hangup::Hangups;
use crate::logging::LogFlags;
use crate::shutdown::StopSignals;
use crate::tls_flags::{self, HEADING, ServerTlsFlags};

#[derive(Debug, clap::Args)]
pub(super) struct ManagerFlags {
    /// All masters, as the agents reach them: host:port[,host:port…], zk://host:port/path or file:///path
    #[arg(long, setting = "MASTERS", default_value = "127.0.0.1:5050")]
    master: MasterList,

    /// File with the credential of the manager and its frameworks
    #[arg(long, setting = "FILE")]
    credential: Option<PathBuf>,

    /// The masters' ZooKeeper ports: host:port[,host:port…] [default: their hosts, with port 2181, or 2281 with --zk_tls]
    #[arg(long, setting = "HOSTS", value_delimiter = ',', value_parser = address)]
    zk: Vec<String>,

    /// File with the key that encrypts the clusters' private keys and backups, from `openssl rand -base64 32`; the same on
    /// all managers
    #[arg(long, setting = "FILE")]
    secrets_key: PathBuf,

    /// Directory for downloaded programs and temporary files
    #[arg(long, setting = "DIR")]
    work_dir: PathBuf,

    /// IPv4 address to listen on
    #[arg(long, setting = "IP", default_value = "127.0.0.1")]
    ip: Ipv4Addr,

    /// IPv4 address at which commands, agents and kubectl reach this manager [default: --ip]
    #[arg(long, setting = "IP")]
    advertise_ip: Option<Ipv4Addr>,

    /// DNS name to advertise instead of the address, as a certificate without IP addresses requires
    #[arg(long, setting = "HOST", value_parser = host)]
    advertise_host: Option<String>,

    /// Port for commands, /health and /metrics
    #[arg(long, setting = "PORT", default_value_t = 5060, value_parser = value_parser!(u16).range(1..))]
    port: u16,

    /// Port from which agents fetch the Kubernetes programs
    #[arg(long, setting = "PORT", default_value_t = 5061, value_parser = value_parser!(u16).range(1..))]
    programs_port: u16,

    /// First of the ports that forward to the API servers, one for each cluster
    #[arg(long, setting = "PORT", default_value_t = 16443, value_parser = value_parser!(u16).range(1..))]
    first_api_port: u16,

    /// DNS name or virtual address that covers all managers, for kubeconfigs [default: one context for each manager]
    #[arg(long, setting = "HOST", value_parser = host)]
    api_host: Option<String>,

    /// URL or directory that replaces the official downloads
    #[arg(long, setting = "URL|DIR", hide_env_values = true)]
    mirror: Option<String>,

    /// Name or path of the mesoraft binary on the agent hosts
    #[arg(long, setting = "PROGRAM", default_value = "mesoraft")]
    executor: String,

    #[command(flatten)]
    tls: ServerTlsFlags,

    /// Connect to the masters' --zk_tls_port instead of their --zk_port
    #[arg(long = "zk_tls", env = "MESOS_ZK_TLS", value_parser = BoolishValueParser::new(), help_heading = HEADING)]
    zk_tls: bool,

    /// Directory from `mesoraft certs issue client`, if the masters require client certificates. It is copied to the
    /// control planes' agents, and must be the same on all managers
    #[arg(long, setting = "DIR", help_heading = HEADING)]
    framework_tls_dir: Option<PathBuf>,

    #[command(flatten)]
    exposure: ExposureFlags,

    #[command(flatten)]
    backups: BackupFlags,

    #[command(flatten)]
    log: LogFlags,
}

fn address(text: &str) -> Result<String, &'static str> {
    let is_valid = has_port(text) && !text.contains('/');
    is_valid
        .then(|| text.trim().to_owned())
        .ok_or("expected host:port, without zk:// and a path")
}

fn host(text: &str) -> Result<String, &'static str> {
    let is_valid =
        (1..=253).contains(&text.len()) && text.chars().all(|it| it.is_ascii_alphanumeric() || ".-".contains(it));
    is_valid
        .then(|| text.to_owned())
        .ok_or("expected a DNS name or an IPv4 address, without a port")
}

/// How a framework on an agent reaches the masters.
#[derive(Default)]
struct Framework {
    flags: Vec<String>,
    files: BTreeMap<String, String>,
}

impl Framework {
    /// The manager gets one for each cluster, and keeps its own credential to itself.
    fn with_own_identity() -> Framework {
        let flags = [
            "--tls_dir={dir}/identity",
            "--credential={dir}/identity/credential",
            "--master={dir}/identity/masters",
        ];
        Framework {
            flags: flags.map(str::to_owned).into(),
            ..Framework::default()
        }
    }

    fn file(&mut self, flag: &str, content: String) {
        self.flags.push(format!("--{flag}={{dir}}/mesos-{flag}"));
        self.files.insert(format!("mesos-{flag}"), content);
    }

    fn copy(&mut self, flag: &str, path: Option<&Path>, kind: Kind) -> Result<()> {
        if let Some(path) = path {
            self.file(
                flag,
                user_text::read(path, kind).with_context(|| format!("cannot read {}", path.display()))?,
            );
        }
        Ok(())
    }
}

impl ManagerFlags {
    fn framework(&self, tls: Option<&Settings>) -> Result<Framework> {
        let (mut framework, mut masters) = (Framework::default(), self.master.texts());
        // A takeover by a manager that lists them in another order must not restart the frameworks.
        masters.sort();
        // In a file, because a zk:// URL may hold a password.
        framework.file("master", masters.join(","));
        framework.copy("credential", self.credential.as_deref(), Kind::Credentials)?;
        let Some(tls) = tls else {
            ensure!(
                !self.zk_tls && self.framework_tls_dir.is_none(),
                "--zk_tls and --framework_tls_dir need TLS: set --tls_dir"
            );
            return Ok(framework);
        };
        framework.flags.extend([
            "--ssl_enabled=true".to_owned(),
            format!("--ssl_verify_server_cert={}", tls.verify_server_cert),
            format!("--ssl_support_downgrade={}", tls.support_downgrade),
        ]);
        framework.copy("ssl_ca_file", tls.ca_file.as_deref(), Kind::Certificate)?;
        if let Some(dir) = &self.framework_tls_dir {
            ensure!(
                !Authority::Raft.identity(dir).key_file.exists(),
                "--framework_tls_dir belongs to a master or an operator, whose key must not reach the agents"
            );
            let identity = Authority::Api.identity(dir);
            framework.copy("ssl_cert_file", Some(&identity.cert_file), Kind::Certificate)?;
            framework.copy("ssl_key_file", Some(&identity.key_file), Kind::PrivateKey)?;
        } else {
            ensure!(
                !tls.require_client_cert,
                "--ssl_require_client_cert needs --framework_tls_dir"
            );
        }
        Ok(framework)
    }

    fn store(&self) -> Vec<String> {
        let with_port = |addresses: &[String]| {
            let hosts = addresses.iter().filter_map(|address| address.rsplit_once(':'));
            hosts
                .map(|(host, _)| format!("{host}:{}", if self.zk_tls { 2281 } else { 2181 }))
                .collect()
        };
        match self.master.texts().concat().parse::<ZkUrl>() {
            _ if !self.zk.is_empty() => self.zk.clone(),
            Ok(url) if self.zk_tls => with_port(url.servers()),
            Ok(url) => url.servers().to_vec(),
            Err(_) => with_port(self.master.addresses()),
        }
    }

    fn config(self, tls: Option<Settings>, open: OpenPorts) -> Result<Config> {
        let advertised = self.advertise_ip.unwrap_or(self.ip);
        ensure!(!advertised.is_unspecified(), "--ip=0.0.0.0 needs --advertise_ip");
        let is_local =
            |it: &String| it.starts_with("localhost:") || it.parse().is_ok_and(|it: SocketAddr| it.ip().is_loopback());
        ensure!(
            advertised.is_loopback() || !self.master.addresses().iter().any(is_local),
            "--master has a loopback address: list the masters as the agents reach them"
        );
        let credential = self
            .credential
            .as_deref()
            .map(Credential::read)
            .transpose()
            .context("--credential")?;
        let is_issued = credential
            .as_ref()
            .is_some_and(|it| it.has_secret_prefix(enrollment::Secrets::PREFIX));
        let framework = if is_issued {
            Framework::with_own_identity()
        } else {
            self.framework(tls.as_ref())?
        };
        let store = self.store();
        let seams = Seams::real().with_network(Arc::new(self.exposure.network(open)));
        let seams = tls_flags::secured(seams, tls)?;
        Ok(Config {
            store,
            store_network: if self.zk_tls {
                seams.network.clone()
            } else {
                seams.unencrypted().network
            },
            masters: self.master.with_network(seams.network).with_credential(credential),
            secrets_key: self.secrets_key,
            work_dir: self.work_dir,
            ip: self.ip.into(),
            advertised: Manager {
                host: self.advertise_host.unwrap_or_else(|| advertised.to_string()),
                port: self.port,
            },
            programs_port: self.programs_port,
            first_api_port: self.first_api_port,
            api_host: self.api_host,
            mirror: self.mirror,
            executor: self.executor,
            framework_flags: framework.flags,
            framework_files: framework.files,
        })
    }
}

/// Runs until it is stopped.
pub(super) fn main(flags: ManagerFlags, warnings: &[String]) -> Result<ExitCode> {
    let tls = flags.tls.settings(flags.master.asks_for_tls())?;
    let (verifies_clients, mut open) = (tls_flags::is_mutual(tls.as_ref()), OpenPorts::default());
    open.require(
        [flags.port],
        [("credential", flags.credential.is_some() || verifies_clients)],
    );
    open.host_names.extend(flags.advertise_host.clone());
    flags.exposure.check("manager", flags.ip, &open)?;
    if flags.exposure.is_check {
        return Ok(ExitCode::SUCCESS);
    }
    run_member(&flags.log.clone(), &[], || {
        warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        flags
            .tls
            .folder()
            .identity()
            .map(|it| it.keep_current(None))
            .transpose()?;
        let backups = flags.backups.settings();
        let backups = backups
            .map(|it| BackupSchedule::new(it.directory, it.interval, it.kept))
            .transpose()?;
        let is_insecure = flags.exposure.insecure;
        Ok(serve(flags.config(tls, open)?, verifies_clients, is_insecure, backups))
    })
}

async fn serve(
    config: Config,
    verifies_clients: bool,
    is_insecure: bool,
    backups: Option<BackupSchedule>,
) -> Result<ExitCode> {
    let mut signals = StopSignals::catch()?;
    // The manager keeps its credential for as long as it runs.
    Hangups::catch()?.handle(|| Ok(()));
    let masters = config.masters.clone();
    let service = Service::start(config).await?;
    members_file::keep(&masters, service.work_dir().join("members"));
    seams::spawn(members_file::follow(masters));
    let server = kubernetes_manager::serve(service.clone(), verifies_clients, is_insecure).await?;
    tracing::info!(address = %server.local_addr(), "the Kubernetes manager is listening");
    crate::systemd::notify_ready();
    if let Some((schedule, service)) = backups.map(|schedule| (schedule, service.clone())) {
        // The directory may hang, and must not take a thread of the runtime with it.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        std::thread::spawn(move || runtime.block_on(service.keep_backups(&schedule)));
    }
    let stop = async {
        let signal = signals.next().await;
        tracing::info!(signal, "stopping; the clusters keep running");
    };
    service.run(stop).await.map(|()| ExitCode::SUCCESS)
}
