//! Checks and health checks of tasks that the agent runs itself: what their supervisor is told to do, and what its findings
//! are to the framework.
//!
//! Source: Mesos `docs/health-checks.md`. Differs: an update is made when something has changed, not for each failure; and
//! only the task that was not healthy ends with `healthy: false`, not those of its group that end with it.

use proto::v1::health_check::Type as HealthCheckType;
use proto::v1::task_status::Reason;
use proto::v1::{
    CheckInfo, CheckStatusInfo, CommandInfo, HealthCheck, TaskInfo, TaskState, TaskStatus, check_info,
    check_status_info, network_info,
};

use super::model::{KillCause, Verdict};
use super::process_spec::environment_of;
use super::updates::status_of;
use super::{Book, TaskEntry};
use crate::spec::{Check, CheckResult, HealthRule, Probe, ProcessStatus, Thresholds};

/// Seconds where a check does not say, as the protocol has them: delay, interval, timeout, grace period.
const DEFAULT_SECONDS: [f64; 4] = [15.0, 10.0, 20.0, 10.0];

/// Failures in a row until a task is killed, where its health check does not say.
const DEFAULT_FAILURES_MAX: u32 = 3;

/// What a supervisor has to look at.
///
/// Errors: a sentence for the task's status.
pub(super) fn read(task: &TaskInfo) -> Result<Vec<Check>, String> {
    let health = task.health_check.as_ref().map(health_check);
    let check = task.check.as_ref().map(plain_check);
    let checks = health.into_iter().chain(check);
    checks
        .map(|check| check.map_err(|error| format!("Failed to launch container: {error}")))
        .collect()
}

fn health_check(check: &HealthCheck) -> Result<Check, String> {
    let missing = |what: &str| format!("health check without '{what}'");
    let is_ipv6 = |protocol: Option<i32>| protocol == Some(network_info::Protocol::IPv6 as i32);
    let probe = match check.r#type.and_then(|number| HealthCheckType::try_from(number).ok()) {
        Some(HealthCheckType::Command) => command(check.command.as_ref().ok_or_else(|| missing("command"))?)?,
        Some(HealthCheckType::Http) => {
            let http = check.http.as_ref().ok_or_else(|| missing("http"))?;
            get(
                http.scheme.as_deref(),
                port(http.port)?,
                path(http.path.as_deref())?,
                is_ipv6(http.protocol),
            )?
        }
        Some(HealthCheckType::Tcp) => {
            let tcp = check.tcp.as_ref().ok_or_else(|| missing("tcp"))?;
            Probe::Tcp {
                port: port(tcp.port)?,
                is_ipv6: is_ipv6(tcp.protocol),
            }
        }
        Some(HealthCheckType::Unknown) | None => return Err(missing("type")),
    };
    let times = [
        check.delay_seconds,
        check.interval_seconds,
        check.timeout_seconds,
        check.grace_period_seconds,
    ];
    let [delay_ms, interval_ms, timeout_ms, grace_ms] = milliseconds(times)?;
    Ok(Check {
        probe,
        delay_ms,
        interval_ms,
        timeout_ms,
        health: Some(HealthRule {
            grace_ms,
            failures_max: check.consecutive_failures.unwrap_or(DEFAULT_FAILURES_MAX),
        }),
        thresholds: Thresholds::default(),
    })
}

fn plain_check(check: &CheckInfo) -> Result<Check, String> {
    let missing = |what: &str| format!("check without '{what}'");
    let probe = match kind(check) {
        Some(check_info::Type::Command) => command(&check.command.as_ref().ok_or_else(|| missing("command"))?.command)?,
        Some(check_info::Type::Http) => {
            let http = check.http.as_ref().ok_or_else(|| missing("http"))?;
            get(
                http.scheme.as_deref(),
                port(http.port)?,
                path(http.path.as_deref())?,
                false,
            )?
        }
        Some(check_info::Type::Tcp) => Probe::Tcp {
            port: port(check.tcp.as_ref().ok_or_else(|| missing("tcp"))?.port)?,
            is_ipv6: false,
        },
        Some(check_info::Type::Unknown) | None => return Err(missing("type")),
    };
    let times = [check.delay_seconds, check.interval_seconds, check.timeout_seconds, None];
    let [delay_ms, interval_ms, timeout_ms, _] = milliseconds(times)?;
    Ok(Check {
        probe,
        delay_ms,
        interval_ms,
        timeout_ms,
        health: None,
        thresholds: Thresholds {
            failure: check.failure_threshold(),
            success: check.success_threshold(),
        },
    })
}

