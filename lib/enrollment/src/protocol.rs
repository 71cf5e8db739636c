//! `POST /enrollment`, in JSON. The messages cross releases, so a new field needs a default. Those with secrets are not `Debug`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{Authority, Claim, Denial, FrameworkUpdate, Identity, Role, Secrets, Token, Voucher};

const CALL_BYTES_MAX: usize = 64 << 10;
/// The longest common name in X.509.
const PRINCIPAL_BYTES_MAX: usize = 64;
const LIST_MAX: usize = 64;
/// 128 bits in hexadecimal.
const SEED_BYTES_MIN: usize = 32;

/// One PEM text for each port. `raft` is empty for a holder without access to that port.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Pems {
    /// For the HTTP and ZooKeeper ports.
    pub api: String,
    /// For the Raft port.
    pub raft: String,
}

impl Pems {
    /// See the fields.
    pub fn new(api: String, raft: String) -> Pems {
        Pems { api, raft }
    }

    /// Joins the texts of each port.
    pub fn concat<'a>(parts: impl IntoIterator<Item = &'a Pems>) -> Pems {
        parts.into_iter().fold(Pems::default(), |all, it| {
            Pems::new(all.api + &it.api, all.raft + &it.raft)
        })
    }
}

/// A request, with its caller and its response. All can be repeated.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Call {
    /// Anybody: [`Trust`].
    Trust,
    /// A holder of `--secrets_key`, with a list of [`Change`](crate::Change) that is encrypted with it: [`Trust`].
    Bootstrap(String),
    /// A holder of a token: [`Admission`].
    Join(Join),
    /// A holder of an identity: [`Bundle`].
    Refresh {
        /// With the generation that it has installed.
        identity: Identity,
        /// Its password.
        secret: String,
        /// Certificate signing requests, if it needs new certificates.
        requests: Option<Pems>,
    },
    /// An agent, with its port: whether it is registered and connected.
    IsAdmitted(u16),
    /// A client, with an agent's `host:port`: a grant, or `null` if that agent has not joined.
    Grant(String),
    /// An agent, with a grant or a monitor's `Authorization` header: a [`Review`], or `null` if it is invalid.
    Review(String),
    /// A manager, with a Kubernetes cluster's name and roles: the [`Bundle`] of its framework.
    Delegate(String, Vec<String>),
    /// A manager, with a deleted cluster's name: `null`.
    Undelegate(String),
    /// An operator: all [`Identity`] records.
    Identities,
    /// An operator: all [`Token`] records.
    Tokens,
    /// An operator: [`Trust`].
    CreateToken(Token),
    /// An operator, with its id: `null`.
    RevokeToken(String),
    /// An operator, with ids of identities: their principals that also have a secret in `--credentials`.
    Revoke(Vec<String>),
    /// An operator: [`Overview`].
    Overview,
    /// An operator, with the generation to replace: [`Overview`].
    Rotate(u32),
    /// An operator, with the generation whose rotation is to end without waiting: [`Overview`].
    FinishRotation(u32),
    /// A machine, before it joins: [`Inspection`](crate::Inspection). It needs no requests, and changes nothing.
    Inspect(Join),
    /// A master or an agent, with the address at which it has started: [`Bundle`].
    Move(Ipv4Addr, Claim),
    /// A removed master, or an agent with whether it can still drain: what it has to wait for, or `null` once its identity
    /// has ended.
    Leave(Claim, bool),
    /// An operator: `null`.
    Update(FrameworkUpdate),
    /// An operator: [`MigrationProgress`](crate::MigrationProgress).
    Migration,
    /// An operator, with whether to ignore the obstacles: [`MigrationProgress`](crate::MigrationProgress).
    FinishMigration(bool),
    /// A manager: the keys of its backups, 32 bytes each, which are derived from `--secrets_key`. The first encrypts.
    BackupKeys,
    /// An operator, with the address of a machine that is lost: [`Retirement`].
    Retire(Ipv4Addr),
}

