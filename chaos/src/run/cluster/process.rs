//! One process: started, signalled and ended by its id. It never outlives this one, and its output outlives it.

use std::path::Path;
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use local_cluster::Launch;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::process::{Child, Command};
use tokio::time::timeout;

/// Limit of waiting for a process that was sent SIGKILL: only a disk that does not answer can hold it up.
const KILL_LIMIT: Duration = Duration::from_secs(20);

/// A process that was started and has not been seen to end.
#[derive(Debug)]
pub(crate) struct Process {
    launch: Launch,
    child: Child,
    pid: i32,
}

/// A command of the program under test, which is killed when it is dropped.
pub(crate) fn command(program: &Path) -> Command {
    let mut command = Command::from(local_cluster::command(program));
    command.kill_on_drop(true);
    command
}

impl Process {
    pub(crate) fn spawn(launch: &Launch) -> Result<Process> {
        let child = launch.spawn(|command| Command::from(command).process_group(0).kill_on_drop(true).spawn())?;
        let pid = child.id().and_then(|pid| i32::try_from(pid).ok());
        Ok(Process {
            launch: launch.clone(),
            child,
            pid: pid.with_context(|| format!("{} exited during startup", launch.name))?,
        })
    }

    pub(crate) fn pid(&self) -> i32 {
        self.pid
    }

    /// Sends a signal; fails when the process has ended.
    pub(crate) fn signal(&self, signal: Signal) -> Result<()> {
        kill(Pid::from_raw(self.pid), signal).with_context(|| format!("cannot send {signal} to {}", self.launch.name))
    }

    /// `kill -9`, and waits until it is gone.
    pub(crate) async fn kill(mut self) -> Result<()> {
        self.child
            .start_kill()
            .with_context(|| format!("cannot kill {}", self.launch.name))?;
        match timeout(KILL_LIMIT, self.child.wait()).await {
            Ok(ended) => ended
                .map(drop)
                .with_context(|| format!("cannot wait for {}", self.launch.name)),
            Err(_) => bail!("{} (process {}) did not exit", self.launch.name, self.pid),
        }
    }

    /// SIGTERM, and waits for at most `limit`; then SIGKILL. Whether it ended by itself, with success.
    pub(crate) async fn terminate(mut self, limit: Duration) -> Result<bool> {
        self.signal(Signal::SIGTERM)?;
        match timeout(limit, self.child.wait()).await {
            Ok(ended) => Ok(ended
                .with_context(|| format!("cannot wait for {}", self.launch.name))?
                .success()),
            Err(_) => self.kill().await.map(|()| false),
        }
    }

    /// How it ended, if it has.
    pub(crate) fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// The last line of its output that is not blank.
    pub(crate) fn last_words(&self) -> String {
        self.launch.last_line().unwrap_or_default()
    }
}