fn get(scheme: Option<&str>, port: u16, path: String, is_ipv6: bool) -> Result<Probe, String> {
    match scheme.unwrap_or("http") {
        "http" => Ok(Probe::Http { port, path, is_ipv6 }),
        "https" => Ok(Probe::Https { port, path, is_ipv6 }),
        other => Err(format!("check with scheme '{other}': expected http or https")),
    }
}

fn kind(check: &CheckInfo) -> Option<check_info::Type> {
    check.r#type.and_then(|number| check_info::Type::try_from(number).ok())
}

fn command(command: &CommandInfo) -> Result<Probe, String> {
    if command.value.is_none() {
        return Err("command check without 'value'".into());
    }
    Ok(Probe::Command {
        shell: command.shell.unwrap_or(true),
        value: command.value.clone(),
        arguments: command.arguments.clone(),
        environment: environment_of(command)?,
        user: command.user.clone(),
    })
}

fn port(port: u32) -> Result<u16, String> {
    let valid = u16::try_from(port).ok().filter(|port| *port != 0);
    valid.ok_or_else(|| format!("check of port {port}: expected 1 to 65535"))
}

fn path(path: Option<&str>) -> Result<String, String> {
    let path = path.unwrap_or_default();
    let is_valid = path.is_empty() || path.starts_with('/') && path.bytes().all(|byte| byte.is_ascii_graphic());
    if is_valid {
        Ok(path.to_owned())
    } else {
        Err(format!(
            "check of path '{path}': expected a leading '/' and no whitespace"
        ))
    }
}

/// Times as given or by default, in milliseconds.
fn milliseconds(seconds: [Option<f64>; 4]) -> Result<[u64; 4], String> {
    let mut times = [0; 4];
    for (index, time) in times.iter_mut().enumerate() {
        let given = seconds[index].unwrap_or(DEFAULT_SECONDS[index]);
        if !given.is_finite() || given < 0.0 {
            return Err(format!("check with an invalid duration of {given} seconds"));
        }
        // Saturates, far beyond any life of a task; a time shorter than a millisecond is one, not none.
        *time = (given * 1000.0).ceil() as u64;
    }
    Ok(times)
}

/// What each status of a checked task carries, and what came of the check.
fn check_status(check: &CheckInfo, result: Option<CheckResult>) -> CheckStatusInfo {
    let mut status = CheckStatusInfo {
        r#type: check.r#type,
        ..Default::default()
    };
    match kind(check) {
        Some(check_info::Type::Command) => {
            let exit_code = match result {
                Some(CheckResult::ExitCode(code)) => Some(code),
                _ => None,
            };
            status.command = Some(check_status_info::Command { exit_code });
        }
        Some(check_info::Type::Http) => {
            let status_code = match result {
                Some(CheckResult::HttpStatus(code)) => Some(code),
                // Over https, of which curl's exit code tells no more than success.
                Some(CheckResult::ExitCode(0)) => Some(200),
                _ => None,
            };
            status.http = Some(check_status_info::Http { status_code });
        }
        Some(check_info::Type::Tcp) => {
            let succeeded = match result {
                Some(CheckResult::Connected(is_connected)) => Some(is_connected),
                _ => None,
            };
            status.tcp = Some(check_status_info::Tcp { succeeded });
        }
        Some(check_info::Type::Unknown) | None => {}
    }
    status
}

/// The check status of a task that says nothing new about its check: present, and empty.
pub(super) fn empty_status(task: &TaskInfo) -> Option<CheckStatusInfo> {
    task.check.as_ref().map(|check| check_status(check, None))
}

