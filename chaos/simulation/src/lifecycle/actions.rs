//! Carries out the operator's actions on machines and masters, a little in each step of the simulation.

use std::sync::Arc;

use anyhow::Result;
use chaos::fault::FaultKind;
use chaos::lifecycle::{FleetError, MachineAction};
use tokio::sync::oneshot;

use super::machine::{AgentMachine, AgentState};
use super::{COUNTERS, lock};
use crate::mechanisms::Mechanism;
use crate::random;
use crate::run::{CLIENT_SLEEP_MAX, Run};
use crate::time::now_micros;

/// How long a kill waits for a commit to interrupt, microseconds.
const COMMIT_WAIT: u64 = 1_500_000;
/// Changes of that commit that may still reach the disk.
const CHANGES_MAX: u64 = 3;

pub(super) enum Action {
    StartAgent(AgentMachine),
    OnMachine(AgentMachine, MachineAction),
    RollingRestart,
    Replace(usize),
    Restore,
}

type Outcome = Result<(), FleetError>;

pub(super) struct Job {
    action: Action,
    reply: oneshot::Sender<Outcome>,
    has_begun: bool,
    /// The end of its present wait, microseconds since the run began.
    deadline: Option<u64>,
}

impl Job {
    pub(super) fn new(action: Action, reply: oneshot::Sender<Outcome>) -> Job {
        Job {
            action,
            reply,
            has_begun: false,
            deadline: None,
        }
    }
}

impl Run {
    /// Advances every action, and stops the hosts of agents that have exited.
    pub(crate) fn operate(&mut self) -> Result<()> {
        self.agents.jobs.append(&mut lock(&self.agents.fleet.queue));
        for mut job in std::mem::take(&mut self.agents.jobs) {
            match self.advance(&mut job)? {
                // The operator may have stopped waiting.
                Some(outcome) => drop(job.reply.send(outcome)),
                None => self.agents.jobs.push(job),
            }
        }
        for number in 0..self.agents.machines.len() {
            let machine = &self.agents.machines[number];
            let AgentState::Exited(result) = machine.state().agent.clone() else {
                continue;
            };
            match result {
                Ok(()) => self.counters.add(&format!("{COUNTERS}agent/exited"), 1),
                Err(failure) if failure.is_of_disk => {
                    self.counters.add(&format!("{COUNTERS}agent/interrupted-commit"), 1)
                }
                Err(failure) => {
                    let what = format!("the agent of {} failed: {}", machine.name, failure.text);
                    self.oracle.violated("agent-lives", what);
                }
            }
            self.kill_agent(&machine.clone());
        }
        Ok(())
    }

    /// `None` while the action is in progress.
    fn advance(&mut self, job: &mut Job) -> Result<Option<Outcome>> {
        match &job.action {
            Action::StartAgent(machine) => return self.start_agent(machine, &mut job.has_begun),
            Action::OnMachine(machine, action) => return Ok(self.on_machine(machine, *action, &mut job.deadline)),
            _ if job.has_begun => {
                return Ok(self
                    .members()
                    .into_iter()
                    .all(|host| self.is_settled(host))
                    .then_some(Ok(())));
            }
            _ if self.agents.faults_end.is_cancelled() => {}
            Action::RollingRestart => job.has_begun = self.inject_operation(FaultKind::Upgrade, 0)?,
            Action::Replace(number) => job.has_begun = self.inject_operation(FaultKind::ReplaceMember, *number)?,
            Action::Restore => job.has_begun = self.restore(None)?,
        }
        Ok((!job.has_begun).then(|| Err(FleetError::Refused("it does not apply now".to_owned()))))
    }

    fn start_agent(&mut self, machine: &AgentMachine, has_begun: &mut bool) -> Result<Option<Outcome>> {
        let mut state = machine.state();
        Ok(match &state.agent {
            AgentState::Running => Some(Ok(())),
            AgentState::Exited(Err(failure)) if *has_begun => Some(Err(FleetError::Refused(failure.text.clone()))),
            AgentState::Down if *has_begun => Some(Err(FleetError::Refused("it exited at once".to_owned()))),
            AgentState::Starting | AgentState::Exited(_) => None,
            AgentState::Down => {
                *has_begun = true;
                state.agent = AgentState::Starting;
                (state.stop, state.leave) = (Arc::default(), Arc::default());
                if std::mem::take(&mut state.is_off) {
                    self.power(machine.host, true);
                }
                drop(state);
                self.trace.numbers(now_micros(), "started", &[machine.host as u64]);
                self.scheduler.start(machine.host, CLIENT_SLEEP_MAX)?;
                self.scheduler.spawn(machine.host, machine.clone().software())?;
                None
            }
        })
    }

    fn kill_agent(&mut self, machine: &AgentMachine) {
        machine.state().agent = AgentState::Down;
        self.trace.numbers(now_micros(), "killed", &[machine.host as u64]);
        self.scheduler.kill(machine.host);
    }

    fn on_machine(
        &mut self,
        machine: &AgentMachine,
        action: MachineAction,
        deadline: &mut Option<u64>,
    ) -> Option<Outcome> {
        use MachineAction as A;
        self.meetings.note(Mechanism::AgentFault);
        let is_down = machine.state().agent == AgentState::Down;
        match action {
            A::Stop if !is_down => {
                machine.state().stop.notify_one();
                return None;
            }
            A::Kill | A::Reboot | A::Reinstall => return self.crash(machine, action, deadline).then_some(Ok(())),
            A::Freeze | A::Thaw => self.scheduler.set_paused(machine.host, action == A::Freeze),
            A::Usr1 => machine.state().leave.notify_one(),
            A::AddCpu => machine.state().added_cpus += 1,
            A::FillDisk | A::FreeDisk => machine.simulated.set_disk_full(action == A::FillDisk),
            // The code of 0.3.0 cannot run here. Its stand-in is this agent, whose records are converted for the upgrade.
            A::Stop | A::InstallPrevious => {}
            A::Upgrade => {
                let converted = machine.simulated.store_as_0_3_0();
                return Some(converted.map_err(|error| FleetError::Defect(error.to_string())));
            }
        }
        Some(Ok(()))
    }

    /// Kills the agent or its whole machine, half of the time in the middle of a commit. Returns whether that is done.
    fn crash(&mut self, machine: &AgentMachine, action: MachineAction, deadline: &mut Option<u64>) -> bool {
        let now = now_micros();
        let random = || random::stream(self.plan.seed, &format!("crash/{}/{now}", machine.name));
        let deadline = *deadline.get_or_insert_with(|| {
            let mut random = random();
            if random.percent(50) {
                return now;
            }
            machine
                .simulated
                .kill_agent_after(random.between(0, CHANGES_MAX) as u32);
            now + COMMIT_WAIT
        });
        if now < deadline && machine.state().agent != AgentState::Down {
            return false;
        }
        // After a power failure, unlike an orderly reboot, no peer is told that the connections are gone.
        let is_silent = action != MachineAction::Kill && random().next_u64().is_multiple_of(3);
        if is_silent && !std::mem::replace(&mut machine.state().is_off, true) {
            self.power(machine.host, false);
        }
        self.kill_agent(machine);
        if action != MachineAction::Kill {
            machine.simulated.lose_power();
        }
        if action == MachineAction::Reinstall {
            machine.simulated.wipe();
        }
        true
    }
}
