//! Looks after a running task: does a command succeed in it, does it answer HTTP requests, does it take connections.
//!
//! Done by the supervisor, so that it goes on while the agent is away; a thread for each check. What follows from a finding
//! is decided in `super::run`. Source: Mesos `docs/health-checks.md`.

mod health;
mod http;
mod results;

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, killpg};

use self::health::HealthRecord;
use self::results::Results;
use super::launcher::{self, Outputs, Surroundings};
use super::reaper::Reaper;
use crate::cgroup::Cgroup;
use crate::spec::{Check, CheckResult, Exit, Probe, ProcessSpec};

/// Longest time for a check whose task sets no limit.
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);

/// Shortest pause between two looks, whatever the task asks for.
const PAUSE_MIN: Duration = Duration::from_millis(10);

/// What a check found out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Finding {
    /// The task is healthy, or not.
    Health {
        is_healthy: bool,
        /// It has been unhealthy for too long.
        is_last: bool,
    },
    /// Why the health check failed; precedes its [`Finding::Health`].
    Failure(String),
    /// What came of a check that says nothing about health.
    Result(CheckResult),
}

/// The task that is checked.
#[derive(Debug)]
pub(super) struct Subject {
    pub(super) spec: ProcessSpec,
    pub(super) pid: i32,
    pub(super) reaper: Arc<Reaper>,
}

/// Refuses checks that this host cannot do.
pub(super) fn examine(checks: &[Check]) -> Result<(), String> {
    let is_there = |program: &str| {
        let mut places = crate::spec::PROCESS_PATH.split(':');
        places.any(|place| std::path::Path::new(place).join(program).exists())
    };
    let needs_curl = checks.iter().any(|check| matches!(check.probe, Probe::Https { .. }));
    if needs_curl && !is_there("curl") {
        return Err("HTTPS checks need 'curl', which is not installed on this agent's host".into());
    }
    Ok(())
}

/// Does one check again and again until the task is over. `tell` answers whether anybody still listens.
pub(super) fn repeat(subject: &Subject, check: &Check, mut tell: impl FnMut(Finding) -> bool) {
    let started = Instant::now();
    let mut health = check.health.map(|rule| HealthRecord::new(rule, started));
    let mut results = Results::default();
    let mut last = None;
    let mut pause = Duration::from_millis(check.delay_ms);
    loop {
        std::thread::sleep(pause);
        pause = Duration::from_millis(check.interval_ms).max(PAUSE_MIN);
        let result = match subject.perform(check) {
            Ok(Some(result)) => result,
            Ok(None) => return,
            Err(error) => {
                if last != Some(CheckResult::Failed) {
                    complain!("cannot check the task: {error}");
                }
                CheckResult::Failed
            }
        };
        let finding = match &mut health {
            Some(health) => health.note(result.is_success(), Instant::now()),
            None => results
                .note(result, check.thresholds)
                .then_some(Finding::Result(result)),
        };
        last = Some(result);
        if let Some(failure) = health
            .as_ref()
            .and_then(|health| health.describe_failure(result, target(&check.probe)))
            && !tell(Finding::Failure(failure))
        {
            return;
        }
        if let Some(finding) = finding
            && !tell(finding)
        {
            return;
        }
    }
}

/// As in Apache Mesos, checks connect to the task's loopback interface.
fn address(port: u16, is_ipv6: bool) -> SocketAddr {
    match is_ipv6 {
        true => SocketAddr::from((Ipv6Addr::LOCALHOST, port)),
        false => SocketAddr::from((Ipv4Addr::LOCALHOST, port)),
    }
}

fn target(probe: &Probe) -> Option<SocketAddr> {
    match probe {
        Probe::Command { .. } => None,
        Probe::Http { port, is_ipv6, .. } | Probe::Https { port, is_ipv6, .. } | Probe::Tcp { port, is_ipv6, .. } => {
            Some(address(*port, *is_ipv6))
        }
    }
}

impl Subject {
    /// Does a check once; `None` when the task is over.
    fn perform(&self, check: &Check) -> Result<Option<CheckResult>, String> {
        let timeout = match check.timeout_ms {
            0 => TIMEOUT_MAX,
            timeout => Duration::from_millis(timeout),
        };
        match &check.probe {
            Probe::Command {
                shell,
                value,
                arguments,
                environment,
                user,
            } => self.run(
                ProcessSpec {
                    shell: *shell,
                    value: value.clone(),
                    arguments: arguments.clone(),
                    environment: [self.spec.environment.clone(), environment.clone()].concat(),
                    user: user.clone().or_else(|| self.spec.user.clone()),
                    ..self.spec.clone()
                },
                timeout,
            ),
            Probe::Https { port, path, is_ipv6 } => {
                let url = format!("https://{}{path}", address(*port, *is_ipv6));
                let arguments = [
                    "curl",
                    "--silent",
                    "--insecure",
                    "--fail",
                    "--globoff",
                    "--output",
                    "/dev/null",
                    &url,
                ];
                // The host's, whatever the task sees. Variables of the task or its image would choose the program and its libraries.
                let spec = ProcessSpec {
                    environment: vec![("PATH".into(), crate::spec::PROCESS_PATH.into())],
                    sandbox: "/".into(),
                    root: None,
                    container: None,
                    setup: Default::default(),
                    volumes: Vec::new(),
                    shell: false,
                    value: Some("curl".into()),
                    arguments: arguments.map(str::to_owned).to_vec(),
                    ..self.spec.clone()
                };
                self.run(spec, timeout)
            }
            Probe::Http { port, path, is_ipv6 } => {
                let status = http::status(address(*port, *is_ipv6), path, Instant::now() + timeout);
                Ok(Some(status.map_or(CheckResult::Failed, CheckResult::HttpStatus)))
            }
            Probe::Tcp { port, is_ipv6 } => {
                let connection = TcpStream::connect_timeout(&address(*port, *is_ipv6), timeout);
                Ok(Some(CheckResult::Connected(connection.is_ok())))
            }
        }
    }

    /// Runs a command where the task runs.
    fn run(&self, spec: ProcessSpec, timeout: Duration) -> Result<Option<CheckResult>, String> {
        if let Some(container) = &spec.container {
            return crate::containers::exec::check(&spec, container, self.pid, timeout);
        }
        let surroundings = Surroundings {
            join: spec.has_own_files().then_some(self.pid),
            ..Surroundings::default()
        };
        let spec = ProcessSpec {
            volumes: Vec::new(),
            ..spec
        };
        let outputs = Outputs {
            stdout: Stdio::null(),
            stderr: Stdio::null(),
        };
        let Some(started) = self
            .reaper
            .start(|| launcher::start(&spec, &surroundings, &[], outputs))?
        else {
            return Ok(None);
        };
        if let Some(cgroup) = &self.spec.cgroup
            && let Err(error) = Cgroup(cgroup).adopt(started.pid)
        {
            complain!("cannot move a check into the cgroup of its task: {error}");
        }
        if self.spec.container.is_some() {
            let reaper = self.reaper.clone();
            std::thread::spawn(move || reaper.reap(started.pid));
        }
        let exit = started.end.recv_timeout(timeout);
        // Whatever it started ends with it.
        if let Err(error) = killpg(started.pid, Signal::SIGKILL)
            && error != nix::errno::Errno::ESRCH
        {
            complain!("cannot kill the remaining processes of a check: {error}");
        }
        Ok(Some(match exit {
            Ok(Exit::Code(code)) => CheckResult::ExitCode(code),
            _ => CheckResult::Failed,
        }))
    }
}
