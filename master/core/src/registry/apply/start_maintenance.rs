//! StartMaintenance: scheduled machines are taken down; the agents on them end, and are refused from now on.

use super::Changes;
use super::remove_agent::MACHINE_DOWN;
use crate::command::{AgentRemoval, StartMaintenance};
use crate::effect::Effect;
use crate::ids::AgentId;
use crate::machine::Outcome;
use crate::outcome::Rejection;
use crate::registry::{Machine, Registry};

impl Registry {
    pub(super) fn start_maintenance(
        &mut self,
        command: &StartMaintenance,
        changes: &mut Changes,
    ) -> Result<Outcome, Rejection> {
        self.check_start_maintenance(command)?;
        for machine in self.named_machines(&command.machines) {
            self.put_machine(Machine {
                is_down: true,
                ..Machine::clone(&machine)
            });
        }
        let is_down = |agent: &&std::sync::Arc<crate::registry::Agent>| {
            self.machine_of(agent).is_some_and(|machine| machine.is_down)
        };
        let agents: Vec<AgentId> = self.agents().filter(is_down).map(|agent| agent.id.clone()).collect();
        for agent_id in agents {
            // Told before it is forgotten.
            changes.effect(Effect::ShutdownAgent {
                agent_id: agent_id.clone(),
                message: MACHINE_DOWN.to_owned(),
            });
            self.remove_admitted_agent(&agent_id, AgentRemoval::MachineDown, changes);
        }
        Ok(Outcome::MaintenanceChanged)
    }
}
