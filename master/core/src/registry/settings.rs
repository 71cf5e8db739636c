//! Settings that must not depend on who leads. The masters' flags reach them through the log, so replicas with different
//! flags still hold the same state.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{
    COMPLETED_FRAMEWORKS_MAX, COMPLETED_TASKS_PER_FRAMEWORK_MAX, Registry, UNREACHABLE_AGENTS_MAX,
    UNREACHABLE_TASKS_PER_FRAMEWORK_MAX,
};

/// Stored as one record, whose fields cannot change. New settings go into the cluster's extension.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSettings {
    /// `None`: every agent is local.
    pub local_domain: Option<LocalDomain>,
    /// The sizes of the histories.
    pub limits: HistoryLimits,
}

/// The region whose agents are offered to every framework.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalDomain {
    /// Its name.
    pub region: String,
    /// The zone that a leader outside the region reports to frameworks.
    pub zone: String,
    /// It came from `mesoraft import`, so it holds although no master has a domain.
    pub is_imported: bool,
}

impl LocalDomain {
    /// See the fields.
    pub fn new(region: &str, zone: &str, is_imported: bool) -> Self {
        LocalDomain {
            region: region.to_owned(),
            zone: zone.to_owned(),
            is_imported,
        }
    }
}

/// The most entries of each history; the oldest are forgotten.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryLimits {
    /// `--max_completed_frameworks`.
    pub completed_frameworks: usize,
    /// `--max_completed_tasks_per_framework`.
    pub completed_tasks: usize,
    /// `--max_unreachable_tasks_per_framework`.
    pub unreachable_tasks: usize,
    /// `--registry_max_agent_count`: unreachable agents, and as many gone ones.
    pub agents: usize,
}

impl Default for HistoryLimits {
    fn default() -> Self {
        HistoryLimits {
            completed_frameworks: COMPLETED_FRAMEWORKS_MAX,
            completed_tasks: COMPLETED_TASKS_PER_FRAMEWORK_MAX,
            unreachable_tasks: UNREACHABLE_TASKS_PER_FRAMEWORK_MAX,
            agents: UNREACHABLE_AGENTS_MAX,
        }
    }
}

impl Registry {
    /// The settings in force.
    pub fn settings(&self) -> ClusterSettings {
        self.settings.as_deref().cloned().unwrap_or_default()
    }

    /// `None`: every agent is local.
    pub fn local_domain(&self) -> Option<&LocalDomain> {
        self.settings.as_ref()?.local_domain.as_ref()
    }

    /// The sizes of the histories.
    pub fn limits(&self) -> HistoryLimits {
        self.settings.as_ref().map(|it| it.limits).unwrap_or_default()
    }

    pub(super) fn put_settings(&mut self, settings: Arc<ClusterSettings>) {
        self.settings.insert(settings);
        self.trim_histories();
    }
}
