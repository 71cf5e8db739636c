//! Gives LoadBalancer Services the addresses of ready nodes. kube-proxy does the rest.

mod grace;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::{Event, Service};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::{Client, Resource, ResourceExt};
use serde_json::json;

use super::concise;
use super::observe::cached;

const FIELD_MANAGER: &str = "mesoraft-load-balancer";
/// The `loadBalancerClass` of the copies in `grace.rs`.
pub(super) const WITHDRAWN_CLASS: &str = "mesoraft/withdrawn";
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
    /// It has the label that excludes it from load balancers.
    pub(super) is_excluded: bool,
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
    /// Those that the addresses were given for. The spec may have others by now.
    ports: BTreeSet<(i32, String)>,
    conflicts: String,
}

impl Outcome {
    fn of(service: &Service) -> Outcome {
        let status = service.status.clone().unwrap_or_default();
        let ingress = status.load_balancer.and_then(|it| it.ingress).unwrap_or_default();
        let ports = ingress.first().and_then(|it| it.ports.clone()).into_iter().flatten();
        let condition = status.conditions.into_iter().flatten().find(|it| it.type_ == CONDITION);
        Outcome {
            ports: ports.map(|it| (it.port, it.protocol)).collect(),
            addresses: ingress.into_iter().filter_map(|it| it.ip.or(it.hostname)).collect(),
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
    /// By address, number and protocol.
    holders: BTreeMap<(String, i32, String), String>,
}

impl<'a> Planner<'a> {
    /// Every Service starts with what it has, so that none loses a port to another.
    fn new(entrances: &'a [Entrance], services: &[Service]) -> Self {
        let mut planner = Planner {
            entrances,
            holders: BTreeMap::new(),
        };
        for service in services {
            planner.hold(service, &Outcome::of(service));
        }
        planner
    }

    fn hold(&mut self, service: &Service, outcome: &Outcome) {
        for address in &outcome.addresses {
            for (number, protocol) in &outcome.ports {
                let key = (address.clone(), *number, protocol.clone());
                self.holders.entry(key).or_insert_with(|| full_name(service));
            }
        }
    }

    /// Why the Service of that name cannot have these ports there.
    fn conflict(&self, entrance: &Entrance, ports: &[Port], name: &str) -> Option<String> {
        ports.iter().find_map(|&(number, protocol)| {
            let holder = self
                .holders
                .get(&(entrance.address.clone(), number, protocol.to_owned()));
            match holder.filter(|it| *it != name) {
                Some(holder) => Some(format!("the Service {holder} has port {number}/{protocol}")),
                None if protocol == "SCTP" => Some(format!("port {number} uses SCTP, whose listeners are unknown")),
                None => entrance.has_taken((number, protocol)).then(|| {
                    let node = &entrance.name;
                    format!(
                        "port {number}/{protocol} is taken on the node {node}, by a program or by the offers of Mesos"
                    )
                }),
            }
        })
    }

    fn is_free(&self, address: &str, ports: &[Port], name: &str) -> bool {
        let entrance = self.entrances.iter().find(|it| it.address == address);
        entrance.is_some_and(|it| self.conflict(it, ports, name).is_none())
    }

    /// `local` are the nodes with a ready endpoint, if only those may get the Service's traffic.
    fn plan(&mut self, service: &Service, local: Option<&BTreeSet<String>>) -> Outcome {
        let (spec, before, ports) = (service.spec.as_ref(), Outcome::of(service).addresses, ports(service));
        let (requested, name) = (spec.and_then(|it| it.load_balancer_ip.as_ref()), full_name(service));
        let families = spec.and_then(|it| it.ip_families.as_ref());
        let (mut free, mut conflicts) = (Vec::new(), BTreeSet::new());
        for entrance in self.entrances.iter().filter(|it| !it.is_excluded) {
            let conflict = match requested {
                _ if families.is_some_and(|all| !all.iter().any(|it| it == "IPv4")) => {
                    Some("only IPv4 is served".to_owned())
                }
                Some(ip) if self.entrances.iter().all(|it| it.address != *ip) => {
                    Some(format!("no node has the loadBalancerIP {ip}"))
                }
                Some(ip) if *ip != entrance.address => continue,
                _ => self.conflict(entrance, &ports, &name),
            };
            match conflict {
                Some(conflict) => drop(conflicts.insert(conflict)),
                None => free.push(entrance),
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
        let held = ports.iter().filter(|_| !free.is_empty());
        let outcome = Outcome {
            addresses: free.iter().map(|it| it.address.clone()).collect(),
            ports: held
                .map(|(number, protocol)| (*number, (*protocol).to_owned()))
                .collect(),
            conflicts: Vec::from_iter(conflicts.into_iter().take(CONFLICTS_MAX)).join("; "),
        };
        self.hold(service, &outcome);
        outcome
    }
}

async fn endpoints(client: &Client, service: &Service) -> Result<Vec<Endpoint>> {
    let api = Api::<EndpointSlice>::namespaced(client.clone(), &service.namespace().unwrap_or_default());
    let selector = format!("kubernetes.io/service-name={}", service.name_any());
    let slices = api.list(&cached().labels(&selector)).await.map_err(concise)?;
    Ok(slices.into_iter().flat_map(|it| it.endpoints).flatten().collect())
}

/// With `externalTrafficPolicy: Local`, kube-proxy drops the traffic on nodes without an endpoint.
async fn local_nodes(client: &Client, service: &Service) -> Result<Option<BTreeSet<String>>> {
    let spec = service.spec.as_ref();
    if spec.and_then(|it| it.external_traffic_policy.as_deref()) != Some("Local") {
        return Ok(None);
    }
    let all = endpoints(client, service).await?.into_iter();
    let ready = all.filter(|it| it.conditions.as_ref().and_then(|it| it.ready) != Some(false));
    Ok(Some(ready.filter_map(|it| it.node_name).collect()))
}

async fn publish(client: &Client, service: &Service, outcome: &Outcome) -> Result<()> {
    let (namespace, name, now) = (
        service.namespace().unwrap_or_default(),
        service.name_any(),
        Time(Timestamp::now()),
    );
    let ports = outcome.ports.iter();
    let ports = Vec::from_iter(ports.map(|(port, protocol)| json!({"port": port, "protocol": protocol})));
    let addresses = outcome.addresses.iter();
    let ingress = Vec::from_iter(addresses.map(|ip| json!({"ip": ip, "ipMode": "VIP", "ports": ports})));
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

/// Returns whether nothing had to change.
async fn serve(client: &Client, service: &Service, planner: &mut Planner<'_>, copies: &[Service]) -> Result<bool> {
    let before = Outcome::of(service);
    let mut outcome = planner.plan(service, local_nodes(client, service).await?.as_ref());
    if outcome == before {
        return Ok(true);
    }
    let (ports, name) = (ports(service), full_name(service));
    for address in &before.addresses - &outcome.addresses {
        if !outcome.addresses.is_empty() && planner.is_free(&address, &ports, &name) {
            match grace::hand_over(client, service, &address, copies).await {
                Ok(true) => {}
                Ok(false) => drop(outcome.addresses.insert(address)),
                // A quota or a policy may forbid the copy, and must not keep a dead node published.
                Err(error) => tracing::warn!("withdrawing {address} from {name} without a grace period: {error:#}"),
            }
        }
    }
    if outcome != before {
        publish(client, service, &outcome).await?;
    }
    Ok(false)
}

/// Without `entrances`, it withdraws all that it has published. Returns whether nothing had to change.
pub(crate) async fn balance(client: &Client, entrances: &[Entrance]) -> Result<bool> {
    let (api, options) = (
        Api::<Service>::all(client.clone()),
        cached().fields("spec.type=LoadBalancer"),
    );
    let all = api.list(&options).await.map_err(concise)?.into_iter();
    let (copies, mut services): (Vec<_>, Vec<_>) = all.partition(grace::is_copy);
    services.retain(|it| is_ours(it) && (!entrances.is_empty() || has_written(it, "")));
    services.sort_by_cached_key(|it| (Outcome::of(it).addresses.is_empty(), it.creation_timestamp()));
    let (mut planner, mut is_settled) = (Planner::new(entrances, &services), Ok(copies.is_empty()));
    let failure = |service| format!("cannot update the Service {}", full_name(service));
    for service in &services {
        let served = serve(client, service, &mut planner, &copies).await;
        is_settled = is_settled.and_then(|all| Ok(served.with_context(|| failure(service))? && all));
    }
    for copy in &copies {
        let kept = grace::keep(client, copy, &planner).await;
        is_settled = kept.with_context(|| failure(copy)).and(is_settled);
    }
    is_settled
}
