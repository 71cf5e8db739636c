//! How a holder proves who it is, and what the leader says about it. A TLS key proves nothing here, because it is handed to
//! other programs.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::{Denial, Directory, Identity, Role, Secrets};

/// What a holder has for one role. Every part may be missing.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Claim {
    /// The role that it asks for.
    pub role: Role,
    /// Random, and stored before the first request, so that an interrupted join finds its identity again.
    pub seed: String,
    /// As it has installed it.
    pub identity: Option<Identity>,
    /// The password of `identity`.
    pub secret: String,
    /// From an agent's work directory.
    pub voucher: Option<Voucher>,
    /// In an agent's work directory.
    pub agent_id: Option<String>,
    /// At which the masters reach an agent.
    pub port: u16,
}

impl Claim {
    /// The id of the identity that its seed yields.
    pub fn seed_id(&self) -> Option<String> {
        (!self.seed.is_empty()).then(|| hashed_id("seed", &self.seed))
    }
}

/// Shows that a work directory was that of an identity. With a token it passes the agent's id on; alone it opens nothing.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Voucher {
    pub(crate) id: String,
    pub(crate) proof: String,
}

/// What a join would meet.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Inspection {
    /// Why the token cannot be used.
    pub token: Option<Denial>,
    /// One for each claim.
    pub standings: Vec<Standing>,
}

/// What the cluster knows about one [`Claim`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Standing {
    /// Of its identity.
    pub state: State,
    /// Its agent id is one of this cluster, or it is to replace a member.
    pub is_recognized: bool,
    /// Its data is that of an agent that is gone, or of a master that is no member.
    pub has_obsolete_data: bool,
    /// It is, or replaces, a master that votes.
    pub is_voter: bool,
    /// It is a manager's, and the cluster has managers.
    #[serde(default)]
    pub is_usual: bool,
}

/// Of the identity of a [`Claim`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// It has none that the cluster knows.
    #[default]
    New,
    /// It needs no token.
    Live,
    /// Its identity or its data is in use on another machine.
    Copy,
    /// It has ended, and the token yields another.
    Ended,
    /// It cannot join with this token.
    Barred(Denial),
}

/// The purpose keeps it apart from the hash of a public key.
pub(crate) fn hashed_id(purpose: &str, text: &str) -> String {
    format!(
        "{:.32}",
        hex::encode(Sha256::digest(format!("mesoraft {purpose} {text}")))
    )
}

impl Directory {
    /// The identity that a password proves, live or not. The password of an earlier address counts, because the response to a
    /// move can be lost.
    pub fn proven_by(&self, secrets: &Secrets, claimed: &Identity, secret: &str) -> Option<&Arc<Identity>> {
        self.identity(&claimed.id)
            .filter(|it| it.enrolled_at == claimed.enrolled_at && secrets.is_secret_of(claimed, secret))
    }

    /// The identity that the claim proves, live or not.
    pub fn holder_of(&self, secrets: &Secrets, claim: &Claim) -> Option<&Arc<Identity>> {
        let of_seed = claim.seed_id().and_then(|id| self.identity(&id));
        let of_secret = || self.proven_by(secrets, claim.identity.as_ref()?, &claim.secret);
        let proven = of_seed.filter(|it| it.is_live()).or_else(of_secret).or(of_seed);
        proven.filter(|it| it.role.name() == claim.role.name())
    }

    /// The agent whose work directory the claimant has, live or not.
    pub fn predecessor_of(&self, secrets: &Secrets, claim: &Claim) -> Option<&Arc<Identity>> {
        let voucher = claim.voucher.as_ref().filter(|_| claim.role == Role::Agent)?;
        self.identity(&voucher.id)
            .filter(|it| secrets.is_voucher_of(it, voucher))
    }
}
