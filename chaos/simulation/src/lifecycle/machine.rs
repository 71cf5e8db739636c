//! A machine with a real agent. The agent has a host of its own; the processes that it starts run on another one, so that
//! they outlive it.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use agent::simulated::{self, Process, Sandbox};
use agent::{AgentConfig, AgentError, ReconfigurationPolicy};
use chaos::lifecycle::{Script, TASK_VARIABLE, TOKEN_FILE, VOLUME_PATH, WRONG_TOKEN, resources_flag, run_executor};
use credentials::Credential;
use seams::Seams;
use tokio::sync::{Notify, mpsc};
use tokio::time::sleep;

use super::lock;
use crate::cluster::millis;
use crate::network::HostId;
use crate::random::Random;

const WORK_DIR: &str = "/var/lib/mesoraft-agent";
pub(crate) const AGENT_PORT: u16 = 5051;
/// The command line of the custom executor.
pub(super) const EXECUTOR: &str = "lifecycle-executor";

/// The state of an agent's process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum AgentState {
    Down,
    Starting,
    Running,
    /// It has exited by itself, and its host is still to be stopped.
    Exited(Result<(), Failure>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) text: String,
    /// The work directory failed, as it does when it is full or the agent is killed in a commit.
    pub(super) is_of_disk: bool,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) agent: AgentState,
    pub(super) added_cpus: u32,
    pub(super) detects_disk: bool,
    /// Its links are cut, as after a power failure.
    pub(super) is_off: bool,
    /// The task of every process that has started.
    pub(super) starts: Vec<String>,
    pub(super) stop: Arc<Notify>,
    pub(super) leave: Arc<Notify>,
}

/// Cheap to clone; all clones are the same.
#[derive(Clone, Debug)]
pub(crate) struct AgentMachine {
    pub(crate) host: HostId,
    pub(super) name: String,
    pub(super) address: Ipv4Addr,
    pub(crate) simulated: simulated::Machine,
    pub(crate) credential: Option<Credential>,
    masters: Vec<String>,
    seams: Seams,
    state: Arc<Mutex<State>>,
}

impl AgentMachine {
    /// Also returns the processes that it will start, for [`AgentMachine::run_processes`].
    pub(crate) fn new(
        host: HostId,
        name: String,
        address: Ipv4Addr,
        masters: Vec<String>,
        seams: Seams,
    ) -> (AgentMachine, mpsc::Receiver<Process>) {
        let (simulated, processes) = simulated::Machine::new(Path::new(WORK_DIR));
        let state = State {
            agent: AgentState::Down,
            added_cpus: 0,
            detects_disk: false,
            is_off: false,
            starts: Vec::new(),
            stop: Arc::default(),
            leave: Arc::default(),
        };
        let machine = AgentMachine {
            host,
            name,
            address,
            simulated,
            credential: None,
            masters,
            seams,
            state: Arc::new(Mutex::new(state)),
        };
        (machine, processes)
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    fn config(&self) -> AgentConfig {
        let added_cpus = self.state().added_cpus;
        let mut config = AgentConfig::new(self.masters.clone(), WORK_DIR.into());
        (config.ip, config.port, config.hostname) = (self.address, AGENT_PORT, Some(self.name.clone()));
        config.resources = resources_flag(added_cpus, self.state().detects_disk);
        if added_cpus > 0 {
            config.reconfiguration_policy = ReconfigurationPolicy::Additive;
        }
        // The result would depend on who runs the simulation.
        config.switch_user = false;
        config.credential.clone_from(&self.credential);
        config
    }

    /// The software of the agent's host.
    pub(crate) async fn software(self) {
        let result = self.run_agent().await.map_err(|error| Failure {
            is_of_disk: matches!(error, AgentError::Store(_)),
            text: format!("{:#}", anyhow::Error::new(error)),
        });
        self.state().agent = AgentState::Exited(result);
    }

    async fn run_agent(&self) -> Result<(), AgentError> {
        let agent = self.simulated.start_agent(self.config(), self.seams.clone()).await?;
        let (stop, leave) = {
            let mut state = self.state();
            state.agent = AgentState::Running;
            (state.stop.clone(), state.leave.clone())
        };
        let leaving = agent.leave();
        tokio::spawn(async move {
            leave.notified().await;
            leaving.await;
        });
        agent.run_until(stop.notified()).await
    }

    /// Runs each process that the agent starts. `seams` are those of the host on which this runs.
    pub(crate) async fn run_processes(self, mut processes: mpsc::Receiver<Process>, seams: Seams, mut random: Random) {
        while let Some(process) = processes.recv().await {
            // Some fetch files first, and some outlast the grace period of a kill.
            let mut delay = |longest| {
                millis(if random.percent(15) {
                    random.between(0, longest)
                } else {
                    5
                })
            };
            let (startup, shutdown) = (delay(2_000), delay(4_000));
            let program = self
                .clone()
                .program(process.command().clone(), process.sandbox(), seams.clone());
            tokio::spawn(process.supervise(startup, shutdown, program));
        }
    }

    /// Returns the exit code.
    async fn program(self, command: simulated::Command, sandbox: Sandbox, seams: Seams) -> i32 {
        if command.value == EXECUTOR {
            return i32::from(run_executor(seams, command.environment).await.is_err());
        }
        self.state()
            .starts
            .extend(command.environment.get(TASK_VARIABLE).cloned());
        let token_file = Path::new(VOLUME_PATH).join(TOKEN_FILE);
        match Script::parse(&command.value).expect("the frameworks launch only scripts") {
            Script::Forever => std::future::pending().await,
            Script::Exit { code, after } => {
                sleep(after).await;
                code.into()
            }
            Script::Write(token) => i32::from(sandbox.write(&token_file, token.as_bytes()).is_err()),
            Script::Verify(token) => match sandbox.read(&token_file) {
                Ok(content) if content == token.as_bytes() => 0,
                _ => WRONG_TOKEN.into(),
            },
        }
    }
}