impl Call {
    /// On the masters' HTTP port.
    pub const PATH: &str = "/enrollment";

    /// Decodes and validates the body of a request from anybody.
    pub fn decode(body: &[u8]) -> Result<Call, Denial> {
        if body.len() > CALL_BYTES_MAX {
            return Err(Denial::Invalid(format!(
                "the request has {} bytes; the limit is {CALL_BYTES_MAX}",
                body.len()
            )));
        }
        let call: Call = serde_json::from_slice(body)
            .map_err(|error| Denial::Invalid(format!("invalid request: {:.200}", error.to_string())))?;
        call.problem()
            .map_or(Ok(call), |problem| Err(Denial::Invalid(problem.to_owned())))
    }

    fn problem(&self) -> Option<&'static str> {
        let is_name = |name: &str| {
            (1..=PRINCIPAL_BYTES_MAX).contains(&name.len())
                && name.chars().all(|it| it.is_ascii_alphanumeric() || "-_.@".contains(it))
        };
        let is_reserved = |it: &Token| {
            ["agent@", "master@", Role::Manager.name()]
                .iter()
                .any(|prefix| it.principal.starts_with(prefix))
                || (it.principal == "admin" && it.role != Role::Operator)
        };
        match self {
            Call::Join(join) | Call::Inspect(join) if !join.has_valid_claims() => {
                Some("a join has one claim for each role, with a seed of at least 32 characters")
            }
            Call::Join(join) => {
                let roles = BTreeSet::from_iter(join.requests.iter().map(|(role, _)| role.name()));
                let is_valid = !roles.is_empty() && roles.len() == join.requests.len() && join.hosts.len() <= LIST_MAX;
                (!is_valid).then_some("a join needs one request for each role, and at most 64 hosts")
            }
            Call::CreateToken(token) => match &token.role {
                _ if token.lifetime == 0 || token.uses_left == Some(0) => {
                    Some("a token needs a lifetime and at least one use")
                }
                _ if token.digest.len() != 64 || token.addresses.len() > LIST_MAX => {
                    Some("a token has a SHA-256 digest, and at most 64 addresses")
                }
                Role::Manager | Role::Nodes { .. } => Some("this role has no tokens"),
                Role::Agent | Role::Master => {
                    (!token.principal.is_empty()).then_some("machines are named after their addresses")
                }
                _ if !is_name(&token.principal) => Some("a name has 1 to 64 letters, digits, '-', '_', '.' and '@'"),
                _ => is_reserved(token).then_some("this name is reserved"),
            },
            Call::Update(update) => {
                let mut names = update.roles.iter().chain(&update.users).flatten();
                names
                    .any(String::is_empty)
                    .then_some("a role or a user cannot be empty")
            }
            Call::Delegate(name, _) => (!is_name(name)).then_some("invalid cluster name"),
            _ => None,
        }
    }
}

/// The public facts of a cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Trust {
    /// See [`Authority::cluster_uid`].
    pub cluster_uid: String,
    /// The present and former roots of the HTTP port, newest first.
    pub roots: Vec<String>,
    /// As `host:port`.
    pub masters: Vec<String>,
    /// The leader's clock.
    pub now: u64,
    /// Tells the cluster from its restores, which have the same authority: its id, then those of the clusters that it has replaced.
    /// Empty in a file that release 0.6.0 has saved.
    #[serde(default)]
    pub lineage: Vec<String>,
}

/// The request of one machine or client.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Join {
    /// The token's.
    pub secret: [u8; 16],
    /// Of a machine.
    pub address: Option<Ipv4Addr>,
    /// Further names and addresses of a master.
    pub hosts: Vec<String>,
    /// Of a master that is a member already.
    pub node_id: Option<u64>,
    /// Certificate signing requests.
    pub requests: Vec<(Role, Pems)>,
    /// One for each request.
    #[serde(default)]
    pub claims: Vec<Claim>,
}

