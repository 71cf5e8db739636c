//! The part of a cluster's record that the planner reads and changes.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::net::Ipv4Addr;

use kubernetes_api::{RotatedKeys, Spec, Version};
use serde::{Deserialize, Serialize};

use crate::peer_address::PeerAddress;
use crate::sizing::Size;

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
    /// Changes with the nodes' settings and keys. It is the time of that change, so none is used twice.
    #[serde(default)]
    pub(crate) generation: u64,
    /// Follows `generation` once all frameworks would start nodes with those settings and keys.
    #[serde(default)]
    pub(crate) node_generation: u64,
    /// It can run beside any operation, which a bad setting may be blocking.
    #[serde(default)]
    pub(crate) update: Option<Update>,
    /// Why the last update was rolled back.
    #[serde(default)]
    pub(crate) rollback: Option<String>,
    #[serde(default)]
    pub(crate) rotation: Option<Rotation>,
    /// The restore starts from the data on the seed's volume, so no other member can be the seed.
    #[serde(default)]
    pub(crate) is_rebuilding: bool,
    /// The agents on which a member kept failing, and until when others are preferred.
    #[serde(default)]
    pub(crate) avoided: BTreeMap<String, u64>,
    #[serde(default)]
    pub(crate) compaction: Compaction,
    /// The previous addresses of members, each with the member's id. The oldest is first.
    #[serde(default)]
    pub(crate) former_addresses: Vec<(PeerAddress, u64)>,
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
            generation: 0,
            node_generation: 0,
            update: None,
            rollback: None,
            rotation: None,
            is_rebuilding: false,
            avoided: BTreeMap::new(),
            compaction: Compaction::default(),
            former_addresses: Vec::new(),
        }
    }

    /// Abandons the current etcd cluster. Its volumes are kept until the new one has a quorum.
    pub(crate) fn begin_restore(&mut self, version: Version) {
        (self.operation, self.seed) = (Some(Operation::Restore), None);
        (self.version, self.node_version) = (version, version);
        self.members.iter_mut().for_each(|member| member.role = Role::Retired);
        self.is_rebuilding = false;
    }

    /// Abandons the current etcd cluster for a new one with the data on the survivor's volume.
    pub(crate) fn begin_rebuild(&mut self, survivor: &Member, now: u64) {
        let node_version = self.node_version;
        self.begin_restore(self.version);
        // An interrupted upgrade continues with the nodes once the control plane is back.
        (self.node_version, self.is_rebuilding) = (node_version, true);
        self.last_member_id = now.max(self.last_member_id + 1);
        self.members.retain(|member| member.agent != survivor.agent);
        self.members.push(Member {
            id: self.last_member_id,
            role: Role::Seed,
            failing_since: None,
            is_moving: false,
            has_data_of: None,
            port_zeros: self.unused_zeros(survivor.ip),
            ..survivor.clone()
        });
    }

    pub(crate) fn replace_nodes(&mut self, now: u64) {
        self.generation = now.max(self.generation.max(self.node_generation) + 1);
    }

    /// Renews the certificates if their lifetime changes.
    pub(crate) fn change_lifetime(&mut self, old: &Spec, new: &Spec, now: u64) {
        if old.certificate_seconds != new.certificate_seconds {
            // The certificates in use keep their expiry.
            let expiry = self.oldest_issued_at + old.certificate_seconds;
            self.oldest_issued_at = expiry.saturating_sub(new.certificate_seconds);
            self.issued_at = now.max(self.issued_at + 1);
        }
    }

    pub(crate) fn active(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.role != Role::Retired)
    }

    /// The members of which a majority has to store a record: the voters, or else the seed.
    pub(crate) fn quorum(&self) -> Vec<&Member> {
        self.active().filter(|member| member.role != Role::Joining).collect()
    }

    pub(crate) fn provenance(&self, agent: &str) -> Option<Provenance> {
        self.members.iter().find(|it| it.agent == agent).map(|it| it.provenance)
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

/// Lasts until all members and nodes have the current settings.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Update {
    /// The settings and the generation to return to. `None` during that return.
    pub(crate) previous: Option<(Box<Spec>, u64)>,
    /// The agents and names of the components that were healthy, and that have yet to prove the new settings anywhere.
    pub(crate) unproven: Vec<(String, String)>,
    pub(crate) changes_nodes: bool,
    /// Since when the first component or node with the new settings has been failing.
    pub(crate) failing_since: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rotation {
    pub(crate) keys: RotatedKeys,
    pub(crate) stage: Stage,
    /// All of the control plane's tasks have the keys of this stage.
    pub(crate) is_rolled_out: bool,
    /// The operator wants it to pause before [`Stage::Retire`], and whether it has got there.
    pub(crate) keeps_old: bool,
    pub(crate) is_paused: bool,
}

/// Each stage restarts the programs that use the keys. A program never presents what another does not yet accept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stage {
    /// The control plane accepts the new keys.
    Trust,
    /// It uses them, except towards nodes and pods. Those are then replaced, and the Secrets are encrypted again.
    Issue,
    /// It uses and accepts only the new keys. The nodes are replaced again, because kubelets accept certificates too.
    Retire,
}

impl Rotation {
    pub(crate) fn new(keys: RotatedKeys, keeps_old: bool) -> Rotation {
        Rotation {
            keys,
            stage: Stage::Trust,
            is_rolled_out: false,
            keeps_old,
            is_paused: false,
        }
    }

    pub(crate) fn replaces_nodes(&self) -> bool {
        match self.stage {
            Stage::Trust => false,
            Stage::Issue => self.keys.authorities || self.keys.service_account,
            Stage::Retire => self.keys.authorities,
        }
    }
}

/// The manager's last compaction of etcd's history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Compaction {
    pub(crate) at: u64,
    /// The least that has been in use since then.
    pub(crate) used_mb: u64,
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
    /// What its tasks are launched with. It follows the settings once the reservation allows it.
    #[serde(default)]
    pub(crate) size: Size,
    /// By component: how many times its usual memory limit the next task gets, because the last one could not start.
    #[serde(default)]
    pub(crate) limit_factors: BTreeMap<String, u32>,
    /// Since when one of its components fails, and works on another member.
    #[serde(default)]
    pub(crate) failing_since: Option<u64>,
    /// A member on another agent is to replace it.
    #[serde(default)]
    pub(crate) is_moving: bool,
    #[serde(default)]
    pub(crate) provenance: Provenance,
    /// See [`PeerAddress`].
    #[serde(default)]
    pub(crate) port_zeros: usize,
    #[serde(default)]
    pub(crate) address_changes: u32,
    /// Not every etcd is known to have applied the change.
    #[serde(default)]
    pub(crate) has_new_address: bool,
    /// For the owner of an unexplained volume: the member whose data is on it.
    #[serde(default)]
    pub(crate) has_data_of: Option<u64>,
}

/// Whether the record accounts for the data on a member's volume. Otherwise that is neither destroyed nor overwritten.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Provenance {
    #[default]
    Known,
    /// It has not been read since the masters were restored, or since it appeared.
    Unread,
    Unknown,
}

impl Member {
    /// The id that stands for the owner of an unexplained volume, and for the task that reads a volume.
    pub(crate) const UNKNOWN: u64 = 0;

    pub(crate) fn limit_factor(&self, component: Component) -> u32 {
        self.limit_factors.get(component.name()).copied().unwrap_or(1)
    }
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
}

impl Display for Component {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}
