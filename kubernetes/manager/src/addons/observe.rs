//! Finds the nodes and add-ons that are not ready, and the causes.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment};
use k8s_openapi::api::core::v1::{ContainerStatus, Event, Node, NodeCondition, Pod};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt};
use kubernetes_api::{NodeCounts, NodesConfig, ProgramExit, Spec, Version, Wait};

use super::concise;
use super::load_balancers::Entrance;
use crate::cluster::node_certificates::CERTIFIED;
use crate::plan::observed::Agent;
use crate::state::{Operation, State};

/// Labels an add-on's Deployment and pods with its name.
pub(super) const ADD_ON: &str = "mesoraft/add-on";
/// The framework's annotation and condition on a Node.
const AGENT: &str = "mesoraft/agent";
const MESOS_READY: &str = "MesosReady";
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
/// After this time, no operation waits for a node that has never worked.
const JOIN_SECONDS: i64 = 300;
/// The status is stored in the masters' log.
const NODE_WAITS_MAX: usize = 8;
const REASON_CHARS_MAX: usize = 500;

/// In the order in which they are reported.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Problem {
    Upgrading(String),
    Unready(String),
    NoExecutor(String),
    /// With the Node's name.
    NoNetwork(String),
    Unregistered,
}

#[derive(Clone, Default)]
pub(crate) struct Nodes {
    /// Otherwise only the wanted number is known.
    pub(crate) are_listed: bool,
    pub(crate) counts: NodeCounts,
    /// There are some, and each has got a serving certificate.
    pub(crate) are_certified: bool,
    /// The agents that have a Node and are not registered.
    pub(crate) absent: BTreeSet<String>,
    /// The names of all Nodes, by agent.
    pub(crate) names: BTreeMap<String, String>,
    /// The Nodes whose role is outdated, and whether each has a member.
    pub(crate) mislabeled: Vec<(String, bool)>,
    /// Those that have reported their ports, for load balancers.
    pub(crate) entrances: Vec<Entrance>,
    /// Without the nodes that no operation waits for.
    pub(crate) awaited: NodeCounts,
    pub(crate) waits: Vec<Wait>,
    /// The name and the problem of a current node whose programs exit, unless another current one is ready.
    pub(crate) broken: Option<(String, String)>,
}

/// Whether an operation may end without this node. It gets the current settings whenever it starts.
fn is_skipped(node: &Node, problem: &Problem, agent: &Agent, state: &State) -> bool {
    let is_overdue =
        (node.creation_timestamp()).is_some_and(|at| Timestamp::now().as_second() > at.0.as_second() + JOIN_SECONDS);
    let is_new = kubelet_version(node).is_none() || state.operation == Some(Operation::Create);
    (agent.is_full && matches!(problem, Problem::NoExecutor(_))) || (is_new && is_overdue)
}

fn exit_of(node: &Node) -> Option<ProgramExit> {
    serde_json::from_str(node.annotations().get(ProgramExit::ANNOTATION)?).ok()
}

/// The names of the Nodes whose agents are not registered, by agent. One that has left the cluster has other attributes.
fn absent(nodes: &BTreeMap<&String, &Node>, spec: &Spec, agents: &BTreeMap<String, Agent>) -> BTreeMap<String, String> {
    let is_selected = |node: &Node| {
        spec.attributes
            .iter()
            .all(|(key, value)| node.labels().get(key) == Some(value))
    };
    let absent = nodes
        .iter()
        .filter(|(id, node)| !agents.contains_key(**id) && is_selected(node));
    absent.map(|(id, node)| ((*id).clone(), node.name_any())).collect()
}

