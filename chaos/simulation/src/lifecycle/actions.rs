//! Carries out the operator's actions on machines and masters, a little in each step of the simulation.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::Result;
use chaos::lifecycle::{FleetError, MachineAction};
use master_server::InitialState;
use tokio::sync::oneshot;

use super::machine::{AgentMachine, AgentState};
use super::{COUNTERS, lock};
use crate::network::HostId;
use crate::random::Random;
use crate::run::Run;

/// How long a kill waits for a commit to interrupt, microseconds.
const COMMIT_WAIT: u64 = 1_500_000;
/// Changes of that commit that may still reach the disk.
const CHANGES_MAX: u64 = 3;
/// How long an action on the masters waits for other faults to end, microseconds.
const TURN_WAIT: u64 = 6_000_000;

pub(super) enum Action {
    StartAgent(AgentMachine),
    OnMachine(AgentMachine, MachineAction),
    RollingRestart,
    Replace(usize),
    Restore(Arc<InitialState>),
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

impl Run<'_> {
    /// Advances every action, and stops the hosts of agents that have exited.
    pub(crate) fn operate(&mut self) -> Result<()> {
        let Some(mut lifecycle) = self.lifecycle.take() else {
            return Ok(());
        };
        lifecycle.jobs.append(&mut lock(&lifecycle.fleet.queue));
        for mut job in std::mem::take(&mut lifecycle.jobs) {
            match self.advance(&mut job)? {
                // The operator may have stopped waiting.
                Some(outcome) => drop(job.reply.send(outcome)),
                None => lifecycle.jobs.push(job),
            }
        }
        for machine in &lifecycle.machines {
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
            self.kill_agent(machine);
        }
        self.lifecycle = Some(lifecycle);
        Ok(())
    }

    /// `None` while the action is in progress.
    fn advance(&mut self, job: &mut Job) -> Result<Option<Outcome>> {
        let now = self.now();
        match &job.action {
            Action::StartAgent(machine) => Ok(self.start_agent(machine, &mut job.has_begun)),
            Action::OnMachine(machine, action) => Ok(self.on_machine(machine, *action, &mut job.deadline)),
            _ if job.has_begun => Ok(self.are_masters_settled().then_some(Ok(()))),
            Action::Replace(_) if self.plan.masters == 1 => Ok(Some(Err(FleetError::Unsupported))),
            action => {
                job.has_begun = self.begin_on_masters(action)?;
                let is_late = !job.has_begun && now >= *job.deadline.get_or_insert(now + TURN_WAIT);
                Ok(is_late.then(|| Err(FleetError::Refused("the masters are under other faults".to_owned()))))
            }
        }
    }

    fn start_agent(&mut self, machine: &AgentMachine, has_begun: &mut bool) -> Option<Outcome> {
        let mut state = machine.state();
        match &state.agent {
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
                self.net.refuse(machine.host, false);
                self.trace.numbers(self.now(), "started", &[machine.host as u64]);
                self.sim.bounce(machine.name.as_str());
                None
            }
        }
    }

    fn kill_agent(&mut self, machine: &AgentMachine) {
        machine.state().agent = AgentState::Down;
        self.net.freeze(machine.host, false);
        self.net.refuse(machine.host, true);
        self.trace.numbers(self.now(), "killed", &[machine.host as u64]);
        self.sim.crash(machine.name.as_str());
    }

    fn on_machine(
        &mut self,
        machine: &AgentMachine,
        action: MachineAction,
        deadline: &mut Option<u64>,
    ) -> Option<Outcome> {
        use MachineAction as A;
        let is_down = machine.state().agent == AgentState::Down;
        match action {
            A::Stop if !is_down => {
                machine.state().stop.notify_one();
                return None;
            }
            A::Kill | A::Reboot | A::Reinstall => return self.crash(machine, action, deadline).then_some(Ok(())),
            A::Freeze | A::Thaw => self.net.freeze(machine.host, action == A::Freeze && !is_down),
            A::Usr1 => machine.state().leave.notify_one(),
            A::AddCpu => machine.state().added_cpus += 1,
            A::FillDisk | A::FreeDisk => machine.simulated.set_disk_full(action == A::FillDisk),
            // The code of 0.3.0 cannot run here. Its stand-in is this agent, whose records are converted for the upgrade.
            A::Stop | A::InstallPrevious => {}
            A::Upgrade => {
                let converted = machine.simulated.store_as_0_3_0();
                return Some(converted.map_err(|error| FleetError::Defect(error.to_string())));
            }
            _ => return Some(Err(FleetError::Unsupported)),
        }
        Some(Ok(()))
    }

    /// Kills the agent or its whole machine, half of the time in the middle of a commit. Returns whether that is done.
    fn crash(&mut self, machine: &AgentMachine, action: MachineAction, deadline: &mut Option<u64>) -> bool {
        let now = self.now();
        let random = || Random::of(self.plan.seed, &format!("crash/{}/{now}", machine.name));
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
        let is_silent = action != MachineAction::Kill && random().next().is_multiple_of(3);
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

    fn are_masters_settled(&self) -> bool {
        self.members().into_iter().all(|host| self.is_settled(host))
    }

    /// Returns false if other faults are in the way.
    fn begin_on_masters(&mut self, action: &Action) -> Result<bool> {
        let members = self.members();
        match action {
            Action::RollingRestart => self.upgrades.extend(members),
            Action::Replace(number) if self.may_lose_a_disk() => {
                self.replace(members[number % members.len()], false)?
            }
            // The end of a fault would start an old master again.
            Action::Restore(state) if self.active.is_empty() && self.are_masters_settled() => {
                self.restore(&members, state)?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Stops all masters, and starts a new cluster from a backup on their machines.
    fn restore(&mut self, members: &[HostId], state: &Arc<InitialState>) -> Result<()> {
        let mut initial_cluster = BTreeMap::new();
        for host in members {
            self.kill(*host)?;
            let mut machine = self.cluster.machines[*host].lock();
            machine.become_new_member(self.next_node, Vec::new());
            self.next_node += 1;
            initial_cluster.extend([machine.raft_address()]);
        }
        self.oracle.forget_cluster();
        for host in members {
            let mut machine = self.cluster.machines[*host].lock();
            machine.config.initial_cluster.clone_from(&initial_cluster);
            machine.config.initial_state = Some(state.clone());
            drop(machine);
            self.start(*host)?;
        }
        Ok(())
    }
}
