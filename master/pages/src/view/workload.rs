//! The condition of the workload: actual usage, health and causes of failures.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{AgentState, Named, Pod, Time};

/// Actual usage, as agents report it. An unknown figure is `None`, never 0.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Measurement {
    /// CPU seconds per second between the last two samples.
    pub cpus: Option<f64>,
    /// Resident memory in megabytes.
    pub mem: Option<f64>,
    /// Why the figures are unknown, partial or shared with other tasks.
    pub note: Option<String>,
    /// A newer sample has been requested.
    pub pending: bool,
}

impl Measurement {
    /// The resources that are measured.
    pub const RESOURCES: [&str; 2] = ["cpus", "mem"];

    pub fn new(cpus: Option<f64>, mem: Option<f64>) -> Self {
        Measurement {
            cpus,
            mem,
            ..Self::default()
        }
    }

    pub fn unknown(reason: impl Into<String>) -> Self {
        Measurement {
            note: Some(reason.into()),
            ..Self::default()
        }
    }

    pub fn get(&self, resource: &str) -> Option<f64> {
        match resource {
            "cpus" => self.cpus,
            "mem" => self.mem,
            _ => None,
        }
    }
}

/// How a task is doing.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskCondition {
    /// `None` unless it has started and not ended.
    pub usage: Option<Measurement>,
    /// Set while its agent is not connected: the task's state is then only the last known one.
    pub agent_state: Option<AgentState>,
    /// `host:port` for the first ports of a task that has not ended.
    pub endpoints: Vec<String>,
    /// Why it failed, was lost or is unhealthy.
    pub cause: Option<String>,
    /// Only on the task's own page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// The Kubernetes pod that the task stands for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod: Option<Pod>,
    /// Its settings that have no effect on its agent, each with the reason.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ignored_settings: Vec<String>,
}

impl TaskCondition {
    /// The state of its pod, unless that is simply running.
    pub fn notable_pod_state(&self) -> Option<&str> {
        self.pod.as_ref()?.state.as_deref().filter(|state| *state != "Running")
    }
}

/// The fault domain of an agent or a master.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Location {
    pub region: String,
    pub zone: String,
    /// It is outside the local region. Such an agent is offered only to frameworks with REGION_AWARE.
    pub is_remote: bool,
}

impl Location {
    /// Without a local region, nothing is remote.
    pub fn new((region, zone): (&str, &str), local_region: Option<&str>) -> Self {
        Location {
            region: region.to_owned(),
            zone: zone.to_owned(),
            is_remote: local_region.is_some_and(|local| local != region),
        }
    }
}

impl std::fmt::Display for Location {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let remote = if self.is_remote { " (remote)" } else { "" };
        write!(formatter, "{}/{}{remote}", self.region, self.zone)
    }
}

/// The usage and the place of an agent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Workload {
    /// The sum over an agent's containers.
    pub usage: Option<Measurement>,
    /// Of an agent with a fault domain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub location: Option<Location>,
}

/// The tasks of one framework that have the same name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TasksByName {
    /// The id, for a task without a name.
    pub name: String,
    pub framework: Named,
    /// Each task counts once: under [`Self::UNCONFIRMED`], else [`Self::UNHEALTHY`], else its state.
    pub tasks: BTreeMap<String, u64>,
    pub last_launched_at: Time,
}

impl TasksByName {
    /// Active tasks whose agent is not connected.
    pub const UNCONFIRMED: &str = "unconfirmed";
    /// Active tasks that fail their health check.
    pub const UNHEALTHY: &str = "unhealthy";
}
