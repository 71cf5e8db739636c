//! `mesoraft master`: one master replica. Its flags are the fields of [`master_server::MasterConfig`].

mod authentication;
mod encryption;
mod leader_detection;
mod open_ports;
mod policy;
mod raft;
mod relay;
mod repair;
mod store;

use std::collections::BTreeMap;
use std::mem::ManuallyDrop;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context, bail};
use clap::builder::BoolishValueParser;
use enrollment::Role;
use master_server::{InitialState, InitialStateError, LogControl, Master, MasterConfig, RemovalRate};
use replicated_log::Repair;
use seams::{Peek, Seams};
use tracing::info;

use self::authentication::AuthenticationFlags;
use self::encryption::EncryptionFlags;
use self::leader_detection::DetectionFlags;
use self::policy::{HistoryFlags, OfferFlags};
use self::raft::RaftFlags;
use self::relay::RelayFlags;
use self::store::StoreFlags;
use crate::access::{AccessFlags, with_last_lines};
use crate::backup_flags::BackupFlags;
use crate::duration::MesosDuration;
use crate::exposure::ExposureFlags;
use crate::flags::Declaration;
use crate::hangup::Hangups;
use crate::host_flags::{HostFlags, look_up_hostname};
use crate::identity::issuer::read_keys;
use crate::identity::owner::DataDir;
use crate::logging::LogFlags;
use crate::shutdown::StopSignals;
use crate::{output, patient_network, process, removal, size};

/// Raft, its network and apply share one thread, because a switch between threads costs more than most steps of a write.
const LOG_THREADS: usize = 1;

/// The ZooKeeper sessions share a lock. A second thread would be woken for each write, and find nothing to do.
const DETECTION_THREADS: usize = 1;

/// Of how many open files one may be a detection session, so that these cannot lock out agents.
const DETECTION_SHARE: u64 = 2;
/// Open files kept for the log and the peers.
const OWN_FILES: u64 = 1_000;
/// The Raft port takes the last ones of the descriptor table. The kernel allocates all of that, at eight bytes each.
const RAFT_DESCRIPTORS: u64 = 128;
const DESCRIPTOR_TABLE_MAX: u64 = 1 << 18;

/// The replicated log below the working directory.
pub(super) const LOG_DIRECTORY: &str = "replicated_log";

/// Flags of a master. Flags that Mesos has too keep their names; every flag is also read from the environment
/// variable MESOS_NAME in capitals.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Raft node id of this replica, at least 1 and unique in the cluster
    #[arg(long, setting = "N", default_value_t = 1)]
    node_id: u64,

    /// IPv4 address to listen on
    #[arg(long, setting = "IP", default_value = "127.0.0.1")]
    ip: Ipv4Addr,

    /// Port for the HTTP APIs, the web UI and libprocess messages
    #[arg(long, setting = "PORT", default_value_t = 5050)]
    port: u16,

    /// IPv4 address advertised to agents and frameworks [default: --ip]
    #[arg(long, setting = "IP")]
    advertise_ip: Option<Ipv4Addr>,

    /// Port advertised to agents and frameworks [default: --port]
    #[arg(long, setting = "PORT")]
    advertise_port: Option<u16>,

    /// Host name used in redirects and the web UI [default: the advertised address]
    #[arg(long, setting = "NAME")]
    hostname: Option<String>,

    /// Port for Raft traffic between masters and for `mesoraft members`
    #[arg(long, setting = "PORT", default_value_t = 5150)]
    raft_port: u16,

    /// Raft address advertised to the other members [default: this master's entry in --initial_cluster, otherwise the
    /// advertised address and --raft_port]
    #[arg(long, setting = "HOST:PORT", value_parser = super::raft_address)]
    raft_advertise: Option<String>,

    /// Directory of the replicated log
    #[arg(long, setting = "DIR")]
    work_dir: PathBuf,

    /// Cluster name; must be the same on all masters
    #[arg(long, setting = "NAME", default_value = "mesoraft")]
    cluster: String,

    /// Node ids and Raft addresses of all masters that bootstrap the cluster: 1=host1:5150,2=host2:5150,3=host3:5150
    #[arg(long, setting = "MEMBERS", default_value = "", hide_default_value = true)]
    initial_cluster: String,

    /// Bootstrap the cluster from a file written by `mesoraft snapshot save` or `mesoraft import`. Use the same file on
    /// all masters. Not applied once the cluster has had a leader
    #[arg(long, setting = "FILE")]
    initial_state: Option<PathBuf>,

    /// Join a running cluster through these Raft addresses; one reachable member is enough. Beside --initial_cluster,
    /// it keeps a master with an empty directory from bootstrapping
    #[arg(long, setting = "HOST:PORT,…", value_delimiter = ',')]
    join: Vec<String>,

    /// With --join: stay a learner, which never votes or leads, for example as the relay on a framework's host
    #[arg(long, switch = false)]
    learner: bool,

    /// Externally managed log file of this process, to be served over HTTP (/files/*)
    #[arg(long, setting = "FILE")]
    external_log_file: Option<PathBuf>,

    #[command(flatten)]
    host: HostFlags,

    #[command(flatten)]
    fleet: FleetFlags,

    #[command(flatten)]
    offers: OfferFlags,

    #[command(flatten)]
    history: HistoryFlags,

    #[command(flatten)]
    authentication: AuthenticationFlags,

    #[command(flatten)]
    exposure: ExposureFlags,

    #[command(flatten)]
    access: AccessFlags,

    #[command(flatten)]
    detection: DetectionFlags,

    #[command(flatten)]
    store: StoreFlags,

    #[command(flatten)]
    relay: RelayFlags,

    #[command(flatten)]
    backups: BackupFlags,

    #[command(flatten)]
    raft: RaftFlags,

    #[command(flatten)]
    encryption: EncryptionFlags,

    #[command(flatten)]
    log: LogFlags,
}

