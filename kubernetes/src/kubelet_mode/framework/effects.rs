//! Carries out what the state has decided: calls to the master, writes to the API server.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use client::{CallOutcome, Scheduler};
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::core::Status;
use kube::runtime::reflector::{ObjectRef, Store};
use kubernetes_api::{NodesConfig, ProgramExit};
use proto::ext::resource::{allocated, scalar};
use proto::v1::scheduler::{Call, call};
use proto::v1::{Filters, OfferId, Request};
use serde_json::{Value, json};
use tokio::sync::{Mutex, Semaphore};

use super::KubeletsConfig;
use super::pod::PodName;
use super::queue::Queue;
use super::state::{Action, Input, LAST_QUESTION, NodeFacts, Removal, Standing};
use crate::cluster::{Cluster, Slots, WriteError, limited};
use crate::kubelet_mode::node::protocol::{Order, encode};
use crate::kubelet_mode::registration::Registration;
use crate::metrics::Metrics;
use crate::names::{AGENT, KUBELET_LABEL, TASK};
use crate::pod::{node, uid};

/// The condition of Nodes that this framework keeps.
const CONDITION: &str = "MesosReady";
/// On a Node: when kube-scheduler was last woken through it.
const NUDGED: &str = "mesoraft/offered";
/// For so long a declined offer is not made again, unless a new pod waits.
const REFUSE_SECONDS: f64 = 2.0;
/// Calls to the master at the same time; each takes a connection.
const CALLS_MAX: usize = 64;
/// The same for the API server: Bindings, and other requests about pods or about Nodes.
const BINDINGS_MAX: usize = 32;
const WRITES_MAX: usize = 16;
/// A Binding has to be written or abandoned before its task counts as unused.
const BINDING_WAIT_MAX: Duration = Duration::from_secs(8);

pub(super) struct Effects {
    config: KubeletsConfig,
    registration: Registration,
    nodes: Store<Node>,
    roles: Vec<String>,
    cluster: Cluster,
    scheduler: Scheduler,
    metrics: Metrics,
    /// The number of the newest [`Action::Want`] that was sent: an older one must not overtake it.
    wanted: Mutex<u64>,
    calls: Semaphore,
    bindings: Slots,
    pod_writes: Queue<Action>,
    node_writes: Queue<Action>,
}

/// Reads what [`Effects::publish`] writes.
pub(super) fn node_facts(node: &Node) -> NodeFacts {
    let Some(labels) = node
        .metadata
        .labels
        .clone()
        .filter(|labels| labels.contains_key(KUBELET_LABEL))
    else {
        return NodeFacts::Foreign;
    };
    let conditions = || node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    // The node controller also adds `Ready` to a Node that never had a kubelet.
    let ready = conditions().find(|it| it.type_ == "Ready" && it.reason.as_deref() != Some("NodeStatusNeverUpdated"));
    let annotation = |key: &str| node.metadata.annotations.as_ref()?.get(key);
    let standing = conditions()
        .find(|condition| condition.type_ == CONDITION)
        .map(|condition| Standing {
            reason: condition.reason.clone().unwrap_or_default(),
            message: condition.message.clone().unwrap_or_default(),
            exit: annotation(ProgramExit::ANNOTATION).and_then(|it| serde_json::from_str(it).ok()),
        });
    NodeFacts::Ours {
        agent: annotation(AGENT).cloned().unwrap_or_default(),
        labels,
        standing: standing.unwrap_or_default(),
        is_kubelet_ready: ready.map(|it| it.status == "True"),
    }
}

impl Effects {
    pub(super) fn new(
        options: &KubeletsConfig,
        nodes: Store<Node>,
        roles: Vec<String>,
        cluster: Cluster,
        scheduler: Scheduler,
        metrics: Metrics,
    ) -> Arc<Self> {
        Arc::new(Effects {
            config: options.clone(),
            registration: options.registration(),
            nodes,
            roles,
            cluster,
            scheduler,
            metrics,
            wanted: Mutex::new(0),
            calls: Semaphore::new(CALLS_MAX),
            bindings: Slots::new(BINDINGS_MAX, BINDING_WAIT_MAX),
            pod_writes: Queue::new(WRITES_MAX),
            node_writes: Queue::new(WRITES_MAX),
        })
    }

