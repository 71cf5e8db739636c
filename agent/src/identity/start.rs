//! Decides at a start whether the agent keeps its id, reservations and volumes. No I/O.

use std::net::Ipv4Addr;

use master_common::resources::{Resources, thousandths_to_f64};
use proto::v1::{AgentInfo, Resource};

use super::{Identity, Machine};
use crate::AgentError;
use crate::config::{AgentConfig, ConfigError};
use crate::resources::detected_names;
use crate::store::{Layout, Recovered};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    /// With everything that the work directory holds.
    Resume,
    /// With a new id, and the reservations and volumes of the previous one.
    NewId,
    /// With a new id only, because the rest may belong to another machine.
    NewAgent,
}

impl Identity {
    /// May raise a detected amount in `present` to the registered one, while tasks need that.
    ///
    /// Errors: the settings have changed without a reboot, or reservations do not fit. Nothing has been dropped.
    pub(crate) fn decide(
        &mut self,
        config: &AgentConfig,
        recovered: &Recovered,
        present: &mut AgentInfo,
        rebooted: bool,
    ) -> Result<Start, AgentError> {
        let Some(agent) = recovered.agent.as_ref().filter(|_| !config.cleans_up) else {
            return Ok(Start::Resume);
        };
        let reserved = &agent.checkpointed_resources;
        let mut start = Start::Resume;
        if let Some(registered) = agent.info.as_ref().filter(|info| info.id.is_some()) {
            self.note_disks(registered);
            let mut former = registered.clone();
            let used = if rebooted {
                Resources::default()
            } else {
                used(recovered)
            };
            self.follow_host(config, &mut former, present, reserved, &used);
            start = self.compare(config, former, present, !reserved.is_empty(), rebooted)?;
        }
        if start != Start::NewAgent {
            check_fit(present, reserved, agent.info.as_ref())?;
        }
        Ok(start)
    }

    /// Makes the detected amounts in `former` and `present` equal, so that the policy sees only the operator's changes.
    fn follow_host(
        &self,
        config: &AgentConfig,
        former: &mut AgentInfo,
        present: &mut AgentInfo,
        reserved: &[Resource],
        used: &Resources,
    ) {
        let total = Resources::agent_total(&present.resources, reserved);
        let mut names = detected_names(&config.resources, &config.default_role);
        // Releases up to 0.5.0 have not recorded which amounts were detected.
        names.retain(|name| self.record.origin.as_ref().is_none_or(|it| it.detected.contains(name)));
        for name in names {
            let (Some(from), Some(to)) = (amount_mut(former, &name), amount_mut(present, &name)) else {
                continue;
            };
            let used = used.filter(|entry| entry.kind().name() == name);
            if to < from && total.as_ref().is_ok_and(|total| !total.contains(&used)) {
                tracing::warn!(
                    "the host has only {name}:{to}, but tasks use more; keeping {from} until the next start"
                );
                *to = *from;
            } else if to != from {
                tracing::info!("the detected amount of {name} has changed from {from} to {to}");
                *from = *to;
            }
        }
    }

    fn compare(
        &mut self,
        config: &AgentConfig,
        mut former: AgentInfo,
        present: &AgentInfo,
        has_reservations: bool,
        rebooted: bool,
    ) -> Result<Start, AgentError> {
        let has_new_name = former.hostname != present.hostname;
        let is_in_place = self.is_original() || !self.has_new_address().unwrap_or(has_new_name);
        if !is_in_place && !has_reservations && self.is_copy() && self.machine() == Machine::Other {
            tracing::warn!("the work directory was copied from another machine; registering as a new agent");
            return Ok(Start::NewAgent);
        }
        // Its address stood in for its name, and a machine may come back with another one.
        let is_unnamed = config.hostname.is_none() && former.hostname.parse::<Ipv4Addr>().is_ok();
        // Only the leader can tell whether the volumes have moved here or were cloned.
        self.is_renamed = has_new_name && !is_unnamed && has_reservations && !self.is_original();
        if is_unnamed || self.is_renamed {
            former.hostname.clone_from(&present.hostname);
        }
        let Some(change) = config.reconfiguration_policy.refuses(&former, present) else {
            return Ok(Start::Resume);
        };
        if !rebooted {
            return Err(AgentError::Incompatible {
                setting: change.setting,
                former: change.former,
                present: change.present,
                path: Layout::new(config.work_dir.clone()).agent().display().to_string(),
            });
        }
        tracing::warn!(
            "--{} changed from {} to {} across a reboot, so this agent needs a new id",
            change.setting,
            change.former,
            change.present
        );
        Ok(if is_in_place { Start::NewId } else { Start::NewAgent })
    }
}

fn amount_mut<'a>(info: &'a mut AgentInfo, name: &str) -> Option<&'a mut f64> {
    let resource = info.resources.iter_mut().find(|it| it.name == name)?;
    Some(&mut resource.scalar.as_mut()?.value)
}

/// The resources of recovered tasks and executors, without reservations and volumes.
fn used(recovered: &Recovered) -> Resources {
    let mut used = Resources::default();
    let runs = recovered.frameworks.iter().flat_map(|it| &it.executors);
    for run in runs.filter(|run| run.record.exit_status.is_none()) {
        let tasks = run.tasks.iter().filter_map(|it| it.task.as_ref());
        let lists = tasks.filter(|it| !it.state().is_terminal()).map(|it| &it.resources);
        let lists = lists.chain(run.record.info.iter().map(|it| &it.resources));
        // A master has validated each list.
        lists
            .flat_map(|list| Resources::from_proto(list))
            .for_each(|it| used.add(&it.unallocated()));
    }
    used.filter(|entry| !entry.kind().is_dynamically_reserved() && !entry.kind().is_persistent_volume())
}

fn check_fit(present: &AgentInfo, reserved: &[Resource], registered: Option<&AgentInfo>) -> Result<(), AgentError> {
    let Err(error) = Resources::agent_total(&present.resources, reserved) else {
        return Ok(());
    };
    let read = |list| Resources::from_proto(list).unwrap_or_default();
    let (needed, available) = (read(reserved).quantities(), read(&present.resources).quantities());
    let shortages = needed.iter().filter_map(|entry| {
        let name = entry.kind().name();
        let missing = thousandths_to_f64(entry.scalar() - available.scalar(name));
        (missing > 0.0).then(|| format!("{name}:{missing} is missing; "))
    });
    let previous = registered.map(|info| format!(" ({})", read(&info.resources)));
    Err(AgentError::Config(ConfigError(format!(
        "--resources: the reservations and volumes no longer fit: {}{error}. Nothing was dropped: restore the host's \
         resources, or set the previous amounts{} and release what does not fit. On a clone, delete 'meta' in the work \
         directory",
        shortages.collect::<String>(),
        previous.unwrap_or_default()
    ))))
}