impl Join {
    fn has_valid_claims(&self) -> bool {
        let roles = || self.claims.iter().map(|it| &it.role);
        let has_seed = |it: &Claim| it.seed.is_empty() || it.seed.len() >= SEED_BYTES_MIN;
        BTreeSet::from_iter(roles().map(Role::name)).len() == self.claims.len()
            && self.claims.iter().all(has_seed)
            && (self.claims.is_empty() || self.requests.is_empty() || roles().eq(self.requests.iter().map(|it| &it.0)))
    }
}

/// The response to a [`Join`].
#[derive(Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Admission {
    /// One for each request.
    pub bundles: Vec<Bundle>,
    /// For a master: the leader's flags that it needs too.
    pub flags: BTreeMap<String, String>,
    /// For a master: the contents of the leader's files, by flag.
    pub files: BTreeMap<String, String>,
    /// For a master: see [`Secrets::manager_key`].
    pub manager_key: String,
}

/// What one issuance yields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Certificates {
    /// With the bridges.
    pub chains: Pems,
    /// When half of their lifetime is over.
    pub renew_at: u64,
}

/// Everything that a holder stores besides its private keys.
#[derive(Clone, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Bundle {
    /// With the authority's present generation.
    pub identity: Identity,
    /// Its password.
    pub secret: String,
    /// See [`Authority::cluster_uid`].
    pub cluster_uid: String,
    /// See [`Authority::version`].
    pub version: u64,
    /// See [`Authority::trusted`].
    pub trusted: Pems,
    /// In a response, only if they were requested.
    pub certificates: Option<Certificates>,
    /// For a master, which has to renew its certificates without a quorum too.
    pub authority: Option<Arc<Authority>>,
    /// As `host:port`.
    pub masters: Vec<String>,
    /// See [`Authority::names`].
    pub names: Vec<String>,
    /// The voters' Raft addresses, by node id.
    pub voters: BTreeMap<u64, String>,
    /// Between refreshes.
    pub interval: u64,
    /// See [`Placement::moves`](crate::Placement::moves).
    #[serde(default)]
    pub moves: u32,
    /// For an agent, which keeps it with its data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub voucher: Option<Voucher>,
    /// The tunnels or load balancers through which a client reaches the masters. The holder sets them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gateways: Vec<String>,
    /// See [`Trust::lineage`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lineage: Vec<String>,
    /// For people: see [`Issuer::root_for_browsers`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub browser_root: Option<String>,
}

impl Bundle {
    /// The file that holds it.
    pub const FILE: &str = "identity.json";

    /// Without certificates and addresses.
    pub fn new(authority: &Arc<Authority>, secrets: &Secrets, identity: &Identity) -> Bundle {
        Bundle {
            identity: Identity {
                generation: authority.generation,
                ..identity.clone()
            },
            secret: secrets.secret_of(identity),
            cluster_uid: authority.cluster_uid.clone(),
            version: authority.version,
            trusted: authority.trusted(),
            names: authority.names.clone(),
            authority: (identity.role == Role::Master).then(|| authority.clone()),
            voucher: (identity.role == Role::Agent).then(|| secrets.voucher_of(identity)),
            ..Bundle::default()
        }
    }

