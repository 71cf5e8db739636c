//! Applies committed commands, one file per command.

mod acknowledge_operation_status;
mod acknowledge_status;
mod admit_agent;
mod announce_leader;
mod apply_operation;
mod changes;
mod deactivate_agent;
mod drain_agent;
mod equivalent_resources;
mod executors_in_doubt;
mod import_state;
mod kill_task;
mod launch_tasks;
mod lose_tasks;
mod mark_agent_gone;
mod mark_agent_unreachable;
mod provider_operation;
mod prune_agents;
mod raise_version;
mod reactivate_agent;
mod remove_agent;
mod remove_executor;
mod remove_framework;
mod remove_quota;
mod reregister_agent;
mod restore_state;
mod restored_agent;
mod set_quota;
mod start_maintenance;
mod stop_maintenance;
mod subscribe_framework;
mod update_agent;
mod update_maintenance_schedule;
mod update_operation_status;
mod update_providers;
mod update_quota;
mod update_task_status;
mod update_weights;

use std::sync::Arc;

use crate::command::ResizeVolume;
use crate::machine::{Applied, Command, CommandKind, Outcome};
use crate::outcome::Rejection;
use crate::registry::{Position, Registry};
use crate::timestamp::Timestamp;

use changes::Changes;

impl Registry {
    /// Applies one committed command. Total and deterministic: whatever decodes is applied or refused, the same way on
    /// every replica, and nothing panics. Checks again what was validated before proposing, because other commands may
    /// have been committed in between.
    pub fn apply_command(&mut self, position: Position, command: &Command) -> Applied {
        let mut changes = self.begin(command.proposed_at);
        let result = self.dispatch(&command.kind, &mut changes);
        if result.is_ok() {
            self.finish_drains(&command.kind, &mut changes);
        }
        // Too long a walk for every command of a large cluster.
        if cfg!(debug_assertions) && self.agents.len() <= 100 {
            debug_assert_eq!(
                self.tasks.check_counts(),
                Ok(()),
                "after {} at {position:?}",
                command.kind.name()
            );
        }
        changes.with(result.unwrap_or_else(Outcome::Rejected))
    }

    /// Advances the clock to the time of a command.
    fn begin(&mut self, proposed_at: Timestamp) -> Changes {
        let now = self.cluster().clock.max(proposed_at);
        if now != self.cluster().clock {
            self.cluster_mut().clock = now;
        }
        Changes::new(now)
    }

    fn dispatch(&mut self, kind: &CommandKind, changes: &mut Changes) -> Result<Outcome, Rejection> {
        match kind {
            CommandKind::AnnounceLeader(command) => self.announce_leader(command, changes),
            CommandKind::SubscribeFramework(command) => self.subscribe_framework(command, None, changes),
            CommandKind::UpdateFramework(command) => self.update_framework(command, changes),
            CommandKind::RemoveFramework(command) => self.remove_framework(command, changes),
            CommandKind::AdmitAgent(command) => self.admit_agent(command, changes),
            CommandKind::ReregisterAgent(command) => self.reregister_agent(command, changes),
            CommandKind::MarkAgentUnreachable(command) => self.mark_agent_unreachable(command, changes),
            CommandKind::RemoveAgent(command) => self.remove_agent(command, changes),
            CommandKind::MarkAgentGone(command) => self.mark_agent_gone(command, changes),
            CommandKind::UpdateAgent(command) => self.update_agent(command, changes),
            CommandKind::LaunchTasks(command) => self.launch_tasks(command, changes),
            CommandKind::UpdateTaskStatus(command) => self.update_task_status(command, changes),
            CommandKind::LoseTasks(command) => Ok(self.lose_tasks(command, changes)),
            CommandKind::AcknowledgeStatus(command) => Ok(self.acknowledge_status(command, changes)),
            CommandKind::KillTask(command) => self.kill_task(command, changes),
            CommandKind::RemoveExecutor(command) => self.remove_executor(command, changes),
            CommandKind::UpdateQuota(command) => self.update_quota(command),
            CommandKind::SetQuota(command) => self.set_quota(command),
            CommandKind::RemoveQuota(command) => self.remove_quota(command),
            CommandKind::UpdateWeights(command) => self.update_weights(command),
            CommandKind::ApplyOperation(command) | CommandKind::ResizeVolume(ResizeVolume(command)) => {
                self.apply_operation(command, changes)
            }
            CommandKind::UpdateOperationStatus(command) => self.update_operation_status(command, changes),
            CommandKind::AcknowledgeOperationStatus(command) => Ok(self.acknowledge_operation_status(command, changes)),
            CommandKind::DeactivateAgent(command) => self.deactivate_agent(command, changes),
            CommandKind::DrainAgent(command) => self.drain_agent(command, changes),
            CommandKind::ReactivateAgent(command) => self.reactivate_agent(command, changes),
            CommandKind::UpdateMaintenanceSchedule(command) => self.update_maintenance_schedule(command, changes),
            CommandKind::StartMaintenance(command) => self.start_maintenance(command, changes),
            CommandKind::StopMaintenance(command) => self.stop_maintenance(command),
            CommandKind::ImportState(command) => self.import_state(command, changes),
            CommandKind::RestoreState(command) => self.restore_state(command, changes),
            CommandKind::RaiseVersion(command) => self.raise_version(command, changes),
            CommandKind::RecordRecovery(command) => Ok(self.record_recovery(command)),
            CommandKind::UpdateSettings(command) => {
                self.put_settings(Arc::new(command.settings.clone()));
                Ok(Outcome::SettingsUpdated)
            }
            CommandKind::UpdateEnrollment(command) => {
                self.update_enrollment(&command.change, command.now);
                Ok(Outcome::EnrollmentUpdated)
            }
            CommandKind::PruneAgents(command) => Ok(self.prune_agents(command.before)),
            CommandKind::UpdateProviders(it) => self.update_providers(&it.agent_id, &it.providers, changes),
            CommandKind::SubscribeRelayed(it) => {
                self.subscribe_framework(&it.subscribe, Some((&it.session, it.claim)), changes)
            }
            CommandKind::AcceptRelayed(command) => {
                self.put_accept_step(&command.framework_id, command.step);
                self.dispatch(&command.operation, changes)
            }
            #[cfg(debug_assertions)]
            CommandKind::Rehearse(command) => Ok(self.rehearse(command)),
        }
    }
}
