//! The settings as text, under the names of their flags: for `/flags`, and for the members to compare.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use proto::duration::format as duration;
use xxhash_rust::xxh3::xxh3_64;

use super::MasterConfig;
use crate::security::exposure::Protection;

impl MasterConfig {
    /// The flags that keep somebody out and are set. The leader alone decides whom it lets in, so all masters need the same.
    pub(crate) fn shared_settings(&self) -> String {
        let flags = self
            .authentication_flags()
            .chain([("credentials", self.credentials.is_some())])
            .chain([("ssl_require_client_cert", self.encryption.api == Protection::Mutual)]);
        let set = flags.filter(|(_, is_set)| *is_set).map(|(flag, _)| format!("--{flag}"));
        let acls = self.acls.as_ref().map(|acls| format!("--acls={}", acls.checksum()));
        let mut words = Vec::from_iter(set.chain(acls).chain(self.secrets_keys.settings())).join(" ");
        words.extend(
            self.store
                .as_ref()
                .map(|store| crate::zookeeper::store::shared_settings(self, store)),
        );
        words.extend(self.require_agent_domain.then_some(" --require_agent_domain"));
        words.extend(self.whitelist.is_some().then_some(" --whitelist"));
        if let Some(requirement) = self.former_requirement {
            words += &format!(" --former_requirement={requirement}");
        }
        if !self.firewall.is_empty() {
            words += &format!(
                " --firewall_rules={:016x}",
                xxh3_64(self.firewall.to_string().as_bytes())
            );
        }
        words
    }

    /// The other flags that should be the same on all masters; optional ones only when they are set.
    pub(crate) fn common_flags(&self) -> BTreeMap<&'static str, String> {
        let excluded = Vec::from_iter(self.fair_sharing_excluded.iter().cloned()).join(",");
        let mut flags = BTreeMap::from([
            ("filter_gpu_resources", self.filter_gpu_resources.to_string()),
            ("max_completed_frameworks", self.limits.completed_frameworks.to_string()),
            (
                "max_completed_tasks_per_framework",
                self.limits.completed_tasks.to_string(),
            ),
            (
                "max_unreachable_tasks_per_framework",
                self.limits.unreachable_tasks.to_string(),
            ),
            ("min_allocatable_resources", self.min_allocatable.to_string()),
            ("registry_max_agent_count", self.limits.agents.to_string()),
        ]);
        flags.extend((!excluded.is_empty()).then_some(("fair_sharing_excluded_resource_names", excluded)));
        flags.extend(self.local_region.clone().map(|region| ("local_region", region)));
        let age = self.registry_max_agent_age.map(proto::duration::format);
        flags.extend(age.map(|age| ("registry_max_agent_age", age)));
        flags
    }

    /// Every setting by flag name; optional ones only when they are set.
    pub(crate) fn flags(&self) -> BTreeMap<&'static str, String> {
        let mut flags = self.common_flags();
        flags.extend(
            self.authentication_flags()
                .map(|(name, is_set)| (name, is_set.to_string())),
        );
        // The fields that are named like their flags, each with the function that gives its text, if it has one.
        macro_rules! show {
            ($text:expr => $($field:ident)*) => {$(
                flags.extend(Option::from($text(self.$field.clone())).map(|text| (stringify!($field), text)));
            )*};
        }
        show! { text =>
            cluster follower_mode hold_cluster_version ip max_agent_ping_timeouts max_bodies_bytes max_body_bytes
            max_operator_event_stream_subscribers node_id port publish_per_framework_metrics raft_port
            require_agent_domain require_peer_address_ip_match root_submissions snapshot_every spare
        }
        show! { duration =>
            agent_ping_timeout agent_reregister_timeout allocation_interval authentication_v0_timeout follower_wait
            heartbeat_interval propose_timeout raft_election_max raft_election_min raft_heartbeat registry_gc_interval
            replace_voter_after
        }
        show! { |it| Option::map(it, text) => advertise_ip advertise_port former_requirement hostname rate_limits }
        show! { |it: Option<PathBuf>| it.as_deref().map(path) => credentials external_log_file whitelist work_dir }
        let members = self
            .initial_cluster
            .iter()
            .map(|(id, address)| format!("{id}={address}"));
        let weights = self.weights.iter().map(|it| format!("{}={}", it.role(), it.weight));
        let domain = self.domain.as_ref().map(|it| proto::json::to_vec(it));
        let rate = |rate: super::RemovalRate| format!("{}/{}", rate.agents, duration(rate.per));
        let removal_limit = format!("{}%", self.recovery_agent_removal_limit);
        let others = [
            ("agent_removal_rate_limit", self.agent_removal_rate_limit.map(rate)),
            ("audit_log", self.audit_log.path().map(path)),
            ("domain", domain.map(|json| text(String::from_utf8_lossy(&json)))),
            (
                "firewall_rules",
                (!self.firewall.is_empty()).then(|| text(&self.firewall)),
            ),
            ("initial_cluster", list(members)),
            ("join", list(self.join.iter().cloned())),
            ("offer_timeout", self.offer_timeout.map(duration)),
            ("recovery_agent_removal_limit", Some(removal_limit)),
            ("roles", self.roles.as_ref().map(|roles| roles.join(","))),
            ("weights", list(weights)),
        ];
        flags.extend(others.into_iter().filter_map(|(name, value)| Some((name, value?))));
        if let Some(detection) = &self.detection {
            flags.insert("zk_port", text(detection.port));
            flags.insert("zk_path", text(&detection.path));
            flags.insert("zk_max_sessions", text(detection.sessions_max));
            flags.insert("zk_max_watches_per_session", text(detection.watches_per_session_max));
        }
        // Without --zk_super_digest: the password could be guessed from it offline.
        if let Some(store) = &self.store {
            flags.insert("zk_store", true.to_string());
            flags.insert("zk_tls_only", store.tls_only.to_string());
            flags.insert("zk_require_client_cert", store.mutual_tls.is_some().to_string());
            flags.extend(store.tls_port.map(|port| ("zk_tls_port", port.to_string())));
            flags.extend(store.limit_flags().map(|(flag, limit)| (flag, limit.to_string())));
            flags.extend(store.duration_flags().map(|(flag, value)| (flag, duration(value))));
        }
        if let Some(relay) = &self.relay {
            flags.insert("follower_mode", "relay".to_owned());
            flags.insert("relay_timeout", duration(relay.timeout));
            flags.insert("relay_zk_store", relay.serves_store.to_string());
            flags.insert("relay_local", relay.local.is_some().to_string());
            flags.extend(
                relay
                    .detection
                    .iter()
                    .map(|(port, _)| ("relay_zk_port", port.to_string())),
            );
        }
        flags
    }
}

fn text(value: impl ToString) -> String {
    value.to_string()
}

fn path(path: &Path) -> String {
    text(path.display())
}

fn list(items: impl Iterator<Item = String>) -> Option<String> {
    items.reduce(|list, item| format!("{list},{item}"))
}
