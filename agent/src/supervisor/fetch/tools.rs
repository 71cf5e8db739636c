//! Runs the fetcher's tools in the sandbox, as the task's user, until they exit or the task is killed.

use std::io::{self, Read};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;

use nix::unistd::Pid;

use super::CANCELLED;
use super::source::Download;
use crate::spec::{ProcessSpec, names};
use crate::supervisor::launcher::{self, Outputs, Surroundings};
use crate::supervisor::run::kill_hard;
use crate::user::Identity;

const CANCEL_POLL: Duration = Duration::from_millis(100);

/// A tool's error output ends up in a status update.
const ERROR_BYTES_MAX: u64 = 2048;

pub(super) struct Tools<'a> {
    spec: &'a ProcessSpec,
    identity: Option<&'a Identity>,
    kill_request: PathBuf,
}

impl<'a> Tools<'a> {
    pub(super) fn new(spec: &'a ProcessSpec, identity: Option<&'a Identity>, directory: &Path) -> Self {
        let kill_request = directory.join(names::KILL);
        Tools {
            spec,
            identity,
            kill_request,
        }
    }

    pub(super) fn check_cancelled(&self) -> Result<(), String> {
        match self.kill_request.exists() {
            true => Err(CANCELLED.into()),
            false => Ok(()),
        }
    }

    /// Runs a tool that reads a source, which may take the user's supplementary groups and the agent's proxy settings.
    pub(super) fn download(&self, Download { arguments, variable }: Download, stdout: Stdio) -> Result<(), String> {
        let spec = ProcessSpec {
            value: arguments.first().cloned(),
            arguments,
            environment: environment().chain(variable).collect(),
            user: self.identity.and(self.spec.user.clone()),
            sandbox: self.spec.sandbox.clone(),
            ..ProcessSpec::default()
        };
        self.wait(|stderr| launcher::start(&spec, &Surroundings::default(), &[], Outputs { stdout, stderr }))
    }

    /// Runs a tool that works within the sandbox.
    pub(super) fn run(&self, arguments: &[&str], stdin: Stdio) -> Result<(), String> {
        self.wait(|stderr| {
            let mut command = Command::new(arguments[0]);
            command
                .args(&arguments[1..])
                .current_dir(&self.spec.sandbox)
                .process_group(0);
            command.env_clear().envs(environment());
            if let Some(identity) = self.identity {
                command.uid(identity.uid).gid(identity.gid);
            }
            let started = command.stdin(stdin).stdout(Stdio::null()).stderr(stderr).spawn();
            started.map_err(|error| format!("cannot run '{}': {error}", arguments[0]))
        })
    }

    fn wait(&self, start: impl FnOnce(Stdio) -> Result<Child, String>) -> Result<(), String> {
        let failed = |error: io::Error| format!("cannot run a tool: {error}");
        let (mut errors, stderr) = io::pipe().map_err(failed)?;
        let mut child = start(stderr.into())?;
        let (sender, closed) = sync_channel(1);
        std::thread::spawn(move || {
            let mut text = Vec::new();
            let read = errors.by_ref().take(ERROR_BYTES_MAX).read_to_end(&mut text);
            let drained = read.and_then(|_| io::copy(&mut errors, &mut io::sink()));
            // The receiver is gone after a cancellation.
            sender.send(drained.map(|_| text)).ok();
        });
        let text = loop {
            match closed.recv_timeout(CANCEL_POLL) {
                Ok(text) => break text.map_err(failed)?,
                Err(RecvTimeoutError::Timeout) if self.check_cancelled().is_ok() => {}
                Err(_) => {
                    kill_hard(Pid::from_raw(child.id().cast_signed()));
                    child.wait().map_err(failed)?;
                    return Err(CANCELLED.into());
                }
            }
        };
        match child.wait().map_err(failed)? {
            status if status.success() => Ok(()),
            status => Err(format!("{} ({status})", String::from_utf8_lossy(&text).trim())),
        }
    }
}

/// The agent's environment without its flags, which may hold credentials that the task's user could read in `/proc`.
fn environment() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .filter(|(name, _)| !name.starts_with("MESOS_"))
}