async fn node_waits(client: &Client, mut problems: Vec<(Problem, &String)>) -> Result<Vec<Wait>> {
    problems.sort();
    let (mut waits, omitted) = (Vec::new(), problems.len().saturating_sub(NODE_WAITS_MAX));
    for (problem, hostname) in problems.into_iter().take(NODE_WAITS_MAX) {
        let reason = match problem {
            Problem::Upgrading(reason) | Problem::Unready(reason) | Problem::NoExecutor(reason) => reason,
            Problem::NoNetwork(node) => format!("no pod network yet: {}", flannel_problem(client, &node).await?),
            Problem::Unregistered => "the framework has not created its Node yet".to_owned(),
        };
        waits.push(Wait::new(format!("node {hostname}"), reason));
    }
    if omitted > 0 {
        waits.push(Wait::new(
            "further nodes",
            format!("{omitted} not ready; see kubectl describe nodes"),
        ));
    }
    Ok(waits)
}

/// `agents` are the registered ones, by id.
pub(crate) async fn observe(
    client: &Client,
    spec: &Spec,
    state: &State,
    agents: &BTreeMap<String, Agent>,
    gone: &BTreeSet<String>,
) -> Result<Nodes> {
    let (version, generation, mut awaited) = (state.node_version, state.node_generation, NodeCounts::default());
    let nodes = Api::<Node>::all(client.clone())
        .list(&cached())
        .await
        .map_err(concise)?;
    let nodes: BTreeMap<_, _> = nodes
        .iter()
        .filter_map(|node| Some((node.annotations().get(AGENT)?, node)))
        .collect();
    let absent = absent(&nodes, spec, agents);
    let entrances = nodes
        .iter()
        .filter_map(|(id, node)| entrance(node, agents.get(*id), spec));
    let entrances = entrances.collect();
    let agents = BTreeMap::from_iter(agents.iter().filter(|(_, it)| it.should_be_node()));
    let mut counts = NodeCounts {
        wanted: agents.len(),
        ..NodeCounts::default()
    };
    let (mut problems, mut queued, mut broken, mut is_proven) = (Vec::new(), 0, None, false);
    for (id, agent) in &agents {
        let (node, hostname) = (nodes.get(*id).copied(), &agent.hostname);
        let has_generation = node.is_some_and(|node| generation_of(node) == generation);
        let is_current = has_generation && node.and_then(kubelet_version) == Some(version);
        counts.current += usize::from(is_current);
        let problem = node.map_or(Some(Problem::Unregistered), |node| node_problem(node, spec));
        if !node
            .zip(problem.as_ref())
            .is_some_and(|(node, it)| is_skipped(node, it, agent, state))
        {
            awaited.wanted += 1;
            awaited.ready += usize::from(problem.is_none());
            awaited.current += usize::from(is_current);
        }
        match &problem {
            Some(Problem::Unready(reason)) if has_generation && node.and_then(exit_of).is_some() => {
                broken = Some((hostname.clone(), reason.chars().take(REASON_CHARS_MAX).collect()));
            }
            Some(_) => {}
            None if is_current => is_proven = true,
            None => queued += 1,
        }
        // No operation waits for the end of a pressure, which its pods may cause.
        let problem = problem.or_else(|| pressure(node?));
        problems.extend(problem.map(|problem| (problem, hostname)));
    }
    for (id, name) in absent.iter().filter(|(id, _)| !gone.contains(*id)) {
        counts.wanted += 1;
        // Restored masters wait for an unknown agent before they say that it is unknown.
        let reason = format!(
            "its agent is unreachable; start it, or run `mesoraft agents gone {id}`, or `kubectl delete node {name}` if \
             the masters do not know it"
        );
        problems.push((Problem::Unready(reason), name));
    }
    counts.ready = counts.wanted - problems.len();
    let mut waits = node_waits(client, problems).await?;
    if queued > 0 {
        let reason = format!("{queued} queued; the next is replaced when all new nodes are ready");
        waits.push(Wait::new("the replacement of nodes", reason));
    }
    // These have lost the cluster's attributes, and count as outdated until they have left.
    for (_, node) in nodes.iter().filter(|(id, _)| !agents.contains_key(**id)) {
        if let Some(Problem::Upgrading(reason)) = node_problem(node, spec) {
            counts.current = counts.current.saturating_sub(1);
            awaited.current = awaited.current.saturating_sub(1);
            waits.push(Wait::new(format!("node {}", node.name_any()), reason));
        }
    }
    if counts.ready > 0 {
        waits.extend(add_on_waits(client).await?);
        waits.extend(policy_wait(client, spec).await?);
    }
    for wait in &mut waits {
        wait.reason = wait.reason.chars().take(REASON_CHARS_MAX).collect();
    }
    let broken = broken.filter(|_| !is_proven);
    if (version, generation) != (state.version, state.generation) {
        (counts.current, awaited.current) = (0, 0);
    }
    Ok(Nodes {
        are_listed: true,
        are_certified: !nodes.is_empty() && nodes.values().all(|it| it.annotations().contains_key(CERTIFIED)),
        absent: absent.into_keys().collect(),
        names: nodes
            .iter()
            .map(|(id, node)| ((*id).clone(), node.name_any()))
            .collect(),
        mislabeled: super::member_labels::outdated(&nodes, state),
        entrances,
        counts,
        awaited,
        waits,
        broken,
    })
}