impl Book {
    /// Tells the framework what a supervisor has found since the last update; ends a task that is not healthy.
    pub(super) fn report_findings(&mut self, framework: &str, task: &str, found: &ProcessStatus) {
        let Some(entry) = self.task_mut(framework, task) else {
            return;
        };
        // While it is being killed nobody asks how it is.
        if entry.kill.is_some() || entry.task.state != TaskState::TaskRunning as i32 {
            return;
        }
        for status in news(entry, found) {
            self.update_task(framework, task, status);
        }
        if found.killed_as_unhealthy {
            let reason = found.health_failure.as_deref();
            tracing::warn!(
                framework_id = framework,
                task_id = task,
                reason,
                "killing an unhealthy task"
            );
            self.kill_built_in(framework, task, None, KillCause::Asked);
        }
    }
}

/// One update for each thing that differs from what was last told; each also says what is still true.
fn news(entry: &TaskEntry, found: &ProcessStatus) -> Vec<TaskStatus> {
    let last = entry.task.statuses.last();
    let (mut healthy, mut check) = last.map_or((None, None), |last| (last.healthy, last.check_status));
    let mut news = Vec::new();
    let mut tell = |reason: Reason, healthy: Option<bool>, check: Option<CheckStatusInfo>| {
        let mut verdict = Verdict::executor(TaskState::TaskRunning, None);
        verdict.reason = Some(reason);
        verdict.healthy = healthy;
        verdict.message = found.health_failure.clone().filter(|_| healthy == Some(false));
        let mut status = status_of(&entry.info.task_id.value, verdict);
        status.check_status = check;
        news.push(status);
    };
    if let (Some(info), Some(result)) = (&entry.info.check, found.check) {
        let present = Some(check_status(info, Some(result)));
        if check != present {
            check = present;
            tell(Reason::TaskCheckStatusUpdated, healthy, check);
        }
    }
    if found.healthy.is_some() && found.healthy != healthy {
        healthy = found.healthy;
        tell(Reason::TaskHealthCheckStatusUpdated, healthy, check);
    }
    news
}

#[cfg(test)]
mod tests {
    use proto::v1::health_check::{HttpCheckInfo, TcpCheckInfo};

    use super::*;

    fn http(port: u32, path: &str, scheme: &str) -> HealthCheck {
        HealthCheck {
            r#type: Some(HealthCheckType::Http as i32),
            http: Some(HttpCheckInfo {
                port,
                path: Some(path.into()),
                scheme: Some(scheme.into()),
                ..Default::default()
            }),
            ..Default::default()
        }
    }

    #[test]
    fn times_that_are_not_given_are_those_of_the_protocol() {
        let task = TaskInfo {
            health_check: Some(HealthCheck {
                timeout_seconds: Some(0.0004),
                ..http(80, "/ready", "http")
            }),
            ..Default::default()
        };
        let read = read(&task).unwrap();
        let expected = Check {
            thresholds: Thresholds::default(),
            probe: Probe::Http {
                port: 80,
                path: "/ready".into(),
                is_ipv6: false,
            },
            delay_ms: 15_000,
            interval_ms: 10_000,
            timeout_ms: 1,
            health: Some(HealthRule {
                grace_ms: 10_000,
                failures_max: 3,
            }),
        };
        assert_eq!(read, [expected]);
    }

    #[test]
    fn checks_that_cannot_be_done_are_refused_with_a_reason() {
        let tcp = HealthCheck {
            r#type: Some(HealthCheckType::Tcp as i32),
            tcp: Some(TcpCheckInfo {
                port: 70_000,
                protocol: None,
            }),
            ..Default::default()
        };
        for (check, word) in [
            (HealthCheck::default(), "'type'"),
            (tcp, "port 70000"),
            (http(0, "", "http"), "port 0"),
            (http(1, "/a b", "http"), "no whitespace"),
            (http(1, "ready", "http"), "a leading '/'"),
            (http(1, "/", "ftp"), "'ftp'"),
            (
                HealthCheck {
                    interval_seconds: Some(-1.0),
                    ..http(1, "/", "http")
                },
                "-1 seconds",
            ),
            (
                HealthCheck {
                    r#type: Some(HealthCheckType::Command as i32),
                    command: Some(CommandInfo::default()),
                    ..Default::default()
                },
                "'value'",
            ),
        ] {
            let task = TaskInfo {
                health_check: Some(check),
                ..Default::default()
            };
            let error = read(&task).unwrap_err();
            assert!(error.contains(word), "{error}");
        }
    }
}
