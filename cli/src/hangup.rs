//! SIGHUP, which makes a service reopen its log files and reload its certificates, credentials and ACLs.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::PathBuf;

use anyhow::Context;
use nix::fcntl::OFlag;
use nix::unistd::{dup2_stderr, dup2_stdout};
use tokio::runtime::Handle;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// SIGHUP, caught from the moment this is created.
pub(crate) struct Hangups {
    signal: Signal,
    log_files: Vec<LogFile>,
}

impl Hangups {
    /// Must be called within a runtime, and before the log files are rotated.
    pub(crate) fn catch() -> anyhow::Result<Self> {
        let streams = [LogFile::of(1, dup2_stdout), LogFile::of(2, dup2_stderr)];
        Ok(Hangups {
            signal: signal(SignalKind::hangup()).context("cannot catch SIGHUP")?,
            log_files: streams.into_iter().flatten().collect(),
        })
    }

    /// Handles signals on a thread of its own, because a file may hang. The audit log needs none: its writer notices a
    /// rotation by itself.
    pub(crate) fn handle(mut self, reload: impl Fn() -> anyhow::Result<()> + Send + 'static) {
        let runtime = Handle::current();
        tokio::task::spawn_blocking(move || {
            while runtime.block_on(self.signal.recv()).is_some() {
                let _waiting = seams::stalls::wait("reloading files after SIGHUP");
                for file in &self.log_files {
                    if let Err(error) = file.reopen() {
                        tracing::error!(%error, file = %file.path.display(), "cannot reopen the log file");
                    }
                }
                tls::request_reload();
                match reload() {
                    Ok(()) => tracing::info!("SIGHUP handled"),
                    Err(error) => {
                        tracing::error!("cannot reload the credentials or ACLs; keeping the previous ones: {error:#}")
                    }
                }
            }
        });
    }
}

/// A regular file that a standard stream was redirected to.
struct LogFile {
    path: PathBuf,
    mode: u32,
    replace_stream: fn(File) -> nix::Result<()>,
}

impl LogFile {
    /// `None` for a terminal, a pipe or the journal's socket.
    fn of(descriptor: u8, replace_stream: fn(File) -> nix::Result<()>) -> Option<Self> {
        let path = fs::read_link(format!("/proc/self/fd/{descriptor}")).ok()?;
        let mode = path.metadata().ok().filter(fs::Metadata::is_file)?.permissions().mode();
        Some(LogFile {
            path,
            mode,
            replace_stream,
        })
    }

    fn reopen(&self) -> io::Result<()> {
        // In a shared directory, another user may have put a link or a pipe where the file was.
        let flags = OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK;
        let file = File::options()
            .append(true)
            .create(true)
            .mode(self.mode)
            .custom_flags(flags.bits())
            .open(&self.path)?;
        if !file.metadata()?.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        Ok((self.replace_stream)(file)?)
    }
}
