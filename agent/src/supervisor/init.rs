//! The first process in the PID namespace of a container from `--image_dir`.
//!
//! The kernel discards the signals that PID 1 has no handler for, so the task's program must not be PID 1. It starts
//! beside this process, as a child of the supervisor, which thus sees its real exit status.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};

use nix::sys::signal::{SigSet, Signal};
use nix::sys::wait::{WaitPidFlag, waitpid};

use super::{LAUNCH, mounts};
use crate::spec::SUBCOMMAND;

/// The argument after [`LAUNCH`] that selects [`main`].
pub(super) const INIT: &str = "init";
const READY: &str = "ready";

/// A running init process. Dropping it ends the namespace, and waits until the namespace's other processes are reaped.
pub(super) struct Init(Option<Child>);

impl Init {
    /// Starts it from a thread that has just unshared its PID namespace. `scratch` is an empty directory.
    pub(super) fn start(scratch: &Path) -> Result<Init, String> {
        let failed = |error: std::io::Error| format!("cannot start the container's init process: {error}");
        let (report, output) = std::io::pipe().map_err(failed)?;
        let child = Command::new("/proc/self/exe")
            .args([SUBCOMMAND, LAUNCH, INIT])
            .current_dir(scratch)
            .env_clear()
            .stdin(Stdio::piped())
            .stdout(output)
            .stderr(Stdio::null())
            .spawn();
        let init = Init(Some(child.map_err(failed)?));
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
