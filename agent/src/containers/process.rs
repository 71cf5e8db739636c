//! A process in a container. Signals and its exit status do not depend on containerd.

use std::time::Duration;

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;

use super::containerd::messages::{Kill, ProcessId};
use super::containerd::shim::Shim;
use super::containerd::{Client, RETRY_INTERVAL, TASKS, unless_not_found};
use crate::spec::{Exit, start_ticks};

/// The grace period must not wait for a containerd that hangs.
const SIGNAL_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug)]
pub(crate) struct Process {
    pub(super) client: Client,
    pub(super) id: ProcessId,
    pub(crate) pid: i32,
    start_ticks: Option<u64>,
    shim: Option<Shim>,
}

impl Process {
    pub(super) fn new(client: Client, id: ProcessId, pid: u32, shim: Option<Shim>) -> Result<Process, String> {
        // kill(2) takes smaller numbers for groups of processes.
        let valid = i32::try_from(pid).ok().filter(|pid| *pid > 1);
        let pid = valid.ok_or_else(|| format!("containerd reported the invalid process id {pid}"))?;
        Ok(Process {
            client,
            id,
            pid,
            start_ticks: start_ticks(pid),
            shim,
        })
    }

    pub(crate) fn is_alive(&self) -> bool {
        self.start_ticks.is_some() && start_ticks(self.pid) == self.start_ticks
    }

    pub(crate) fn signal(&self, signal: Signal) {
        if self.is_alive() {
            log_failure(signal, kill(Pid::from_raw(self.pid), signal));
        }
    }

    /// Signals its process group, which may outlive it.
    pub(crate) fn signal_group(&self, signal: Signal) {
        if start_ticks(self.pid).is_none_or(|ticks| Some(ticks) == self.start_ticks) {
            log_failure(signal, killpg(Pid::from_raw(self.pid), signal));
        }
    }

    /// Real-time signals, for which `nix` has no type, go through containerd.
    pub(super) fn signal_number(&self, number: i32) {
        if let Ok(signal) = Signal::try_from(number) {
            return self.signal(signal);
        }
        let request = Kill {
            container_id: self.id.container_id.clone(),
            signal: number.unsigned_abs(),
            all: false,
        };
        if let Err(error) = unless_not_found(self.client.with_timeout(SIGNAL_TIMEOUT).call(TASKS, "Kill", request)) {
            complain!("cannot send signal {number}: {error}");
        }
    }

    /// Whether it has a handler for the signal, ignores it, or waits for it.
    pub(super) fn handles(&self, signal: Signal) -> bool {
        let mut masks = ["SigCgt", "SigIgn", "SigBlk"]
            .into_iter()
            .filter_map(|name| status_mask(self.pid, name));
        // sigwait(3), which init programs use, clears the blocked mask for as long as it waits.
        let waits = std::fs::read_to_string(format!("/proc/{}/wchan", self.pid))
            .is_ok_and(|name| name.contains("sigtimedwait"));
        waits || masks.any(|mask| mask >> (signal as i32 - 1) & 1 == 1)
    }

    /// Waits for its exit. A signal shows as 128 plus its number. `None` if the status was lost with the shim.
    pub(crate) fn wait(&self) -> Option<Exit> {
        let exit = |status: u32| Some(Exit::Code(status.cast_signed()));
        match self.shim.as_ref().map(|shim| shim.wait(&self.id)) {
            Some(Ok(status)) => return exit(status),
            Some(Err(error)) => complain!("no exit status from the shim: {error}"),
            None => {}
        }
        loop {
            match self.client.call(TASKS, "Wait", self.id.clone()) {
                Ok(status) => return exit(status),
                Err(error) if error.is_outage() => std::thread::sleep(RETRY_INTERVAL),
                Err(error) => {
                    complain!("no exit status from containerd: {error}");
                    return None;
                }
            }
        }
    }
}

pub(super) fn log_failure(signal: Signal, result: nix::Result<()>) {
    if let Err(error) = result
        && error != Errno::ESRCH
    {
        complain!("cannot send {signal}: {error}");
    }
}

/// A signal as Docker takes it: `3`, `QUIT`, `SIGQUIT` or `SIGRTMIN+3`.
pub(super) fn parse_signal(text: &str) -> Result<i32, String> {
    const RTMIN: i32 = 34;
    let upper = text.to_ascii_uppercase();
    let name = upper.trim_start_matches("SIG");
    let number = match name.strip_prefix("RTMIN+") {
        Some(offset) => offset.parse::<u8>().ok().map(|offset| RTMIN + i32::from(offset)),
        None => format!("SIG{name}")
            .parse::<Signal>()
            .map(|signal| signal as i32)
            .or_else(|_| name.parse())
            .ok(),
    };
    number
        .filter(|number| (1..=64).contains(number))
        .ok_or_else(|| format!("unknown signal '{text}'"))
}

pub(super) fn status_field(process: &str, name: &str) -> Option<String> {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    status
        .lines()
        .find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(':')?.trim().to_owned()))
}

pub(super) fn status_mask(pid: i32, name: &str) -> Option<u64> {
    u64::from_str_radix(&status_field(&pid.to_string(), name)?, 16).ok()
}
