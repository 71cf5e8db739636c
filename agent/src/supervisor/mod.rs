//! The process that owns one task process, so that the task survives the agent.
//!
//! Started by the agent as `<binary> agent-executor <work directory> for-task`, and then told its process directory. It reads its work
//! order, starts the process, writes every change of its state to a file and pokes the agent through a named pipe. It
//! takes kill orders from another named pipe and escalates from SIGTERM to SIGKILL by itself, so that a kill survives
//! the agent as well. Must never speak to the network, and never decide what a state means for a task: that is the
//! agent's business. Start reading at [`executor_main`].

mod checks;
mod container;
pub(crate) mod counter;
pub(crate) mod fetch;
pub(crate) mod images;
mod init;
mod launcher;
mod logs;
pub(crate) mod mounts;
mod ownership;
mod reaper;
mod run;
mod session;
pub(crate) mod setup;
pub(crate) mod shelter;
pub(crate) mod terminal;

use std::ffi::{OsStr, OsString};
use std::io::{BufRead, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use counter::Counter;

use crate::disk;
use crate::reserve::Reserve;
use crate::spec::{FILE_VERSION, Phase, ProcessSpec, ProcessStatus, SUBCOMMAND, names};
use crate::store::atomic;
pub use launcher::LAUNCH;

/// Follows the agent's work directory, in place of a process directory: that comes through the standard input, ended by a zero byte.
pub(crate) const UNASSIGNED: &str = "for-task";

/// Times a notification is offered to an agent whose pipe is full before the supervisor leaves it to the agent's sweep.
const NOTIFY_ATTEMPTS: u32 = 200;

/// Pause between two offers of a notification.
const NOTIFY_PAUSE: std::time::Duration = std::time::Duration::from_millis(10);

/// Runs one supervisor to its end; `arguments` are those after the subcommand: the process directory. Or, after [`LAUNCH`],
/// becomes the program that a supervisor names; that takes a process without further threads.
///
/// The exit code says only whether the supervisor itself did its work; how the process ended is in its status file.
pub fn executor_main(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let mut arguments = arguments.into_iter();
    let Some(directory) = arguments.next().map(PathBuf::from) else {
        complain!("{SUBCOMMAND}: expected the path of a process directory; this command is started by the agent");
        return ExitCode::from(2);
    };
    if directory.as_os_str() == LAUNCH {
        return match arguments.next() {
            Some(word) if word == init::INIT => init::main(),
            _ => launcher::main(),
        };
    }
    let supervised = match arguments.next() {
        Some(word) if word == UNASSIGNED => supervise_assigned(),
        _ => supervise(&directory),
    };
    match supervised {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            complain!("{SUBCOMMAND}: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Waits until the agent names a process directory; it may end without having a use for this supervisor.
fn supervise_assigned() -> Result<(), String> {
    let mut told = Vec::new();
    let heard = std::io::stdin().lock().read_until(0, &mut told);
    heard.map_err(|error| format!("cannot read from the agent: {error}"))?;
    let Some(directory) = told.strip_suffix(&[0]) else {
        return Ok(());
    };
    let directory = Path::new(OsStr::from_bytes(directory));
    let path = directory.join(names::LOG);
    let redirected = atomic::create(&path).and_then(|log| Ok(nix::unistd::dup2_stderr(log)?));
    redirected.map_err(|error| format!("cannot create {}: {error}", path.display()))?;
    supervise(directory)
}

/// Leaves the agent's session, so that a task has neither its terminal nor the signals from that.
fn detach() -> std::io::Result<()> {
    use nix::unistd::{Pid, getpgid, getpgrp, setpgid, setsid};
    setup::close_inherited_descriptors()?;
    if getpgrp() == Pid::this() {
        // The leader of a process group cannot create a session.
        setpgid(Pid::this(), getpgid(Some(Pid::parent()))?)?;
    }
    setsid()?;
    Ok(())
}

fn supervise(directory: &Path) -> Result<(), String> {
    if let Err(error) = detach() {
        complain!("cannot detach from the agent: {error}");
    }
    let lock_path = directory.join(names::LOCK);
    let lock = atomic::create(&lock_path).map_err(|error| format!("cannot create {}: {error}", lock_path.display()))?;
    if lock.try_lock().is_err() {
        return Err(format!(
            "{} is locked: another supervisor owns this process",
            lock_path.display()
        ));
    }
    let spec_path = directory.join(names::SPEC);
    let text = std::fs::read(&spec_path).map_err(|error| format!("cannot read {}: {error}", spec_path.display()))?;
    let spec: ProcessSpec =
        serde_json::from_slice(&text).map_err(|error| format!("cannot decode {}: {error}", spec_path.display()))?;
    if spec.version != FILE_VERSION {
        return Err(format!(
            "{} has version {}, expected {FILE_VERSION}",
            spec_path.display(),
            spec.version
        ));
    }
    shelter::enter(&spec.supervisors);
    launcher::widen_mask();
    if ProcessStatus::read(directory)?.is_some() {
        return Err(format!("{} was already started", directory.display()));
    }
    let reporter = Reporter {
        directory: directory.to_path_buf(),
        spec: &spec,
    };
    let result = match &spec.session {
        Some(session) => session::run(&spec, session, directory, &reporter),
        None => run::run(&spec, directory, &reporter),
    };
    let result = match result {
        Ok(()) => Ok(()),
        Err(failure) if failure == fetch::CANCELLED => reporter.report(&run::killed_before_start()),
        Err(failure) => reporter.report(&ProcessStatus::failed(failure)),
    };
    // Its environment may hold secrets.
    if let Err(error) = std::fs::remove_file(&spec_path)
        && error.kind() != std::io::ErrorKind::NotFound
    {
        complain!("cannot remove {}: {error}", spec_path.display());
    }
    result
}

/// Writes the state of the process where the agent finds it, and pokes the agent.
struct Reporter<'a> {
    directory: PathBuf,
    spec: &'a ProcessSpec,
}

impl Reporter<'_> {
    /// Stores `status`, then tells the agent, if one listens.
    fn report(&self, status: &ProcessStatus) -> Result<(), String> {
        let text = serde_json::to_vec(status).map_err(|error| format!("cannot encode the status: {error}"))?;
        let path = self.directory.join(names::STATUS);
        let has_exited = status.phase == Phase::Exited;
        // Only the end of a process outlives its host.
        let write = || match has_exited {
            true => self.sync_parents().and_then(|()| atomic::write(&path, &text)),
            false => atomic::write_volatile(&path, &text),
        };
        let written = loop {
            match Reserve::beside(&self.spec.notify).retry(&path, write) {
                // Otherwise the task would fail without its exit status. The agent could not record that either.
                Err(error) if has_exited && disk::is_full(&error) => std::thread::sleep(disk::FULL_DISK_RETRY),
                written => break written,
            }
        };
        written.map_err(|error| format!("cannot write {}: {error}", path.display()))?;
        poke(&self.spec.notify, &self.spec.container_id);
        Ok(())
    }

    /// Increments a metric of the agent, if one listens.
    fn count(&self, counter: Counter) {
        poke(&self.spec.notify, counter.name());
    }

    /// The agent has made `processes/<p>` without waiting for the disk.
    fn sync_parents(&self) -> std::io::Result<()> {
        let mut parents = self.directory.ancestors().skip(1).take(2);
        parents.try_for_each(atomic::sync_directory)
    }
}

/// An agent that is not there reads the status file when it starts; one whose pipe stays full finds it in its sweep.
fn poke(notify: &Path, name: &str) {
    use std::os::unix::fs::OpenOptionsExt;
    let line = format!("{name}\n");
    for _ in 0..NOTIFY_ATTEMPTS {
        let pipe = std::fs::OpenOptions::new()
            .write(true)
            .custom_flags(nix::fcntl::OFlag::O_NONBLOCK.bits())
            .open(notify);
        let Ok(mut pipe) = pipe else { return };
        match pipe.write(line.as_bytes()) {
            Ok(_) => return,
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => std::thread::sleep(NOTIFY_PAUSE),
            Err(error) => {
                complain!("cannot notify the agent: {error}");
                return;
            }
        }
    }
}
