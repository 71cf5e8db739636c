//! The objects that every cluster starts with: the nodes' settings and permissions, and the add-ons.

pub(crate) mod gateway;
mod load_balancers;
mod lost_volumes;
mod member_labels;
mod objects;
mod observe;
pub(crate) mod taken_ports;
mod unserved;

use std::net::SocketAddr;

use anyhow::{Result, anyhow};
use kube::Client;
use kubernetes_api::{NodeRelease, NodesConfig, Spec};
use serde_json::{Value, json};

pub(crate) use self::load_balancers::balance;
pub(crate) use self::member_labels::label_members;
pub(crate) use self::objects::Object;
pub(crate) use self::observe::{Nodes, observe};
pub(crate) use self::unserved::unserved;
use crate::programs::Release;
use crate::record::Record;

/// The add-ons of `--disable_addons`, and their manifests.
pub(crate) const OPTIONAL: [(&str, &str); 6] = [
    (COREDNS, include_str!("coredns.yaml")),
    ("metrics-server", include_str!("metrics-server.yaml")),
    ("local-path", include_str!("local-path.yaml")),
    (Spec::NETWORK_POLICY, include_str!("network-policy.yaml")),
    // The manager itself is its controller.
    (Spec::LOAD_BALANCER, ""),
    (Spec::INGRESS, include_str!("ingress.yaml")),
];
/// With these bindings, kube-controller-manager would sign the kubelets' certificates before the manager does.
const APPROVALS: [&str; 2] = ["mesoraft-nodes-join", "mesoraft-nodes-renew"];
const COREDNS: &str = "coredns";
/// The manifests' placeholders for registries, and their defaults.
const REGISTRIES: [(&str, &str); 3] = [
    ("%K8S%", "registry.k8s.io"),
    ("%GHCR%", "ghcr.io"),
    ("%DOCKER%", "docker.io"),
];

/// Creates or updates all objects. The nodes are to run `release`, which they fetch from `base_url`.
pub(crate) async fn apply(
    client: &Client,
    record: &Record,
    release: &Release,
    base_url: &str,
    api_servers: &[SocketAddr],
) -> Result<()> {
    let (spec, generation, verifies) = (&record.spec, record.state.node_generation, record.verifies_kubelets());
    let mut files = release.files.clone();
    files.retain(|name, _| NodeRelease::FILES.contains(&name.as_str()));
    let config = NodesConfig {
        release: NodeRelease {
            version: release.version,
            base_url: base_url.to_owned(),
            files,
        },
        api_servers: api_servers.to_vec(),
        signs_kubelets: crate::overrides::certifies_kubelets(spec),
    };
    let config_map = json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": NodesConfig::NAME, "namespace": NodesConfig::NAMESPACE},
        "data": {NodesConfig::KEY: serde_json::to_string(&config)?, NodesConfig::GENERATION_KEY: generation.to_string()},
    });
    let mut outcome = apply_all(client, &[vec![config_map], objects(spec, verifies, true)?].concat()).await;
    // In reverse, so that an aggregated API goes before its server.
    for object in objects(spec, verifies, false)?.iter().rev() {
        outcome = outcome.and(Object::read(client, object).await?.delete().await);
    }
    outcome
}

/// An object that admission rejects does not hold back the others.
pub(crate) async fn apply_all(client: &Client, objects: &[Value]) -> Result<()> {
    let mut outcome = Ok(());
    for object in objects {
        outcome = outcome.and(Object::read(client, object).await?.apply().await);
    }
    outcome
}

/// kube's own text for a rejection dumps the whole response.
pub(crate) fn concise(error: kube::Error) -> anyhow::Error {
    match error {
        kube::Error::Api(status) => anyhow!(status.message),
        error => error.into(),
    }
}

