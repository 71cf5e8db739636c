//! Reads what supervisors report about their processes, and notices supervisors that have died.

use std::time::Duration;

use tokio::time::Instant;

use super::Actor;
use crate::AgentError;
use crate::processes::Change;
use crate::spec::{Phase, StatusError};
use crate::supervisor::counter::Counter;

/// How long a supervisor that was just started may take to take its lock.
const START_GRACE: Duration = Duration::from_secs(30);

impl Actor {
    /// Looks at every process a former agent left; `rebooted` says that none of them can live.
    pub(crate) fn recover_processes(&mut self, rebooted: bool) -> Result<(), AgentError> {
        for (process, directory) in self.book.live_processes() {
            match self.host.status(&directory) {
                Ok(Some(status)) if status.phase == Phase::Exited || !rebooted => {
                    self.book.process_changed(&process, &status);
                }
                _ if rebooted => {
                    self.book
                        .process_lost(&process, "Abnormal executor termination: unknown container");
                }
                Ok(_) => {}
                Err(StatusError::Read(_, error)) if seams::is_out_of_descriptors(&error) => {
                    self.unread.insert(process, false);
                }
                Err(error) => self.book.process_lost(&process, &error.to_string()),
            }
        }
        self.reconnect_drivers();
        match self.settle() {
            // The loop begins by making room.
            Err(AgentError::Store(error)) if error.is_disk_full() && !rebooted => Ok(()),
            result => result,
        }
    }

    pub(super) fn process_changed(&mut self, change: &Change) {
        if !self.drivers.defer(change) {
            self.read_process_status(change);
        }
    }

    pub(super) fn read_process_status(&mut self, change: &Change) {
        if let Some(counter) = Counter::parse(&change.process) {
            return self.book.count(counter);
        }
        let Some(directory) = self.book.directory_of(&change.process) else {
            return;
        };
        match self.host.status(&directory) {
            Ok(Some(status)) => {
                let is_running = status.phase == Phase::Running;
                self.book.process_changed(&change.process, &status);
                if is_running && change.has_ended {
                    self.host.kill_orphan(&status);
                    self.book.process_lost(&change.process, "Executor terminated");
                }
            }
            Ok(None) if change.has_ended => self.book.process_lost(&change.process, "Executor terminated"),
            Ok(None) => {}
            Err(StatusError::Read(_, error)) if seams::is_out_of_descriptors(&error) => {
                *self.unread.entry(change.process.clone()).or_default() |= change.has_ended;
            }
            Err(error) => self.book.process_lost(&change.process, &error.to_string()),
        }
        if change.has_ended {
            self.started.remove(&change.process);
        }
    }

    /// Finds processes whose supervisor died without a word, and changes whose news was lost.
    pub(super) fn sweep(&mut self, now: Instant) {
        for (process, has_ended) in std::mem::take(&mut self.unread) {
            self.read_process_status(&Change { process, has_ended });
        }
        self.started.retain(|_, at| *at + START_GRACE > now);
        for (process, directory) in self.book.live_processes() {
            if self.started.contains_key(&process) || self.host.is_supervised(&directory) {
                continue;
            }
            self.process_changed(&Change {
                process,
                has_ended: true,
            });
        }
    }
}
