//! The move of an Apache Mesos fleet into a cluster that issues identities.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// What the masters do not enforce until the migration is finished. They also serve peers without TLS, or with certificates of
/// another authority. The log stores it, so its fields cannot change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    /// The `--authenticate_…` flags that the former masters lacked, without the dashes.
    pub waived_flags: BTreeSet<String>,
    /// Whether a caller without an identity may do what no ACL denies.
    pub is_permissive: bool,
    /// It is kept afterwards, so that it cannot begin again.
    pub is_finished: bool,
}

/// What a migration waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MigrationProgress {
    /// Whether all protections are enforced.
    pub is_finished: bool,
    /// One sentence for each agent and framework that could be locked out.
    pub obstacles: Vec<String>,
    /// One sentence for each host whose other clients of the leader would be.
    pub clients: Vec<String>,
}

/// Whether a master's flag with this value refuses what masters otherwise allow. An import carries such flags over, and so
/// does each master that joins.
pub fn is_restriction(flag: &str, value: &str) -> bool {
    match flag {
        "firewall_rules" | "former_requirement" | "rate_limits" | "roles" => !value.is_empty(),
        "require_agent_domain" | "require_peer_address_ip_match" => value == "true",
        "root_submissions" => value == "false",
        _ => false,
    }
}
