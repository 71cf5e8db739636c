//! A held cluster version is not raised before the operator releases it, whatever becomes of the master that holds it.

use super::HOLD_LASTS;
use crate::cluster::Machine;
use crate::mechanisms::Mechanism;
use crate::plan::Plan;
use crate::run::Run;

pub(crate) struct Version {
    pub(crate) is_held: bool,
    is_raised: bool,
}

impl Version {
    pub(super) fn new(plan: &Plan) -> Version {
        Version {
            is_held: plan.topology.holder.is_some(),
            is_raised: !plan.topology.is_outdated,
        }
    }
}

impl Run {
    pub(super) fn check_version(&mut self) {
        let latest = master_core::version::SUPPORTED;
        if self.checks.version.is_raised || self.machines[0].config.supported_version < latest {
            return;
        }
        let leader = self.leader().map(|host| &self.machines[host]);
        let Some(leader) = leader
            .filter(|it| self.checks.identity.is_current(it))
            .and_then(Machine::master)
        else {
            return;
        };
        let is_raised = leader.registry().version() == latest;
        if is_raised {
            self.checks.version.is_raised = true;
            self.meetings.note(Mechanism::VersionRaise);
        }
        if self.checks.version.is_held {
            self.verdict(
                HOLD_LASTS,
                is_raised.then(|| format!("the version was raised to {latest}")),
            );
        }
    }
}
