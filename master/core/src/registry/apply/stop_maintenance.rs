//! StopMaintenance: machines are up again and leave the schedule; their agents may come back.

use crate::command::StopMaintenance;
use crate::machine::Outcome;
use crate::outcome::Rejection;
use crate::registry::Registry;

impl Registry {
    pub(super) fn stop_maintenance(&mut self, command: &StopMaintenance) -> Result<Outcome, Rejection> {
        self.check_stop_maintenance(command)?;
        for machine in self.named_machines(&command.machines) {
            self.take_machine(&machine.name());
        }
        Ok(Outcome::MaintenanceChanged)
    }
}
