//! Kubernetes pods that run under a kubelet. Their tasks only hold resources: container, sandbox and command are the node's.

use serde::{Deserialize, Serialize};

/// The pod that a task stands for.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pod {
    pub namespace: String,
    pub name: String,
    /// A pod that has been resized has several tasks with this uid.
    pub uid: String,
    /// Such as `Running` or `CrashLoopBackOff`; `None` unless its node has reported one.
    pub state: Option<String>,
    /// Why it is in that state.
    pub reason: Option<String>,
}

impl Pod {
    /// The effect of killing a pod's task.
    pub const KILL_EFFECT: &str = "The pod is evicted once its PodDisruptionBudget allows, and stopped after the framework's \
        --drain_timeout at the latest.";

    /// Recognizes the id `pod.UID.…` and the name `NAMESPACE/POD`, which every release of the framework gives.
    pub fn of_task(id: &str, name: &str) -> Option<Pod> {
        let ((uid, _), (namespace, name)) = (id.strip_prefix("pod.")?.split_once('.')?, name.split_once('/')?);
        let is_uid = uid.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
        (is_uid && is_dns_name(namespace) && is_dns_name(name)).then(|| Pod {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            uid: uid.to_owned(),
            ..Pod::default()
        })
    }

    /// Whether this is the task of a node itself.
    pub fn is_node_task(id: &str, name: &str) -> bool {
        // The nonce is a random 64-bit number, unlike the counter in another framework's `node.1`.
        let is_nonce = |nonce: &str| nonce.len() > 8 && u64::from_str_radix(nonce, 16).is_ok();
        let id = id.strip_suffix("-unlimited").unwrap_or(id);
        id.strip_prefix("node.").is_some_and(is_nonce) && name.strip_prefix("node ").is_some_and(is_dns_name)
    }

    /// The command line of a `kubectl` subcommand for this pod.
    pub fn kubectl(&self, subcommand: &str) -> String {
        format!("kubectl {subcommand} -n {} {}", self.namespace, self.name)
    }
}

/// Any framework can name a task, and people paste our commands into a shell.
fn is_dns_name(name: &str) -> bool {
    let is_allowed = |it: u8| matches!(it, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.');
    (1..=253).contains(&name.len()) && !name.starts_with('-') && name.bytes().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_valid_pod_name_gets_into_a_command() {
        let id = "pod.0b1f6c1e-7d4b-4c57-9f0e-3a5d2c8e9b11.10.64.ab";
        assert_eq!(
            Pod::of_task(id, "shop/web-0").unwrap().kubectl("logs"),
            "kubectl logs -n shop web-0"
        );
        for name in ["web", "shop/", "shop/a;b", "shop/--all", "room for shop/web"] {
            assert_eq!(Pod::of_task(id, name), None, "{name}");
        }
        assert_eq!(Pod::of_task("pod.1.main", "shop/web"), None);
        assert!(Pod::is_node_task("node.9f0e3a5d2c8e9b11", "node agent-1") && !Pod::is_node_task("node.1", "node 1"));
    }
}
