//! What the log stores. Fields cannot change, and variants are append-only.

use std::net::Ipv4Addr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::{DAY, Migration, Pems};

/// Frameworks often copy their certificates into key stores, by hand.
const FRAMEWORK_LIFETIME: u64 = 730 * DAY;
/// OpenSSL is told to accept four intermediate certificates.
const BRIDGES_MAX: usize = 3;

/// One record of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "named after their contents")]
pub enum Record {
    Authority(Arc<Authority>),
    Identity(Arc<Identity>),
    Token(Arc<Token>),
    Placement(Arc<Placement>),
    /// A principal whose executors need no tokens. This and the next variant need cluster version 18.
    Exemption(String),
    /// A framework's id, and the principal that may take it over.
    Handover(String, String),
    /// Since cluster version 19.
    Migration(Arc<Migration>),
    /// A framework's principal, and a privilege that it is granted. Since cluster version 21.
    Privilege(String, String),
}

/// Decides the certificates and the permissions of an identity.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Registers at its own address.
    #[default]
    Agent,
    /// Is a member of the log, and holds the authority.
    Master,
    /// Manages Kubernetes clusters.
    Manager,
    /// May do everything.
    Operator,
    /// Reads metrics.
    Monitor,
    /// Runs tasks.
    Framework {
        /// Mesos roles.
        roles: Vec<String>,
        /// Unix users.
        users: Vec<String>,
    },
    /// The framework of one managed Kubernetes cluster.
    Nodes {
        /// Mesos roles.
        roles: Vec<String>,
    },
    /// Reads the cluster's state, but no sandboxes. Since cluster version 17.
    Viewer,
}

impl Role {
    /// As in commands, listings and directory names.
    pub fn name(&self) -> &'static str {
        match self {
            Role::Agent => "agent",
            Role::Master => "master",
            Role::Manager => "kubernetes-manager",
            Role::Operator => "operator",
            Role::Monitor => "monitor",
            Role::Framework { .. } => "framework",
            Role::Nodes { .. } => "kubernetes",
            Role::Viewer => "viewer",
        }
    }

    /// The organizational unit in its certificates.
    pub fn unit(&self) -> String {
        format!("mesoraft {}", self.name())
    }

    /// Whether it is a service that `join` installs.
    pub fn is_service(&self) -> bool {
        matches!(self, Role::Agent | Role::Master | Role::Manager)
    }

    /// Whether it gets a certificate for the Raft port.
    pub fn has_raft_access(&self) -> bool {
        matches!(self, Role::Master | Role::Operator)
    }
}

/// Why an identity has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// By a command. Earlier tokens do not work at its address.
    Revoked,
    /// Its agent was marked gone, or its machine has left or vanished.
    Gone,
    /// Another machine has joined at its address.
    Replaced,
}

/// One holder of a secret. The identities of a principal have the same role.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// In hexadecimal: a hash of its holder's [seed](crate::Claim::seed), or before cluster version 17 of its first TLS key.
    /// Random if it has neither.
    pub id: String,
    /// Its name in ACLs and in the audit log.
    pub principal: String,
    /// What it may do.
    pub role: Role,
    /// The master's or agent's machine that holds it.
    pub address: Option<Ipv4Addr>,
    /// The names and addresses in its certificate.
    pub hosts: Vec<String>,
    /// Of a master.
    pub node_id: Option<u64>,
    /// 0 until it is in the log.
    pub enrolled_at: u64,
    /// The last [`Authority::generation`] whose certificates it has installed.
    pub generation: u32,
    /// When and why.
    pub ended: Option<(u64, Cause)>,
}

impl Identity {
    /// An identity of the machine at `address`. The masters choose its principal, which is never a valid host name for an agent.
    pub fn of_machine(id: String, role: Role, address: Ipv4Addr) -> Identity {
        Identity {
            id,
            principal: match role {
                Role::Operator => "admin".to_owned(),
                // Managers take over each other's frameworks and reservations.
                Role::Manager => role.name().to_owned(),
                _ => format!("{}@{address}", role.name()),
            },
            hosts: Vec::from_iter(role.is_service().then(|| address.to_string())),
            address: Some(address),
            role,
            ..Identity::default()
        }
    }

