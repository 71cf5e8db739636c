//! Every setting of one master, validated once at start.
//!
//! Field names are Mesos's flag names where Mesos has the flag; the command line adds nothing of its own.

mod checks;
mod flags;
pub(crate) mod logging_level;
pub(crate) mod rate_limits;
pub(crate) mod whitelist;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use authorization::Acls;
use authorization::audit::AuditLog;
use libprocess::Firewall;
use master_core::allocator::{AllocatorConfig, MinAllocatable};
use master_core::command::UpdateWeights;
use master_core::registry::HistoryLimits;
use master_core::validate;
use proto::v1::{DomainInfo, WeightInfo};
use replicated_log::{MemoryStore, Repair};
use thiserror::Error;
use zookeeper_protocol::ZnodePath;

use self::logging_level::LogControl;
use crate::backup::initial_state::InitialState;
use crate::health::CertificateSource;
use crate::security::exposure::Encryption;
use crate::version::{self};
use crate::{BackupSettings, RelaySettings, StoreSettings};

/// What a follower does with requests that only the leader can answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FollowerMode {
    /// `307` to the leader, as Mesos does.
    #[default]
    Redirect,
    /// Hands them to the leader and its answers back.
    Proxy,
}

impl std::str::FromStr for FollowerMode {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "redirect" => Ok(FollowerMode::Redirect),
            "proxy" => Ok(FollowerMode::Proxy),
            _ => Err(format!("'{text}' is neither redirect nor proxy")),
        }
    }
}

impl std::fmt::Display for FollowerMode {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            FollowerMode::Redirect => "redirect",
            FollowerMode::Proxy => "proxy",
        })
    }
}

/// Settings of the port at which clients find the leading master as in ZooKeeper.
#[derive(Clone, Debug)]
pub struct DetectionConfig {
    /// `--zk_port`: usually 2181; 0 picks a free one (tests).
    pub port: u16,
    /// `--zk_path`: the directory that holds the leader's node (`/mesos`).
    pub path: ZnodePath,
    /// `--zk_max_sessions`: connections open at once (65,536); further ones are closed as they arrive.
    pub sessions_max: usize,
    /// `--zk_max_watches_per_session`: a client that sets more loses its connection (64).
    pub watches_per_session_max: usize,
    /// The runtime of its sessions; `None` is the caller's. All of them wake at a change of the leader, when the master itself has most
    /// to do.
    pub runtime: Option<tokio::runtime::Handle>,
}

impl DetectionConfig {
    /// The defaults, at a port.
    pub fn at(port: u16, path: ZnodePath) -> Self {
        DetectionConfig {
            port,
            path,
            sessions_max: 65_536,
            watches_per_session_max: 64,
            runtime: None,
        }
    }
}

