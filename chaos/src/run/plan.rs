//! What a run does with its cluster. New settings go here: [`Config`] is exhaustive and released.

use std::path::Path;
use std::sync::Arc;

use client::MasterList;
use seams::Network;

use super::config::{Config, UsageError};
use super::machines::Lifecycle;
use crate::fault::AnyFault;
use crate::partial;
use crate::workload::WorkloadKind;

/// Spares share this machine.
const SPARES_MAX: usize = 2;

/// Adds TLS to a network, with a directory of `mesoraft certs issue`. The caller provides it, so that the simulation does
/// not depend on OpenSSL.
pub type AddTls = fn(Arc<dyn Network>, &Path) -> anyhow::Result<Arc<dyn Network>>;

/// The parts of a run. The default has the workloads and faults of the configuration.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Plan {
    /// Added to those that the configuration names.
    pub workloads: Vec<WorkloadKind>,
    /// Added to those that the configuration names. If neither names any, the run has the available basic ones.
    pub faults: Vec<AnyFault>,
    /// Whether it has every available fault instead.
    pub all_faults: bool,
    /// Further masters, which replace a voter that is down.
    pub spares: usize,
    /// An operator, to whom the real agents then belong instead of the workloads and faults.
    pub lifecycle: Option<Lifecycle>,
    /// These [partial failures](crate::partial), or all, one at a time and in place of the faults and workloads.
    pub partial: Option<Vec<partial::Kind>>,
    /// Gives the cluster every protection of the installation guide, and rotates its certificates and secrets.
    pub secure: Option<AddTls>,
    /// An existing cluster with the credential and network of the hollow agents, if those differ from the clients'.
    pub cluster_for_agents: Option<MasterList>,
}

impl Plan {
    /// Checks the plan together with its configuration.
    ///
    /// # Errors
    /// The first value that is wrong, by the name of its flag.
    pub fn validate(&self, config: &Config) -> Result<(), UsageError> {
        let faults = self.named_faults(config).iter().map(|it| it.recorded_as()).collect();
        Config {
            faults,
            ..config.clone()
        }
        .validate()?;
        if self.spares > SPARES_MAX {
            return Err(UsageError(format!(
                "--spares={}: expected 0 to {SPARES_MAX}",
                self.spares
            )));
        }
        let problem = if config.cluster.is_some() && (self.secure.is_some() || self.spares > 0 || self.all_faults) {
            "--secure, --spares and --all_faults cannot be used with an existing cluster"
        } else if self.partial.is_some() && (self.lifecycle.is_some() || self.spares > 0 || self.all_faults) {
            "--partial injects one failure at a time; to combine them, use --faults or --all_faults"
        } else {
            return Ok(());
        };
        Err(UsageError(problem.to_owned()))
    }

    pub(super) fn named_faults(&self, config: &Config) -> Vec<AnyFault> {
        let basic = config.faults.iter().copied().map(AnyFault::Basic);
        basic.chain(self.faults.iter().copied()).collect()
    }
}
