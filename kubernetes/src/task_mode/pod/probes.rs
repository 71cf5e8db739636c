//! Probes: liveness becomes the task's health check, which the executor acts on; readiness becomes its check, which only tells.

use k8s_openapi::api::core::v1::{Container, HTTPGetAction, Probe};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use proto::v1::{CheckInfo, CommandInfo, HealthCheck, check_info, health_check};

use super::ports::Assigned;

/// Defaults of the Kubernetes API, for probes that came past it.
const PERIOD_SECONDS: i32 = 10;
const TIMEOUT_SECONDS: i32 = 1;
const FAILURES: i32 = 3;

/// What a probe does, without when.
enum Action {
    Command(CommandInfo),
    Http { port: u32, path: String, scheme: String },
    Tcp { port: u32 },
}

/// The health check of a container: its liveness probe. While its startup probe may still fail, failures do not count.
///
/// Errors: a sentence for the pod's condition.
pub(crate) fn health_check(container: &Container, given: &Assigned) -> Result<Option<HealthCheck>, String> {
    let startup = container.startup_probe.as_ref();
    let Some(probe) = container.liveness_probe.as_ref().or(startup) else {
        return Ok(None);
    };
    let grace = startup.map_or(0, |probe| {
        let period = probe.period_seconds.unwrap_or(PERIOD_SECONDS);
        period.saturating_mul(probe.failure_threshold.unwrap_or(FAILURES))
    });
    let mut check = HealthCheck {
        delay_seconds: Some(f64::from(probe.initial_delay_seconds.unwrap_or(0))),
        interval_seconds: Some(f64::from(probe.period_seconds.unwrap_or(PERIOD_SECONDS))),
        timeout_seconds: Some(f64::from(probe.timeout_seconds.unwrap_or(TIMEOUT_SECONDS))),
        consecutive_failures: u32::try_from(probe.failure_threshold.unwrap_or(FAILURES)).ok(),
        grace_period_seconds: Some(f64::from(grace)),
        ..HealthCheck::default()
    };
    match action(container, probe, given)? {
        Action::Command(command) => {
            check.r#type = Some(health_check::Type::Command as i32);
            check.command = Some(command);
        }
        Action::Http { port, path, scheme } => {
            check.r#type = Some(health_check::Type::Http as i32);
            check.http = Some(health_check::HttpCheckInfo {
                port,
                path: Some(path),
                scheme: Some(scheme),
                ..health_check::HttpCheckInfo::default()
            });
        }
        Action::Tcp { port } => {
            check.r#type = Some(health_check::Type::Tcp as i32);
            check.tcp = Some(health_check::TcpCheckInfo { port, protocol: None });
        }
    }
    Ok(Some(check))
}

/// The check of a container: its readiness probe.
///
/// Errors: a sentence for the pod's condition.
pub(crate) fn check(container: &Container, given: &Assigned) -> Result<Option<CheckInfo>, String> {
    let Some(probe) = &container.readiness_probe else {
        return Ok(None);
    };
    let mut check = CheckInfo {
        delay_seconds: Some(f64::from(probe.initial_delay_seconds.unwrap_or(0))),
        interval_seconds: Some(f64::from(probe.period_seconds.unwrap_or(PERIOD_SECONDS))),
        timeout_seconds: Some(f64::from(probe.timeout_seconds.unwrap_or(TIMEOUT_SECONDS))),
        failure_threshold: u32::try_from(probe.failure_threshold.unwrap_or(FAILURES)).ok(),
        success_threshold: probe.success_threshold.and_then(|count| u32::try_from(count).ok()),
        ..CheckInfo::default()
    };
    match action(container, probe, given)? {
        Action::Command(command) => {
            check.r#type = Some(check_info::Type::Command as i32);
            check.command = Some(check_info::Command { command });
        }
        Action::Http { port, path, scheme } => {
            check.r#type = Some(check_info::Type::Http as i32);
            check.http = Some(check_info::Http {
                port,
                path: Some(path),
                scheme: Some(scheme),
            });
        }
        Action::Tcp { port } => {
            check.r#type = Some(check_info::Type::Tcp as i32);
            check.tcp = Some(check_info::Tcp { port });
        }
    }
    Ok(Some(check))
}

