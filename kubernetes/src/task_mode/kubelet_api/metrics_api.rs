//! `kubectl top`, and whoever else asks for `metrics.k8s.io`: this process serves that API itself, to the API server's aggregator.
//! Also `stats/summary`, as kubelets have it.
//!
//! Source: `k8s.io/metrics/pkg/apis/metrics/v1beta1` and `k8s.io/kubelet/pkg/apis/stats/v1alpha1`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use futures_util::StreamExt;
use futures_util::stream::iter;
use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, ListParams, Patch, PatchParams};
use kube::runtime::reflector::{ObjectRef, Store};
use seams::Peek;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{MissedTickBehavior, interval};

use super::usage::{Measured, Rate};
use super::{Kubelet, Refusal};
use crate::cluster::{Cluster, WriteError, limited};
use crate::config::Config;
use crate::names::ContainerTask;
use crate::task_mode::pod::{containers, intent};

const VERSION: &str = "metrics.k8s.io/v1beta1";
/// Service of the API; `docs/kubernetes/metrics.yaml` makes it.
const SERVICE: &str = "mesoraft-metrics";
/// How often it is looked at.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Agents that are asked at the same time.
const AGENTS_AT_ONCE: usize = 32;
/// Limit of one agent's answer, with the pause between two samples.
const AGENT_TIMEOUT: Duration = Duration::from_secs(5);

/// Which pods are meant; the API server's own syntax.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Selection {
    label_selector: Option<String>,
    field_selector: Option<String>,
}

/// Which node is meant.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Named {
    node: Option<String>,
}

/// The routes of both.
pub(super) fn routes() -> Router<Kubelet> {
    let at = |path: &str| format!("/apis/{VERSION}{path}");
    Router::new()
        .route(&at(""), get(async || Json(resources())))
        .route(&at("/nodes"), get(nodes))
        .route(&at("/nodes/{name}"), get(node))
        .route(&at("/pods"), get(pods))
        .route(&at("/namespaces/{namespace}/pods"), get(pods_of_namespace))
        .route(&at("/namespaces/{namespace}/pods/{name}"), get(pod))
        .route("/stats/summary", get(summary))
}

async fn nodes(State(kubelet): State<Kubelet>) -> Json<Value> {
    let nodes = kubelet.node_metrics().await;
    Json(list(
        "NodeMetricsList",
        nodes.into_values().map(|(metrics, _)| metrics).collect(),
    ))
}

async fn node(State(kubelet): State<Kubelet>, Path(name): Path<String>) -> Response {
    match kubelet.node_metrics().await.remove(&name) {
        Some((metrics, _)) => Json(metrics).into_response(),
        None => not_found("nodes", &name),
    }
}

async fn pods(State(kubelet): State<Kubelet>, Query(selection): Query<Selection>) -> Result<Json<Value>, Refusal> {
    Ok(Json(list(
        "PodMetricsList",
        kubelet.pod_metrics(None, &selection).await?,
    )))
}

async fn pods_of_namespace(
    State(kubelet): State<Kubelet>,
    Path(namespace): Path<String>,
    Query(selection): Query<Selection>,
) -> Result<Json<Value>, Refusal> {
    Ok(Json(list(
        "PodMetricsList",
        kubelet.pod_metrics(Some(&namespace), &selection).await?,
    )))
}

async fn pod(
    State(kubelet): State<Kubelet>,
    Path((namespace, name)): Path<(String, String)>,
) -> Result<Response, Refusal> {
    let selection = Selection {
        field_selector: Some(format!("metadata.name={name}")),
        ..Selection::default()
    };
    Ok(match kubelet.pod_metrics(Some(&namespace), &selection).await?.pop() {
        Some(metrics) => Json(metrics).into_response(),
        None => not_found("pods", &name),
    })
}

