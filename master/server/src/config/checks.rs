//! The checks of the settings at the start.

use std::time::Duration;

use super::{ConfigError, MasterConfig};

impl MasterConfig {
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
            && !self.has_identity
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

    /// Rejects what is invalid.
    pub(crate) fn review(&mut self) -> Result<(), ConfigError> {
        self.validate()?;
        if self.replace_voter_after < Duration::from_secs(5) {
            return Err(ConfigError::new(
                "replace_voter_after",
                "must be at least 5secs, or a restart would replace a voter",
            ));
        }
        if self.domain.as_ref().is_some_and(|domain| domain.fault_domain.is_none()) {
            return Err(ConfigError::new("domain", "must have a 'fault_domain'"));
        }
        if self.registry_gc_interval.is_zero() {
            return Err(ConfigError::new("registry_gc_interval", "must be longer than 0"));
        }
        self.first_weights()?;
        let of_firewall = crate::http::check_firewall(&self.firewall);
        self.warnings
            .extend(of_firewall.map_err(|problem| ConfigError::new("firewall_rules", problem))?);
        self.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        Ok(())
    }
}
