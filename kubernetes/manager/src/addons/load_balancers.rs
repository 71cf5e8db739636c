//! Gives LoadBalancer Services the addresses of ready nodes. kube-proxy does the rest.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::{Event, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::{Client, Resource, ResourceExt};
use serde_json::json;

use super::concise;
use super::observe::cached;

const FIELD_MANAGER: &str = "mesoraft-load-balancer";
/// Kubernetes defines this condition of a Service.
const CONDITION: &str = "LoadBalancerPortsError";
/// Every node has rules for each address and port.
const ADDRESSES_MAX: usize = 16;
/// An event names this many conflicts.
const CONFLICTS_MAX: usize = 3;

/// A node whose address can be published.
#[derive(Clone, Debug)]
pub(crate) struct Entrance {
    pub(super) name: String,
    pub(super) address: String,
    /// See [`kubernetes_api::NodesConfig::TAKEN_PORTS`].
    pub(super) taken: String,
    pub(super) is_ready: bool,
}

/// A number and a protocol.
type Port<'a> = (i32, &'a str);

impl Entrance {
    fn has_taken(&self, (number, protocol): Port) -> bool {
        self.taken.split(',').any(|item| match item.split_once('-') {
            Some((first, last)) => (first.parse().unwrap_or(0)..=last.parse().unwrap_or(i32::MAX)).contains(&number),
            None => item == format!("{number}/{protocol}"),
        })
    }
}

/// What a Service's status says.
#[derive(Debug, Default, PartialEq)]
struct Outcome {
    addresses: BTreeSet<String>,
    conflicts: String,
}

impl Outcome {
    fn of(service: &Service) -> Outcome {
        let status = service.status.clone().unwrap_or_default();
        let ingress = status.load_balancer.and_then(|it| it.ingress).into_iter().flatten();
        let condition = status.conditions.into_iter().flatten().find(|it| it.type_ == CONDITION);
        Outcome {
            addresses: ingress.filter_map(|it| it.ip.or(it.hostname)).collect(),
            conflicts: condition.map(|it| it.message).unwrap_or_default(),
        }
    }
}

fn has_written(service: &Service, field: &str) -> bool {
    let mut entries = service.managed_fields().iter();
    let own = entries.find(|it| it.manager.as_deref() == Some(FIELD_MANAGER));
    own.and_then(|it| it.fields_v1.as_ref()?.0["f:status"].pointer(field))
        .is_some()
}

/// Another controller may serve Services that name no class.
fn is_ours(service: &Service) -> bool {
    let has_class = service.spec.as_ref().is_some_and(|it| it.load_balancer_class.is_some());
    !has_class && (Outcome::of(service).addresses.is_empty() || has_written(service, "/f:loadBalancer/f:ingress"))
}

fn ports(service: &Service) -> Vec<Port<'_>> {
    let ports = service.spec.iter().flat_map(|it| it.ports.iter().flatten());
    ports
        .map(|it| (it.port, it.protocol.as_deref().unwrap_or("TCP")))
        .collect()
}

fn full_name(service: &Service) -> String {
    format!("{}/{}", service.namespace().unwrap_or_default(), service.name_any())
}

/// Assigns each port of an address to one Service.
struct Planner<'a> {
    entrances: &'a [Entrance],
    holders: BTreeMap<(&'a str, Port<'a>), String>,
}

impl<'a> Planner<'a> {
    fn conflict(&self, entrance: &'a Entrance, port: Port<'a>) -> Option<String> {
        let (number, protocol) = port;
        match self.holders.get(&(&entrance.address, port)) {
            Some(holder) => Some(format!("the Service {holder} has port {number}/{protocol}")),
            None if protocol == "SCTP" => Some(format!("port {number} uses SCTP, whose listeners are unknown")),
            None => entrance.has_taken(port).then(|| {
                let node = &entrance.name;
                format!("port {number}/{protocol} is taken on the node {node}, by a program or by the offers of Mesos")
            }),
        }
    }

