//! Keeps a withdrawn address working for clients that still use it.
//!
//! kube-proxy routes only the addresses in a Service's status. So a copy of the Service, which nobody looks up, takes the
//! address over, and is deleted after the grace period.

use anyhow::Result;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, DeleteParams, PostParams};
use kube::{Client, Resource, ResourceExt};
use kubernetes_api::NodesConfig;

use super::{Outcome, Planner, WITHDRAWN_CLASS, concise, endpoints, ports, publish};

/// The address that a copy serves.
const ADDRESS: &str = "mesoraft/address";
/// A withdrawal waits at most this long for the copy's endpoints.
const HANDOVER_SECONDS: i64 = 5;

pub(super) fn is_copy(service: &Service) -> bool {
    service.spec.as_ref().and_then(|it| it.load_balancer_class.as_deref()) == Some(WITHDRAWN_CLASS)
}

fn age(copy: &Service) -> i64 {
    let created = copy.creation_timestamp();
    created.map_or(0, |at| Timestamp::now().as_second() - at.0.as_second())
}

fn api(client: &Client, service: &Service) -> Api<Service> {
    Api::namespaced(client.clone(), &service.namespace().unwrap_or_default())
}

/// `None` without a selector, because the endpoints of such a Service cannot be shared.
pub(super) fn copy_of(service: &Service, address: &str) -> Option<Service> {
    let mut spec = service.spec.clone().filter(|it| it.selector.is_some())?;
    (spec.cluster_ip, spec.cluster_ips, spec.external_ips) = (None, None, None);
    (spec.load_balancer_ip, spec.health_check_node_port) = (None, None);
    (spec.load_balancer_class, spec.allocate_load_balancer_node_ports) =
        (Some(WITHDRAWN_CLASS.to_owned()), Some(false));
    spec.ports.iter_mut().flatten().for_each(|it| it.node_port = None);
    let metadata = ObjectMeta {
        name: Some(format!("withdrawn-{}-{}", address.replace('.', "-"), service.uid()?)),
        namespace: service.namespace(),
        annotations: Some([(ADDRESS.to_owned(), address.to_owned())].into()),
        owner_references: Some(vec![service.owner_ref(&())?]),
        ..ObjectMeta::default()
    };
    Some(Service {
        metadata,
        spec: Some(spec),
        status: None,
    })
}

/// Returns whether the address can be withdrawn now.
pub(super) async fn hand_over(client: &Client, service: &Service, address: &str, copies: &[Service]) -> Result<bool> {
    let Some(wanted) = copy_of(service, address) else {
        return Ok(true);
    };
    let Some(copy) = copies.iter().find(|it| it.metadata.name == wanted.metadata.name) else {
        return match api(client, service).create(&PostParams::default(), &wanted).await {
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(false),
            created => created.map(|_| false).map_err(concise),
        };
    };
    let is_serving = !Outcome::of(copy).addresses.is_empty() && !endpoints(client, copy).await?.is_empty();
    Ok(is_serving || age(copy) >= HANDOVER_SECONDS)
}

/// Gives a copy its address, or deletes it. A program or another Service that needs its port ends the grace period.
pub(super) async fn keep(client: &Client, copy: &Service, planner: &Planner<'_>) -> Result<()> {
    let owner = copy.owner_references().first().map(|it| it.name.as_str());
    let holder = format!("{}/{}", copy.namespace().unwrap_or_default(), owner.unwrap_or_default());
    let address = copy.annotations().get(ADDRESS);
    let is_due = age(copy) < NodesConfig::WITHDRAWAL_GRACE.as_secs().cast_signed() + HANDOVER_SECONDS;
    match address.filter(|it| is_due && planner.is_free(it, &ports(copy), &holder)) {
        Some(address) if Outcome::of(copy).addresses.is_empty() => {
            let outcome = Outcome {
                addresses: [address.clone()].into(),
                ..Outcome::default()
            };
            publish(client, copy, &outcome).await
        }
        Some(_) => Ok(()),
        None => match api(client, copy)
            .delete(&copy.name_any(), &DeleteParams::default())
            .await
        {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
            deleted => deleted.map(drop).map_err(concise),
        },
    }
}
