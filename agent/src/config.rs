//! Settings of one agent, one field per flag, checked before anything starts.

use std::ffi::OsString;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use authorization::Acls;
use authorization::audit::AuditLog;
use credentials::{Credential, Credentials};
use libprocess::Firewall;
use proto::v1::{ContainerInfo, DomainInfo};

use crate::reconfiguration::ReconfigurationPolicy;
use crate::spec::SUBCOMMAND;

/// The Mesos version this agent behaves like; masters and frameworks expect a purely numeric one.
pub(crate) const MESOS_VERSION: &str = "1.12.0";

/// Settings of one agent. Flag names are those of Mesos agents where they have one.
#[derive(Clone, Debug)]
pub struct AgentConfig {
    /// `--master`: masters of the cluster as `host:port`, at least one; the others are learnt as far as they lead. Or one text, the
    /// `zk://` URL of the directory that names them.
    pub masters: Vec<String>,
    /// If `masters` come from an identity: see [`MasterList::with_lineage`](client::MasterList::with_lineage).
    pub lineage: Vec<String>,
    /// `--ip`: address to listen on; `0.0.0.0` needs `advertise_ip`.
    pub ip: Ipv4Addr,
    /// `--port`: port to listen on; 0 takes a free one.
    pub port: u16,
    /// `--advertise_ip`: address told to masters and executors; `ip` when absent.
    pub advertise_ip: Option<Ipv4Addr>,
    /// `--advertise_port`: port told to masters and executors, e.g. that of a port mapping; the one listened on when absent.
    pub advertise_port: Option<u16>,
    /// `--hostname`: name in offers; the advertised address when absent.
    pub hostname: Option<String>,
    /// `--work_dir`: sandboxes and checkpoints; belongs to one agent.
    pub work_dir: PathBuf,
    /// `--resources`, e.g. `cpus:4;mem:4096;disk:10000;ports:[31000-32000]` (memory and disk in MB, roles as
    /// `cpus(web):2`), or a JSON list. What is not named of cpus, mem, disk and ports is taken from the host.
    pub resources: String,
    /// `--room_for_master`: less is taken from the host, because a master runs on it.
    pub room_for_master: bool,
    /// `--default_role`: resources that name no role are reserved for this one; `*` is none.
    pub default_role: String,
    /// `--attributes`, e.g. `rack:r1;zone:z1`.
    pub attributes: String,
    /// `--reconfiguration_policy`: what may differ from what was registered.
    pub reconfiguration_policy: ReconfigurationPolicy,
    /// `--registration_backoff_factor`: the first attempt to register comes after a random time up to this one, the
    /// pause between attempts doubles from it to a minute.
    pub registration_backoff_factor: Duration,
    /// Upper bound of the random time before an agent that was registered speaks to a *new* leader. Shorter than
    /// `registration_backoff_factor`, so that launches go on soon after a failover; still spreads a large fleet.
    pub failover_jitter: Duration,
    /// `--credential`: what this agent proves its principal with before it registers; without one it only registers.
    pub credential: Option<Credential>,
    /// `--http_credentials`: who is known to the port, for the two flags that follow.
    pub http_credentials: Option<Credentials>,
    /// `--authenticate_http_readonly`: readers of state, metrics and sandbox files have to prove a principal.
    pub authenticate_http_readonly: bool,
    /// `--authenticate_http_readwrite`: callers of the operator API have to; they can run commands beside tasks.
    pub authenticate_http_readwrite: bool,
    /// `--authenticate_http_executors`: a custom executor has to show the token that it was started with.
    pub authenticate_http_executors: bool,
    /// `--acls`: what principals may do; without them everybody may do everything.
    pub acls: Option<Arc<Acls>>,
    /// `--audit_log`: where changes and refusals are recorded; nowhere by default.
    pub audit_log: AuditLog,
    /// `--authentication_backoff_factor`: an attempt to authenticate is given up after a random time between the minimum and
    /// the minimum plus this time, doubled with each attempt.
    pub authentication_backoff_factor: Duration,
    /// `--authentication_timeout_min`.
    pub authentication_timeout_min: Duration,
    /// `--authentication_timeout_max`.
    pub authentication_timeout_max: Duration,
    /// `--executor_registration_timeout`: a custom executor must subscribe within this time of its start.
    pub executor_registration_timeout: Duration,
    /// `--executor_reregistration_timeout`: a custom executor must come back within this time of the agent's restart.
    pub executor_reregistration_timeout: Duration,
    /// `--executor_shutdown_grace_period`: between the order to end and the kill of a custom executor.
    pub executor_shutdown_grace_period: Duration,
    /// `--recovery_timeout`: told to executors; they give a dead agent up after it.
    pub recovery_timeout: Duration,
    /// Between SIGTERM and SIGKILL for tasks without a `kill_policy`.
    pub kill_grace_period: Duration,
    /// `--switch_user`: run tasks as the user their framework names; takes effect only when the agent runs as root.
    pub switch_user: bool,
    /// `--gc_delay`: sandboxes of completed executors are removed after this time.
    pub gc_delay: Duration,
    /// `--max_completed_frameworks`: frameworks kept after their last executor; older ones are removed with their sandboxes.
    pub max_completed_frameworks: usize,
    /// `--max_completed_executors_per_framework`: completed executors kept; older ones are removed with their sandboxes.
    pub max_completed_executors_per_framework: usize,
    /// `--max_completed_tasks_per_executor`: completed tasks kept with a live executor.
    pub max_completed_tasks_per_executor: usize,
    /// `--cgroups_hierarchy`: where control groups are mounted; without usable ones, tasks have no limits.
    pub cgroups_hierarchy: PathBuf,
    /// `--isolation=cgroups/mem`: whether tasks are limited on a host with cgroups v1, too. Not by default, as in Mesos.
    pub cgroups_v1: bool,
    /// `--image_dir`: images for containers, as `NAME:TAG.tar` (made by `docker save`) or `NAME:TAG/` (an OCI image layout). Without it,
    /// containers with images are refused.
    pub image_dir: Option<PathBuf>,
    /// File with the kernel's id of this boot; after a restart of the host no former process can live.
    pub boot_id_file: PathBuf,
    /// Program and first arguments that run a supervisor ([`crate::executor_main`]); default: this very binary with the
    /// subcommand `agent-executor`.
    pub supervisor: Vec<OsString>,
    /// Limits, privileges, the fetcher and disk usage.
    pub tasks: crate::TaskSettings,
    /// containerd, images and networks.
    pub containers: crate::ContainerSettings,
    /// The rotation of `stdout` and `stderr`.
    pub output: crate::OutputSettings,
    /// `--domain`: the agent's region and zone.
    pub domain: Option<DomainInfo>,
    /// The host name if `hostname` gives none.
    pub default_hostname: DefaultHostname,
    /// `--firewall_rules`.
    pub firewall: Firewall,
    /// `--default_container_info`: for executors and command tasks that have no container.
    pub default_container: Option<ContainerInfo>,
    /// `--recover=cleanup`: kill what a previous agent has left, forget its id, and exit without registering.
    pub cleans_up: bool,
    /// About settings that may not do what their author meant. The agent logs them and tells the leader.
    pub warnings: Vec<String>,
}