    /// Whether its secret and certificates are valid.
    pub fn is_live(&self) -> bool {
        self.ended.is_none()
    }
}

/// What ties an identity to its machine. Since cluster version 17; see [`Directory::placement`](crate::Directory::placement).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The identity's.
    pub id: String,
    /// The same for all identities of one machine, at any address.
    pub machine: String,
    /// When it got its present address.
    pub arrived_at: u64,
    /// At most a week before its last refresh.
    pub seen_at: u64,
    /// How often an agent's certificates have been superseded by those for another address.
    pub moves: u32,
    /// The agent ids that it has brought along from other addresses.
    pub agent_ids: Vec<String>,
    /// It was replaced only because it was absent, so it may continue at another address.
    pub may_return: bool,
}

impl Placement {
    /// The organizational unit that names the identity in its present certificates.
    pub fn unit(&self) -> String {
        self.unit_after(self.moves)
    }

    pub(crate) fn unit_after(&self, moves: u32) -> String {
        match moves {
            0 => self.id.clone(),
            _ => format!("{}.{moves}", self.id),
        }
    }
}

/// A join token, without its secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// See [`Token::digest_of`].
    pub digest: String,
    /// What it yields.
    pub role: Role,
    /// Empty for masters and agents.
    pub principal: String,
    /// The only addresses that machines may claim, from anywhere; or those in a framework's certificate.
    pub addresses: Vec<Ipv4Addr>,
    /// By the leader's clock.
    pub created_at: u64,
    /// From `created_at`.
    pub lifetime: u64,
    /// `None`: unlimited.
    pub uses_left: Option<u32>,
    /// By a command.
    pub is_revoked: bool,
}

impl Token {
    /// SHA-256, in hexadecimal.
    pub fn digest_of(secret: &[u8; 16]) -> String {
        hex::encode(Sha256::digest(secret))
    }

    /// Its name in listings and in the audit log.
    pub fn id(&self) -> &str {
        self.digest.get(..12).unwrap_or_default()
    }

    /// As a restore has to take it: each of its uses may have been made since the backup.
    pub fn used_up(&self) -> Token {
        Token {
            uses_left: self.uses_left.map(|_| 0),
            ..self.clone()
        }
    }

    /// When it stops working.
    pub fn expires_at(&self) -> u64 {
        self.created_at.saturating_add(self.lifetime)
    }
}

/// The certificate authorities of both ports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authority {
    /// Random. It outlives rotations and restores.
    pub cluster_uid: String,
    /// Rises with every change.
    pub version: u64,
    /// The number of rotations that have begun.
    pub generation: u32,
    /// Whether the previous root is still trusted.
    pub is_rotating: bool,
    /// Of the certificates that it issues.
    pub lifetime: u64,
    /// DNS names of all masters.
    pub names: Vec<String>,
    /// Newest first.
    pub roots: Vec<Pems>,
    /// Each root but the last, signed by its predecessor.
    pub bridges: Vec<Pems>,
    /// Its [`Secrets`](crate::Secrets), encrypted with the masters' `--secrets_key`.
    pub sealed: String,
}

impl Authority {
    /// The contents of the CA files.
    pub fn trusted(&self) -> Pems {
        Pems::concat(self.roots.iter().take(1 + usize::from(self.is_rotating)))
    }

    /// Of the certificates of this role.
    pub fn lifetime_of(&self, role: &Role) -> u64 {
        match role {
            Role::Framework { .. } | Role::Monitor => self.lifetime.max(FRAMEWORK_LIFETIME),
            _ => self.lifetime,
        }
    }

    /// Makes `root` the issuer.
    pub fn begin_rotation(&mut self, root: Pems, bridge: Pems) {
        self.roots.insert(0, root);
        self.roots.truncate(BRIDGES_MAX + 1);
        self.bridges.insert(0, bridge);
        self.bridges.truncate(BRIDGES_MAX);
        self.generation += 1;
        self.is_rotating = true;
    }
}