    /// `number` counts the actions. Returns what the state has to hear of it.
    pub(super) async fn perform(self: Arc<Self>, number: u64, action: Action) -> Option<Input> {
        let (queue, key) = match &action {
            Action::Publish { node, .. } => (&self.node_writes, node.clone()),
            Action::Verify { task, .. } => (&self.pod_writes, task.clone()),
            Action::Remove { pod, how, .. } => (&self.pod_writes, format!("{} {how:?}", pod.uid)),
            Action::Defer { pod, .. } => (&self.pod_writes, pod.uid.clone()),
            _ => return self.execute(number, action).await,
        };
        let (action, _permit) = queue.admit(key, action).await?;
        self.execute(number, action).await
    }

    async fn execute(&self, number: u64, action: Action) -> Option<Input> {
        let master = &self.scheduler;
        let refuse = |seconds| {
            Some(Filters {
                refuse_seconds: Some(seconds),
            })
        };
        match action {
            Action::Launch(offers, tasks) => {
                let count = tasks.len();
                let is_sent = self
                    .call("ACCEPT", master.launch(offers.clone(), tasks, refuse(0.0)))
                    .await;
                (0..count).for_each(|_| self.metrics.launched(if is_sent { "sent" } else { "unsure" }));
                return (!is_sent).then_some(Input::CallFailed(offers));
            }
            Action::Decline(offers) => {
                self.metrics.declined.inc_by(offers.len() as u64);
                let is_sent = self
                    .call("DECLINE", master.decline(offers.clone(), refuse(REFUSE_SECONDS)))
                    .await;
                return (!is_sent).then_some(Input::CallFailed(offers));
            }
            Action::Want(roles) => return (!self.want(number, &roles).await).then_some(Input::CallFailed(Vec::new())),
            Action::Acknowledge(status) => _ = self.call("ACKNOWLEDGE", master.acknowledge(&status)).await,
            Action::Reconcile(tasks) => _ = self.reconcile(tasks).await,
            Action::ReconcileAll(agents) => {
                if self.reconcile(Vec::new()).await {
                    self.reconcile(agents.into_iter().map(|it| (LAST_QUESTION.to_owned(), it)).collect())
                        .await;
                }
            }
            Action::AcceptInverseOffer(id) => self.accept_inverse_offer(id).await,
            Action::Tell { agent, executor, order } => self.tell(agent, executor, &order).await,
            Action::Exchange {
                agent,
                role,
                executor,
                order,
            } => {
                if self.request_reoffer(&agent, &role).await {
                    self.tell(agent, executor, &order).await;
                }
            }
            Action::Defer { pod, why } => {
                let note = format!("{why}; the pod keeps running, and its request is guaranteed once there is room");
                self.record(pod, "MesosResizeDeferred", note);
            }
            Action::Join { agent, executor } => match self.config.read_bootstrap() {
                Ok(bootstrap) => self.tell(agent, executor, &Order::Join(bootstrap)).await,
                Err(problem) => tracing::error!(agent_id = agent, "a node cannot join: {problem}"),
            },
            Action::Bind { pod, node, with, reply } => {
                let bound = self.bind(&pod, &node, with).await;
                // kube-scheduler sees the pod's node also if it has given up waiting.
                reply
                    .send(bound.map_err(|error| format!("cannot write the Binding: {error}")))
                    .ok();
            }
            Action::Verify { pod, task } => match limited(self.pods(&pod).get(&pod.name)).await {
                Ok(stored) if uid(&stored) == pod.uid && node(&stored).is_some() => {}
                Ok(_) | Err(WriteError::Gone) => return Some(Input::Unbound(task)),
                Err(error) => tracing::info!(task_id = task, %error, "cannot read a pod; keeping its task"),
            },
            Action::Remove { pod, how, why } => self.remove(pod, how, why).await,
            Action::Publish {
                node,
                agent,
                labels,
                standing,
            } => {
                if let Err(error) = self.publish(&node, &agent, labels, &standing).await {
                    tracing::warn!(node, %error, "cannot write a Node");
                }
            }
            Action::Nudge(node) => {
                let patch = json!({"metadata": {"annotations": {NUDGED: Timestamp::now().to_string()}}});
                if let Err(error) = self.patch_node(&node, &patch).await {
                    tracing::warn!(node, %error, "cannot notify kube-scheduler of new offers");
                }
            }
        }
        None
    }

