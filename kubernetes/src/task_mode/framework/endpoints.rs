//! Services for pods that were given their ports.
//!
//! The control plane's own controller knows only the ports that pods ask for. So a Service without a selector names the pods' labels
//! in the annotation `mesoraft/selector`, and gets an EndpointSlice for each pod, since each has other ports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::iter;
use k8s_openapi::api::core::v1::{ObjectReference, Pod, Service};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointPort, EndpointSlice};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::Resource;
use kube::api::{Api, DeleteParams, Patch, PatchParams};
use tokio::time::Instant;

use super::{Done, Framework};
use crate::cluster::{Cluster, MANAGER, WriteError, limited};
use crate::names::{MANAGED_BY, SELECTOR};
use crate::pod::ports::Assigned;
use crate::task_mode::pod::{is_deleted, node, uid};

/// How often Services are looked at.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Slices written at the same time.
const WRITES: usize = 8;
/// Label that joins a slice with its Service.
const SERVICE_NAME: &str = "kubernetes.io/service-name";

/// Namespace and name.
type Key = (String, String);

/// When they were last looked at.
#[derive(Debug, Default)]
pub(super) struct Endpoints {
    looked_at: Option<Instant>,
    is_busy: bool,
}

impl Framework {
    /// Writes the slices that are wanted and not there, and removes those that are there and not wanted.
    pub(super) fn keep_endpoints(&mut self) {
        let has_looked = self.endpoints.looked_at.is_some_and(|at| at.elapsed() < LOOK_EVERY);
        if has_looked || self.endpoints.is_busy {
            return;
        }
        self.endpoints.looked_at = Some(Instant::now());
        let stored: BTreeMap<Key, Arc<EndpointSlice>> = self
            .copies
            .slices
            .state()
            .into_iter()
            .map(|slice| (key(&slice.metadata), slice))
            .collect();
        let wanted: BTreeMap<Key, EndpointSlice> = self
            .copies
            .services
            .state()
            .iter()
            .flat_map(|service| self.slices_of(service))
            .map(|slice| (key(&slice.metadata), slice))
            .collect();
        let mut changes: Vec<(Key, Option<EndpointSlice>)> = stored
            .keys()
            .filter(|key| !wanted.contains_key(*key))
            .map(|key| (key.clone(), None))
            .collect();
        for (key, slice) in wanted {
            if stored.get(&key).is_none_or(|stored| content(stored) != content(&slice)) {
                changes.push((key, Some(slice)));
            }
        }
        if changes.is_empty() {
            return;
        }
        self.endpoints.is_busy = true;
        let cluster = self.cluster.clone();
        self.spawn(async move {
            iter(changes)
                .map(|(key, slice)| write(&cluster, key, slice))
                .buffer_unordered(WRITES)
                .collect::<()>()
                .await;
            Done::Endpoints
        });
    }

    pub(super) fn endpoints_written(&mut self) {
        self.endpoints.is_busy = false;
    }

    fn slices_of(&self, service: &Service) -> Vec<EndpointSlice> {
        let annotations = service.metadata.annotations.as_ref();
        let Some(selector) = annotations.and_then(|annotations| annotations.get(SELECTOR)) else {
            return Vec::new();
        };
        let selector: Vec<(&str, &str)> = selector
            .split(',')
            .filter_map(|part| part.trim().split_once('='))
            .collect();
        let is_selected = |pod: &Pod| {
            let labels = pod.metadata.labels.as_ref();
            let has = |(name, value): &(&str, &str)| {
                labels
                    .and_then(|labels| labels.get(*name))
                    .is_some_and(|it| it == value)
            };
            pod.metadata.namespace == service.metadata.namespace && !selector.is_empty() && selector.iter().all(has)
        };
        let entries = self
            .entries
            .values()
            .filter(|entry| !entry.is_gone && is_selected(&entry.pod));
        entries
            .filter_map(|entry| slice(service, &entry.pod, &entry.intent.as_ref()?.ports))
            .collect()
    }
}

fn key(metadata: &ObjectMeta) -> Key {
    let text = |part: &Option<String>| part.clone().unwrap_or_default();
    (text(&metadata.namespace), text(&metadata.name))
}

/// What says where a slice leads; the rest follows from its name.
#[derive(Debug, PartialEq)]
struct Content<'a> {
    /// Addresses, and whether they are ready.
    endpoints: Vec<(&'a [String], Option<bool>)>,
    /// Names and numbers.
    ports: Vec<(Option<&'a str>, Option<i32>)>,
}

fn content(slice: &EndpointSlice) -> Content<'_> {
    let ready = |endpoint: &Endpoint| endpoint.conditions.as_ref().and_then(|conditions| conditions.ready);
    let endpoints = slice.endpoints.iter().flatten();
    let ports = slice.ports.iter().flatten();
    Content {
        endpoints: endpoints
            .map(|endpoint| (endpoint.addresses.as_slice(), ready(endpoint)))
            .collect(),
        ports: ports.map(|port| (port.name.as_deref(), port.port)).collect(),
    }
}