/// A node can write any address into its status, so only its agent's is newly published.
fn entrance(node: &Node, agent: Option<&Agent>, spec: &Spec) -> Option<Entrance> {
    let reported = || {
        Some(
            node.status
                .as_ref()?
                .addresses
                .as_ref()?
                .iter()
                .find(|it| it.type_ == "InternalIP")?
                .address
                .clone(),
        )
    };
    let address = agent.map(|it| it.ip.to_string()).or_else(reported)?;
    let taken = node.annotations().get(NodesConfig::TAKEN_PORTS)?;
    Some(Entrance {
        is_excluded: node.labels().contains_key(EXCLUDED),
        name: node.name_any(),
        address,
        taken: taken.clone(),
        is_ready: agent.is_some() && node_problem(node, spec).is_none(),
    })
}

fn generation_of(node: &Node) -> u64 {
    let label = node.labels().get(NodesConfig::GENERATION_LABEL);
    label.and_then(|it| it.parse().ok()).unwrap_or(0)
}

/// Served from the API server's cache.
pub(super) fn cached() -> ListParams {
    ListParams::default().match_any()
}

fn kubelet_version(node: &Node) -> Option<Version> {
    let reported = &node.status.as_ref()?.node_info.as_ref()?.kubelet_version;
    reported.split(['-', '+']).next()?.parse().ok()
}

/// Kubernetes taints such a node, and starts no pod on it, although it is `Ready`.
fn pressure(node: &Node) -> Option<Problem> {
    let mut conditions = node.status.as_ref()?.conditions.iter().flatten();
    let found = conditions.find(|it| matches!(&*it.type_, "DiskPressure" | "PIDPressure") && it.status == "True")?;
    let reason = format!(
        "it has {}, and starts no pods; see `kubectl describe node {}`",
        found.type_,
        node.name_any()
    );
    Some(Problem::Unready(reason))
}

fn node_problem(node: &Node, spec: &Spec) -> Option<Problem> {
    let find = |kind: &str| {
        node.status
            .as_ref()?
            .conditions
            .as_ref()?
            .iter()
            .find(|it| it.type_ == kind)
    };
    let message = |condition: &NodeCondition| condition.message.clone().unwrap_or_default();
    let Some(mesos) = find(MESOS_READY) else {
        return Some(Problem::Unregistered);
    };
    let lacks_network = match mesos.reason.as_deref() {
        Some("Ready") => false,
        Some("NoPodNetwork") => true,
        Some("NoExecutor") => return Some(Problem::NoExecutor(message(mesos))),
        Some("Upgrading") => return Some(Problem::Upgrading(message(mesos))),
        _ => return Some(Problem::Unready(message(mesos))),
    };
    match find("Ready") {
        None => Some(Problem::Unready("the kubelet has not reported yet".to_owned())),
        Some(ready) if lacks_network && ready.status != "Unknown" => {
            spec.pod_network.then(|| Problem::NoNetwork(node.name_any()))
        }
        Some(ready) => (ready.status != "True").then(|| Problem::Unready(message(ready))),
    }
}

