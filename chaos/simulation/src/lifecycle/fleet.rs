//! The simulated machines and masters as the operator sees them.

use std::path::Path;
use std::sync::Mutex;

use chaos::lifecycle::{
    Fleet, FleetError, FleetResult, Machine, MachineAction, MasterAction, Process, TASK_VARIABLE, TOKEN_FILE,
};
use futures_util::future::BoxFuture;
use tokio::sync::oneshot;

use super::actions::{Action, Job};
use super::lock;
use super::machine::{AGENT_PORT, AgentMachine, AgentState, EXECUTOR};
use crate::faults::Backups;

pub(crate) struct SimulatedFleet {
    machines: Vec<AgentMachine>,
    backups: Backups,
    /// Requested, and not yet seen by the run.
    pub(super) queue: Mutex<Vec<Job>>,
}

fn ready<'a, T: Send + 'a>(value: T) -> FleetResult<'a, T> {
    Box::pin(std::future::ready(Ok(value)))
}

fn harness(error: impl ToString) -> FleetError {
    FleetError::Harness(error.to_string())
}

impl SimulatedFleet {
    pub(super) fn new(machines: Vec<AgentMachine>, backups: Backups) -> Self {
        SimulatedFleet {
            machines,
            backups,
            queue: Mutex::default(),
        }
    }

    fn request(&self, action: Action) -> FleetResult<'_, ()> {
        let (reply, done) = oneshot::channel();
        lock(&self.queue).push(Job::new(action, reply));
        Box::pin(async move { done.await.map_err(harness)? })
    }
}

impl Fleet for SimulatedFleet {
    fn machines(&self) -> Vec<Machine> {
        let describe = |machine: &AgentMachine| Machine {
            hostname: machine.name.clone(),
            address: format!("{}:{AGENT_PORT}", machine.address),
        };
        self.machines.iter().map(describe).collect()
    }

    fn executor_command(&self) -> String {
        EXECUTOR.to_owned()
    }

    fn start_agent(&self, machine: usize) -> FleetResult<'_, ()> {
        self.request(Action::StartAgent(self.machines[machine].clone()))
    }

    fn agent_runs(&self, machine: usize) -> BoxFuture<'_, bool> {
        let runs = self.machines[machine].state().agent != AgentState::Down;
        Box::pin(std::future::ready(runs))
    }

    fn set_disk(&self, machine: usize, megabytes: u32) -> FleetResult<'_, ()> {
        self.machines[machine].state().detects_disk = true;
        self.machines[machine].simulated.set_detected_disk(megabytes);
        ready(())
    }

    fn boot_image(&self, machine: usize, original: usize) -> FleetResult<'_, ()> {
        let original = &self.machines[original].simulated;
        if !original.has_recorded_identity() {
            return Box::pin(async { Err(FleetError::Refused("the original's disk was full".to_owned())) });
        }
        self.machines[machine].simulated.boot_image_of(original);
        ready(())
    }

    fn on_machine(&self, machine: usize, action: MachineAction) -> FleetResult<'_, ()> {
        self.request(Action::OnMachine(self.machines[machine].clone(), action))
    }

    fn on_masters(&self, action: MasterAction) -> FleetResult<'_, ()> {
        Box::pin(async move {
            let action = match action {
                MasterAction::RollingRestart => Action::RollingRestart,
                MasterAction::Replace(number) => Action::Replace(number),
                MasterAction::Backup => return self.backups.clone().save().await,
                MasterAction::Restore => Action::Restore,
            };
            self.request(action).await
        })
    }

    fn processes(&self, machine: usize) -> FleetResult<'_, Vec<Process>> {
        let describe = |mut command: agent::simulated::Command| match command.value == EXECUTOR {
            true => Process::Executor(command.environment.remove("MESOS_EXECUTOR_ID").unwrap_or_default()),
            false => Process::Task(command.environment.remove(TASK_VARIABLE).unwrap_or_default()),
        };
        ready(
            self.machines[machine]
                .simulated
                .processes()
                .into_iter()
                .map(describe)
                .collect(),
        )
    }

    fn starts(&self, machine: usize) -> FleetResult<'_, Vec<String>> {
        ready(self.machines[machine].state().starts.clone())
    }

    fn read_volume<'a>(&'a self, machine: usize, role: &'a str, id: &'a str) -> FleetResult<'a, Option<String>> {
        let path = Path::new("volumes/roles").join(role).join(id).join(TOKEN_FILE);
        let content = self.machines[machine].simulated.volume_files().remove(&path);
        ready(content.map(|content| String::from_utf8_lossy(&content).into_owned()))
    }

    /// A simulated machine has no mounts, cgroups, containers or network rules.
    fn leftovers(&self, machine: usize) -> FleetResult<'_, Vec<String>> {
        let processes = self.machines[machine].simulated.processes().into_iter();
        ready(
            processes
                .map(|command| format!("the process '{}'", command.value))
                .collect(),
        )
    }
}