fn action(container: &Container, probe: &Probe, given: &Assigned) -> Result<Action, String> {
    let name = &container.name;
    if let Some(exec) = &probe.exec {
        let command = exec.command.clone().unwrap_or_default();
        let command = direct(command).ok_or_else(|| format!("a probe of container '{name}' has no command"))?;
        return Ok(Action::Command(command));
    }
    if let Some(http) = &probe.http_get {
        if http.host.is_some() {
            return Err(format!(
                "a probe of container '{name}' targets another host, which is not supported"
            ));
        }
        let HTTPGetAction { path, scheme, .. } = http;
        return Ok(Action::Http {
            port: port(container, &http.port, given)?,
            path: path.clone().unwrap_or_else(|| "/".to_owned()),
            scheme: scheme.as_deref().unwrap_or("HTTP").to_lowercase(),
        });
    }
    if let Some(tcp) = &probe.tcp_socket {
        return Ok(Action::Tcp {
            port: port(container, &tcp.port, given)?,
        });
    }
    Err(format!("a probe of container '{name}' has no supported action"))
}

/// A port by number, or by the name it has in the container; the one that the pod was given for it, if it was.
fn port(container: &Container, port: &IntOrString, given: &Assigned) -> Result<u32, String> {
    let key = match port {
        IntOrString::Int(number) => number.to_string(),
        IntOrString::String(name) => name.clone(),
    };
    if let Some(number) = given.get(&key) {
        return Ok(u32::from(*number));
    }
    let number = match port {
        IntOrString::Int(number) => Some(*number),
        IntOrString::String(name) => {
            let named = container
                .ports
                .iter()
                .flatten()
                .find(|port| port.name.as_ref() == Some(name));
            named.map(|port| port.container_port).or(name.parse().ok())
        }
    };
    let number = number.and_then(|number| u32::try_from(number).ok());
    number.ok_or_else(|| format!("container '{}' has no port {port:?}", container.name))
}

/// A program with its arguments, without a shell; `None` if there is no program.
pub(crate) fn direct(words: Vec<String>) -> Option<CommandInfo> {
    Some(CommandInfo {
        shell: Some(false),
        value: Some(words.first()?.clone()),
        arguments: words,
        ..CommandInfo::default()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn container(value: serde_json::Value) -> Container {
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn probes_become_checks_with_the_times_of_kubernetes() {
        let container = container(json!({
            "name": "a",
            "ports": [{"name": "web", "containerPort": 8080}],
            "livenessProbe": {"httpGet": {"port": "web", "path": "/live"}, "initialDelaySeconds": 5, "failureThreshold": 2},
            "readinessProbe": {"exec": {"command": ["test", "-e", "ready"]}, "periodSeconds": 1},
            "startupProbe": {"tcpSocket": {"port": 8080}, "periodSeconds": 3, "failureThreshold": 20},
        }));
        let health = health_check(&container, &Assigned::new()).unwrap().unwrap();
        assert_eq!(health.http.as_ref().unwrap().port, 8080);
        assert_eq!((health.delay_seconds, health.interval_seconds), (Some(5.0), Some(10.0)));
        assert_eq!(
            (health.consecutive_failures, health.grace_period_seconds),
            (Some(2), Some(60.0))
        );
        let check = check(&container, &Assigned::new()).unwrap().unwrap();
        let command = check.command.unwrap().command;
        assert_eq!(command.arguments, ["test", "-e", "ready"]);
        assert_eq!((command.shell, check.interval_seconds), (Some(false), Some(1.0)));
    }

    #[test]
    fn a_readiness_probe_keeps_its_scheme_and_thresholds() {
        let probe = json!({"httpGet": {"port": 8443, "scheme": "HTTPS"}, "successThreshold": 2});
        let check = check(
            &container(json!({"name": "a", "readinessProbe": probe})),
            &Assigned::new(),
        )
        .unwrap()
        .unwrap();
        assert_eq!((check.failure_threshold(), check.success_threshold()), (3, 2));
        assert_eq!(check.http.unwrap().scheme(), "https");
    }

    #[test]
    fn a_port_without_a_name_is_refused() {
        let container = container(json!({"name": "a", "livenessProbe": {"tcpSocket": {"port": "web"}}}));
        let refused = health_check(&container, &Assigned::new()).unwrap_err();
        assert!(refused.contains("has no port"), "{refused}");
        let given = Assigned::from([("web".to_owned(), 31_000)]);
        let check = health_check(&container, &given).unwrap().unwrap();
        assert_eq!(check.tcp.unwrap().port, 31_000);
    }
}
