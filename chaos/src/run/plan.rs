//! What a run does with its cluster. New settings go here: [`Config`](super::Config) is exhaustive and released.

use std::path::Path;
use std::sync::Arc;

use client::MasterList;
use seams::Network;

use super::machines::Lifecycle;
use crate::partial;
use crate::workload::WorkloadKind;

/// Adds TLS to a network, with a directory of `mesoraft certs issue`. The caller provides it, so that the simulation does
/// not depend on OpenSSL.
pub type AddTls = fn(Arc<dyn Network>, &Path) -> anyhow::Result<Arc<dyn Network>>;

/// The parts of a run. The default has the workloads and faults of the configuration.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Plan {
    /// Added to those that the configuration names.
    pub workloads: Vec<WorkloadKind>,
    /// An operator, to whom the real agents then belong instead of the workloads and faults.
    pub lifecycle: Option<Lifecycle>,
    /// These [partial failures](crate::partial), or all, one at a time and in place of the faults and workloads.
    pub partial: Option<Vec<partial::Kind>>,
    /// Gives the cluster every protection of the installation guide, and rotates its certificates and secrets.
    pub secure: Option<AddTls>,
    /// An existing cluster with the credential and network of the hollow agents, if those differ from the clients'.
    pub cluster_for_agents: Option<MasterList>,
}
