//! A process that gets a processor only now and then, as under a CPU quota or on an overcommitted host.

use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, Result};
use nix::sys::signal::Signal;

use crate::node::Node;
use crate::processes::signal;

/// Stops and continues a process in turn. It runs freely again when this is dropped, which must be before it is killed.
pub struct Stalls(Option<(SyncSender<()>, JoinHandle<Result<()>>)>);

impl Stalls {
    /// Begins with the first stall.
    pub fn begin(node: &Node, stopped: Duration, running: Duration) -> Result<Stalls> {
        let pid = node.pid().with_context(|| format!("{} is not running", node.name()))?;
        let (end, ended) = sync_channel(0);
        let thread = thread::spawn(move || {
            for (next, time) in [(Signal::SIGSTOP, stopped), (Signal::SIGCONT, running)]
                .into_iter()
                .cycle()
            {
                signal(pid, next)?;
                if ended.recv_timeout(time) != Err(RecvTimeoutError::Timeout) {
                    break;
                }
            }
            signal(pid, Signal::SIGCONT)
        });
        Ok(Stalls(Some((end, thread))))
    }
}

impl Drop for Stalls {
    fn drop(&mut self) {
        if let Some((end, thread)) = self.0.take() {
            drop(end);
            if let Ok(Err(error)) = thread.join() {
                eprintln!("{error:#}");
            }
        }
    }
}
