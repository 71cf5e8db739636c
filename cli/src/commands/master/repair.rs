//! What the process does for the repair of its data directory.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

use replicated_log::Repair;

use crate::shutdown::StopSignals;

const INTERVAL: Duration = Duration::from_secs(1);

/// A repair may wait for other members indefinitely. Meanwhile a stop signal ends the start. The service counts as started,
/// because a script may start the other members only after this one.
pub(super) async fn until_stopped(repair: &Repair, stop: &mut StopSignals) -> &'static str {
    loop {
        let is_repairing = repair.progress().is_some();
        if is_repairing {
            crate::systemd::notify_ready();
        }
        tokio::select! {
            signal = stop.next(), if is_repairing => return signal,
            () = tokio::time::sleep(INTERVAL) => {}
        }
    }
}

/// Replaces this process by a new one with the same id and flags, which needs no supervisor. Returns only if that fails.
pub(super) fn restart() -> anyhow::Error {
    tracing::warn!("restarting to repair the data directory");
    crate::logging::stderr::drain();
    let mut arguments = std::env::args_os();
    let error = match std::env::current_exe() {
        Ok(program) => Command::new(program)
            .arg0(arguments.next().unwrap_or_default())
            .args(arguments)
            .exec(),
        Err(error) => error,
    };
    anyhow::Error::new(error)
        .context("the next start repairs the data directory, but this process cannot restart itself")
}
