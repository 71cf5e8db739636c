//! What the members of a cluster may use, by the version of the cluster.
//!
//! While a cluster is upgraded its members run different programs, and all of them apply the same log. So whatever an older
//! program would not understand, or would do differently, is a [`Feature`] here: a command, a rule of `apply`, a record of
//! snapshots, a message between replicas. It counts once the cluster has reached its version. The leader raises that by a
//! command of the log as soon as every member supports it, and nothing lowers it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// Something that counts from one version of the cluster on; [`Registry::has`](crate::Registry::has) says whether it does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Feature {
    /// The first version that has it.
    pub since: u32,
    /// In a few words, for the texts that name what is missing.
    pub name: &'static str,
}

/// Every feature, each with a version of its own: the first has 1, the next one more than the last. Append-only. Version 0 is
/// what commit 8f52d2f can do.
pub const FEATURES: &[Feature] = &[
    RESTORATION,
    LEADERSHIP_HISTORY,
    ENCRYPTED_SECRETS,
    LARGE_FILES,
    EQUIVALENT_RESOURCES,
    EXACT_RESTORATION,
    ZOOKEEPER_STORE,
    ZOOKEEPER_QUOTAS,
    CLUSTER_SETTINGS,
    RESOURCE_PROVIDERS,
    PACKED_RECORDS,
    RESUMED_DRAINS,
    EXACT_OPERATIONS,
    RELAY_SESSIONS,
    DURABLE_IDENTITY,
    ENROLLMENT,
    MACHINE_IDENTITIES,
    FRAMEWORK_IDENTITIES,
    MIGRATIONS,
    UNIQUE_IDS,
    TENANTS,
    CALLS,
];

/// A new cluster begins with a snapshot of a former one: the command `RestoreState`, and the record that says so.
pub const RESTORATION: Feature = Feature {
    since: 1,
    name: "restoring from a snapshot",
};

/// Leaderships are remembered: a rule of `AnnounceLeader` and `RaiseVersion`, the command `RecordRecovery`, and their record.
pub const LEADERSHIP_HISTORY: Feature = Feature {
    since: 2,
    name: "the failover history",
};

/// Secrets in stored tasks and executors may be encrypted: whoever leads has to decrypt them for agents.
pub const ENCRYPTED_SECRETS: Feature = Feature {
    since: 3,
    name: "encrypted secrets",
};

/// Each member keeps large entries of its log in files of their own, a format that no earlier program reads.
pub const LARGE_FILES: Feature = Feature {
    since: 4,
    name: "files for large entries",
};

/// Tasks and executors are recorded with their agent's description of a volume or reservation, if theirs is equivalent.
pub const EQUIVALENT_RESOURCES: Feature = Feature {
    since: 5,
    name: "volumes with another path or mode",
};

/// A restored cluster has znode names of its own, and records no final state for tasks that ended after the snapshot.
pub const EXACT_RESTORATION: Feature = Feature {
    since: 6,
    name: "leader detection and task history after a restore",
};

/// The log may hold batches of the ZooKeeper store, followers relay them to the leader, and snapshots hold its records.
pub const ZOOKEEPER_STORE: Feature = Feature {
    since: 7,
    name: "the ZooKeeper store",
};

/// The store rejects writes that exceed a hard quota.
pub const ZOOKEEPER_QUOTAS: Feature = Feature {
    since: 8,
    name: "quotas in the ZooKeeper store",
};

/// The local region and the sizes of the histories are replicated: the commands `UpdateSettings` and `PruneAgents`, and a record.
pub const CLUSTER_SETTINGS: Feature = Feature {
    since: 9,
    name: "the local region and history limits",
};

/// The command `UpdateProviders`, its record, and the rules for operations and launches on agents with providers.
pub const RESOURCE_PROVIDERS: Feature = Feature {
    since: 10,
    name: "an operation on a resource provider",
};

/// A record of a member's log may pack entries of any total size, a format that no earlier program reads.
pub const PACKED_RECORDS: Feature = Feature {
    since: 11,
    name: "packed log records",
};

