//! Operations on a machine, and the service manager that restarts its agent.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{Lane, Operation, Operator, Outcome};
use crate::lifecycle::fleet::{FleetError, MachineAction};
use crate::lifecycle::ledger::VolumeState;
use crate::random::Random;

/// `RestartSec=` of the packaged unit.
const RESTART_PAUSE: Duration = Duration::from_secs(2);

impl Operator {
    /// Starts the agents, some on the previous release, and keeps them running.
    pub(in crate::lifecycle) async fn install(self: &Arc<Self>, background: &mut JoinSet<()>) {
        let mut draw = Random::named(self.context.settings.seed, "lifecycle-install");
        for machine in 0..self.context.machines.len() {
            if let Err(error) = self.choose_release(machine, &mut draw).await {
                self.record(Operation::Upgrade, self.hostname(machine), Err(error));
            }
            if self.context.settings.operations.contains(&Operation::Resize)
                && let Err(error) = self.resize_disk(machine).await
            {
                self.record(Operation::Resize, self.hostname(machine), Err(error));
            }
            self.start(machine).await;
            background.spawn(Arc::clone(self).keep_running(machine));
        }
    }

    pub(super) fn hostname(&self, machine: usize) -> &str {
        &self.context.machines[machine].hostname
    }

    /// Does what `Restart=always` does, unless an operation has the agent's process.
    async fn keep_running(self: Arc<Self>, machine: usize) {
        loop {
            sleep(RESTART_PAUSE).await;
            let Ok(_guard) = self.lanes[&Lane::Process(machine)].try_lock() else {
                continue;
            };
            if !self.context.fleet.agent_runs(machine).await {
                self.context.ledger().count("agent/restarted-after-exit");
                self.start(machine).await;
            }
        }
    }

    /// If the agent refuses, the service manager retries, and the checks report the error if it lasts.
    pub(super) async fn start(&self, machine: usize) {
        let error = self.context.fleet.start_agent(machine).await.err();
        let what = match &error {
            None => "the agent is started".to_owned(),
            Some(error) => format!("the agent does not start: {error}"),
        };
        let (hostname, mut ledger) = (self.hostname(machine), self.context.ledger());
        let last = ledger.report.steps.iter().rfind(|step| step.target == hostname);
        if last.is_none_or(|step| step.what != what) {
            ledger.step(hostname, what.clone());
            if let Some(FleetError::Harness(_)) = error {
                ledger.report.failures.push(format!("{hostname}: {what}"));
            }
        }
        ledger.machines[machine].start_error = error.map(|error| error.to_string());
    }

    pub(super) async fn act(&self, machine: usize, action: MachineAction) -> Outcome {
        self.context.fleet.on_machine(machine, action).await?;
        self.context.step(self.hostname(machine), format!("{action:?}"));
        Ok(())
    }

    /// Chooses the release for an empty work directory.
    async fn choose_release(&self, machine: usize, draw: &mut Random) -> Outcome {
        // The first machine always has the release under test.
        let upgrades = self.context.settings.operations.contains(&Operation::Upgrade);
        if upgrades && machine > 0 && (machine == 1 || draw.percent(30)) {
            self.act(machine, MachineAction::InstallPrevious).await?;
            self.context.ledger().machines[machine].runs_previous_release = true;
        }
        Ok(())
    }

    pub(super) async fn on_agent(&self, operation: Operation, machine: usize, draw: &mut Random) -> Outcome {
        let outcome = self.take_down(operation, machine, draw).await;
        self.start(machine).await;
        outcome
    }

    async fn take_down(&self, operation: Operation, machine: usize, draw: &mut Random) -> Outcome {
        use MachineAction as A;
        match operation {
            Operation::Kill => self.act(machine, A::Kill).await?,
            Operation::Reboot => self.act(machine, A::Reboot).await?,
            Operation::Freeze => {
                self.act(machine, A::Freeze).await?;
                self.hold(draw).await;
                return self.act(machine, A::Thaw).await;
            }
            Operation::Absence => {
                let action = [A::Stop, A::Kill, A::Reboot, A::Freeze][draw.below(4)];
                self.act(machine, action).await?;
                let (shortest, longest) = self.context.settings.absence;
                sleep(draw.duration(shortest, longest)).await;
                return match action {
                    A::Freeze => self.act(machine, A::Thaw).await,
                    _ => Ok(()),
                };
            }
            Operation::Usr1 => {
                self.act(machine, A::Usr1).await?;
                let mut pauses = self.context.pauses();
                while self.context.fleet.agent_runs(machine).await {
                    pauses.wait().await;
                }
            }
            Operation::AddResources => {
                self.act(machine, A::Stop).await?;
                self.act(machine, A::AddCpu).await?;
                self.context.ledger().machines[machine].added_cpus += 1;
            }
            Operation::Upgrade => {
                self.act(machine, A::Stop).await?;
                self.act(machine, A::Upgrade).await?;
                self.context.ledger().machines[machine].runs_previous_release = false;
            }
            Operation::Reinstall => return self.reinstall(machine, draw).await,
            Operation::Resize => return self.resize(machine, draw).await,
            Operation::Clone => return self.replace_by_clone(machine, draw).await,
            _ => self.act(machine, A::Stop).await?,
        }
        self.hold(draw).await;
        Ok(())
    }

    async fn reinstall(&self, machine: usize, draw: &mut Random) -> Outcome {
        self.retire(machine, draw).await?;
        match self.choose_release(machine, draw).await {
            Err(FleetError::Unsupported) => Ok(()),
            outcome => outcome,
        }
    }

    /// Marks the agent gone, and empties its machine.
    pub(super) async fn retire(&self, machine: usize, draw: &mut Random) -> Outcome {
        let agent = self.agent_id(machine)?;
        // The machine has died, or is retired while it works.
        if draw.percent(50) {
            self.act(machine, MachineAction::Reboot).await?;
            self.hold(draw).await;
        }
        self.discard_volumes(machine);
        self.mark_gone(machine, &agent).await;
        self.hold(draw).await;
        self.act(machine, MachineAction::Reinstall).await?;
        self.discard_volumes(machine);
        Ok(())
    }

    fn discard_volumes(&self, machine: usize) {
        let mut ledger = self.context.ledger();
        for volume in ledger.volumes.values_mut().filter(|it| it.machine == machine) {
            volume.state = VolumeState::Discarded;
        }
    }

    pub(super) async fn fill_disk(&self, machine: usize, draw: &mut Random) -> Outcome {
        self.act(machine, MachineAction::FillDisk).await?;
        self.hold(draw).await;
        self.act(machine, MachineAction::FreeDisk).await
    }
}