    /// Whether the master has accepted the call.
    async fn call(&self, name: &str, call: impl Future<Output = CallOutcome>) -> bool {
        let _turn = self.calls.acquire().await;
        let outcome = call.await;
        match &outcome {
            CallOutcome::Accepted => {}
            CallOutcome::Refused { .. } => tracing::warn!(call = name, %outcome, "the master rejected a call"),
            _ => tracing::debug!(call = name, %outcome, "a call may not have arrived"),
        }
        outcome.is_accepted()
    }

    async fn want(&self, number: u64, roles: &BTreeSet<String>) -> bool {
        let mut newest = self.wanted.lock().await;
        if *newest > number {
            return true;
        }
        *newest = number;
        // To the master an empty list means all roles.
        let (wanted, others): (Vec<_>, Vec<_>) = self.roles.iter().cloned().partition(|role| roles.contains(role));
        (others.is_empty() || self.call("SUPPRESS", self.scheduler.suppress(others)).await)
            && (wanted.is_empty() || self.call("REVIVE", self.scheduler.revive(wanted)).await)
    }

    async fn reconcile(&self, tasks: Vec<(String, String)>) -> bool {
        let tasks = tasks.into_iter().map(|(task, agent)| (task.into(), Some(agent.into())));
        self.call("RECONCILE", self.scheduler.reconcile(tasks.collect())).await
    }

    async fn accept_inverse_offer(&self, id: OfferId) {
        let call = Call {
            r#type: Some(call::Type::AcceptInverseOffers.into()),
            accept_inverse_offers: Some(call::AcceptInverseOffers {
                inverse_offer_ids: vec![id],
                filters: None,
            }),
            ..Call::default()
        };
        self.call("ACCEPT_INVERSE_OFFERS", self.scheduler.call(call)).await;
    }

    async fn request_reoffer(&self, agent: &str, role: &str) -> bool {
        let requests = vec![Request {
            agent_id: Some(agent.into()),
            resources: vec![allocated(scalar("cpus", 0.0), role)],
        }];
        let call = Call {
            r#type: Some(call::Type::Request.into()),
            request: Some(call::Request { requests }),
            ..Call::default()
        };
        self.call("REQUEST", self.scheduler.call(call)).await
    }

    async fn tell(&self, agent: String, executor: String, order: &Order) {
        self.call(
            "MESSAGE",
            self.scheduler.message(agent.into(), executor.into(), encode(order)),
        )
        .await;
    }

    fn pods(&self, pod: &PodName) -> Api<Pod> {
        self.cluster.in_namespace(&pod.namespace)
    }

    async fn post(&self, pod: &PodName, subresource: &str, body: &Value) -> kube::Result<()> {
        let (api, options) = (self.pods(pod), PostParams::default());
        api.create_subresource::<Value, Status>(subresource, &pod.name, &options, body)
            .await
            .map(drop)
    }

    /// The API server copies the annotations to the pod, in the same write that gives it its node.
    async fn bind(&self, pod: &PodName, node: &str, with: Option<(String, String)>) -> Result<(), WriteError> {
        let annotations = with.map(|(task, agent)| json!({TASK: task, AGENT: agent}));
        let binding = json!({
            "apiVersion": "v1",
            "kind": "Binding",
            "metadata": {"name": pod.name, "uid": pod.uid, "annotations": annotations},
            "target": {"kind": "Node", "name": node},
        });
        self.bindings.run(self.post(pod, "binding", &binding)).await
    }

    /// The failure policies of Jobs look for this condition.
    async fn mark_preempted(&self, pod: &PodName, why: &str) {
        let patch = json!({"metadata": {"uid": pod.uid}, "status": {"conditions": [{
            "type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler", "message": why,
            "lastTransitionTime": Time(Timestamp::now()),
        }]}});
        let (api, options) = (self.pods(pod), PatchParams::default());
        if let Err(error) = limited(api.patch_status(&pod.name, &options, &Patch::Strategic(&patch))).await {
            tracing::warn!(%pod, %error, "cannot set DisruptionTarget on a preempted pod");
        }
    }