    /// `local` are the nodes with a ready endpoint, if only those may get the Service's traffic.
    fn plan(&mut self, service: &'a Service, local: Option<&BTreeSet<String>>) -> Outcome {
        let (spec, before, ports) = (service.spec.as_ref(), Outcome::of(service).addresses, ports(service));
        let requested = spec.and_then(|it| it.load_balancer_ip.as_ref());
        let families = spec.and_then(|it| it.ip_families.as_ref());
        let has_ipv4 = families.is_none_or(|all| all.iter().any(|it| it == "IPv4"));
        let (mut free, mut conflicts) = (Vec::new(), BTreeSet::new());
        for entrance in self.entrances {
            if has_ipv4 && requested.is_none_or(|it| *it == entrance.address) {
                match ports.iter().find_map(|port| self.conflict(entrance, *port)) {
                    Some(conflict) => drop(conflicts.insert(conflict)),
                    None => free.push(entrance),
                }
            }
        }
        let serves = |it: &Entrance| it.is_ready && local.is_none_or(|nodes| nodes.contains(&it.name));
        // If all seem dead, as after an outage of the API, withdrawing them could only end the traffic that still flows.
        match free.iter().any(|it| serves(it)) {
            true => free.retain(|it| serves(it)),
            false => free.retain(|it| before.contains(&it.address)),
        }
        free.sort_by_key(|it| (!before.contains(&it.address), &it.address));
        free.truncate(ADDRESSES_MAX);
        for entrance in &free {
            let held = ports
                .iter()
                .map(|port| ((entrance.address.as_str(), *port), full_name(service)));
            self.holders.extend(held);
        }
        Outcome {
            addresses: free.iter().map(|it| it.address.clone()).collect(),
            conflicts: Vec::from_iter(conflicts.into_iter().take(CONFLICTS_MAX)).join("; "),
        }
    }
}

/// With `externalTrafficPolicy: Local`, kube-proxy drops the traffic on nodes without an endpoint.
async fn local_nodes(client: &Client, service: &Service) -> Result<Option<BTreeSet<String>>> {
    let policy = service
        .spec
        .as_ref()
        .and_then(|it| it.external_traffic_policy.as_deref());
    if policy != Some("Local") {
        return Ok(None);
    }
    let api = Api::<EndpointSlice>::namespaced(client.clone(), &service.namespace().unwrap_or_default());
    let selector = format!("kubernetes.io/service-name={}", service.name_any());
    let slices = api.list(&cached().labels(&selector)).await.map_err(concise)?;
    let endpoints = slices.into_iter().flat_map(|it| it.endpoints).flatten();
    let ready = endpoints.filter(|it| it.conditions.as_ref().and_then(|it| it.ready) != Some(false));
    Ok(Some(ready.filter_map(|it| it.node_name).collect()))
}

async fn publish(client: &Client, service: &Service, outcome: &Outcome) -> Result<()> {
    let (namespace, name, now) = (
        service.namespace().unwrap_or_default(),
        service.name_any(),
        Time(Timestamp::now()),
    );
    let ingress = Vec::from_iter(outcome.addresses.iter().map(|ip| json!({"ip": ip, "ipMode": "VIP"})));
    let (reason, message) = ("PortConflict", &outcome.conflicts);
    let condition = (!message.is_empty()).then(
        || json!({"type": CONDITION, "status": "True", "reason": reason, "message": message, "lastTransitionTime": now}),
    );
    // With the version, so that the addresses never apply to ports that were added after the plan.
    let patch = Patch::Apply(json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": name, "resourceVersion": service.resource_version()},
        "status": {"loadBalancer": {"ingress": ingress}, "conditions": Vec::from_iter(condition)},
    }));
    let api = Api::<Service>::namespaced(client.clone(), &namespace);
    match api
        .patch_status(&name, &PatchParams::apply(FIELD_MANAGER).force(), &patch)
        .await
    {
        // The next listing has the change.
        Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => return Ok(()),
        patched => patched.map_err(concise)?,
    };
    if message.is_empty() || *message == Outcome::of(service).conflicts {
        return Ok(());
    }
    let event: Event = serde_json::from_value(json!({
        "metadata": {"generateName": format!("{name}-")},
        "involvedObject": service.object_ref(&()),
        "type": "Warning", "reason": reason, "message": message,
        "source": {"component": FIELD_MANAGER},
        "count": 1, "firstTimestamp": now, "lastTimestamp": now,
    }))?;
    let events = Api::namespaced(client.clone(), &namespace);
    events.create(&PostParams::default(), &event).await.map_err(concise)?;
    Ok(())
}

/// Without `entrances`, it withdraws all that it has published. Returns whether nothing had to change.
pub(crate) async fn balance(client: &Client, entrances: &[Entrance]) -> Result<bool> {
    let (api, options) = (
        Api::<Service>::all(client.clone()),
        cached().fields("spec.type=LoadBalancer"),
    );
    let mut services = api.list(&options).await.map_err(concise)?.items;
    services.retain(|it| is_ours(it) && (!entrances.is_empty() || has_written(it, "")));
    // No Service loses its port to one that has waited.
    services.sort_by_cached_key(|it| (Outcome::of(it).addresses.is_empty(), it.creation_timestamp()));
    let mut planner = Planner {
        entrances,
        holders: BTreeMap::new(),
    };
    let mut is_settled = Ok(true);
    for service in &services {
        let outcome = planner.plan(service, local_nodes(client, service).await?.as_ref());
        if outcome != Outcome::of(service) {
            let published = publish(client, service, &outcome).await;
            let published = published.with_context(|| format!("cannot update the Service {}", full_name(service)));
            is_settled = is_settled.and(published).map(|()| false);
        }
    }
    is_settled
}
