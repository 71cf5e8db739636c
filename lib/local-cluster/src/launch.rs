//! Starts processes: members of a cluster, whose output goes to a log, and tools, whose output is returned.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, PipeWriter, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};

use crate::network::Namespace;

/// How a process is started, and restarted.
#[derive(Clone, Debug)]
pub struct Launch {
    /// For messages.
    pub name: String,
    /// The executable.
    pub program: PathBuf,
    /// Its command line.
    pub arguments: Vec<String>,
    /// Added to the environment of [`command`].
    pub environment: Vec<(String, String)>,
    /// Its output is appended to this file, which only its owner can read.
    pub log: PathBuf,
    /// Gets the output instead of `log`.
    pub output: Option<Arc<PipeWriter>>,
    /// Its network namespace, unless that is the caller's.
    pub namespace: Option<Namespace>,
}

impl Launch {
    /// A process in the caller's environment and network.
    pub fn new(name: impl Into<String>, program: impl Into<PathBuf>, arguments: Vec<String>, log: PathBuf) -> Launch {
        Launch {
            name: name.into(),
            program: program.into(),
            arguments,
            environment: Vec::new(),
            log,
            output: None,
            namespace: None,
        }
    }

    /// Passes the prepared command to `spawn`, which decides on the process group and on the type of the child.
    pub fn spawn<T>(&self, spawn: impl FnOnce(Command) -> io::Result<T>) -> Result<T> {
        let log = match &self.output {
            Some(pipe) => pipe.try_clone().map(OwnedFd::from),
            None => File::options()
                .create(true)
                .append(true)
                .mode(0o600)
                .open(&self.log)
                .map(OwnedFd::from),
        };
        let log = log.with_context(|| format!("cannot open {}", self.log.display()))?;
        let mut command = command(&self.program);
        command
            .args(&self.arguments)
            // No other host or user reaches such a network, and its members have to serve each other.
            .envs(self.namespace.iter().map(|_| ("MESOS_INSECURE", "true")))
            .envs(self.environment.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .stdout(log.try_clone().context("cannot share the log file")?)
            .stderr(log);
        let child = match &self.namespace {
            Some(namespace) => namespace.within(|| spawn(command))?,
            None => spawn(command),
        };
        child.with_context(|| format!("cannot start {}: {}", self.name, self.program.display()))
    }

    /// The last line of the log that is not blank, which usually says why the process exited.
    pub fn last_line(&self) -> Option<String> {
        log_file::last_line(&self.log).ok().filter(|line| !line.is_empty())
    }
}

/// A command without the settings that the environment may hold for another cluster.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        let is_setting = |name: &str| name.starts_with("MESOS_") || name.ends_with("SSL_ENABLED");
        if name.to_str().is_some_and(is_setting) {
            command.env_remove(name);
        }
    }
    command
}

/// Runs a tool with this input and returns its output. If it fails, the error has its message.
pub fn run(program: &str, arguments: &[&str], input: &str) -> Result<String> {
    let mut child = Command::new(program)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("cannot start '{program}'"))?;
    let written = child.stdin.take().map(|mut stdin| stdin.write_all(input.as_bytes()));
    let output = child.wait_with_output();
    let output = output.with_context(|| format!("cannot wait for '{program}'"))?;
    ensure!(
        output.status.success(),
        "'{program} {}' failed: {}",
        arguments.join(" "),
        String::from_utf8_lossy(&output.stderr).trim()
    );
    written
        .transpose()
        .with_context(|| format!("'{program}' did not read its input"))?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