/// The name of an agent without `--hostname`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum DefaultHostname {
    /// The advertised address.
    #[default]
    Address,
    /// What `--hostname_lookup` found.
    LookedUp(String),
    /// The lookup failed, which must not cost the agent its id: the registered name, or else the address.
    Registered,
}

/// A setting that cannot be used: a sentence that names it and its value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub(crate) String);

impl AgentConfig {
    /// Defaults of a Mesos agent for the masters `masters` and the directory `work_dir`.
    pub fn new(masters: Vec<String>, work_dir: PathBuf) -> Self {
        AgentConfig {
            masters,
            lineage: Vec::new(),
            ip: Ipv4Addr::UNSPECIFIED,
            port: 5051,
            advertise_ip: None,
            advertise_port: None,
            hostname: None,
            work_dir,
            resources: String::new(),
            room_for_master: false,
            default_role: "*".to_owned(),
            attributes: String::new(),
            reconfiguration_policy: ReconfigurationPolicy::default(),
            registration_backoff_factor: Duration::from_secs(1),
            failover_jitter: Duration::from_millis(100),
            credential: None,
            http_credentials: None,
            authenticate_http_readonly: false,
            authenticate_http_readwrite: false,
            authenticate_http_executors: false,
            acls: None,
            audit_log: AuditLog::default(),
            authentication_backoff_factor: Duration::from_secs(1),
            authentication_timeout_min: Duration::from_secs(5),
            authentication_timeout_max: Duration::from_secs(60),
            executor_registration_timeout: Duration::from_secs(60),
            executor_reregistration_timeout: Duration::from_secs(15),
            executor_shutdown_grace_period: Duration::from_secs(5),
            recovery_timeout: Duration::from_secs(15 * 60),
            kill_grace_period: Duration::from_secs(3),
            switch_user: true,
            gc_delay: Duration::from_secs(7 * 24 * 3600),
            max_completed_frameworks: 50,
            max_completed_executors_per_framework: 1_000,
            max_completed_tasks_per_executor: 200,
            cgroups_hierarchy: PathBuf::from("/sys/fs/cgroup"),
            cgroups_v1: false,
            image_dir: None,
            boot_id_file: PathBuf::from("/proc/sys/kernel/random/boot_id"),
            // The kernel's link to this binary works even after the file was replaced by an upgrade.
            supervisor: vec!["/proc/self/exe".into(), SUBCOMMAND.into()],
            tasks: Default::default(),
            containers: Default::default(),
            output: Default::default(),
            domain: None,
            default_hostname: DefaultHostname::Address,
            firewall: Firewall::default(),
            default_container: None,
            cleans_up: false,
            warnings: Vec::new(),
        }
    }