/// Flags about agents and frameworks.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Agents and frameworks")]
struct FleetFlags {
    /// Interval between pings of an agent, and the timeout of each
    #[arg(long, setting = "DURATION", alias = "slave_ping_timeout", default_value = "15secs")]
    agent_ping_timeout: MesosDuration,

    /// Number of consecutive missed pings after which an agent is marked unreachable
    #[arg(long, setting = "N", alias = "max_slave_ping_timeouts", default_value_t = 5)]
    max_agent_ping_timeouts: u32,

    /// Time that an agent has to reregister after a disconnection or a master failover before it is marked unreachable
    #[arg(
        long,
        setting = "DURATION",
        alias = "slave_reregister_timeout",
        default_value = "10mins"
    )]
    agent_reregister_timeout: MesosDuration,

    /// Maximum rate at which agents are marked unreachable, such as 1/10mins [default: no limit]
    #[arg(long, setting = "N/DURATION", alias = "slave_removal_rate_limit", value_parser = removal::rate)]
    agent_removal_rate_limit: Option<RemovalRate>,

    /// Per-principal limits on messages per second from v0 scheduler drivers: JSON or file:///path [default: no limit]
    #[arg(long, setting = "JSON")]
    rate_limits: Option<master_server::RateLimits>,

    /// File with the keys that encrypt task secrets in the replicated log and in snapshots: one base64-encoded 32-byte
    /// key per line
    #[arg(long, setting = "FILE")]
    secrets_key: Option<PathBuf>,

    /// If more than this percentage of agents fails to reregister after a failover, none of them is marked unreachable
    #[arg(long, setting = "PERCENT", alias = "recovery_slave_removal_limit", default_value = "100%", value_parser = removal::percent)]
    recovery_agent_removal_limit: f64,

    /// Interval between allocation runs over all agents
    #[arg(long, setting = "DURATION", default_value = "1secs")]
    allocation_interval: MesosDuration,

    /// Time after which an outstanding offer is rescinded [default: never]
    #[arg(long, setting = "DURATION")]
    offer_timeout: Option<MesosDuration>,

    /// Interval between heartbeats on event streams
    #[arg(long, setting = "DURATION", default_value = "15secs")]
    heartbeat_interval: MesosDuration,

    /// Allow root as the user of frameworks, executors and tasks
    #[arg(long, setting = "BOOL", default_value_t = true, action = clap::ArgAction::Set)]
    root_submissions: bool,

    /// Comma-separated roles that frameworks may use [default: any]
    #[arg(long, setting = "ROLES", value_delimiter = ',')]
    roles: Option<Vec<String>>,

    /// Maximum number of operator event streams; at the limit, a new stream closes the oldest
    #[arg(long, setting = "N", default_value_t = 1_000)]
    max_operator_event_stream_subscribers: usize,

    /// Maximum size of a request body
    #[arg(long, setting = "BYTES", default_value = "256MB", value_parser = size::bytes)]
    max_body_bytes: usize,

    /// Maximum total size of large request bodies in memory, and separately of their decoded forms; requests over the
    /// limit get a 503
    #[arg(long, setting = "BYTES", default_value = "2GB", value_parser = size::bytes)]
    max_bodies_bytes: usize,

    /// Reject messages from agents and v0 drivers whose source IP address differs from the one they claim. Do not use
    /// behind NAT
    #[arg(long = "require_peer_address_ip_match", env = "LIBPROCESS_REQUIRE_PEER_ADDRESS_IP_MATCH",
          value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true",
          default_value = "false", value_parser = BoolishValueParser::new(), action = clap::ArgAction::Set)]
    require_peer_address_ip_match: bool,
}

