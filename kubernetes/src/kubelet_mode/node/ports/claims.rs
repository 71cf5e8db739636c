//! The ports that Services use on this node: those of the agent, and any at the node's address.

use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

use futures_util::{StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::Service;
use kube::runtime::watcher::{self, Event};
use kube::{Api, ResourceExt};
use seams::Peek;
use seams::Recurring;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::super::protocol::encode;
use super::super::replace;
use super::{Error, Port, Protocol, RETRY, Ranges, connect};

/// In the sandbox. kube-proxy's rules stay while the API server is down, so a restarted executor has to know them.
const CHECKPOINT: &str = "service-ports.json";

/// A port, and the Service that uses it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Claim {
    pub(super) port: Port,
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) uid: String,
    /// kube-proxy listens on such a port itself, and redirects nothing.
    pub(super) is_health_check: bool,
    /// The agent does not offer it.
    #[serde(default)]
    pub(super) is_outside: bool,
}

pub(super) type Claims = BTreeSet<Claim>;

/// The ports for which kube-proxy has rules that redirect or reject.
pub(super) fn redirected(claims: &Claims) -> BTreeSet<Port> {
    claims
        .iter()
        .filter(|claim| !claim.is_health_check)
        .map(|claim| claim.port)
        .collect()
}

/// The last known claims.
pub(super) fn load() -> Claims {
    let stored = fs::read(CHECKPOINT).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
    stored.unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            tracing::warn!(%error, "cannot read {CHECKPOINT}");
        }
        Claims::new()
    })
}

pub(super) async fn follow(ranges: Ranges, node_ip: String, claims: watch::Sender<Claims>) {
    let mut trouble = Recurring::default();
    loop {
        if let Err(error) = watch_services(&ranges, &node_ip, &claims).await
            && trouble.is_due(Instant::now())
        {
            tracing::warn!(%error, "cannot watch Services; retrying");
        }
        sleep(RETRY).await;
    }
}

/// Ends at the first error, so that the next attempt reads the kubelet's certificate again.
async fn watch_services(ranges: &Ranges, node_ip: &str, claims: &watch::Sender<Claims>) -> Result<(), Error> {
    let mut events = watcher::watcher(Api::<Service>::all(connect().await?), crate::copies::watch_config()).boxed();
    let (mut known, mut is_complete) = (Claims::new(), false);
    while let Some(event) = events.try_next().await? {
        if let Event::Apply(service) | Event::Delete(service) = &event {
            known.retain(|claim| Some(&claim.uid) != service.metadata.uid.as_ref());
        }
        match event {
            Event::Init => (known, is_complete) = (Claims::new(), false),
            Event::InitApply(service) | Event::Apply(service) => known.extend(claims_of(&service, ranges, node_ip)),
            Event::InitDone => is_complete = true,
            Event::Delete(_) => {}
        }
        if is_complete && *claims.peek() != known {
            claims.send_replace(known.clone());
            if let Err(error) = replace(Path::new(CHECKPOINT), &encode(&known)) {
                tracing::warn!(%error, "cannot store the ports of Services");
            }
        }
    }
    Ok(())
}

fn claims_of(service: &Service, ranges: &Ranges, node_ip: &str) -> Claims {
    let Some(spec) = &service.spec else {
        return Claims::new();
    };
    let claim = |number: Option<i32>, protocol, is_health_check| {
        let port = Port {
            number: number?.try_into().ok()?,
            protocol,
        };
        Some(Claim {
            port,
            namespace: service.namespace().unwrap_or_default(),
            name: service.name_any(),
            uid: service.uid().unwrap_or_default(),
            is_health_check,
            is_outside: !ranges.contains(port),
        })
    };
    let ingress = service
        .status
        .as_ref()
        .and_then(|it| it.load_balancer.as_ref()?.ingress.as_ref());
    let balancers = ingress.into_iter().flatten().filter_map(|it| it.ip.as_ref());
    let has_node_ip = balancers
        .chain(spec.external_ips.iter().flatten())
        .any(|ip| ip == node_ip);
    let is_offered = |claim: &Claim| !claim.is_outside;
    let mut claims = Claims::from_iter(claim(spec.health_check_node_port, Protocol::Tcp, true).filter(is_offered));
    for port in spec.ports.iter().flatten() {
        let protocol = match port.protocol.as_deref() {
            None | Some("TCP") => Protocol::Tcp,
            Some("UDP") => Protocol::Udp,
            Some(_) => continue,
        };
        claims.extend(claim(port.node_port, protocol, false).filter(is_offered));
        claims.extend(claim(has_node_ip.then_some(port.port), protocol, false));
    }
    claims
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_service_claims_its_node_ports_and_its_ports_on_the_address_of_the_node() {
        let ports = json!([{"port": 31001, "nodePort": 30999}, {"port": 53, "nodePort": 32000, "protocol": "UDP"}]);
        let service = json!({
            "metadata": {"name": "web"},
            "spec": {"ports": ports, "externalIPs": ["10.0.0.1"], "healthCheckNodePort": 31000},
            "status": {"loadBalancer": {"ingress": [{"ip": "10.0.0.2"}]}},
        });
        let service = serde_json::from_value(service).unwrap();
        let on = |ip| -> Vec<String> {
            let claims = claims_of(&service, &Ranges::new(&[(31000, 32000)]), ip);
            claims.iter().map(|claim| claim.port.to_string()).collect()
        };
        assert_eq!(on("10.0.0.1"), ["53/udp", "31000/tcp", "31001/tcp", "32000/udp"]);
        assert_eq!(on("10.0.0.2"), on("10.0.0.1"));
        assert_eq!(on("10.0.0.3"), ["31000/tcp", "32000/udp"]);
    }
}