async fn flannel_problem(client: &Client, node: &str) -> Result<String> {
    let api = Api::<Pod>::namespaced(client.clone(), "kube-system");
    let on = |node: &str| {
        cached()
            .labels("k8s-app=flannel")
            .fields(&format!("spec.nodeName={node}"))
    };
    let mut pods = api.list(&on(node)).await.map_err(concise)?.items;
    if pods.is_empty() {
        pods = api.list(&on("")).await.map_err(concise)?.items;
        pods.retain(|pod| daemon_target(pod).is_some_and(|target| target == node));
    }
    explain(client, "flannel", pods.first()).await
}

/// The node for which a DaemonSet has created the pod.
fn daemon_target(pod: &Pod) -> Option<&String> {
    let affinity = pod.spec.as_ref()?.affinity.as_ref()?.node_affinity.as_ref()?;
    let term = affinity
        .required_during_scheduling_ignored_during_execution
        .as_ref()?
        .node_selector_terms
        .first()?;
    term.match_fields.as_ref()?.first()?.values.as_ref()?.first()
}

async fn add_on_waits(client: &Client) -> Result<Vec<Wait>> {
    let mut waits = Vec::new();
    for deployment in Api::<Deployment>::all(client.clone())
        .list(&cached().labels(ADD_ON))
        .await
        .map_err(concise)?
    {
        let (name, namespace) = (deployment.name_any(), deployment.namespace().unwrap_or_default());
        // Users of other namespaces can set the label too.
        let is_wanted = ["kube-system", "local-path-storage"].contains(&namespace.as_str())
            && deployment.spec.and_then(|spec| spec.replicas) != Some(0);
        let status = deployment.status.unwrap_or_default();
        // After a change of the image repository, the old pods stay available while the new ones cannot start.
        let is_stalled = status.updated_replicas < status.replicas && status.unavailable_replicas > Some(0);
        if is_wanted && (status.available_replicas.unwrap_or(0) == 0 || is_stalled) {
            let own = cached().labels(&format!("{ADD_ON}={name}"));
            let pods = Api::<Pod>::namespaced(client.clone(), &namespace)
                .list(&own)
                .await
                .map_err(concise)?;
            let newest = pods.iter().max_by_key(|pod| pod.creation_timestamp());
            waits.push(Wait::new(
                format!("add-on {name}"),
                explain(client, &name, newest).await?,
            ));
        }
    }
    Ok(waits)
}

/// A node without a ready pod of the add-on enforces no new policy.
async fn policy_wait(client: &Client, spec: &Spec) -> Result<Option<Wait>> {
    let name = Spec::NETWORK_POLICY;
    if !spec.has_addon(name) {
        return Ok(None);
    }
    let set = Api::<DaemonSet>::namespaced(client.clone(), "kube-system")
        .get_opt(name)
        .await
        .map_err(concise)?;
    if set
        .and_then(|it| it.status)
        .is_some_and(|it| it.number_ready == it.desired_number_scheduled)
    {
        return Ok(None);
    }
    let own = cached().labels(&format!("{ADD_ON}={name}"));
    let pods = Api::<Pod>::namespaced(client.clone(), "kube-system")
        .list(&own)
        .await
        .map_err(concise)?;
    let reason = pods
        .iter()
        .find_map(|pod| Some(format!("pod {} {}", pod.name_any(), pod_problem(pod)?)));
    Ok(reason.map(|it| Wait::new(format!("add-on {name}"), it)))
}

