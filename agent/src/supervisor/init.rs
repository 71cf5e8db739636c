//! The first process in the PID namespace of a task that containerd does not run.
//!
//! The kernel discards the signals that PID 1 has no handler for, so the task's program must not be PID 1. It starts
//! beside this process, as a child of the supervisor, which thus sees its real exit status.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};

use nix::sys::signal::{SigSet, Signal};
use nix::sys::wait::{WaitPidFlag, waitpid};

use super::{LAUNCH, mounts};
use crate::spec::{PROCESS_PATH, SUBCOMMAND};

/// The argument after [`LAUNCH`] that selects [`main`].
pub(super) const INIT: &str = "init";
const READY: &str = "ready";
/// A shell reaps all children while it waits for one. It loads nothing once it is ready, when volumes may cover the host's programs.
const SHELL_INIT: &str =
    r#"{ [ -z "$1" ] || mount -n -t proc -o nosuid,nodev,noexec proc "$1" 2>&1; } && echo ready && (read _); exit"#;

/// A running init process. Dropping it ends the namespace, and waits until the namespace's other processes are reaped.
pub(super) struct Init(Option<Child>);

impl Init {
    /// Starts it from a thread that has just unshared its PID namespace. `scratch` is an empty directory.
    pub(super) fn start(scratch: &Path) -> Result<Init, String> {
        Init::spawn(
            Command::new("/proc/self/exe")
                .args([SUBCOMMAND, LAUNCH, INIT])
                .current_dir(scratch),
        )
    }

    /// The same for a task that is not root, and so cannot look into this process. Loading a shell takes a tenth of the time that
    /// loading this program does. It mounts the namespace's `/proc` at `proc`, which a process outside cannot do.
    pub(super) fn start_shell(proc: Option<&Path>) -> Result<Init, String> {
        Init::spawn(
            Command::new("/bin/sh")
                .args(["-c", SHELL_INIT, INIT])
                .args(proc)
                .current_dir("/"),
        )
    }

    fn spawn(command: &mut Command) -> Result<Init, String> {
        let failed = |error: std::io::Error| format!("cannot start the container's init process: {error}");
        let child = command
            .env_clear()
            .env("PATH", PROCESS_PATH)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn();
        let mut child = child.map_err(failed)?;
        let report = child
            .stdout
            .take()
            .ok_or("the container's init process has no output")?;
        let init = Init(Some(child));
        let mut line = String::new();
        BufReader::new(report).read_line(&mut line).map_err(failed)?;
        match line.trim() {
            READY => Ok(init),
            reason => Err(format!("the container's init process exited: {reason}")),
        }
    }

    /// Lets it run until the supervisor kills the task's remaining processes, or exits.
    pub(super) fn detach(mut self) {
        // Its standard input has to stay open.
        std::mem::forget(self.0.take());
    }
}

impl Drop for Init {
    fn drop(&mut self) {
        if let Some(Err(error)) = self.0.as_mut().map(Child::wait) {
            complain!("cannot wait for the container's init process: {error}");
        }
    }
}

/// Reaps orphans until its standard input is closed.
pub(super) fn main() -> ExitCode {
    let exits = SigSet::from(Signal::SIGCHLD);
    // The container can look into `/proc/1/root`.
    let prepared = mounts::enter_empty().and_then(|()| exits.thread_block().map_err(|error| error.to_string()));
    if let Err(reason) = prepared {
        println!("{reason}");
        return ExitCode::FAILURE;
    }
    std::thread::spawn(move || {
        while exits.wait().is_ok() {
            while waitpid(None, Some(WaitPidFlag::WNOHANG)).is_ok_and(|status| status.pid().is_some()) {}
        }
    });
    println!("{READY}");
    match std::io::copy(&mut std::io::stdin(), &mut std::io::sink()) {
        Ok(_) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}
