//! Simulated processes, and what a supervisor does for each.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use super::Machine;
use crate::processes::Change;
use crate::spec::{Exit, Phase, ProcessStatus};

const SIGKILL: i32 = 9;
const SIGTERM: i32 = 15;

/// What a machine knows of a process.
#[derive(Debug)]
pub(super) struct Supervisor {
    pub(super) command: Command,
    pub(super) status: Option<ProcessStatus>,
    /// Takes the grace periods of kills; `None` once the supervisor is gone.
    pub(super) kills: Option<mpsc::Sender<Duration>>,
}

/// What a process was started with.
#[derive(Clone, Debug)]
pub struct Command {
    /// The shell text or program.
    pub value: String,
    /// The arguments of a program, `argv[0]` included.
    pub arguments: Vec<String>,
    /// Its whole environment.
    pub environment: BTreeMap<String, String>,
}

/// A process that the agent has started. Nothing happens to it until [`Process::supervise`] runs, which should be on
/// another runtime than the agent, so that it outlives the agent.
#[derive(Debug)]
pub struct Process {
    pub(super) machine: Machine,
    pub(super) name: String,
    pub(super) directory: PathBuf,
    pub(super) sandbox: PathBuf,
    pub(super) command: Command,
    pub(super) pid: i32,
    pub(super) kills: mpsc::Receiver<Duration>,
}

/// The persistent volumes in the sandbox of a process.
#[derive(Clone, Debug)]
pub struct Sandbox {
    machine: Machine,
    path: PathBuf,
}

impl Sandbox {
    fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        let (link, file) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::NotFound)?;
        let volume = self.machine.state().links.get(&self.path.join(link)).cloned();
        Ok(volume.ok_or(io::ErrorKind::NotFound)?.join(file))
    }

    /// Reads `VOLUME/FILE`.
    pub fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let path = self.resolve(path)?;
        let content = self.machine.state().disk.read(&path).map(<[u8]>::to_vec);
        Ok(content.ok_or(io::ErrorKind::NotFound)?)
    }

    /// Writes `VOLUME/FILE` durably.
    pub fn write(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        let path = self.resolve(path)?;
        let mut state = self.machine.state();
        match state.disk.is_full {
            true => Err(io::ErrorKind::StorageFull.into()),
            false => state.disk.write(&path, content),
        }
    }
}

impl Process {
    /// What it was started with.
    pub fn command(&self) -> &Command {
        &self.command
    }

    /// Its view of the disk.
    pub fn sandbox(&self) -> Sandbox {
        Sandbox {
            machine: self.machine.clone(),
            path: self.sandbox.clone(),
        }
    }

    /// Starts `program` after `startup`, and reports its exit code. After SIGTERM it takes `shutdown` to exit, unless its
    /// grace period ends first. If the machine restarts, it ends without a report.
    pub async fn supervise(mut self, startup: Duration, shutdown: Duration, program: impl Future<Output = i32>) {
        let mut status = ProcessStatus {
            pid: None,
            ..ProcessStatus::running(0)
        };
        sleep(startup).await;
        let exit = match self.kills.try_recv() {
            Err(mpsc::error::TryRecvError::Disconnected) => None,
            Ok(_) => Some(Exit::Signal(SIGTERM)),
            Err(mpsc::error::TryRecvError::Empty) => {
                status.pid = Some(self.pid);
                self.report(&status);
                self.run(shutdown, program).await
            }
        };
        if exit.is_some() {
            status.phase = Phase::Exited;
            status.killed = matches!(exit, Some(Exit::Signal(_)));
            status.exit = exit;
            self.report(&status);
        }
    }

    async fn run(&mut self, shutdown: Duration, program: impl Future<Output = i32>) -> Option<Exit> {
        let mut program = std::pin::pin!(program);
        let mut end: Option<(Instant, i32)> = None;
        loop {
            tokio::select! {
                biased;
                grace = self.kills.recv() => {
                    let now = Instant::now();
                    let ends = [(now + grace?, SIGKILL), (now + shutdown, SIGTERM)];
                    end = ends.into_iter().chain(end).min();
                }
                () = sleep_until(end.map_or_else(Instant::now, |(at, _)| at)), if end.is_some() => {
                    return end.map(|(_, signal)| Exit::Signal(signal));
                }
                code = &mut program, if end.is_none() => return Some(Exit::Code(code)),
            }
        }
    }

    fn report(&self, status: &ProcessStatus) {
        let mut state = self.machine.state();
        let Some(supervisor) = state
            .supervisors
            .get_mut(&self.directory)
            .filter(|it| it.kills.is_some())
        else {
            return;
        };
        let has_ended = status.phase == Phase::Exited;
        supervisor.status = Some(status.clone());
        if has_ended {
            supervisor.kills = None;
        }
        let process = self.name.clone();
        // An agent that is down reads the status when it starts.
        if let Some(changed) = &state.changed
            && let Err(error) = changed.try_send(Change { process, has_ended })
        {
            tracing::debug!(%error, "no agent was told of a change");
        }
    }
}