/// Settings of one master replica. [`MasterConfig::default`] holds every default; [`MasterConfig::validate`] names what is wrong.
#[derive(Clone)]
pub struct MasterConfig {
    /// `--node_id`: this replica's Raft node id, at least 1.
    pub node_id: u64,
    /// `--ip`: the address the HTTP and Raft ports are bound to.
    pub ip: Ipv4Addr,
    /// `--port`: HTTP APIs and libprocess messages; 0 picks a free one (tests).
    pub port: u16,
    /// `--advertise_ip`: the address agents and frameworks are told; the bound one by default.
    pub advertise_ip: Option<Ipv4Addr>,
    /// `--advertise_port`: the port agents and frameworks are told; the bound one by default.
    pub advertise_port: Option<u16>,
    /// `--hostname`: the name in redirects and user interfaces; the advertised address by default.
    pub hostname: Option<String>,
    /// `--raft_port`: tonic, peers and cluster administration.
    pub raft_port: u16,
    /// `--tls_dir` and its kind: how the two ports are protected.
    pub encryption: Encryption,
    /// `--work_dir`: holds the replicated log; `None` keeps the log in memory (simulation only).
    pub work_dir: Option<PathBuf>,
    /// With `work_dir: None`, what stands in for the disk: a master started again with the same one finds its log.
    pub memory_store: Option<MemoryStore>,
    /// The version of the cluster up to which this master supports everything. Less than the program really does in tests only.
    pub supported_version: u32,
    /// `--cluster`: a name for people; also guards a data directory against another cluster's members.
    pub cluster: String,
    /// `--initial_cluster`: Raft node id to `host:port` of its Raft port, this replica included.
    pub initial_cluster: BTreeMap<u64, String>,
    /// `--initial_state`: what a new cluster takes over from another one; the same for every founding member.
    pub initial_state: Option<Arc<InitialState>>,
    /// `--raft_advertise`: the `host:port` under which the other members reach this one (its entry in `initial_cluster`, or else
    /// the advertised address and `raft_port`).
    pub raft_advertise: Option<String>,
    /// `--join`: `host:port` of the Raft ports of members, instead of `initial_cluster`.
    pub join: Vec<String>,
    /// `--agent_ping_timeout`: time between two pings of an agent (15 s).
    pub agent_ping_timeout: Duration,
    /// `--max_agent_ping_timeouts`: unanswered pings in a row before an agent is unreachable (5).
    pub max_agent_ping_timeouts: u32,
    /// `--agent_reregister_timeout`: how long a disconnected or recovered agent may stay away (10 min).
    pub agent_reregister_timeout: Duration,
    /// `--agent_removal_rate_limit`: how fast agents may be marked unreachable; no limit by default.
    pub agent_removal_rate_limit: Option<RemovalRate>,
    /// `--rate_limits`: how fast messages of drivers are handled, by principal; no limit by default.
    pub rate_limits: Option<crate::RateLimits>,
    /// `--recovery_agent_removal_limit`: if more than this many percent of the agents are not back after a failover, none of
    /// them is marked unreachable (100).
    pub recovery_agent_removal_limit: f64,
    /// `--allocation_interval`: time between two allocation runs over all agents (1 s).
    pub allocation_interval: Duration,
    /// `--offer_timeout`: an offer is rescinded after this long; never by default.
    pub offer_timeout: Option<Duration>,
    /// `--heartbeat_interval`: time between two HEARTBEAT events on an event stream (15 s).
    pub heartbeat_interval: Duration,
    /// Updates of tasks sent ahead to a framework that has not read them; further ones wait until it has read on (8,192).
    pub updates_ahead: usize,
    /// `--follower_wait`: how long a call is held while no leader is known, before it is answered 503 (5 s).
    pub follower_wait: Duration,
    /// `--follower_mode`: whether followers redirect to the leader (the default) or hand requests on to it.
    pub follower_mode: FollowerMode,
    /// `--zk_port` and its kind; closed by default.
    pub detection: Option<DetectionConfig>,
    /// `--propose_timeout`: how long a call waits for its command to be committed; after it the outcome is unknown (10 s).
    pub propose_timeout: Duration,
    /// `--root_submissions`: whether frameworks and their tasks may run as root (true).
    pub root_submissions: bool,
    /// `--roles`: the only role names allowed; all by default.
    pub roles: Option<Vec<String>>,
    /// `--max_operator_event_stream_subscribers`: event streams of operators open at once; a further one closes the oldest
    /// (1,000).
    pub max_operator_event_stream_subscribers: usize,
    /// `--credentials`: file with the principals this master knows and their secrets; its changes are taken up.
    pub credentials: Option<PathBuf>,
    /// `--secrets_key`: keys that encrypt the secrets of tasks in the log and in snapshots.
    pub secrets_keys: crate::SecretsKeys,
    /// `--authenticate_agents`: only agents that prove a principal may register (false).
    pub authenticate_agents: bool,
    /// `--authenticate_frameworks`: the same for frameworks of v0 drivers (false).
    pub authenticate_frameworks: bool,
    /// `--authenticate_http_frameworks`: the scheduler API demands credentials (false).
    pub authenticate_http_frameworks: bool,
    /// `--authenticate_http_readonly`: endpoints that only show something demand credentials (false).
    pub authenticate_http_readonly: bool,
    /// `--authenticate_http_readwrite`: the operator API and endpoints that change something demand credentials (false).
    pub authenticate_http_readwrite: bool,
    /// `--acls`: what principals may do until [`Master::set_acls`](crate::Master::set_acls); without them everybody may do everything.
    pub acls: Option<Arc<Acls>>,
    /// `--audit_log`: where changes and refusals are recorded; nowhere by default.
    pub audit_log: AuditLog,
    /// `--authentication_v0_timeout`: longest time of one authentication of an agent or v0 driver (15 s).
    pub authentication_v0_timeout: Duration,
    /// `--raft_heartbeat`: interval at which a follower checks on the leader (15 ms).
    pub raft_heartbeat: Duration,
    /// `--raft_election_min`: time added to `raft_election_max` before a follower asks for an election (50 ms).
    pub raft_election_min: Duration,
    /// `--raft_election_max`: silence that a leader is always allowed; measured round trips are added (100 ms).
    pub raft_election_max: Duration,
    /// `--snapshot_every`: applied entries between two snapshots (50,000).
    pub snapshot_every: u64,
    /// Applied entries kept behind a snapshot for followers that lag a little (10,000).
    pub entries_kept: u64,
    /// `--max_body_bytes`: largest request body accepted, in bytes (256 MiB); Mesos has no limit but memory.
    pub max_body_bytes: usize,
    /// `--max_bodies_bytes`: bytes of large request bodies held at once (2 GiB).
    pub max_bodies_bytes: usize,
    /// `--require_peer_address_ip_match`: whether agents and drivers have to speak from the address that they name.
    pub require_peer_address_ip_match: bool,
    /// Connections of others open at once (100,000, and at most what the limit of open files allows).
    pub max_connections: usize,
    /// The runtime of the replicated log; `None` is the caller's. One of its own keeps elections calm while the
    /// threads of the master are busy with large answers.
    pub log_runtime: Option<tokio::runtime::Handle>,
    /// `--external_log_file`: where the log of this process is written, so that operators can read it over HTTP.
    pub external_log_file: Option<PathBuf>,
    /// Changes how much this process logs; `None`: that cannot be changed.
    pub log_control: Option<LogControl>,
    /// With TLS: the state of its certificates becomes part of its health.
    pub certificates: Option<CertificateSource>,
    /// With TLS: lets this master issue identities once the cluster has an authority.
    pub issuer: Option<Arc<dyn enrollment::Issuer>>,
    /// Its certificates come from `mesoraft init` or `join`, so it authenticates without a credentials file too.
    pub has_identity: bool,
    /// The ZooKeeper store, on the detection port.
    pub store: Option<StoreSettings>,
    /// The relay, which hides changes of the leader from frameworks.
    pub relay: Option<RelaySettings>,
    /// `--learner`: it joins without asking for a vote.
    pub is_learner: bool,
    /// Without it, a master does not start on a damaged or lost directory.
    pub repair: Option<Repair>,
    /// Scheduled backups.
    pub backups: Option<BackupSettings>,
    /// `--domain`: where this master runs.
    pub domain: Option<DomainInfo>,
    /// `--local_region`: overrides the region that follows from the masters' domains.
    pub local_region: Option<String>,
    /// `--require_agent_domain`.
    pub require_agent_domain: bool,
    /// `--whitelist`: a file with the host names of the agents that may be offered.
    pub whitelist: Option<PathBuf>,
    /// `--former_requirement`, unless it is `none`. The network enforces it.
    pub former_requirement: Option<&'static str>,
    /// `--insecure` has opened the ZooKeeper store. A master that joins takes over the store, and needs that flag too.
    pub is_store_open: bool,
    /// `--firewall_rules`.
    pub firewall: Firewall,
    /// `--weights`: the first weights of a cluster that has none.
    pub weights: Vec<WeightInfo>,
    /// `--min_allocatable_resources`.
    pub min_allocatable: MinAllocatable,
    /// `--filter_gpu_resources`.
    pub filter_gpu_resources: bool,
    /// `--fair_sharing_excluded_resource_names`.
    pub fair_sharing_excluded: BTreeSet<String>,
    /// The sizes of the histories, which take effect once all voters have the same.
    pub limits: HistoryLimits,
    /// `--registry_gc_interval`.
    pub registry_gc_interval: Duration,
    /// `--registry_max_agent_age`; `None`: agents are pruned by count only.
    pub registry_max_agent_age: Option<Duration>,
    /// `--publish_per_framework_metrics`.
    pub publish_per_framework_metrics: bool,
    /// `--spare`.
    pub spare: bool,
    /// `--replace_voter_after`.
    pub replace_voter_after: Duration,
    /// `--hold_cluster_version`.
    pub hold_cluster_version: bool,
    /// About settings that may not do what their author meant. The master logs them and shows them in its status.
    pub warnings: Vec<String>,
}