    /// The holder's files by name, in the order of writing. All follow from the first.
    pub fn files(&self) -> Vec<(&'static str, String)> {
        let (role, masters) = (&self.identity.role, self.masters.join(","));
        let mut files = vec![
            (Self::FILE, format!("{:#}\n", serde_json::json!(self))),
            ("credential", format!("{} {}\n", self.identity.principal, self.secret)),
            ("masters", format!("{masters}\n")),
            ("ca.pem", self.trusted.api.clone()),
        ];
        files.extend(self.browser_root.clone().map(|root| ("browser.pem", root)));
        if *role == Role::Agent {
            // The only format that the agent of Apache Mesos reads.
            let credential = serde_json::json!({"principal": self.identity.principal, "secret": self.secret});
            files.push(("credential.json", format!("{credential}\n")));
        }
        let Some(Certificates { chains, .. }) = &self.certificates else {
            return files;
        };
        files.push(("cert.pem", chains.api.clone()));
        if role.has_raft_access() {
            files.extend([
                ("raft-ca.pem", self.trusted.raft.clone()),
                ("raft-cert.pem", chains.raft.clone()),
            ]);
        }
        if !role.is_service() {
            // Marathon and mesos-go would send a newline as part of it.
            files.push(("password", self.secret.clone()));
            // Not both, or `status` would list each master twice. A laptop may reach only a load balancer.
            let uses_names = !self.names.is_empty() && self.identity.address.is_none();
            let is_name = |address: &str| {
                self.names
                    .iter()
                    .any(|name| address.rsplit_once(':').is_some_and(|(host, _)| host == name))
            };
            let chosen = Vec::from_iter(self.masters.iter().filter(|it| is_name(it) == uses_names).cloned());
            let chosen = if chosen.is_empty() { &self.masters } else { &chosen };
            let masters = [&self.gateways[..], chosen].concat().join(",");
            let raft = Vec::from_iter(self.voters.values().cloned()).join(",");
            let config = format!(
                "# Generated; changes are overwritten.\nmaster = {masters:?}\nraft = {raft:?}\ntls_dir = \".\"\ncredential = \"credential\"\n"
            );
            files.push(("config.toml", config));
        }
        files
    }
}

/// What a grant stands for.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Review {
    /// The caller.
    pub principal: String,
    /// Its rules, as in `--acls`; `None` allows everything.
    pub acls: Option<String>,
    /// It starts no further requests, but its streams continue.
    pub has_expired: bool,
}

/// What a lost machine had, and has no longer.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Retirement {
    /// The node ids of its masters.
    pub members: Vec<u64>,
    /// The ids of its agents.
    pub agents: Vec<String>,
    /// Those of its identities.
    pub principals: BTreeSet<String>,
    /// Whether it was in the maintenance schedule.
    pub was_scheduled: bool,
}

/// The state of the authority.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Overview {
    /// See [`Authority::generation`].
    pub generation: u32,
    /// See [`Authority::is_rotating`].
    pub is_rotating: bool,
    /// The holders that a rotation waits for.
    pub pending: Vec<String>,
}

/// What a master needs from its program, which has OpenSSL and the files. All methods may block.
pub trait Issuer: Send + Sync {
    /// Verifies a certificate signing request, and returns a hash of its key.
    fn key_id(&self, request: &str) -> Result<String, String>;

    /// Uses only the public keys of `requests`. The identity's id is the [unit](crate::Placement::unit) of the certificates.
    fn issue(
        &self,
        authority: &Authority,
        secrets: &Secrets,
        identity: &Identity,
        requests: &Pems,
    ) -> Result<Certificates, String>;

    /// The root of the HTTP port, limited to the names and the subnets of `hosts`.
    fn root_for_browsers(&self, authority: &Authority, secrets: &Secrets, hosts: &[String]) -> Result<String, String>;

    /// Generates new roots and keys.
    fn rotate(&self, authority: &mut Authority, secrets: &mut Secrets) -> Result<(), String>;

    /// Makes all ports reject the certificates with exactly these units, also after a restart.
    fn reject(&self, ids: BTreeSet<String>) -> Result<(), String>;

    /// The connected peers whose certificates `root` has not issued, except those that renew them by themselves. The agents
    /// at the `ip:port` addresses in `apache_agents` do not.
    fn outdated_peers(&self, _root: &str, _apache_agents: &BTreeSet<String>) -> Result<Vec<String>, String> {
        Ok(Vec::new())
    }

    /// See [`Admission::files`].
    fn shared_files(&self) -> Result<BTreeMap<String, String>, String>;
}