    async fn remove(&self, pod: PodName, how: Removal, why: String) {
        if how == Removal::Preempt {
            self.mark_preempted(&pod, &why).await;
        }
        let removed = if how == Removal::Evict {
            limited(self.post(&pod, "eviction", &pod.eviction())).await
        } else {
            let options = pod.deletion((how == Removal::Purge).then_some(0));
            limited(self.pods(&pod).delete(&pod.name, &options)).await.map(drop)
        };
        let (reason, note) = match removed {
            Ok(()) if how == Removal::Preempt => ("Preempted", why),
            Ok(()) => ("MesosEvicted", why),
            Err(WriteError::Gone | WriteError::Outdated) => return,
            Err(WriteError::Unavailable(error)) if error.contains("disruption budget") => (
                "MesosEvictionWaits",
                format!("{why}, but its PodDisruptionBudget allows no eviction yet"),
            ),
            Err(error) => ("MesosEvictionWaits", format!("{why}, but {error}")),
        };
        self.record(pod, reason, note);
    }

    /// Writes an event about a pod.
    fn record(&self, pod: PodName, reason: &'static str, note: String) {
        tracing::info!(namespace = pod.namespace, pod = pod.name, "{reason}: {note}");
        let metadata = ObjectMeta {
            name: Some(pod.name),
            namespace: Some(pod.namespace),
            uid: Some(pod.uid),
            ..ObjectMeta::default()
        };
        let pod = Pod {
            metadata,
            ..Pod::default()
        };
        self.cluster.tell(&pod, true, reason, note);
    }

    async fn patch_node(&self, node: &str, patch: &Value) -> Result<Node, WriteError> {
        limited(Api::all(self.cluster.client()).patch(node, &PatchParams::default(), &Patch::Merge(patch))).await
    }

    /// The Node is made before its kubelet starts, so that a machine on which none can has a place to say why.
    async fn publish(
        &self,
        node: &str,
        agent: &str,
        mut labels: BTreeMap<String, String>,
        standing: &Standing,
    ) -> Result<(), WriteError> {
        let Standing { reason, message, exit } = standing;
        match standing.is_trouble() {
            true => tracing::warn!(node, reason, "{message}"),
            false => tracing::info!(node, reason, "{message}"),
        }
        let api: Api<Node> = Api::all(self.cluster.client());
        labels.insert(KUBELET_LABEL.to_owned(), "true".to_owned());
        let metadata = ObjectMeta {
            name: Some(node.to_owned()),
            labels: Some(labels),
            annotations: Some([(AGENT.to_owned(), agent.to_owned())].into()),
            ..ObjectMeta::default()
        };
        let mut patch = json!({"metadata": metadata});
        patch["metadata"]["annotations"][ProgramExit::ANNOTATION] =
            json!(exit.as_ref().map(|it| json!(it).to_string()));
        let generation = |it: &ObjectMeta| it.labels.as_ref()?.get(NodesConfig::GENERATION_LABEL).cloned();
        // A node that is replaced with new settings keeps its Node.
        if let (Some(stored), Some(current)) = (self.nodes.get(&ObjectRef::new(node)), generation(&metadata))
            && generation(&stored.metadata).as_deref().unwrap_or("0") != current
        {
            self.registration.apply(node, &stored, &mut patch);
        }
        match self.patch_node(node, &patch).await {
            Err(WriteError::Gone) => {
                let mut new = json!({"metadata": metadata});
                self.registration.apply(node, &Node::default(), &mut new);
                let new = serde_json::from_value(new).map_err(|error| WriteError::Unavailable(error.to_string()))?;
                limited(api.create(&PostParams::default(), &new)).await?
            }
            patched => patched?,
        };
        let (now, status) = (
            Time(Timestamp::now()),
            if standing.is_ready() { "True" } else { "False" },
        );
        let patch = json!({"status": {"conditions": [{
            "type": CONDITION, "status": status, "reason": reason, "message": message,
            "lastTransitionTime": now, "lastHeartbeatTime": now,
        }]}});
        limited(api.patch_status(node, &PatchParams::default(), &Patch::Strategic(&patch)))
            .await
            .map(drop)
    }
}
