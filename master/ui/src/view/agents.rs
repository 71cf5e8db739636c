//! Agents.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Action, List, Offer, TaskRow, Time, Usage};

words! {
    /// The state of an agent; those that need attention come first.
    AgentState {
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
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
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

/// One agent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Agent {
    pub agent: AgentRow,
    /// What its state means, and what happens next.
    pub explanation: String,
    /// All that it has, with ports, reservations and volumes, in the notation of Mesos.
    pub total: String,
    pub attributes: BTreeMap<String, String>,
    pub maintenance: Option<Maintenance>,
    pub offers: List<Offer>,
    /// The newest.
    pub tasks: List<TaskRow>,
    /// What can be done in its state.
    pub actions: Vec<Action>,
}

/// A window of the maintenance schedule.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Maintenance {
    pub start: Time,
    pub end: Option<Time>,
}
