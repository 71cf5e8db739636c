//! The settings of this master as text, under Mesos's flag names where Mesos has the flag.

use std::collections::BTreeMap;

use proto::duration::format as duration;

use crate::actor::Context;
use crate::config::Config;

/// Every setting by flag name; optional ones only when they are set.
pub(super) fn flags(context: &Context) -> BTreeMap<&'static str, String> {
    let mut flags = config_flags(&context.config);
    flags.extend(context.policy.flags());
    flags.extend(context.acls.load().as_ref().map(|acls| ("acls", acls.to_string())));
    // Without --zk_super_digest: the password could be guessed from it offline.
    if let Some(store) = context.store.as_ref().map(|store| store.settings()) {
        flags.insert("zk_store", true.to_string());
        flags.insert("zk_tls_only", store.tls_only.to_string());
        flags.insert("zk_require_client_cert", store.mutual_tls.is_some().to_string());
        flags.extend(store.tls_port.map(|port| ("zk_tls_port", port.to_string())));
        flags.extend(store.limit_flags().map(|(flag, limit)| (flag, limit.to_string())));
        flags.extend(store.duration_flags().map(|(flag, value)| (flag, duration(value))));
    }
    if let Some(relay) = context.relay.as_ref().map(|relay| &relay.settings) {
        flags.insert("follower_mode", "relay".to_owned());
        flags.insert("relay_timeout", duration(relay.timeout));
        flags.extend(
            relay
                .detection
                .iter()
                .map(|(port, _)| ("relay_zk_port", port.to_string())),
        );
    }
    flags
}

fn config_flags(config: &Config) -> BTreeMap<&'static str, String> {
    let mut flags = BTreeMap::from([
        ("agent_ping_timeout", duration(config.agent_ping_timeout)),
        ("agent_reregister_timeout", duration(config.agent_reregister_timeout)),
        ("allocation_interval", duration(config.allocation_interval)),
        ("cluster", config.cluster.clone()),
        ("follower_mode", config.follower_mode.to_string()),
        ("follower_wait", duration(config.follower_wait)),
        ("heartbeat_interval", duration(config.heartbeat_interval)),
        ("ip", config.ip.to_string()),
        ("max_agent_ping_timeouts", config.max_agent_ping_timeouts.to_string()),
        ("max_body_bytes", config.max_body_bytes.to_string()),
        ("max_bodies_bytes", config.max_bodies_bytes.to_string()),
        (
            "max_operator_event_stream_subscribers",
            config.max_operator_event_stream_subscribers.to_string(),
        ),
        ("node_id", config.node_id.to_string()),
        ("port", config.port.to_string()),
        ("propose_timeout", duration(config.propose_timeout)),
        ("raft_election_max", duration(config.raft_election_max)),
        ("raft_election_min", duration(config.raft_election_min)),
        ("raft_heartbeat", duration(config.raft_heartbeat)),
        ("raft_port", config.raft_port.to_string()),
        (
            "recovery_agent_removal_limit",
            format!("{}%", config.recovery_agent_removal_limit),
        ),
        ("root_submissions", config.root_submissions.to_string()),
        ("snapshot_every", config.snapshot_every.to_string()),
    ]);
    flags.extend(
        config
            .authentication_flags()
            .chain([("require_peer_address_ip_match", config.require_peer_address_ip_match)])
            .map(|(name, is_set)| (name, is_set.to_string())),
    );
    flags.insert("authentication_v0_timeout", duration(config.authentication_v0_timeout));
    flags.extend(optional_flags(config));
    flags
}

/// Those that may be unset, and are not.
fn optional_flags(config: &Config) -> impl Iterator<Item = (&'static str, String)> {
    let members: Vec<String> = config
        .initial_cluster
        .iter()
        .map(|(id, address)| format!("{id}={address}"))
        .collect();
    let detection = config.detection.as_ref();
    let optional = [
        (
            "audit_log",
            config.audit_log.path().map(|file| file.display().to_string()),
        ),
        ("advertise_ip", config.advertise_ip.map(|ip| ip.to_string())),
        ("advertise_port", config.advertise_port.map(|port| port.to_string())),
        (
            "credentials",
            config.credentials.as_ref().map(|file| file.display().to_string()),
        ),
        (
            "external_log_file",
            config.external_log_file.as_ref().map(|file| file.display().to_string()),
        ),
        (
            "agent_removal_rate_limit",
            config
                .agent_removal_rate_limit
                .map(|rate| format!("{}/{}", rate.agents, duration(rate.per))),
        ),
        ("rate_limits", config.rate_limits.as_ref().map(ToString::to_string)),
        ("hostname", config.hostname.clone()),
        ("initial_cluster", (!members.is_empty()).then(|| members.join(","))),
        ("join", (!config.join.is_empty()).then(|| config.join.join(","))),
        ("offer_timeout", config.offer_timeout.map(duration)),
        ("roles", config.roles.as_ref().map(|roles| roles.join(","))),
        ("zk_port", detection.map(|detection| detection.port.to_string())),
        ("zk_path", detection.map(|detection| detection.path.to_string())),
        (
            "zk_max_sessions",
            detection.map(|detection| detection.sessions_max.to_string()),
        ),
        (
            "zk_max_watches_per_session",
            detection.map(|detection| detection.watches_per_session_max.to_string()),
        ),
        (
            "work_dir",
            config.work_dir.as_ref().map(|dir| dir.display().to_string()),
        ),
    ];
    optional.into_iter().filter_map(|(name, value)| Some((name, value?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unset_flags_are_left_out() {
        let flags = config_flags(&Config::default());
        assert_eq!(flags.get("agent_ping_timeout").map(String::as_str), Some("15secs"));
        assert_eq!(flags.get("port").map(String::as_str), Some("5050"));
        assert_eq!(flags.get("hostname"), None);
        assert_eq!(flags.get("initial_cluster"), None);
    }
}
