//! What the process does for the repair of its data directory.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use replicated_log::Repair;

use crate::shutdown::StopSignals;

const INTERVAL: Duration = Duration::from_secs(1);
/// The running binary, even if its file has been replaced or deleted.
const RUNNING_BINARY: &str = "/proc/self/exe";
const PROCESS_NAME: &str = "/proc/self/comm";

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
///
/// It runs the same release, whatever a package has installed meanwhile: an upgrade can raise the cluster version for good, so the
/// operator chooses its time.
pub(super) fn restart() -> anyhow::Error {
    tracing::warn!("restarting to repair the data directory");
    crate::logging::stderr::drain();
    let mut arguments = crate::process_list::arguments();
    // The path of a replaced binary ends in " (deleted)".
    let path = std::env::current_exe().ok().filter(|path| path.exists());
    let error = Command::new(path.unwrap_or_else(|| RUNNING_BINARY.into()))
        .arg0(arguments.next().unwrap_or_default())
        .args(arguments)
        .exec();
    anyhow::Error::new(error)
        .context("the next start repairs the data directory, but this process cannot restart itself")
}

/// After a restart from [`RUNNING_BINARY`] the process is named `exe`, where `ps` and `pgrep` would not find it.
pub(super) fn restore_process_name() {
    let program = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    if std::fs::read(PROCESS_NAME).is_ok_and(|name| name == b"exe\n")
        && let Some(name) = program.file_name()
        && let Err(error) = std::fs::write(PROCESS_NAME, name.as_encoded_bytes())
    {
        tracing::warn!(%error, "cannot restore the name of this process");
    }
}