/// A drained agent is draining again if it reregisters with tasks that the masters had declared lost.
pub(crate) const RESUMED_DRAINS: Feature = Feature {
    since: 12,
    name: "drains that resume when lost tasks return",
};

/// Operations keep their allocation role, and a record lists those of resource providers that have ended.
pub const EXACT_OPERATIONS: Feature = Feature {
    since: 13,
    name: "roles and final states of operations",
};

/// The commands `SubscribeRelayed` and `AcceptRelayed`, their record, and a rule of `SubscribeFramework`.
pub const RELAY_SESSIONS: Feature = Feature {
    since: 14,
    name: "relay sessions in the log",
};

/// Excludes the releases that ignore incarnations, histories and a paused autopilot, and that drop them when they write.
const DURABLE_IDENTITY: Feature = Feature {
    since: 15,
    name: "incarnations and histories",
};

/// The command `UpdateEnrollment`, its records, and their rules in `MarkAgentGone` and `SubscribeFramework`.
pub const ENROLLMENT: Feature = Feature {
    since: 16,
    name: "identities and join tokens",
};

/// The changes of `UpdateEnrollment` from `Enroll` on, the record `Placement`, and the role `Viewer`.
pub const MACHINE_IDENTITIES: Feature = Feature {
    since: 17,
    name: "identities that follow their machines, and viewers",
};

/// The changes of `UpdateEnrollment` from `SetRole` on, their records, and the rules of `SubscribeFramework` for another user
/// or principal.
pub const FRAMEWORK_IDENTITIES: Feature = Feature {
    since: 18,
    name: "changes of a framework's identity",
};

/// The changes `BeginMigration` and `FinishMigration` of `UpdateEnrollment`, and their record.
pub const MIGRATIONS: Feature = Feature {
    since: 19,
    name: "migrations from Apache Mesos",
};

/// The ids of new frameworks and agents do not follow from the state alone, which an older disk image would repeat.
pub(crate) const UNIQUE_IDS: Feature = Feature {
    since: 20,
    name: "ids that are unique after a rollback",
};

/// The record `Privilege`, and the store's commands `WriteAs` and `MultiAs` with the record of an owner.
pub const TENANTS: Feature = Feature {
    since: 21,
    name: "grants, and owners in the ZooKeeper store",
};

/// Every new leader calls its agents at once, so they wait for that.
pub const CALLS: Feature = Feature {
    since: 22,
    name: "agents that wait for a new leader's call",
};

/// The version of the previous release. A leader serves only from it on, so only replays and followers meet an earlier one.
pub const FLOOR: u32 = UNIQUE_IDS.since;

/// The version up to which this program can do everything.
pub const SUPPORTED: u32 = FEATURES.len() as u32;

/// What tests take for the next release, in builds with debug assertions: the command `Rehearse`, another rule for
/// `UpdateWeights`, the record of both in snapshots, a new field of agents, and a message between replicas.
#[cfg(debug_assertions)]
pub const REHEARSAL: Feature = Feature {
    since: SUPPORTED + 1,
    name: "the rehearsal of an upgrade",
};

/// The version up to which this build can read everything.
pub(crate) const READABLE: u32 = SUPPORTED + cfg!(debug_assertions) as u32;

/// The version of a cluster in which every member supports more than version 0.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterVersion {
    /// What every member supports.
    pub number: u32,
    /// The version text of the program that raised it: a program that is too old for the data can name one that is not.
    pub raised_by: Arc<str>,
}

/// The data of a cluster that has left this program behind.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the cluster has version {}, this binary supports versions up to {supported}: start mesoraft {} or later here; no \
     data is lost", .cluster.number, .cluster.raised_by
)]
pub struct TooOld {
    /// What the cluster has.
    pub cluster: ClusterVersion,
    /// What this program supports.
    pub supported: u32,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_feature_has_the_next_version() {
        let versions = FEATURES.iter().map(|feature| feature.since);
        assert!(versions.eq(1..=SUPPORTED));
    }
}
