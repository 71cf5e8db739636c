//! Frameworks.

use serde::{Deserialize, Serialize};

use super::{Amounts, Named, TaskCounts, Time};

words! {
    /// The state of a framework; those that need attention come first.
    #[derive(Default)]
    FrameworkState {
        #[default]
        Disconnected = "disconnected",
        /// Connected, but its driver has aborted: it gets no offers.
        Inactive = "inactive",
        Connected = "connected",
        Removed = "removed",
    }
}

/// A framework in a list.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct FrameworkRow {
    pub id: String,
    pub name: String,
    pub state: FrameworkState,
    /// When it subscribed with this leader, or was removed; `None` while it is disconnected.
    pub since: Option<Time>,
    /// When it is removed with its tasks unless it subscribes again.
    pub removal_at: Option<Time>,
    pub roles: Vec<String>,
    pub tasks: TaskCounts,
    pub used: Amounts,
    pub offered: Amounts,
}

/// An offer that has not been answered.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Offer {
    pub id: String,
    pub framework: Named,
    pub agent: Named,
    pub role: String,
    pub resources: Amounts,
}