/// Those that the cluster has, or else those that it must not have.
fn objects(spec: &Spec, verifies_kubelets: bool, are_wanted: bool) -> Result<Vec<Value>> {
    let mut manifests = vec![
        (true, include_str!("nodes.yaml")),
        (true, include_str!("../../../../docs/kubernetes/nodes-rbac.yaml")),
    ];
    manifests.extend(spec.pod_network.then_some((true, include_str!("flannel.yaml"))));
    manifests.extend(OPTIONAL.map(|(name, manifest)| (spec.has_addon(name), manifest)));
    // A cluster of one member may have a single node, whose upgrade the budget would block.
    let budgets = [COREDNS, Spec::INGRESS].map(|name| (name, include_str!("budget.yaml").replace("ADD_ON", name)));
    for (name, budget) in &budgets {
        manifests.push((spec.members > 1 && spec.has_addon(name), budget));
    }
    let (pods, dns) = (spec.pod_cidr.to_string(), spec.service_cidr.host(10).to_string());
    let repository = spec.image_repository.as_deref().map(|it| it.trim_end_matches('/'));
    let services = spec.service_cidr.to_string();
    let node_ports = crate::overrides::values(spec, "kube-apiserver", "service-node-port-range").pop();
    let mut variables = vec![
        ("%NAME%", spec.name.as_str()),
        ("%INSECURE_KUBELETS%", if verifies_kubelets { "false" } else { "true" }),
        ("%POD_CIDR%", &pods),
        ("%DNS_IP%", &dns),
        ("%SERVICE_CIDR%", &services),
        (
            "%NODE_PORTS%",
            node_ports.filter(|it| it.contains('-')).unwrap_or(crate::NODE_PORTS),
        ),
    ];
    variables.extend(REGISTRIES.map(|(placeholder, default)| (placeholder, repository.unwrap_or(default))));
    let mut objects = Vec::new();
    for (is_wanted, manifest) in manifests {
        let is_approval = |object: &Value| APPROVALS.iter().any(|name| object["metadata"]["name"] == *name);
        let all = serde_saphyr::from_multiple::<Value>(manifest)?.into_iter();
        objects.extend(all.filter(|object| (is_wanted && !is_approval(object)) == are_wanted));
    }
    // It is created after its definition.
    objects.extend((!are_wanted && !spec.has_addon(Spec::INGRESS)).then(gateway::class));
    objects.iter_mut().for_each(|object| substitute(object, &variables));
    Ok(objects)
}

/// After parsing, so that a setting cannot change an object's structure.
fn substitute(value: &mut Value, variables: &[(&str, &str)]) {
    match value {
        Value::String(text) => variables
            .iter()
            .for_each(|(name, value)| *text = text.replace(name, value)),
        Value::Array(items) => items.iter_mut().for_each(|item| substitute(item, variables)),
        Value::Object(fields) => fields.values_mut().for_each(|field| substitute(field, variables)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rendered(spec: &Spec) -> String {
        Value::from(objects(spec, true, true).unwrap()).to_string()
    }

    #[test]
    fn the_settings_reach_the_manifests() {
        let mut spec = Spec {
            image_repository: Some("images.example:5000/mirror/".to_owned()),
            ..Spec::default()
        };
        (spec.pod_cidr, spec.service_cidr) = ("172.20.0.0/16".parse().unwrap(), "172.21.0.0/20".parse().unwrap());
        let text = rendered(&spec);
        assert_eq!(text.matches("images.example:5000/mirror/").count(), 7);
        assert!(text.contains("172.20.0.0/16") && text.contains(r#""clusterIP":"172.21.0.10""#));
        spec.pod_network = false;
        assert!(!rendered(&spec).contains("flannel") && !rendered(&spec).contains("kube-router"));
        spec.pod_network = true;
        for (name, _) in OPTIONAL.into_iter().filter(|(_, manifest)| !manifest.is_empty()) {
            let has_it = |spec: &Spec| rendered(spec).contains(&format!(r#""mesoraft/add-on":"{name}"#));
            assert!(has_it(&spec), "{name}");
            spec.disabled_addons.insert(name.to_owned());
            assert!(!has_it(&spec), "{name}");
        }
    }

    #[test]
    fn an_earlier_cluster_enforces_policies_unless_that_is_disabled() {
        let enforces = |stored: &str| rendered(&serde_json::from_str(stored).unwrap()).contains("kube-router");
        assert!(enforces("{}") && enforces(r#"{"network_policies": false}"#));
        assert!(!enforces(r#"{"disabled_addons": ["network-policy"]}"#));
    }

    #[test]
    fn the_manual_lists_the_images_to_mirror() {
        let (text, manual) = (
            rendered(&Spec::default()),
            include_str!("../../../../docs/kubernetes/add-ons.md"),
        );
        let is_image = |word: &&str| REGISTRIES.iter().any(|(_, registry)| word.starts_with(registry));
        let images: Vec<_> = text.split(['"', '\\']).filter(is_image).collect();
        assert_eq!(images, manual.split('`').filter(is_image).collect::<Vec<_>>());
    }
}
