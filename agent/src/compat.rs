//! Released types and functions, as adapters of [`AgentConfig`] and [`Agent::open`]. `clippy.toml` keeps them out of the product.
#![allow(missing_docs, clippy::disallowed_types)]

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use seams::Seams;

use crate::{Agent, AgentConfig, AgentError, ConfigError};

macro_rules! part_of_config {
    ($(#[$attribute:meta])* $name:ident: $($field:ident: $type:ty,)*) => {
        /// Superseded by [`AgentConfig`], which has the same fields and defaults.
        #[derive(Clone, Debug)]
        $(#[$attribute])*
        pub struct $name { $(pub $field: $type,)* }

        impl $name {
            fn of(AgentConfig { $($field,)* .. }: AgentConfig) -> Self { Self { $($field,)* } }
            fn over(self, rest: AgentConfig) -> AgentConfig { AgentConfig { $($field: self.$field,)* ..rest } }
        }
    };
}

part_of_config! { Config:
    masters: Vec<String>,
    ip: Ipv4Addr,
    port: u16,
    advertise_ip: Option<Ipv4Addr>,
    advertise_port: Option<u16>,
    hostname: Option<String>,
    work_dir: PathBuf,
    resources: String,
    default_role: String,
    attributes: String,
    reconfiguration_policy: crate::ReconfigurationPolicy,
    registration_backoff_factor: Duration,
    failover_jitter: Duration,
    credential: Option<credentials::Credential>,
    http_credentials: Option<credentials::Credentials>,
    authenticate_http_readonly: bool,
    authenticate_http_readwrite: bool,
    acls: Option<Arc<authorization::Acls>>,
    audit_log: audit::AuditLog,
    authentication_backoff_factor: Duration,
    authentication_timeout_min: Duration,
    authentication_timeout_max: Duration,
    executor_registration_timeout: Duration,
    executor_reregistration_timeout: Duration,
    executor_shutdown_grace_period: Duration,
    recovery_timeout: Duration,
    kill_grace_period: Duration,
    switch_user: bool,
    gc_delay: Duration,
    max_completed_frameworks: usize,
    max_completed_executors_per_framework: usize,
    max_completed_tasks_per_executor: usize,
    cgroups_hierarchy: PathBuf,
    cgroups_v1: bool,
    image_dir: Option<PathBuf>,
    boot_id_file: PathBuf,
    supervisor: Vec<std::ffi::OsString>,
}

part_of_config! { #[non_exhaustive] Options:
    tasks: crate::TaskSettings,
    containers: crate::ContainerSettings,
    output: crate::OutputSettings,
    domain: Option<proto::v1::DomainInfo>,
    default_hostname: crate::DefaultHostname,
    firewall: libprocess::Firewall,
    default_container: Option<proto::v1::ContainerInfo>,
    cleans_up: bool,
}

fn defaults() -> AgentConfig {
    AgentConfig::new(Vec::new(), PathBuf::new())
}

impl Default for Options {
    fn default() -> Self {
        Self::of(defaults())
    }
}

impl Config {
    pub fn new(masters: Vec<String>, work_dir: PathBuf) -> Self {
        Self::of(AgentConfig::new(masters, work_dir))
    }

    pub fn validate(&self) -> Result<(), ConfigError> {
        self.clone().over(defaults()).validate()
    }
}

impl Agent {
    /// Superseded by [`Agent::open`], as is `start_with`.
    pub fn start(config: Config, seams: Seams) -> BoxFuture<'static, Result<Agent, AgentError>> {
        Self::start_with(config, Options::default(), seams)
    }

    pub fn start_with(config: Config, options: Options, seams: Seams) -> BoxFuture<'static, Result<Agent, AgentError>> {
        Self::open(config.over(options.over(defaults())), seams)
    }

    /// Superseded by [`AgentConfig::authenticate_http_executors`].
    #[must_use]
    pub fn authenticating_executors(mut self) -> Self {
        self.actor.book.require_executor_tokens();
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_agent_starts_with_both_released_parts_of_its_settings() {
        let work_dir = tempfile::tempdir().unwrap();
        let master = format!("127.0.0.1:{}", test_ports::free_port());
        let mut config = Config::new(vec![master], work_dir.path().into());
        assert!(config.validate().unwrap_err().to_string().contains("--advertise_ip"));
        (config.ip, config.port, config.advertise_port) = (Ipv4Addr::LOCALHOST, 0, Some(7));
        let mut options = Options::default();
        options.tasks.gc_disk_headroom = 2.0;
        let rejected = Agent::start_with(config.clone(), options, Seams::real()).await;
        assert!(matches!(rejected, Err(AgentError::Config(error)) if error.0.contains("gc_disk_headroom")));

        let agent = Agent::start(config, Seams::real()).await.unwrap();
        assert_eq!(agent.pid().to_string(), "slave(1)@127.0.0.1:7");
        assert!(agent.authenticating_executors().actor.book.authenticates_executors());
    }
}