/// Runs the replica until SIGTERM or SIGINT (it hands leadership over and exits with 0) or a fatal error.
pub(crate) fn main(args: Args, notes: &[String], warnings: Vec<String>) -> anyhow::Result<ExitCode> {
    repair::restore_process_name();
    let log = args.work_dir.join(LOG_DIRECTORY);
    DataDir::new(args.work_dir.clone(), &Role::Master).check_holder(args.encryption.identity(), &log)?;
    let open = args.open_ports()?;
    args.exposure.check("master", args.ip, &open)?;
    if args.exposure.is_check {
        return args.access.acls().map(|_| ExitCode::SUCCESS);
    }
    // The runtimes end with the process. Their tasks share timers, and polling a timer of a stopped runtime panics.
    let log_runtime = ManuallyDrop::new(threads("replicated-log", LOG_THREADS)?);
    let log_threads = log_runtime.handle().clone();
    let detection_runtime = match args.detection.zk_port {
        Some(_) => Some(ManuallyDrop::new(threads("detection", DETECTION_THREADS)?)),
        None => None,
    };
    let detection_threads = detection_runtime.as_ref().map(|runtime| runtime.handle().clone());
    let repair = Repair::default();
    let work = super::prepare_member(&args.log.clone(), notes, || {
        // Not `--work_dir` itself, which an agent may share.
        crate::private::keep_state_in(&log);
        let encryption = args.encryption.clone();
        let access = args.access.clone();
        let secrets_key = args.fleet.secrets_key.clone();
        let (mut network, mut open_files) = (args.exposure.network(open), process::raise_open_files()?);
        // The followers elect as soon as this port closes.
        let floor = open_files.min(DESCRIPTOR_TABLE_MAX).saturating_sub(RAFT_DESCRIPTORS);
        network.closes_first = Some((args.raft_port, floor.try_into()?));
        let seams = patient_network::seams(network);
        let mut config = args.into_config()?;
        let (seams, certificates) = encryption.apply(seams, &mut config, secrets_key)?;
        config.warnings = warnings;
        config.certificates = Some(certificates);
        config.validate()?;
        config.log_runtime = Some(log_threads);
        if let Some(detection) = &mut config.detection {
            detection.runtime = detection_threads;
            let sessions = usize::try_from(open_files / DETECTION_SHARE).unwrap_or(usize::MAX);
            detection.sessions_max = detection.sessions_max.min(sessions).max(1);
            open_files -= open_files / DETECTION_SHARE;
        }
        config.max_connections = connections(open_files).min(config.max_connections);
        Ok(with_last_lines(
            config.audit_log.clone(),
            serve(config, seams, access, repair.clone()),
        ))
    });
    let code = work.and_then(|work| ManuallyDrop::new(super::runtime()?).block_on(work));
    if repair.needs_restart() && !matches!(code, Ok(ExitCode::SUCCESS)) {
        crate::huge_pages::restore();
        return Err(repair::restart());
    }
    code
}

/// How many connections of others there may be with so many open files: two thirds of them, since each agent has one of its own
/// and is linked to by another.
fn connections(open_files: u64) -> usize {
    usize::try_from(open_files.saturating_sub(OWN_FILES) / 3 * 2)
        .unwrap_or(usize::MAX)
        .max(1)
}

/// Threads of their own: heartbeats and appends of the replicated log never queue behind the answers of the APIs, nor these behind
/// tens of thousands of detection sessions that hear of a new leader.
fn threads(name: &str, count: usize) -> anyhow::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(count)
        .thread_name(name)
        .enable_all()
        .build()
        .with_context(|| format!("cannot start the threads of {name}"))
}