impl std::fmt::Debug for MasterConfig {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.flags().fmt(formatter)
    }
}

impl Default for MasterConfig {
    fn default() -> Self {
        MasterConfig {
            node_id: 1,
            ip: Ipv4Addr::LOCALHOST,
            port: 5050,
            advertise_ip: None,
            advertise_port: None,
            hostname: None,
            raft_port: 5150,
            encryption: Encryption::default(),
            work_dir: None,
            memory_store: None,
            supported_version: version::supported(),
            cluster: "mesoraft".to_owned(),
            initial_cluster: BTreeMap::new(),
            initial_state: None,
            raft_advertise: None,
            join: Vec::new(),
            agent_ping_timeout: Duration::from_secs(15),
            max_agent_ping_timeouts: 5,
            agent_reregister_timeout: Duration::from_secs(600),
            agent_removal_rate_limit: None,
            rate_limits: None,
            recovery_agent_removal_limit: 100.0,
            allocation_interval: Duration::from_secs(1),
            offer_timeout: None,
            heartbeat_interval: Duration::from_secs(15),
            updates_ahead: 8_192,
            follower_wait: Duration::from_secs(5),
            follower_mode: FollowerMode::default(),
            detection: None,
            propose_timeout: Duration::from_secs(10),
            root_submissions: true,
            roles: None,
            max_operator_event_stream_subscribers: 1_000,
            credentials: None,
            secrets_keys: crate::SecretsKeys::default(),
            authenticate_agents: false,
            authenticate_frameworks: false,
            authenticate_http_frameworks: false,
            authenticate_http_readonly: false,
            authenticate_http_readwrite: false,
            acls: None,
            audit_log: AuditLog::default(),
            authentication_v0_timeout: Duration::from_secs(15),
            raft_heartbeat: Duration::from_millis(15),
            raft_election_min: Duration::from_millis(50),
            raft_election_max: Duration::from_millis(100),
            snapshot_every: 50_000,
            entries_kept: 10_000,
            max_body_bytes: 256 << 20,
            max_bodies_bytes: 2 << 30,
            require_peer_address_ip_match: false,
            max_connections: 100_000,
            log_runtime: None,
            external_log_file: None,
            log_control: None,
            certificates: None,
            issuer: None,
            has_identity: false,
            store: None,
            relay: None,
            is_learner: false,
            repair: None,
            backups: None,
            domain: None,
            local_region: None,
            require_agent_domain: false,
            whitelist: None,
            former_requirement: None,
            is_store_open: false,
            firewall: Firewall::default(),
            weights: Vec::new(),
            min_allocatable: MinAllocatable::mesos_default(),
            filter_gpu_resources: true,
            fair_sharing_excluded: BTreeSet::new(),
            limits: HistoryLimits::default(),
            registry_gc_interval: Duration::from_secs(15 * 60),
            registry_max_agent_age: None,
            publish_per_framework_metrics: true,
            spare: false,
            replace_voter_after: replicated_log::ReplicaConfig::REPLACE_VOTER_AFTER,
            hold_cluster_version: false,
            warnings: Vec::new(),
        }
    }
}

