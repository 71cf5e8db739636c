//! What cannot work on Mesos agents, in words for the pod's condition. A pod is refused for it, never run without.
//!
//! `docs/kubernetes/task-mode.md` has the table of all fields.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Container, Pod, PodSpec, SeccompProfile, Volume};

use super::user;
use crate::names::HOST_IMAGE;

/// Everything in the pod that cannot work; empty if it can run. What would make containers less than their owner wants them to be is
/// named, too, unless the operator `ignores_security`.
pub(crate) fn problems(pod: &Pod, ignores_security: bool) -> Vec<String> {
    let Some(spec) = &pod.spec else {
        return vec!["it has no spec".to_owned()];
    };
    let mut problems = Vec::new();
    let mut refuse = |is_asked: bool, problem: &str| {
        if is_asked {
            problems.push(problem.to_owned());
        }
    };
    refuse(
        spec.init_containers.as_ref().is_some_and(|list| !list.is_empty()),
        "init containers are not supported: the containers of a pod start together",
    );
    refuse(
        spec.resource_claims.as_ref().is_some_and(|list| !list.is_empty()),
        "resource claims are not supported",
    );
    refuse(
        spec.resources.is_some(),
        "pod-level resources are not supported: set them on the containers",
    );
    refuse(spec.runtime_class_name.is_some(), "runtime classes are not supported");
    refuse(
        spec.host_users == Some(false),
        "hostUsers: false is not supported: containers run as users of the host",
    );
    let has_images = spec
        .containers
        .iter()
        .any(|container| container.image.as_deref() != Some(HOST_IMAGE));
    refuse(
        has_images && (spec.host_pid == Some(true) || spec.share_process_namespace == Some(true)),
        "hostPID and shareProcessNamespace are not supported with images: each container sees its own processes only",
    );
    let os = spec.os.as_ref().map(|os| os.name.as_str());
    refuse(os.is_some_and(|os| os != "linux"), "the agents run Linux only");
    let security = spec.security_context.as_ref();
    refuse(
        security.is_some_and(|it| it.sysctls.as_ref().is_some_and(|list| !list.is_empty())),
        "sysctls are not supported: containers have the kernel settings of their host",
    );
    for container in &spec.containers {
        problems.extend(of_container(container));
        if user::runs_as_root(pod, container) && user::must_not_be_root(pod, container) {
            problems.push(format!(
                "container '{}' sets runAsNonRoot but specifies no non-root user: set runAsUser",
                container.name
            ));
        }
    }
    for volume in spec.volumes.iter().flatten() {
        problems.extend(of_volume(volume));
    }
    let missing = match ignores_security {
        true => Vec::new(),
        false => unprotected(spec),
    };
    if !missing.is_empty() {
        problems.push(format!(
            "agents do not enforce {}: remove it, or start the framework with --ignore_security_context",
            missing.join(", ")
        ));
    }
    problems
}

/// Names of the protections that the pod asks for and does not get.
fn unprotected(spec: &PodSpec) -> Vec<&'static str> {
    let mut missing = BTreeSet::new();
    let mut note = |is_asked: bool, name: &'static str| {
        if is_asked {
            missing.insert(name);
        }
    };
    let is_confined =
        |profile: &Option<SeccompProfile>| profile.as_ref().is_some_and(|profile| profile.type_ != "Unconfined");
    if let Some(pod) = &spec.security_context {
        note(is_confined(&pod.seccomp_profile), "seccompProfile");
        note(pod.app_armor_profile.is_some(), "appArmorProfile");
        note(pod.se_linux_options.is_some(), "seLinuxOptions");
    }
    for security in spec
        .containers
        .iter()
        .filter_map(|container| container.security_context.as_ref())
    {
        note(is_confined(&security.seccomp_profile), "seccompProfile");
        note(security.app_armor_profile.is_some(), "appArmorProfile");
        note(security.se_linux_options.is_some(), "seLinuxOptions");
        note(
            security.allow_privilege_escalation == Some(false),
            "allowPrivilegeEscalation",
        );
        note(
            security.read_only_root_filesystem == Some(true),
            "readOnlyRootFilesystem",
        );
        let dropped = security
            .capabilities
            .as_ref()
            .and_then(|capabilities| capabilities.drop.as_ref());
        note(dropped.is_some_and(|list| !list.is_empty()), "capabilities");
    }
    missing.into_iter().collect()
}

