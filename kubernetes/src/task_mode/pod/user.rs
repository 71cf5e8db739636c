//! Whom a container runs as. Kubernetes knows users by number only, which our agents understand; others fail the task and say so.

use k8s_openapi::api::core::v1::{Container, Pod, PodSecurityContext, SecurityContext};

fn contexts<'a>(
    pod: &'a Pod,
    container: &'a Container,
) -> (Option<&'a SecurityContext>, Option<&'a PodSecurityContext>) {
    let of_pod = pod.spec.as_ref().and_then(|spec| spec.security_context.as_ref());
    (container.security_context.as_ref(), of_pod)
}

/// User and group; the container's own count before the pod's.
fn ids(pod: &Pod, container: &Container) -> (Option<i64>, Option<i64>) {
    let (own, of_pod) = contexts(pod, container);
    let user = own
        .and_then(|it| it.run_as_user)
        .or(of_pod.and_then(|it| it.run_as_user));
    let group = own
        .and_then(|it| it.run_as_group)
        .or(of_pod.and_then(|it| it.run_as_group));
    (user, group)
}

/// As agents are told it; `None` for the user of the framework.
pub(crate) fn user(pod: &Pod, container: &Container) -> Option<String> {
    match ids(pod, container) {
        (None, None) => None,
        (user, None) => user.map(|user| user.to_string()),
        (user, Some(group)) => Some(format!("{}:{group}", user.unwrap_or(0))),
    }
}

/// Whether nothing says otherwise.
pub(crate) fn runs_as_root(pod: &Pod, container: &Container) -> bool {
    ids(pod, container).0.unwrap_or(0) == 0
}

/// Whether its owner forbids it to be root.
pub(crate) fn must_not_be_root(pod: &Pod, container: &Container) -> bool {
    let (own, of_pod) = contexts(pod, container);
    let own = own.and_then(|it| it.run_as_non_root);
    own.or(of_pod.and_then(|it| it.run_as_non_root)).unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::task_mode::pod::{containers, sample};

    #[test]
    fn the_containers_own_user_counts_before_the_pods() {
        let pod = sample(json!({
            "securityContext": {"runAsUser": 1000, "runAsNonRoot": true},
            "containers": [
                {"name": "a"},
                {"name": "b", "securityContext": {"runAsUser": 0, "runAsNonRoot": false}},
                {"name": "c", "securityContext": {"runAsGroup": 7}},
            ],
        }));
        let [a, b, c] = containers(&pod) else { panic!() };
        let users = [a, b, c].map(|container| user(&pod, container).unwrap());
        assert_eq!(users, ["1000", "0", "1000:7"]);
        assert!(!runs_as_root(&pod, a) && must_not_be_root(&pod, a));
        assert!(runs_as_root(&pod, b) && !must_not_be_root(&pod, b));
        let plain = sample(json!({"containers": [{"name": "a"}]}));
        assert_eq!(user(&plain, &containers(&plain)[0]), None);
    }
}