async fn serve(
    mut config: MasterConfig,
    seams: Seams,
    access: AccessFlags,
    repair: Repair,
) -> anyhow::Result<ExitCode> {
    let mut stop = StopSignals::catch()?;
    let hangups = Hangups::catch()?;
    let node_id = config.node_id;
    config.repair = Some(repair.clone());
    let master = tokio::select! {
        started = Master::open(config, seams) => started.context("cannot start the master")?,
        signal = repair::until_stopped(&repair, &mut stop) => {
            info!(node_id, signal, "stopping before the repair has completed");
            return Ok(ExitCode::SUCCESS);
        }
    };
    info!(node_id, address = %master.local_addr(), "master started");
    let handle = master.access();
    hangups.handle(move || {
        let acls = access.reload(|acls| handle.set_acls(acls));
        handle.reload_credentials()?;
        acls
    });
    crate::systemd::notify_ready();
    tokio::select! {
        signal = stop.next() => {
            info!(node_id, signal, "stopping; transferring leadership first if this master leads");
            master.shutdown(true).await;
            Ok(ExitCode::SUCCESS)
        }
        failure = master.failed() => {
            let cause = if master.status().peek().running { "" } else { "the replicated log failed: " };
            output::complain(&format!("mesoraft master: {cause}{failure}"));
            Ok(ExitCode::FAILURE)
        }
    }
}

impl Args {
    fn into_config(self) -> anyhow::Result<MasterConfig> {
        let address = self.advertise_ip.unwrap_or(self.ip);
        let looked_up = || self.host.hostname_lookup.then(|| look_up_hostname(address))?;
        let mut config = MasterConfig {
            secrets_keys: self
                .fleet
                .secrets_key
                .as_deref()
                .map(read_keys)
                .transpose()?
                .unwrap_or_default(),
            ..MasterConfig::default()
        };
        self.encryption.start_renewal(
            &config.secrets_keys,
            SocketAddrV4::new(address, self.advertise_port.unwrap_or(self.port)),
            DataDir::new(self.work_dir.clone(), &Role::Master).with_settings(
                &self.cluster,
                self.learner,
                self.raft.spare,
            ),
        )?;
        let has_store = self.store.zk_store;
        let is_store_closed = self.store.zk_tls_only && self.store.zk_require_client_cert;
        config.is_store_open = self.exposure.insecure && has_store && !is_store_closed;
        let store = self.store.into_settings(&self.detection, &self.encryption)?;
        config.store = has_store.then(|| store.clone());
        let role = if self.raft.spare { "--spare" } else { "--learner" };
        if (self.learner || self.raft.spare) && (self.join.is_empty() || !self.initial_cluster.is_empty()) {
            bail!("{role} needs --join instead of --initial_cluster, whose members all vote");
        }
        config.is_learner = self.learner;
        config.backups = self.backups.settings();
        config.relay = self.relay.settings(
            &self.detection,
            relay::own_addresses(self.ip, self.advertise_ip),
            store,
            self.encryption.identity(),
        )?;
        policy::apply(&mut config, self.host.clone(), self.offers, &self.history);
        config.spare = self.raft.spare;
        config.replace_voter_after = self.raft.replace_voter_after.0;
        config.hold_cluster_version = self.raft.hold_cluster_version;
        config.node_id = self.node_id;
        config.ip = self.ip;
        config.port = self.port;
        config.advertise_ip = self.advertise_ip;
        config.advertise_port = self.advertise_port;
        config.hostname = self.hostname.or_else(looked_up);
        config.raft_port = self.raft_port;
        config.cluster = self.cluster;
        config.initial_cluster = parse_members(&self.initial_cluster)?;
        config.initial_state = read_initial_state(self.initial_state.as_deref(), &self.work_dir, &config.secrets_keys)?;
        config.raft_advertise = self.raft_advertise;
        config.join = self.encryption.with_known_voters(self.join);
        config.acls = self.access.acls()?;
        config.audit_log = self.access.audit_log()?;
        config.external_log_file = self.external_log_file;
        config.log_control = Some(LogControl::new(crate::logging::set_verbosity).with_recent(crate::logging::recent));
        config.work_dir = Some(self.work_dir);
        config.agent_ping_timeout = self.fleet.agent_ping_timeout.0;
        config.max_agent_ping_timeouts = self.fleet.max_agent_ping_timeouts;
        config.agent_reregister_timeout = self.fleet.agent_reregister_timeout.0;
        config.agent_removal_rate_limit = self.fleet.agent_removal_rate_limit;
        config.rate_limits = self.fleet.rate_limits.clone();
        config.recovery_agent_removal_limit = self.fleet.recovery_agent_removal_limit;
        config.allocation_interval = self.fleet.allocation_interval.0;
        config.offer_timeout = self.fleet.offer_timeout.map(|timeout| timeout.0);
        config.heartbeat_interval = self.fleet.heartbeat_interval.0;
        config.follower_mode = self.relay.follower_mode();
        config.follower_wait = self.raft.follower_wait.0;
        config.propose_timeout = self.raft.propose_timeout.0;
        config.detection = self.detection.into_config();
        config.root_submissions = self.fleet.root_submissions;
        config.roles = self.fleet.roles;
        config.max_operator_event_stream_subscribers = self.fleet.max_operator_event_stream_subscribers;
        config.raft_heartbeat = self.raft.raft_heartbeat.0;
        config.raft_election_min = self.raft.raft_election_min.0;
        config.raft_election_max = self.raft.raft_election_max.0;
        config.snapshot_every = self.raft.snapshot_every;
        config.entries_kept = self.raft.entries_kept;
        config.max_body_bytes = self.fleet.max_body_bytes;
        config.max_bodies_bytes = self.fleet.max_bodies_bytes;
        config.require_peer_address_ip_match = self.fleet.require_peer_address_ip_match;
        self.authentication.apply(&mut config)?;
        Ok(config)
    }
}