fn of_container(container: &Container) -> Vec<String> {
    let name = &container.name;
    let mut problems = Vec::new();
    let image = container.image.as_deref().unwrap_or_default();
    let words = container.command.iter().chain(&container.args).flatten();
    if image == HOST_IMAGE && words.count() == 0 {
        problems.push(format!(
            "container '{name}' specifies no command, and the image '{HOST_IMAGE}' has none"
        ));
    }
    if container.stdin == Some(true) && container.tty != Some(true) {
        problems.push(format!(
            "container '{name}' sets stdin without a terminal, which is not supported: also set tty"
        ));
    }
    if container.volume_devices.as_ref().is_some_and(|list| !list.is_empty()) {
        problems.push(format!(
            "container '{name}' requests block devices, which are not supported"
        ));
    }
    let probes = [
        &container.liveness_probe,
        &container.readiness_probe,
        &container.startup_probe,
    ];
    if probes.into_iter().flatten().any(|probe| probe.grpc.is_some()) {
        problems.push(format!(
            "container '{name}' has a gRPC probe: use exec, httpGet or tcpSocket"
        ));
    }
    let hooks = container.lifecycle.as_ref();
    if hooks.is_some_and(|it| it.post_start.is_some() || it.pre_stop.is_some()) {
        problems.push(format!(
            "container '{name}' has lifecycle hooks, which agents do not run"
        ));
    }
    problems
}

fn of_volume(volume: &Volume) -> Option<String> {
    let medium = volume.empty_dir.as_ref().and_then(|volume| volume.medium.as_deref());
    if medium.is_some_and(|medium| !medium.is_empty()) {
        let name = &volume.name;
        return Some(format!("volume '{name}' is memory-backed, which is not supported"));
    }
    let is_supported = volume.empty_dir.is_some()
        || volume.host_path.is_some()
        || volume.config_map.is_some()
        || volume.secret.is_some()
        || volume.projected.is_some()
        || volume.downward_api.is_some();
    (!is_supported).then(|| {
        format!(
            "volume '{}' is of a kind that is not supported: use emptyDir, hostPath, configMap, secret, projected or downwardAPI",
            volume.name
        )
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::task_mode::pod::sample;

    #[test]
    fn an_ordinary_pod_can_run() {
        let pod = sample(json!({
            "containers": [{"name": "a", "image": "host", "command": ["sleep", "1"]}],
            "volumes": [{"name": "v", "emptyDir": {}}],
        }));
        assert_eq!(problems(&pod, false), Vec::<String>::new());
    }

    #[test]
    fn whatever_cannot_work_is_named() {
        let pod = sample(json!({
            "initContainers": [{"name": "i", "image": "host", "command": ["true"]}],
            "containers": [{
                "name": "a", "image": "host",
                "securityContext": {"runAsNonRoot": true, "capabilities": {"drop": ["ALL"]}},
                "stdin": true,
                "livenessProbe": {"grpc": {"port": 1}},
                "lifecycle": {"preStop": {"exec": {"command": ["true"]}}},
            }],
            "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}],
        }));
        let problems = problems(&pod, false);
        let named = [
            "init containers",
            "no command",
            "stdin without",
            "gRPC",
            "lifecycle",
            "runAsNonRoot",
            "volume 'v'",
            "enforce capabilities",
        ];
        assert_eq!(problems.len(), named.len(), "{problems:?}");
        for (problem, name) in problems.iter().zip(named) {
            assert!(problem.contains(name), "{problem}");
        }
    }
}