/// So many agents in so long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemovalRate {
    /// At least 1.
    pub agents: u32,
    /// The time in which they may be removed.
    pub per: Duration,
}

impl RemovalRate {
    /// The time between two removals: they are spread evenly.
    pub fn interval(&self) -> Duration {
        self.per / self.agents.max(1)
    }
}

/// A setting that cannot be right.
#[derive(Debug, Error)]
#[error("--{flag}: {problem}")]
pub struct ConfigError {
    flag: &'static str,
    problem: String,
}

impl ConfigError {
    pub(crate) fn new(flag: &'static str, problem: impl Into<String>) -> Self {
        let problem = problem.into();
        ConfigError { flag, problem }
    }
}

impl MasterConfig {
    /// `host:port` at which the other members reach the Raft port of this one.
    pub fn raft_address(&self) -> String {
        let named = self.raft_advertise.as_ref();
        let named = named.or_else(|| self.initial_cluster.get(&self.node_id)).cloned();
        named.unwrap_or_else(|| format!("{}:{}", self.advertise_ip.unwrap_or(self.ip), self.raft_port))
    }

    /// What validation has to know of the flags.
    pub(crate) fn validation(&self) -> master_core::validate::Config {
        master_core::validate::Config {
            roles: self.roles.as_ref().map(|roles| roles.iter().cloned().collect()),
            root_submissions: self.root_submissions,
        }
    }

    pub(crate) fn local_clients(&self) -> Option<&crate::LocalClients> {
        self.relay.as_ref()?.local.as_ref()
    }

    /// Whether it has the ZooKeeper store only because of `--relay_local`, so that the other masters may have none.
    pub(crate) fn has_relay_store(&self) -> bool {
        self.store.is_none() && self.local_clients().is_some()
    }