/// Reads the initial state. A replica that has a log nearly always belongs to a cluster that had a leader: it starts without the
/// file, too, which somebody may have removed since.
fn read_initial_state(
    file: Option<&Path>,
    work_dir: &Path,
    keys: &master_server::SecretsKeys,
) -> anyhow::Result<Option<Arc<InitialState>>> {
    let Some(file) = file else { return Ok(None) };
    let is_used = work_dir
        .join(LOG_DIRECTORY)
        .read_dir()
        .is_ok_and(|mut entries| entries.next().is_some());
    if is_used {
        tracing::warn!(
            "--initial_state is ignored, because {} already holds the data of a cluster (unless its restore or import \
             is incomplete). To restore {}, start all masters with an empty --work_dir",
            work_dir.display(),
            file.display()
        );
    }
    match InitialState::read(file, keys) {
        Ok(state) => Ok(Some(Arc::new(state))),
        Err(InitialStateError::Read { path, source }) if is_used => {
            tracing::warn!(path, %source, "starting without the initial state, which only a new cluster needs");
            Ok(None)
        }
        Err(error) => Err(error.into()),
    }
}

/// Reads `1=host:port,2=host:port`; an empty text is an empty cluster.
fn parse_members(text: &str) -> anyhow::Result<BTreeMap<u64, String>> {
    let mut members = BTreeMap::new();
    for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
        let (id, address) = entry
            .split_once('=')
            .with_context(|| format!("--initial_cluster: member '{entry}' is not <node id>=<host>:<port>"))?;
        let id: u64 = id
            .trim()
            .parse()
            .with_context(|| format!("--initial_cluster: '{id}' in member '{entry}' is not a node id"))?;
        let address = address.trim();
        if !super::has_port(address) {
            bail!("--initial_cluster: '{address}' of member {id} is not <host>:<port>");
        }
        if let Some(other) = members.insert(id, address.to_owned()) {
            bail!("--initial_cluster: node id {id} is both '{other}' and '{address}'");
        }
    }
    Ok(members)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_read_with_their_node_ids() {
        let members = parse_members("1=a:5150, 2=b:5150,3=10.0.0.3:5151").unwrap();
        assert_eq!(members.len(), 3);
        assert_eq!(members[&3], "10.0.0.3:5151");
        assert!(parse_members("").unwrap().is_empty());
    }

    #[test]
    fn a_wrong_member_is_named() {
        for (text, expected) in [
            ("a:5150", "member 'a:5150' is not <node id>=<host>:<port>"),
            ("x=a:5150", "'x' in member 'x=a:5150' is not a node id"),
            ("1=a", "'a' of member 1 is not <host>:<port>"),
            ("1=a:1,1=b:2", "node id 1 is both 'a:1' and 'b:2'"),
        ] {
            let error = format!("{:#}", parse_members(text).unwrap_err());
            assert!(error.contains(expected), "{error}");
        }
    }
}
