//! Roles, and why something is not offered.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Amounts, List, Named, Time};

/// The tree of roles.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Roles {
    /// Each parent before its children.
    pub roles: Vec<Role>,
}

/// One role. Amounts include the roles below it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Role {
    pub name: String,
    pub weight: f64,
    pub guarantees: Amounts,
    pub limits: Amounts,
    pub used: Amounts,
    pub offered: Amounts,
    pub reserved: Amounts,
    /// Its dominant share: the largest part that it uses of any resource, from 0 to 1.
    pub share: f64,
    /// How many frameworks subscribe to this very role.
    pub frameworks: usize,
}

/// What keeps an amount of resources from being offered to a role.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Explanation {
    pub role: String,
    pub resources: String,
    /// The answer in one sentence.
    pub summary: String,
    /// How many agents each reason applies to, most first.
    pub reasons: Vec<ReasonCount>,
    /// By reason, then by id.
    pub agents: List<Verdict>,
    /// Of the framework that was asked about.
    pub offers: Option<OfferRecord>,
}

/// The first thing that speaks against an agent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Verdict {
    pub subject: Named,
    /// A word for programs, such as `filtered`; `fits` if nothing speaks against it.
    pub reason: String,
    /// A sentence for people.
    pub text: String,
    /// The framework that holds the offer, declined it or suppressed the role.
    pub framework: Option<Named>,
    /// When the reason ends by itself.
    pub until: Option<Time>,
}

/// How many agents a reason applies to.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReasonCount {
    pub reason: String,
    pub agents: usize,
}

/// What became of a framework's offers since this leader was elected.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OfferRecord {
    pub offered: u64,
    pub accepted: u64,
    pub declined: u64,
    pub rescinded: u64,
    pub outstanding: u64,
    /// Newest first.
    pub recent: Vec<PastOffer>,
    pub filter_count: usize,
    /// Those that end first.
    pub filters: Vec<Filter>,
    /// What holds it back in each of its roles, in one sentence.
    pub roles: BTreeMap<String, String>,
}

/// An offer that was made.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PastOffer {
    pub agent: Named,
    pub role: String,
    pub resources: String,
    pub at: Time,
    /// `outstanding`, `accepted`, `declined` or `rescinded`.
    pub outcome: String,
}

/// Resources that a framework has declined, and is not offered again for a while.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Filter {
    pub agent: Named,
    pub role: String,
    pub resources: String,
    pub until: Time,
}

/// Launches, kills and operations that their agents do not carry out.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct StuckRequests {
    pub stuck_count: usize,
    /// The oldest of them.
    pub stuck: Vec<StuckRequest>,
}

/// One launch, kill or operation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StuckRequest {
    /// `launch`, `kill` or `operation`.
    pub kind: String,
    /// The task's id, or the operation's type and id.
    pub subject: String,
    /// `None` for an operator's operation.
    pub framework: Option<Named>,
    pub agent: Named,
    /// When this leader first sent it.
    pub since: Time,
    pub cause: String,
}