    /// The `host:port` of its HTTP port; `None` if the system chooses the port.
    pub(crate) fn client_address(&self) -> Option<String> {
        let ip = self.advertise_ip.unwrap_or(self.ip).to_string();
        let port = self.advertise_port.unwrap_or(self.port);
        (port != 0).then(|| format!("{}:{port}", self.hostname.as_ref().unwrap_or(&ip)))
    }

    /// What this master says of its program.
    pub(crate) fn support(&self) -> replicated_log::Support {
        replicated_log::Support {
            version: self.supported_version,
            program: crate::VERSION.to_owned(),
            settings: Some(self.shared_settings()),
        }
    }

    pub(crate) fn first_weights(&self) -> Result<UpdateWeights, ConfigError> {
        let weights = validate::update_weights(&self.weights, &self.validation());
        weights.map_err(|problem| {
            ConfigError::new(
                "weights",
                problem
                    .trim_start_matches("Failed to validate update weights request JSON")
                    .trim_start_matches([':', ' ']),
            )
        })
    }

    /// The region and the zone of this master.
    pub(crate) fn location(&self) -> Option<(&str, &str)> {
        self.domain.as_ref()?.location()
    }

    pub(crate) fn allocator(&self, allocation_interval: u64) -> AllocatorConfig {
        AllocatorConfig {
            allocation_interval,
            min_allocatable: self.min_allocatable.clone(),
            filter_gpu_resources: self.filter_gpu_resources,
            master_region: None,
            fair_sharing_excluded: self.fair_sharing_excluded.clone(),
        }
    }

    /// The flags that demand a proof of somebody, and whether they are set.
    pub(crate) fn authentication_flags(&self) -> impl Iterator<Item = (&'static str, bool)> {
        [
            ("authenticate_agents", self.authenticate_agents),
            ("authenticate_frameworks", self.authenticate_frameworks),
            ("authenticate_http_frameworks", self.authenticate_http_frameworks),
            ("authenticate_http_readonly", self.authenticate_http_readonly),
            ("authenticate_http_readwrite", self.authenticate_http_readwrite),
        ]
        .into_iter()
    }

    /// Time without an answered ping after which an agent is unreachable.
    pub fn total_ping_timeout(&self) -> Duration {
        self.agent_ping_timeout * self.max_agent_ping_timeouts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn valid() -> MasterConfig {
        MasterConfig {
            initial_cluster: BTreeMap::from([(1, "127.0.0.1:5150".to_owned())]),
            ..MasterConfig::default()
        }
    }

    #[test]
    fn the_defaults_with_a_member_list_are_valid() {
        valid().validate().expect("valid");
    }

    #[test]
    fn the_other_masters_are_told_which_flags_keep_somebody_out_but_no_secret() {
        assert_eq!(valid().shared_settings(), "");
        let strict = MasterConfig {
            credentials: Some("/etc/mesoraft/credentials".into()),
            authenticate_agents: true,
            ..valid()
        };
        assert_eq!(strict.shared_settings(), "--authenticate_agents --credentials");
    }

    #[test]
    fn each_wrong_setting_is_named_with_its_value() {
        let detection = DetectionConfig {
            sessions_max: 0,
            ..DetectionConfig::at(2181, "/mesos".parse().expect("a path"))
        };
        let cases: [(&str, MasterConfig); 7] = [
            (
                "--zk_max_sessions",
                MasterConfig {
                    detection: Some(detection),
                    ..valid()
                },
            ),
            ("--node_id", MasterConfig { node_id: 0, ..valid() }),
            (
                "node id 7 is not among the members 1",
                MasterConfig { node_id: 7, ..valid() },
            ),
            (
                "--max_agent_ping_timeouts",
                MasterConfig {
                    max_agent_ping_timeouts: 0,
                    ..valid()
                },
            ),
            (
                "--raft_election_min",
                MasterConfig {
                    raft_election_min: Duration::from_millis(5),
                    ..valid()
                },
            ),
            (
                "--authenticate_http_readonly: authentication requires a file",
                MasterConfig {
                    authenticate_http_readonly: true,
                    ..valid()
                },
            ),
            (
                "--ip=0.0.0.0 listens on all interfaces",
                MasterConfig {
                    ip: Ipv4Addr::UNSPECIFIED,
                    ..valid()
                },
            ),
        ];
        for (expected, config) in cases {
            let text = config.validate().expect_err(expected).to_string();
            assert!(text.contains(expected), "{text}");
        }
    }
}
