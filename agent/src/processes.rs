//! The agent's side of its supervisors: start, order to kill, hear of changes, find out who lives.
//!
//! A supervisor takes orders through its pipe, and whether it lives is told by a lock. Must never kill by process id,
//! except a process that lost its supervisor and is certainly the same one.

mod starting;

use std::fs::OpenOptions;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use nix::sys::signal::{Signal, killpg};
use nix::sys::stat::Mode;
use nix::unistd::Pid;
use tokio::sync::mpsc;

pub(crate) use self::starting::{Held, Supervisors, let_others_pass};
use crate::disk::if_present;
use crate::spec::{ProcessStatus, names, start_ticks};
use crate::storage;
use crate::store::{StoreError, atomic};

/// A process may have a new status.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    /// Its name, or that of a [`Counter`](crate::supervisor::counter::Counter) to increment.
    pub(crate) process: String,
    /// Its supervisor has ended: no further status follows.
    pub(crate) has_ended: bool,
}

/// Removes a volume's directory. It has left its place when this returns; what was in it goes in the background.
pub(crate) fn remove_volume(path: &Path, aside: &Path) -> std::io::Result<()> {
    let Some(parent) = path.parent().filter(|parent| parent.exists()).map(Path::to_owned) else {
        return Ok(());
    };
    if_present(std::fs::rename(path, aside))?;
    atomic::sync_directory(&parent)?;
    tokio::task::spawn_blocking(move || {
        if let Err(error) = storage::remove_set_aside(&parent) {
            tracing::warn!(%error, path = %parent.display(), "cannot remove the contents of a volume");
        }
    });
    Ok(())
}

/// Orders a supervisor to end its process. A supervisor that is gone needs no order; one that is not yet there finds it
/// in a file.
pub(crate) fn kill(directory: &Path, grace_ms: u64) {
    let file = directory.join(names::KILL);
    if let Err(error) = atomic::write(&file, grace_ms.to_string().as_bytes()) {
        tracing::warn!(%error, path = %file.display(), "cannot write a kill request");
    }
    let path = directory.join(names::CONTROL);
    let pipe = OpenOptions::new()
        .write(true)
        .custom_flags(nix::fcntl::OFlag::O_NONBLOCK.bits())
        .open(&path);
    if let Err(error) = pipe.and_then(|mut pipe| pipe.write_all(format!("kill {grace_ms}\n").as_bytes())) {
        tracing::debug!(%error, path = %path.display(), "no supervisor is listening for the kill request");
    }
}

/// Has a supervisor send a signal to its process; false if none listens.
pub(crate) fn signal(directory: &Path, signal: i32) -> bool {
    let pipe = OpenOptions::new()
        .write(true)
        .custom_flags(nix::fcntl::OFlag::O_NONBLOCK.bits())
        .open(directory.join(names::CONTROL));
    pipe.and_then(|mut pipe| pipe.write_all(format!("signal {signal}\n").as_bytes()))
        .is_ok()
}

/// Kills a process and its group that lost their supervisor; nothing happens when the process id is another's by now.
pub(crate) fn kill_orphan(status: &ProcessStatus) {
    let (Some(pid), Some(ticks)) = (status.pid, status.start_ticks) else {
        return;
    };
    if start_ticks(pid) != Some(ticks) {
        return;
    }
    if let Err(error) = killpg(Pid::from_raw(pid), Signal::SIGKILL) {
        tracing::warn!(pid, %error, "cannot kill a process that lost its supervisor");
    }
}

/// Creates a named pipe unless it exists.
pub(crate) fn make_pipe(path: &Path) -> Result<(), StoreError> {
    match nix::unistd::mkfifo(path, Mode::S_IRUSR | Mode::S_IWUSR) {
        Ok(()) | Err(nix::errno::Errno::EEXIST) => Ok(()),
        Err(error) => Err(StoreError::io("create", path)(error.into())),
    }
}

/// Listens on the agent's pipe and passes the names of changed processes on.
#[derive(Debug)]
pub(crate) struct Listener {
    path: PathBuf,
}

impl Listener {
    /// Starts the listening thread.
    pub(crate) fn start(path: PathBuf, changed: mpsc::Sender<Change>) -> Result<Self, StoreError> {
        make_pipe(&path)?;
        // Open for writing too: the pipe never reports its end when a supervisor closes its side.
        let pipe = OpenOptions::new()
            .read(true)
            .write(true)
            .open(&path)
            .map_err(StoreError::io("open", &path))?;
        std::thread::spawn(move || {
            for line in BufReader::new(pipe).lines() {
                let Ok(line) = line else { return };
                let is_end = line.is_empty();
                if is_end
                    || changed
                        .blocking_send(Change {
                            process: line,
                            has_ended: false,
                        })
                        .is_err()
                {
                    return;
                }
            }
        });
        Ok(Listener { path })
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let pipe = OpenOptions::new()
            .write(true)
            .custom_flags(nix::fcntl::OFlag::O_NONBLOCK.bits())
            .open(&self.path);
        // An empty line ends the thread; if it is gone already, nobody reads.
        if let Err(error) = pipe.and_then(|mut pipe| pipe.write_all(b"\n")) {
            tracing::debug!(%error, "the listener thread has already exited");
        }
    }
}
