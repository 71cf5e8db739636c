//! UpdateMaintenanceSchedule: machines are to be taken down at these times, and no others.

use std::collections::BTreeMap;

use super::Changes;
use crate::command::UpdateMaintenanceSchedule;
use crate::effect::Effect;
use crate::ids::AgentId;
use crate::machine::Outcome;
use crate::outcome::Rejection;
use crate::registry::{Machine, Registry};

/// From when on a machine is unavailable, and for how long.
type Time = (i64, Option<i64>);

impl Registry {
    pub(super) fn update_maintenance_schedule(
        &mut self,
        command: &UpdateMaintenanceSchedule,
        changes: &mut Changes,
    ) -> Result<Outcome, Rejection> {
        let schedule = command.schedule.decode().map_err(|error| Rejection::Malformed {
            what: "schedule",
            why: error.to_string(),
        })?;
        self.check_schedule(&schedule)?;
        let before = self.unavailable_agents();
        let mut machines = Vec::new();
        for (window, place) in schedule.windows.iter().zip(0..) {
            let unavailability = &window.unavailability;
            machines.extend(window.machine_ids.iter().zip(0..).map(|(id, own_place)| Machine {
                hostname: id.hostname.clone(),
                ip: id.ip.clone(),
                window: place,
                place: own_place,
                start: unavailability.start.nanoseconds,
                duration: unavailability.duration.map(|duration| duration.nanoseconds),
                // What is down stays so until its maintenance is stopped.
                is_down: self.is_down(id),
            }));
        }
        for name in self.machine_names() {
            self.take_machine(&name);
        }
        for machine in machines {
            self.put_machine(machine);
        }
        let after = self.unavailable_agents();
        let mut changed: Vec<&AgentId> = before.keys().chain(after.keys()).collect();
        changed.sort();
        changed.dedup();
        for agent_id in changed {
            if before.get(agent_id) != after.get(agent_id) {
                changes.effect(Effect::AgentUnavailabilityChanged {
                    agent_id: agent_id.clone(),
                });
            }
        }
        Ok(Outcome::MaintenanceChanged)
    }

    fn unavailable_agents(&self) -> BTreeMap<AgentId, Time> {
        let time = |machine: &Machine| (machine.start, machine.duration);
        self.agents()
            .filter_map(|agent| Some((agent.id.clone(), time(self.machine_of(agent)?))))
            .collect()
    }
}
