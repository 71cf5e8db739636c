//! Agents.

use serde::{Deserialize, Serialize};

use super::{Time, Usage};

words! {
    /// The state of an agent; those that need attention come first.
    #[derive(Default)]
    AgentState {
        #[default]
        Unreachable = "unreachable",
        Disconnected = "disconnected",
        /// It has not reregistered with this leader yet.
        Recovered = "recovered",
        Draining = "draining",
        Drained = "drained",
        Deactivated = "deactivated",
        Active = "active",
        Gone = "gone",
    }
}

/// An agent in a list.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct AgentRow {
    pub id: String,
    pub hostname: String,
    /// `ip:port`; not known of gone agents.
    pub address: Option<String>,
    pub version: Option<String>,
    pub state: AgentState,
    pub since: Option<Time>,
    /// Tasks that have not ended.
    pub task_count: usize,
    pub resources: Vec<Usage>,
}

/// A window of the maintenance schedule.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Maintenance {
    pub start: Time,
    pub end: Option<Time>,
}
