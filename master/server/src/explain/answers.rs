//! What an explanation says. Times are seconds since the Unix epoch.

use std::str::FromStr;

use serde::{Deserialize, Serialize};

macro_rules! reasons {
    ($($reason:ident = $name:literal, $label:literal;)*) => {
        /// The first thing that speaks against an agent. Ordered by how close an offer is, the closest first.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum Reason {
            $(#[doc = $label] #[serde(rename = $name)] $reason,)*
        }

        impl Reason {
            /// All of them.
            pub const ALL: &'static [Reason] = &[$(Reason::$reason,)*];

            /// For programs.
            pub const fn name(self) -> &'static str {
                match self { $(Reason::$reason => $name,)* }
            }

            /// For people.
            pub const fn label(self) -> &'static str {
                match self { $(Reason::$reason => $label,)* }
            }
        }
    };
}

reasons! {
    Offered = "offered", "offered, not answered";
    Fits = "fits", "fits";
    Filtered = "filtered", "declined by the framework";
    QuotaGuarantee = "quota_guarantee", "held back for guarantees";
    QuotaLimit = "quota_limit", "over the quota limit";
    BelowMinimum = "below_minimum", "below the smallest offer";
    OfferedToOther = "offered_to_other", "in another offer";
    Constraints = "constraints", "excluded by offer constraints";
    Capability = "capability", "capability missing";
    Suppressed = "suppressed", "offers suppressed";
    FrameworkInactive = "framework_inactive", "framework inactive";
    Role = "role", "role not subscribed";
    InUse = "in_use", "in use";
    Reserved = "reserved", "reserved for another role";
    Deactivated = "deactivated", "deactivated";
    Draining = "draining", "draining";
    Disconnected = "disconnected", "disconnected";
    Maintenance = "maintenance", "down for maintenance";
    Unreachable = "unreachable", "unreachable";
    TooSmall = "too_small", "too small";
    Attributes = "attributes", "attributes differ";
}

impl FromStr for Reason {
    type Err = String;

    fn from_str(name: &str) -> Result<Reason, String> {
        Reason::ALL.iter().copied().find(|it| it.name() == name).ok_or_else(|| {
            let names: Vec<&str> = Reason::ALL.iter().map(|it| it.name()).collect();
            format!("There is no reason '{name}'; there are: {}", names.join(", "))
        })
    }
}

/// The answer to a [`Question`](super::Question).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Explanation {
    /// The role that was looked at.
    pub role: String,
    /// The answer in short.
    pub summary: String,
    /// Admitted and unreachable agents, and machines that are down.
    pub agents_total: usize,
    /// Of all of them, the most frequent first.
    pub counts: Vec<Count>,
    /// The page that was asked for, the closest first.
    pub agents: Vec<Verdict>,
    /// How many there are on all pages.
    pub matching: usize,
}

/// How often a reason applies.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Count {
    /// Which one.
    pub reason: Reason,
    /// To so many agents.
    pub agents: usize,
}

/// What speaks against one agent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Verdict {
    /// Empty for a machine that is down: it has no agent.
    pub agent_id: String,
    /// Of its machine.
    pub hostname: String,
    /// For programs.
    pub reason: Reason,
    /// For people.
    pub detail: String,
    /// The framework that `detail` speaks of.
    pub framework_id: Option<String>,
    /// When the filter ends.
    pub until: Option<f64>,
}

/// What a framework was offered since the present leader began, and what holds it back.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FrameworkOffers {
    /// All offers: the sum of the next four.
    pub offered: u64,
    /// See [`Fate::Accepted`].
    pub accepted: u64,
    /// See [`Fate::Declined`].
    pub declined: u64,
    /// See [`Fate::Rescinded`].
    pub rescinded: u64,
    /// See [`Fate::Outstanding`].
    pub outstanding: u64,
    /// The latest offers, newest first.
    pub recent: Vec<PastOffer>,
    /// Filters in force.
    pub filters_total: usize,
    /// Those of them that end first.
    pub filters: Vec<Filter>,
    /// What speaks against any offer, for its first roles; without single agents.
    pub roles: Vec<Explanation>,
}

/// One offer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PastOffer {
    /// As the framework knows it.
    pub offer_id: String,
    /// Of which agent.
    pub agent_id: String,
    /// Empty if the agent has been removed.
    pub hostname: String,
    /// For which role.
    pub role: String,
    /// As Mesos prints them.
    pub resources: String,
    /// When it was made.
    pub at: f64,
    /// What came of it.
    pub fate: Fate,
}

/// What came of an offer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fate {
    /// Not answered yet.
    Outstanding,
    /// Accepted with at least one operation.
    Accepted,
    /// Declined, or accepted without an operation.
    Declined,
    /// Taken back by the master.
    Rescinded,
}

impl Fate {
    /// As in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Fate::Outstanding => "outstanding",
            Fate::Accepted => "accepted",
            Fate::Declined => "declined",
            Fate::Rescinded => "rescinded",
        }
    }
}

/// What a framework has declined and is not offered again for a while.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Filter {
    /// On which agent.
    pub agent_id: String,
    /// Of that agent.
    pub hostname: String,
    /// For which role.
    pub role: String,
    /// As Mesos prints them.
    pub resources: String,
    /// When it ends.
    pub until: f64,
}
