//! The pages about tasks, agents, frameworks and the cluster, made of the parts in [`view`](crate::view).
//!
//! Serialized, each is the page's JSON. A new field needs a default, because the command line also reads the masters of the previous release.
#![expect(missing_docs, reason = "documented where the name and type do not say it all")]

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::view::*;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TaskItem {
    #[serde(flatten)]
    pub task: TaskRow,
    #[serde(flatten)]
    pub condition: TaskCondition,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TaskPage {
    pub task: TaskRow,
    /// `ip:port`, while the agent is known.
    pub agent_address: Option<String>,
    /// `None` for a command task.
    pub executor_id: Option<String>,
    /// The id of its container, outermost parent first; empty until a status names it.
    pub container_id: Vec<String>,
    pub user: String,
    pub image: Option<String>,
    pub ports: Option<String>,
    pub labels: Vec<(String, String)>,
    pub kill_requested: bool,
    /// Oldest first.
    pub statuses: Vec<Status>,
    /// The end of the file that the parameter `log` names.
    pub log: Option<FilePart>,
    /// Why that file cannot be read.
    pub log_error: Option<String>,
    #[serde(flatten)]
    pub condition: TaskCondition,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct AgentItem {
    #[serde(flatten)]
    pub agent: AgentRow,
    #[serde(flatten)]
    pub workload: Workload,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct AgentPage {
    pub agent: AgentRow,
    /// What its state means, and what happens next.
    pub explanation: String,
    /// All that it has, with ports, reservations and volumes, in the notation of Mesos.
    pub total: String,
    pub attributes: BTreeMap<String, String>,
    pub maintenance: Option<Maintenance>,
    pub offers: List<Offer>,
    /// The newest.
    pub tasks: List<TaskItem>,
    /// What can be done in its state.
    pub actions: Vec<Action>,
    #[serde(flatten)]
    pub workload: Workload,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct FrameworkPage {
    pub framework: FrameworkRow,
    pub user: String,
    pub principal: Option<String>,
    pub hostname: Option<String>,
    pub webui_url: Option<String>,
    pub registered_at: Time,
    /// `None`: it never expires.
    pub failover_timeout_seconds: Option<f64>,
    pub checkpoint: bool,
    pub capabilities: Vec<String>,
    pub suppressed_roles: Vec<String>,
    pub offers: List<Offer>,
    /// The newest.
    pub tasks: List<TaskItem>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct OverviewPage {
    pub cluster: String,
    /// The most urgent first; empty when all is well.
    pub problems: Vec<Problem>,
    pub leader: Option<Leader>,
    pub quorum: Quorum,
    pub agents: BTreeMap<AgentState, u64>,
    pub frameworks: BTreeMap<FrameworkState, u64>,
    pub tasks: TaskCounts,
    pub resources: Vec<Usage>,
    /// Up to an hour, oldest first.
    pub history: Vec<Sample>,
    /// The sum over the measured agents.
    pub usage: Option<Measurement>,
    /// The allocation on those same agents.
    #[serde(default)]
    pub measured_allocation: Amounts,
    #[serde(default)]
    pub unhealthy_tasks: u64,
    /// Within the last hour.
    #[serde(default)]
    pub failed_tasks: u64,
    /// The latest unhealthy tasks, then the latest failed ones.
    #[serde(default)]
    pub problem_tasks: Vec<TaskItem>,
    /// The region whose agents are offered to every framework.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub local_region: Option<String>,
    /// The voters that have a fault domain, by node id.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub master_locations: Vec<(u64, Location)>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ExplanationPage<E = Explanation> {
    #[serde(flatten)]
    pub explanation: E,
    #[serde(flatten)]
    pub requests: StuckRequests,
}

impl TaskPage {
    /// Whether the task ended abnormally. Its page then opens on the cause and stderr.
    pub fn has_failed(&self) -> bool {
        self.task.ended && self.condition.cause.is_some()
    }

    /// The log that is shown unless the reader chooses one.
    pub fn default_log(&self) -> &'static str {
        if self.has_failed() { "stderr" } else { "stdout" }
    }
}
