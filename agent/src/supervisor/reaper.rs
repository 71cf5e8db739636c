//! Takes the ends of all processes that are, or become, children of this one.
//!
//! What a task leaves behind becomes a child of its supervisor; without somebody who takes its end, each would stay in the
//! kernel's table until the task is over. Must never take the end of the task itself: its process id has to stay its own until
//! its group was killed.

use std::collections::HashMap;
use std::process::Child;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Mutex, PoisonError};

use nix::errno::Errno;
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid, waitpid};
use nix::unistd::Pid;

use crate::spec::Exit;

/// Ends of processes beside the task, for those who started them.
#[derive(Debug, Default)]
pub(super) struct Reaper {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The task is over: nothing may be started any more.
    is_over: bool,
    awaited: HashMap<i32, SyncSender<Exit>>,
}

/// A process beside the task.
#[derive(Debug)]
pub(super) struct Started {
    /// It leads a group of its own.
    pub(super) pid: Pid,
    /// Yields how it ended.
    pub(super) end: Receiver<Exit>,
}

impl Reaper {
    /// Starts a process beside the task; `None` when that is over.
    pub(super) fn start(&self, start: impl FnOnce() -> Result<Child, String>) -> Result<Option<Started>, String> {
        // Held until its id is known here, so that its end cannot be taken for that of an orphan.
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.is_over {
            return Ok(None);
        }
        let child = start()?;
        let pid = i32::try_from(child.id()).map_err(|_| format!("process id {} is out of range", child.id()))?;
        let (sender, end) = sync_channel(1);
        state.awaited.insert(pid, sender);
        Ok(Some(Started {
            pid: Pid::from_raw(pid),
            end,
        }))
    }

    /// Nothing is started from now on.
    pub(super) fn close(&self) {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).is_over = true;
    }

    /// Takes ends until the task has ended, whose own it leaves.
    pub(super) fn run_until_end_of(&self, task: Pid) {
        loop {
            let ended = match waitid(Id::All, WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT) {
                Ok(status) => status.pid(),
                Err(Errno::EINTR) => continue,
                // The task is a child until somebody takes its end.
                Err(_) => return,
            };
            match ended {
                Some(pid) if pid == task => return,
                Some(pid) => self.take(pid),
                None => {}
            }
        }
    }

    /// Reaps one process, in a supervisor whose task is not its child.
    pub(super) fn reap(&self, pid: Pid) {
        while waitid(Id::Pid(pid), WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT) == Err(Errno::EINTR) {}
        self.take(pid);
    }

    fn take(&self, pid: Pid) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let awaited = state.awaited.remove(&pid.as_raw());
        let exit = match waitpid(pid, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::Exited(_, code)) => Exit::Code(code),
            Ok(WaitStatus::Signaled(_, signal, _)) => Exit::Signal(signal as i32),
            // Its starter was faster.
            _ => return,
        };
        if let Some(awaited) = awaited {
            // Nobody has to wait for it.
            awaited.send(exit).ok();
        }
    }
}
