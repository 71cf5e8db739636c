//! Every setting of one master, validated once at start.
//!
//! Field names are Mesos's flag names where Mesos has the flag; the command line adds nothing of its own.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use audit::AuditLog;
use authorization::Acls;
use detection::ZnodePath;
use replicated_log::{MemoryStore, Support};
use thiserror::Error;

use crate::exposure::{Encryption, Protection};
use crate::initial_state::InitialState;
use crate::logging_level::LogControl;
use crate::version::{self, VERSION};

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

/// Settings of one master replica. [`Config::default`] holds every default; [`Config::validate`] names what is wrong.
#[derive(Clone, Debug)]
pub struct Config {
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
}

impl Default for Config {
    fn default() -> Self {
        Config {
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
    pub(crate) fn new(flag: &'static str, problem: &str) -> Self {
        let problem = problem.to_owned();
        ConfigError { flag, problem }
    }
}

impl Config {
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

    /// What this master says of its program.
    pub(crate) fn support(&self) -> Support {
        Support {
            version: self.supported_version,
            program: VERSION.to_owned(),
            settings: Some(self.shared_settings()),
        }
    }

    /// The flags that keep somebody out and are set. The leader alone decides whom it lets in, so all masters need the same.
    fn shared_settings(&self) -> String {
        let flags = self
            .authentication_flags()
            .chain([("credentials", self.credentials.is_some())])
            .chain([("ssl_require_client_cert", self.encryption.api == Protection::Mutual)]);
        let set = flags.filter(|(_, is_set)| *is_set).map(|(flag, _)| format!("--{flag}"));
        let acls = self.acls.as_ref().map(|acls| format!("--acls={}", acls.checksum()));
        set.chain(acls)
            .chain(self.secrets_keys.settings())
            .collect::<Vec<_>>()
            .join(" ")
    }

    /// Checks each setting and how they relate.
    ///
    /// Errors: the first flag that cannot be right, with its value.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let fail = |flag, problem: String| Err(ConfigError { flag, problem });
        if self.node_id == 0 {
            return fail("node_id", "0 is not a node id; ids start at 1".to_owned());
        }
        if self.initial_cluster.is_empty() && self.join.is_empty() {
            return fail(
                "initial_cluster",
                "list the members (1=host:5150,2=…), or set --join=host:5150".to_owned(),
            );
        }
        if !self.initial_cluster.is_empty() && !self.initial_cluster.contains_key(&self.node_id) {
            let members: Vec<String> = self.initial_cluster.keys().map(u64::to_string).collect();
            return fail(
                "initial_cluster",
                format!(
                    "node id {} is not among the members {}",
                    self.node_id,
                    members.join(", ")
                ),
            );
        }
        if !(Duration::from_millis(10)..=Duration::from_secs(900)).contains(&self.agent_ping_timeout) {
            return fail(
                "agent_ping_timeout",
                format!("{:?} is not between 10ms and 15mins", self.agent_ping_timeout),
            );
        }
        if self.max_agent_ping_timeouts == 0 {
            return fail(
                "max_agent_ping_timeouts",
                "must be at least 1; 0 would mark every agent unreachable".to_owned(),
            );
        }
        if self.max_bodies_bytes < self.max_body_bytes {
            return fail(
                "max_bodies_bytes",
                format!(
                    "{} bytes leave no room for a single body of {} (--max_body_bytes)",
                    self.max_bodies_bytes, self.max_body_bytes
                ),
            );
        }
        if self.allocation_interval.is_zero() {
            return fail("allocation_interval", "must be longer than 0".to_owned());
        }
        if self.max_operator_event_stream_subscribers == 0 {
            return fail(
                "max_operator_event_stream_subscribers",
                "must be at least 1; 0 would close every stream immediately".to_owned(),
            );
        }
        if let Some(flag) = self
            .authentication_flags()
            .find_map(|(flag, is_set)| is_set.then_some(flag))
            && self.credentials.is_none()
        {
            return fail(
                flag,
                "authentication requires a file of principals and secrets: set --credentials".to_owned(),
            );
        }
        if self.authentication_v0_timeout.is_zero() {
            return fail("authentication_v0_timeout", "must be longer than 0".to_owned());
        }
        if self.heartbeat_interval.is_zero() {
            return fail("heartbeat_interval", "must be longer than 0".to_owned());
        }
        if self.raft_election_min <= self.raft_heartbeat || self.raft_election_max <= self.raft_election_min {
            return fail(
                "raft_election_min",
                format!(
                    "needs raft_heartbeat {:?} < raft_election_min {:?} < raft_election_max {:?}",
                    self.raft_heartbeat, self.raft_election_min, self.raft_election_max
                ),
            );
        }
        if let Some(detection) = &self.detection {
            let limits = [
                ("zk_max_sessions", detection.sessions_max),
                ("zk_max_watches_per_session", detection.watches_per_session_max),
            ];
            if let Some((flag, _)) = limits.into_iter().find(|(_, limit)| *limit == 0) {
                return fail(flag, "must be at least 1; 0 would prevent leader detection".to_owned());
            }
        }
        if self.advertise_ip.unwrap_or(self.ip).is_unspecified() {
            return fail(
                "advertise_ip",
                format!(
                    "--ip={} listens on all interfaces: specify an address that agents and frameworks can reach",
                    self.ip
                ),
            );
        }
        Ok(())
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

    fn valid() -> Config {
        Config {
            initial_cluster: BTreeMap::from([(1, "127.0.0.1:5150".to_owned())]),
            ..Config::default()
        }
    }

    #[test]
    fn the_defaults_with_a_member_list_are_valid() {
        valid().validate().expect("valid");
    }

    #[test]
    fn the_other_masters_are_told_which_flags_keep_somebody_out_but_no_secret() {
        assert_eq!(valid().support().settings.as_deref(), Some(""));
        let strict = Config {
            credentials: Some("/etc/mesoraft/credentials".into()),
            authenticate_agents: true,
            ..valid()
        };
        assert_eq!(
            strict.support().settings.as_deref(),
            Some("--authenticate_agents --credentials")
        );
    }

    #[test]
    fn each_wrong_setting_is_named_with_its_value() {
        let detection = DetectionConfig {
            sessions_max: 0,
            ..DetectionConfig::at(2181, "/mesos".parse().expect("a path"))
        };
        let cases: [(&str, Config); 7] = [
            (
                "--zk_max_sessions",
                Config {
                    detection: Some(detection),
                    ..valid()
                },
            ),
            ("--node_id", Config { node_id: 0, ..valid() }),
            ("node id 7 is not among the members 1", Config { node_id: 7, ..valid() }),
            (
                "--max_agent_ping_timeouts",
                Config {
                    max_agent_ping_timeouts: 0,
                    ..valid()
                },
            ),
            (
                "--raft_election_min",
                Config {
                    raft_election_min: Duration::from_millis(5),
                    ..valid()
                },
            ),
            (
                "--authenticate_http_readonly: authentication requires a file",
                Config {
                    authenticate_http_readonly: true,
                    ..valid()
                },
            ),
            (
                "--ip=0.0.0.0 listens on all interfaces",
                Config {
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
