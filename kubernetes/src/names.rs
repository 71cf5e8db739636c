//! Names that both sides see: tasks, executors and nodes, and what this framework writes on pods and nodes.

use std::fmt;

/// On a pod: how often it was launched, the one under way included.
pub(crate) const ATTEMPT: &str = "mesoraft/attempt";
/// On a pod and on a node: the Mesos agent.
pub(crate) const AGENT: &str = "mesoraft/agent";
/// On a pod, by its user: `true` gives every port of its containers that names none of the host a free one.
pub(crate) const ASSIGN_PORTS: &str = "mesoraft/assign-ports";
/// On a pod: the ports it was given in its last launch.
pub(crate) const PORTS: &str = "mesoraft/ports";
/// On a pod, by its user: the network of the agents (CNI) that it gets an address of.
pub(crate) const NETWORK: &str = "mesoraft/network";
/// On a Service without a selector, by its user: labels of the pods whose given ports it leads to.
pub(crate) const SELECTOR: &str = "mesoraft/selector";
/// On a namespace: the Mesos role whose resources its pods use.
pub(crate) const ROLE: &str = "mesoraft/role";
/// On every EndpointSlice, by Kubernetes's rule: who keeps it.
pub(crate) const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
/// On every node of this framework, with the value `agent`.
pub(crate) const NODE_LABEL: &str = "mesoraft/node";
/// On every node whose kubelet this framework runs, with the value `true`.
pub(crate) const KUBELET_LABEL: &str = "mesoraft/kubelet";
/// On a pod of such a node: the task that it was bound with.
pub(crate) const TASK: &str = "mesoraft/task";
/// The image that is no image: the file system of the agent's host.
pub(crate) const HOST_IMAGE: &str = "host";
/// Port of agents that need no mention in the name of their node.
const USUAL_AGENT_PORT: u16 = 5051;

/// One launch of a pod. Its text is the id of the executor: `<uid of the pod>.<number>`.
///
/// The master refuses a task id it has seen before, so that two processes which both think that they launch
/// an attempt cannot both succeed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Attempt {
    /// The pod's uid.
    pub(crate) pod: String,
    /// From 1.
    pub(crate) number: u32,
}

impl fmt::Display for Attempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.pod, self.number)
    }
}

/// A container of an attempt. Its text is the id of the task: `<uid of the pod>.<number>.<container>`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ContainerTask {
    pub(crate) attempt: Attempt,
    pub(crate) container: String,
}

impl fmt::Display for ContainerTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.attempt, self.container)
    }
}

impl ContainerTask {
    /// Reads the id of a task; `None` if no pod's container can have it. Neither uids nor names of containers hold dots.
    pub(crate) fn parse(id: &str) -> Option<Self> {
        let mut parts = id.split('.');
        let (pod, number, container) = (parts.next()?, parts.next()?, parts.next()?);
        if pod.is_empty() || container.is_empty() || parts.next().is_some() {
            return None;
        }
        let attempt = Attempt {
            pod: pod.to_owned(),
            number: number.parse().ok()?,
        };
        Some(ContainerTask {
            attempt,
            container: container.to_owned(),
        })
    }

    /// Reads what [`ContainerTask::container_id`] wrote.
    pub(crate) fn of_container_id(id: &str) -> Option<Self> {
        Self::parse(id.strip_prefix("mesos://")?)
    }

    /// As Kubernetes writes ids of containers.
    pub(crate) fn container_id(&self) -> String {
        format!("mesos://{self}")
    }
}

/// The node that stands for an agent: its host's name, in letters that Kubernetes allows, and its port if that is an unusual
/// one. An agent that comes back under another id is the same node.
pub fn node(hostname: &str, port: u16) -> String {
    let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '.';
    let name: String = hostname
        .to_ascii_lowercase()
        .chars()
        .map(|c| if allowed(c) { c } else { '-' })
        .collect();
    let name = name.trim_matches(['-', '.']);
    let name = if name.is_empty() { "agent" } else { name };
    if port == USUAL_AGENT_PORT {
        name.to_owned()
    } else {
        format!("{name}-{port}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_names_its_pod_attempt_and_container() {
        let id = "0f9e4a7e-5b1c-4b8e-9e0e-2f1d3c4b5a69.12.web";
        let task = ContainerTask::parse(id).unwrap();
        assert_eq!((task.attempt.number, task.container.as_str()), (12, "web"));
        assert_eq!(task.to_string(), id);
        assert_eq!(task.container_id(), format!("mesos://{id}"));
        for other in ["", "a", "a.1", "a.x.c", "a.1.c.d", ".1.c", "a.1."] {
            assert_eq!(ContainerTask::parse(other), None, "{other}");
        }
    }

    #[test]
    fn nodes_are_named_after_hosts() {
        assert_eq!(node("Rack_1.example.com", 5051), "rack-1.example.com");
        assert_eq!(node("127.0.0.1", 5053), "127.0.0.1-5053");
        assert_eq!(node("-", 5051), "agent");
    }
}
