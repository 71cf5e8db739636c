//! Runs the fetcher's tools in the sandbox, as the task's user, until they exit or the task is killed.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;

use nix::unistd::Pid;

use super::CANCELLED;
use super::source::Download;
use crate::spec::{Privacy, ProcessSpec, Setup, names};
use crate::supervisor::init::Init;
use crate::supervisor::launcher::{self, Input, Outputs, Surroundings};
use crate::supervisor::run::kill_hard;
use crate::user::Identity;

const CANCEL_POLL: Duration = Duration::from_millis(100);

/// A tool's error output ends up in a status update.
const ERROR_BYTES_MAX: u64 = 2048;

pub(super) struct Tools<'a> {
    spec: &'a ProcessSpec,
    identity: Option<&'a Identity>,
    /// Of the supervisor.
    directory: &'a Path,
}

impl<'a> Tools<'a> {
    pub(super) fn new(spec: &'a ProcessSpec, identity: Option<&'a Identity>, directory: &'a Path) -> Self {
        Tools {
            spec,
            identity,
            directory,
        }
    }

    pub(super) fn check_cancelled(&self) -> Result<(), String> {
        match self.directory.join(names::KILL).exists() {
            true => Err(CANCELLED.into()),
            false => Ok(()),
        }
    }

    /// Runs a tool that reads a source, which may take the user's supplementary groups and the agent's proxy settings.
    pub(super) fn download(&self, download: Download, stdout: Stdio) -> Result<(), String> {
        self.launch(download, Input::Null, stdout)
    }

    /// Runs a tool that works within the sandbox.
    pub(super) fn run(&self, arguments: &[&str], stdin: Option<&File>) -> Result<(), String> {
        let tool = Download {
            arguments: arguments.iter().map(|word| (*word).to_owned()).collect(),
            variable: None,
        };
        let input = stdin.map_or(Input::Null, |file| Input::File(file.as_raw_fd()));
        self.launch(tool, input, Stdio::null())
    }

    /// A URI, or a link in an archive, may name any path. So a tool sees no more of other tasks than its own task does.
    fn launch(&self, Download { arguments, variable }: Download, input: Input, stdout: Stdio) -> Result<(), String> {
        let privacy = self.spec.setup.privacy.clone().map(|privacy| Privacy {
            temporary: None,
            gets_more: false,
            ..privacy
        });
        let surroundings = Surroundings {
            join: None,
            scratch: self.directory.join(names::MOUNTS),
            input,
        };
        if privacy.is_some() {
            std::fs::create_dir_all(&surroundings.scratch).map_err(|error| format!("cannot run a tool: {error}"))?;
        }
        let spec = ProcessSpec {
            value: arguments.first().cloned(),
            arguments,
            environment: environment().chain(variable).collect(),
            user: self.identity.and(self.spec.user.clone()),
            sandbox: self.spec.sandbox.clone(),
            setup: Setup {
                has_private_pids: privacy.is_some(),
                privacy,
                ..Setup::default()
            },
            ..ProcessSpec::default()
        };
        self.wait(|stderr| launcher::start_with_init(&spec, &surroundings, &[], Outputs { stdout, stderr }))
    }

    fn wait(&self, start: impl FnOnce(Stdio) -> Result<(Child, Option<Init>), String>) -> Result<(), String> {
        let failed = |error: io::Error| format!("cannot run a tool: {error}");
        let (mut errors, stderr) = io::pipe().map_err(failed)?;
        let (mut child, _init) = start(stderr.into())?;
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