/// Writes this process's address into the Service by which the API server finds this API, if its operator has made one.
pub(crate) async fn be_found(cluster: Cluster, services: Store<Service>, config: Config) {
    let api: Api<Service> = cluster.in_namespace(&config.namespace);
    let address = config.kubelet.ip().to_string();
    let mut looks = interval(LOOK_EVERY);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        looks.tick().await;
        let service = services.get(&ObjectRef::new(SERVICE).within(&config.namespace));
        let named = service
            .as_ref()
            .and_then(|service| service.spec.as_ref()?.external_name.as_ref());
        if named.is_none_or(|named| *named == address) {
            continue;
        }
        let patch = Patch::Merge(json!({"spec": {"externalName": address}}));
        match limited(api.patch(SERVICE, &PatchParams::default(), &patch)).await {
            Ok(_) => tracing::info!(address, "serving metrics.k8s.io"),
            Err(error) => tracing::warn!(%error, "cannot register metrics.k8s.io with the API server"),
        }
    }
}

/// What the API has, for discovery.
fn resources() -> Value {
    let resource = |name: &str, kind: &str, namespaced: bool| json!({"name": name, "singularName": "", "namespaced": namespaced, "kind": kind, "verbs": ["get", "list"]});
    let resources = [
        resource("nodes", "NodeMetrics", false),
        resource("pods", "PodMetrics", true),
    ];
    json!({"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": VERSION, "resources": resources})
}

fn list(kind: &str, items: Vec<Value>) -> Value {
    json!({"kind": kind, "apiVersion": VERSION, "metadata": {}, "items": items})
}

fn not_found(resource: &str, name: &str) -> Response {
    let message = format!("{resource}.metrics.k8s.io \"{name}\" not found");
    let status = json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "reason": "NotFound", "code": 404,
        "message": message, "details": {"name": name, "group": "metrics.k8s.io", "kind": resource},
    });
    (StatusCode::NOT_FOUND, Json(status)).into_response()
}

fn usage(rate: Rate) -> Value {
    // Far below 2^53 nanoseconds.
    let cores = (rate.cores * 1e9).round() as u64;
    json!({"cpu": format!("{cores}n"), "memory": format!("{}Ki", rate.bytes / 1024)})
}

impl Kubelet {
    /// What is used on the agents with these ids, as far as they answer.
    async fn measured(&self, ids: impl Iterator<Item = String>) -> BTreeMap<String, Measured> {
        let asked = ids.filter_map(|id| {
            let agent = self.agent(&id)?;
            Some(async move {
                match tokio::time::timeout(AGENT_TIMEOUT, self.usage.of_agent(&id, &agent)).await {
                    Ok(Ok(measured)) => Some((id, measured)),
                    Ok(Err(error)) => {
                        tracing::info!(agent_id = id, %error, "cannot read container usage from an agent");
                        None
                    }
                    Err(_) => None,
                }
            })
        });
        let answers = iter(asked.collect::<Vec<_>>()).buffer_unordered(AGENTS_AT_ONCE);
        answers.filter_map(std::future::ready).collect().await
    }

    /// Metrics and what they come from, by the names of the nodes.
    async fn node_metrics(&self) -> BTreeMap<String, (Value, Measured)> {
        let agents = self.agents.peek().clone();
        let measured = self.measured(agents.iter().map(|agent| agent.id.clone())).await;
        let metrics = measured.into_iter().filter_map(|(id, measured)| {
            let name = agents.get(&id)?.host.node.clone();
            let mut metrics = dated("NodeMetrics", &measured);
            metrics["metadata"] = json!({"name": name});
            metrics["usage"] = usage(measured.whole);
            Some((name, (metrics, measured)))
        });
        metrics.collect()
    }

    async fn listed(&self, namespace: Option<&str>, selection: &Selection) -> Result<Vec<Pod>, Refusal> {
        let pods: Api<Pod> = match namespace {
            Some(namespace) => self.cluster.in_namespace(namespace),
            None => Api::all(self.cluster.client()),
        };
        let wanted = ListParams {
            label_selector: selection.label_selector.clone(),
            field_selector: selection.field_selector.clone(),
            ..ListParams::default()
        };
        let listed = limited(pods.list(&wanted)).await.map_err(|error| {
            let status = match error {
                WriteError::Refused(_) => StatusCode::BAD_REQUEST,
                _ => StatusCode::SERVICE_UNAVAILABLE,
            };
            Refusal(status, error.to_string())
        })?;
        Ok(listed.items)
    }