    /// The address told to others.
    pub(crate) fn advertised_ip(&self) -> Ipv4Addr {
        self.advertise_ip.unwrap_or(self.ip)
    }

    /// Refuses values that cannot work.
    ///
    /// Errors: the first unusable setting.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let refuse = |text: String| Err(ConfigError(text));
        if let Err(error) = self.masters.join(",").parse::<client::MasterList>() {
            return refuse(format!("--master: {error}"));
        }
        if !self.work_dir.is_absolute() {
            return refuse(format!(
                "--work_dir={}: expected an absolute path",
                self.work_dir.display()
            ));
        }
        if self.advertised_ip().is_unspecified() {
            return refuse(format!(
                "--ip={}: set --advertise_ip to an address that other hosts can reach",
                self.ip
            ));
        }
        if self.authentication_timeout_min.is_zero()
            || self.authentication_timeout_max < self.authentication_timeout_min
        {
            return refuse(format!(
                "--authentication_timeout_min={}: expected more than 0 and at most --authentication_timeout_max={}",
                proto::duration::format(self.authentication_timeout_min),
                proto::duration::format(self.authentication_timeout_max)
            ));
        }
        let accepts_grants = self
            .credential
            .as_ref()
            .is_some_and(|it| it.has_secret_prefix(enrollment::Secrets::PREFIX));
        if self.http_credentials.is_none()
            && !accepts_grants
            && (self.authenticate_http_readonly || self.authenticate_http_readwrite)
        {
            return refuse(
                "--authenticate_http_readonly and --authenticate_http_readwrite need --http_credentials".into(),
            );
        }
        if self.supervisor.is_empty() {
            return refuse("the supervisor binary is not configured".into());
        }
        if self.advertise_port == Some(0) {
            return refuse("--advertise_port=0: expected a port that other hosts can reach".into());
        }
        crate::resources::parse(&self.resources, &self.default_role)
            .map_err(|text| ConfigError(format!("--resources: {text}")))?;
        crate::resources::parse_attributes(&self.attributes)
            .map_err(|text| ConfigError(format!("--attributes: {text}")))?;
        self.tasks.validate()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unusable_settings_are_named() {
        let good = AgentConfig {
            ip: Ipv4Addr::LOCALHOST,
            ..AgentConfig::new(vec!["h:5050".into()], "/w".into())
        };
        assert_eq!(good.validate(), Ok(()));
        let says = |config: AgentConfig, word: &str| {
            let text = config.validate().unwrap_err().to_string();
            assert!(text.contains(word), "{text}");
        };
        says(
            AgentConfig {
                masters: vec![],
                ..good.clone()
            },
            "--master",
        );
        says(
            AgentConfig {
                work_dir: "relative".into(),
                ..good.clone()
            },
            "--work_dir=relative",
        );
        says(
            AgentConfig {
                ip: Ipv4Addr::UNSPECIFIED,
                ..good.clone()
            },
            "--advertise_ip",
        );
        says(
            AgentConfig {
                authenticate_http_readwrite: true,
                ..good.clone()
            },
            "--http_credentials",
        );
        says(
            AgentConfig {
                resources: "cpus".into(),
                ..good.clone()
            },
            "--resources",
        );
        says(
            AgentConfig {
                attributes: "rack".into(),
                ..good
            },
            "--attributes",
        );
    }
}