/// The way to one pod; `None` while it has no address, or none of the ports.
fn slice(service: &Service, pod: &Pod, given: &Assigned) -> Option<EndpointSlice> {
    let status = pod.status.as_ref()?;
    let address = status
        .pod_ip
        .clone()
        .filter(|_| status.phase.as_deref() == Some("Running"))?;
    let conditions = status.conditions.iter().flatten();
    let is_ready = !is_deleted(pod) && conditions.clone().any(|it| it.type_ == "Ready" && it.status == "True");
    let wanted = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    let ports: Vec<EndpointPort> = wanted
        .filter_map(|port| {
            let target = match &port.target_port {
                Some(IntOrString::String(name)) => name.clone(),
                Some(IntOrString::Int(number)) => number.to_string(),
                None => port.port.to_string(),
            };
            Some(EndpointPort {
                name: Some(port.name.clone().unwrap_or_default()),
                port: Some(i32::from(*given.get(&target)?)),
                protocol: Some(port.protocol.clone().unwrap_or_else(|| "TCP".to_owned())),
                app_protocol: port.app_protocol.clone(),
            })
        })
        .collect();
    if ports.is_empty() {
        return None;
    }
    let name = service.metadata.name.clone()?;
    let labels = [(SERVICE_NAME, name.as_str()), (MANAGED_BY, MANAGER)];
    Some(EndpointSlice {
        address_type: if address.contains(':') { "IPv6" } else { "IPv4" }.to_owned(),
        endpoints: Some(vec![Endpoint {
            addresses: vec![address],
            conditions: Some(EndpointConditions {
                ready: Some(is_ready),
                ..EndpointConditions::default()
            }),
            node_name: node(pod).map(str::to_owned),
            target_ref: Some(ObjectReference {
                kind: Some("Pod".to_owned()),
                name: pod.metadata.name.clone(),
                namespace: pod.metadata.namespace.clone(),
                uid: pod.metadata.uid.clone(),
                ..ObjectReference::default()
            }),
            ..Endpoint::default()
        }]),
        metadata: ObjectMeta {
            name: Some(format!("{name}-{}", uid(pod))),
            namespace: service.metadata.namespace.clone(),
            labels: Some(labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into()),
            // It goes with its Service.
            owner_references: service.controller_owner_ref(&()).map(|owner| vec![owner]),
            ..ObjectMeta::default()
        },
        ports: Some(ports),
    })
}

async fn write(cluster: &Cluster, (namespace, name): Key, slice: Option<EndpointSlice>) {
    let api: Api<EndpointSlice> = cluster.in_namespace(&namespace);
    let written = match slice {
        Some(slice) => {
            let params = PatchParams::apply(MANAGER).force();
            limited(api.patch(&name, &params, &Patch::Apply(&slice)))
                .await
                .map(drop)
        }
        None => limited(api.delete(&name, &DeleteParams::default())).await.map(drop),
    };
    match written {
        // Removed by somebody else.
        Ok(()) | Err(WriteError::Gone) => {}
        // Looked at again soon.
        Err(error) => tracing::warn!(namespace, name, %error, "cannot write an EndpointSlice"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::task_mode::pod::sample;

    #[test]
    fn a_slice_leads_to_the_ports_that_the_pod_was_given() {
        let service = json!({
            "metadata": {"name": "web", "namespace": "shop", "uid": "s-1", "annotations": {SELECTOR: "app=web"}},
            "spec": {"ports": [{"port": 80, "targetPort": "http"}, {"name": "other", "port": 9, "targetPort": 90}]},
        });
        let service: Service = serde_json::from_value(service).unwrap();
        let mut pod = sample(json!({"nodeName": "n1", "containers": []}));
        let given = Assigned::from([("http".to_owned(), 31_007)]);
        assert_eq!(slice(&service, &pod, &given), None, "it does not run");
        let ready = json!([{"type": "Ready", "status": "True"}]);
        let status = json!({"phase": "Running", "podIP": "10.0.0.1", "conditions": ready});
        pod.status = Some(serde_json::from_value(status).unwrap());
        let slice = slice(&service, &pod, &given).unwrap();
        let address = ["10.0.0.1".to_owned()];
        let expected = Content {
            endpoints: vec![(&address, Some(true))],
            ports: vec![(Some(""), Some(31_007))],
        };
        assert_eq!(content(&slice), expected);
        assert_eq!(slice.metadata.name.as_deref(), Some("web-u-1"));
        assert_eq!(slice.metadata.owner_references.unwrap()[0].uid, "s-1");
    }
}
