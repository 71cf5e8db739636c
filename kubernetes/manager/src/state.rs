//! The part of a cluster's record that the planner reads and changes.

use std::fmt::{self, Display, Formatter};
use std::net::Ipv4Addr;

use kubernetes_api::Version;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct State {
    pub(crate) operation: Option<Operation>,
    pub(crate) members: Vec<Member>,
    pub(crate) last_member_id: u64,
    /// The id of the member that started the current etcd cluster. `None` until that has a quorum.
    pub(crate) seed: Option<u64>,
    pub(crate) version: Version,
    /// Follows `version` once the control plane runs it.
    pub(crate) node_version: Version,
    /// The start of the certificates' and the token's validity, in seconds since the Unix epoch.
    pub(crate) issued_at: u64,
    /// The same for the oldest certificates in use. Follows `issued_at` once all tasks have been restarted.
    pub(crate) oldest_issued_at: u64,
    /// A task that has been told to stop, and when. It may still look healthy, so no other is disrupted until it has ended.
    pub(crate) stopping: Option<(String, u64)>,
}

impl State {
    pub(crate) fn new(version: Version, now: u64) -> State {
        State {
            operation: Some(Operation::Create),
            members: Vec::new(),
            last_member_id: 0,
            seed: None,
            version,
            node_version: version,
            issued_at: now,
            oldest_issued_at: now,
            stopping: None,
        }
    }

    /// Abandons the current etcd cluster. Its volumes are kept until the new one has a quorum.
    pub(crate) fn begin_restore(&mut self, version: Version) {
        (self.operation, self.seed) = (Some(Operation::Restore), None);
        (self.version, self.node_version) = (version, version);
        self.members.iter_mut().for_each(|member| member.role = Role::Retired);
    }

    pub(crate) fn active(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.role != Role::Retired)
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.role == Role::Voter)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Operation {
    Create,
    Upgrade,
    Restore,
    Delete,
}

/// An agent's place in the control plane.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    /// Names the etcd member and its data directory. An agent that joins again gets a new one.
    pub(crate) id: u64,
    pub(crate) agent: String,
    pub(crate) hostname: String,
    pub(crate) ip: Ipv4Addr,
    pub(crate) role: Role,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Role {
    /// Starts a new etcd cluster, empty or from a backup.
    Seed,
    /// Is, or is about to be, an etcd learner.
    Joining,
    Voter,
    /// Is not in etcd, but may still have tasks and a reservation.
    Retired,
}

/// A member's programs, in the order in which they start and are upgraded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Component {
    Etcd,
    ApiServer,
    ControllerManager,
    Scheduler,
    Framework,
}

impl Component {
    pub(crate) const ALL: [Component; 5] = [
        Self::Etcd,
        Self::ApiServer,
        Self::ControllerManager,
        Self::Scheduler,
        Self::Framework,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::ApiServer => "kube-apiserver",
            Self::ControllerManager => "kube-controller-manager",
            Self::Scheduler => "kube-scheduler",
            Self::Framework => "framework",
        }
    }

    pub(crate) fn named(name: &str) -> Option<Component> {
        Self::ALL.into_iter().find(|component| component.name() == name)
    }

    /// Its share of the member's CPUs and memory.
    pub(crate) fn percent(self) -> f64 {
        match self {
            Self::Etcd => 20.0,
            Self::ApiServer => 48.0,
            Self::ControllerManager => 14.0,
            Self::Scheduler | Self::Framework => 9.0,
        }
    }
}

impl Display for Component {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}