async fn explain(client: &Client, add_on: &str, pod: Option<&Pod>) -> Result<String> {
    let Some(pod) = pod else {
        return Ok(format!("{add_on} has no pod"));
    };
    let mut problem = pod_problem(pod);
    if problem.is_none() && pod.status.as_ref().and_then(|it| it.phase.as_deref()) == Some("Pending") {
        // Only an event tells of a missing pause image or a failing CNI plugin.
        let about = format!(
            "involvedObject.uid={},reason=FailedCreatePodSandBox",
            pod.uid().unwrap_or_default()
        );
        let api = Api::<Event>::namespaced(client.clone(), &pod.namespace().unwrap_or_default());
        let events = api.list(&cached().fields(&about)).await.map_err(concise)?;
        problem = events
            .into_iter()
            .filter_map(|event| event.message)
            .next_back()
            .map(|it| format!("cannot start: {it}"));
    }
    Ok(format!(
        "pod {} {}",
        pod.name_any(),
        problem.as_deref().unwrap_or("is starting")
    ))
}

fn pod_problem(pod: &Pod) -> Option<String> {
    let status = pod.status.as_ref()?;
    match status
        .conditions
        .iter()
        .flatten()
        .find(|it| it.type_ == "PodScheduled" && it.status == "False")
    {
        Some(condition) => Some(format!("is pending: {}", condition.message.as_ref()?)),
        None => status.container_statuses.iter().flatten().find_map(container_problem),
    }
}

fn container_problem(container: &ContainerStatus) -> Option<String> {
    let state = container.state.as_ref().filter(|state| state.running.is_none())?;
    let exit = state
        .terminated
        .as_ref()
        .or_else(|| container.last_state.as_ref()?.terminated.as_ref());
    match exit.and_then(|exit| Some((exit.exit_code, exit.message.as_ref()?.lines().last()?))) {
        Some((code, line)) => Some(format!("exited with code {code}: {line}")),
        None => Some(format!("cannot start: {}", state.waiting.as_ref()?.message.as_ref()?)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_live_node_that_lacks_only_the_operators_network_is_ready() {
        let problem = |pod_network, reason, ready| {
            let spec = Spec {
                pod_network,
                ..Spec::default()
            };
            let node = json!({"metadata": {"name": "n1"}, "status": {"conditions": [
                {"type": MESOS_READY, "reason": reason, "message": "framework"},
                {"type": "Ready", "status": ready, "message": "kubelet"},
            ]}});
            node_problem(&from_value(node).unwrap(), &spec)
        };
        let unready = |source: &str| Some(Problem::Unready(source.to_owned()));
        assert_eq!(problem(false, "NoPodNetwork", "False"), None);
        assert_eq!(problem(false, "NoPodNetwork", "Unknown"), unready("kubelet"));
        assert_eq!(
            problem(true, "NoPodNetwork", "False"),
            Some(Problem::NoNetwork("n1".to_owned()))
        );
        assert_eq!(
            problem(true, "NoExecutor", "True"),
            Some(Problem::NoExecutor("framework".to_owned()))
        );
        assert_eq!(problem(true, "MachineUnfit", "True"), unready("framework"));
        assert_eq!(problem(true, "Ready", "True"), None);
    }

    #[test]
    fn a_node_whose_disk_is_nearly_full_starts_no_pods() {
        let problem = |kind, status| {
            let conditions = json!([{"type": "Ready", "status": "True"}, {"type": kind, "status": status}]);
            pressure(&from_value(json!({"metadata": {"name": "n1"}, "status": {"conditions": conditions}})).unwrap())
        };
        let reason = "it has DiskPressure, and starts no pods; see `kubectl describe node n1`";
        assert_eq!(
            problem("DiskPressure", "True"),
            Some(Problem::Unready(reason.to_owned()))
        );
        assert_eq!(problem("DiskPressure", "False"), None);
        // It still admits pods that request memory.
        assert_eq!(problem("MemoryPressure", "True"), None);
    }

    #[test]
    fn a_crashing_add_on_is_explained_by_its_last_line() {
        let container = json!({
            "state": {"waiting": {"reason": "CrashLoopBackOff", "message": "back-off 10s"}},
            "lastState": {"terminated": {"exitCode": 1, "message": "starting\nno br_netfilter\n"}},
        });
        assert_eq!(
            container_problem(&from_value(container).unwrap()).unwrap(),
            "exited with code 1: no br_netfilter"
        );
    }
}