    /// Metrics of the pods that run.
    async fn pod_metrics(&self, namespace: Option<&str>, selection: &Selection) -> Result<Vec<Value>, Refusal> {
        let pods = self.listed(namespace, selection).await?;
        let ids: BTreeSet<String> = pods.iter().filter_map(intent).map(|intent| intent.agent_id).collect();
        let measured = self.measured(ids.into_iter()).await;
        let metrics = pods.iter().filter_map(|pod| {
            let measured = measured.get(&intent(pod)?.agent_id)?;
            let containers = self.rates(pod, measured);
            if containers.is_empty() {
                return None;
            }
            let containers = containers
                .into_iter()
                .map(|(name, rate)| json!({"name": name, "usage": usage(rate)}));
            let mut metrics = dated("PodMetrics", measured);
            let about = &pod.metadata;
            metrics["metadata"] = json!({"name": about.name, "namespace": about.namespace, "labels": about.labels});
            metrics["containers"] = containers.collect();
            Some(metrics)
        });
        Ok(metrics.collect())
    }

    /// What the containers of a pod use that run.
    fn rates<'a>(&self, pod: &'a Pod, measured: &Measured) -> Vec<(&'a str, Rate)> {
        let Some(intent) = intent(pod) else { return Vec::new() };
        let rate = |name: &str| {
            let task = ContainerTask {
                attempt: intent.attempt.clone(),
                container: name.to_owned(),
            };
            measured.of(&self.running.get(&task.to_string())?)
        };
        let names = containers(pod).iter().map(|container| container.name.as_str());
        names.filter_map(|name| Some((name, rate(name)?))).collect()
    }
}

fn dated(kind: &str, measured: &Measured) -> Value {
    let now = Timestamp::now();
    let window = format!("{}ms", measured.window.as_millis());
    json!({"kind": kind, "apiVersion": VERSION, "timestamp": now.to_string(), "window": window})
}

/// `GET /stats/summary?node=NAME`: as kubelets answer it, but for the name, since this process answers for all nodes.
async fn summary(State(kubelet): State<Kubelet>, Query(named): Query<Named>) -> Result<Json<Value>, Refusal> {
    let refuse = |status, text: String| Refusal(status, text);
    let Some(node) = named.node else {
        let text = "one process serves all nodes: select one with ?node=NAME".to_owned();
        return Err(refuse(StatusCode::BAD_REQUEST, text));
    };
    let measured = kubelet.node_metrics().await.remove(&node).map(|(_, measured)| measured);
    let measured = measured.ok_or_else(|| {
        refuse(
            StatusCode::NOT_FOUND,
            format!("no agent responds for the node '{node}'"),
        )
    })?;
    let selection = Selection {
        field_selector: Some(format!("spec.nodeName={node}")),
        ..Selection::default()
    };
    let now = Timestamp::now().to_string();
    let used = |rate: Rate| {
        let nanos = |value: f64| (value * 1e9).round() as u64;
        json!({
            "cpu": {"time": now, "usageNanoCores": nanos(rate.cores), "usageCoreNanoSeconds": nanos(rate.seconds)},
            "memory": {"time": now, "workingSetBytes": rate.bytes, "rssBytes": rate.bytes},
        })
    };
    let with = |mut value: Value, more: Value| {
        for (key, part) in more.as_object().into_iter().flatten() {
            value[key] = part.clone();
        }
        value
    };
    let pods = kubelet.listed(None, &selection).await?;
    let pods = pods.iter().filter_map(|pod| {
        let rates = kubelet.rates(pod, &measured);
        let containers = rates
            .iter()
            .map(|(name, rate)| with(used(*rate), json!({"name": name})));
        let containers: Vec<Value> = containers.collect();
        let about = &pod.metadata;
        let reference = json!({"name": about.name, "namespace": about.namespace, "uid": about.uid});
        let mut whole = Rate::default();
        rates.iter().for_each(|(_, rate)| whole += *rate);
        let start = pod.status.as_ref().and_then(|status| status.start_time.clone());
        let more = json!({"podRef": reference, "startTime": start, "containers": containers});
        (!containers.is_empty()).then(|| with(used(whole), more))
    });
    let pods: Vec<Value> = pods.collect();
    Ok(Json(
        json!({"node": with(used(measured.whole), json!({"nodeName": node})), "pods": pods}),
    ))
}
