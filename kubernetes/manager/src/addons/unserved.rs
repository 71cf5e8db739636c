//! Finds the objects that Kubernetes accepts although no controller acts on them.

use anyhow::Result;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass, NetworkPolicy};
use kube::api::{Api, ApiResource, DynamicObject, ListParams};
use kube::{Client, Resource, ResourceExt};
use kubernetes_api::Spec;

use super::concise;
use super::load_balancers::WITHDRAWN_CLASS;
use super::observe::ADD_ON;

/// Parts of the names of DaemonSets that enforce policies. The API has no other sign of that.
const ENFORCERS: [&str; 9] = [
    "network-polic",
    "kube-router",
    "calico",
    "canal",
    "cilium",
    "antrea",
    "ovn",
    "weave",
    "kindnet",
];
const PAGE: u32 = 200;

async fn find<K: Resource<DynamicType = ()>>(
    client: &Client,
    fields: &str,
    matches: impl Fn(&DynamicObject) -> bool,
) -> Result<Vec<String>> {
    let api = Api::<DynamicObject>::all_with(client.clone(), &ApiResource::erase::<K>(&()));
    let (mut names, mut options) = (Vec::new(), ListParams::default().fields(fields).limit(PAGE));
    loop {
        let page = api.list(&options).await.map_err(concise)?;
        let name = |it: &DynamicObject| it.namespace().map(|it| it + "/").unwrap_or_default() + &it.name_any();
        names.extend(page.iter().filter(|it| matches(it)).map(name));
        options.continue_token = page.metadata.continue_.filter(|it| !it.is_empty());
        if options.continue_token.is_none() {
            return Ok(names);
        }
    }
}

fn has_address(object: &DynamicObject) -> bool {
    !object.data["status"]["loadBalancer"]["ingress"][0].is_null() || !object.data["spec"]["externalIPs"][0].is_null()
}

fn enforces_policies(set: &DynamicObject) -> bool {
    let is_known = ENFORCERS.iter().any(|it| set.name_any().contains(it))
        || set.labels().get(ADD_ON).is_some_and(|it| it == Spec::NETWORK_POLICY);
    is_known && set.data["status"]["numberReady"].as_u64() > Some(0)
}

/// One warning for each kind.
pub(crate) async fn unserved(client: &Client, spec: &Spec) -> Result<Vec<String>> {
    let policies = match find::<DaemonSet>(client, "", enforces_policies).await?.is_empty() {
        true => find::<NetworkPolicy>(client, "", |_| true).await?,
        false => Vec::new(),
    };
    let remedy = match spec.pod_network {
        _ if spec.has_addon(Spec::NETWORK_POLICY) => "the add-on network-policy has no ready pod".to_owned(),
        true => format!(
            "run `mesoraft kubernetes update {} --enable_addons=network-policy`",
            spec.name
        ),
        false => format!("if your pod network enforces policies, label its DaemonSet {ADD_ON}=network-policy"),
    };
    // Not every controller publishes an address, and not every one has a class.
    let classes = find::<IngressClass>(client, "", |_| true).await?;
    let has_class = |ingress: &DynamicObject| {
        let annotated = ingress
            .annotations()
            .get("kubernetes.io/ingress.class")
            .map(String::as_str);
        let class = ingress.data["spec"]["ingressClassName"].as_str().or(annotated);
        classes.iter().any(|it| Some(it.as_str()) == class)
    };
    let ingresses = find::<Ingress>(client, "", |it| !has_address(it) && !has_class(it)).await?;
    let is_waiting = |it: &DynamicObject| !has_address(it) && it.data["spec"]["loadBalancerClass"] != WITHDRAWN_CLASS;
    let services = find::<Service>(client, "spec.type=LoadBalancer", is_waiting).await?;
    let balancer = match spec.has_addon(Spec::LOAD_BALANCER) {
        true => {
            "`kubectl describe service` names a conflict of its ports, or the class that needs a controller".to_owned()
        }
        false => format!(
            "run `mesoraft kubernetes update {} --enable_addons=load-balancer`",
            spec.name
        ),
    };
    let controller = match spec.has_addon(Spec::INGRESS) {
        true => "set its ingressClassName to traefik, or install the controller of its class".to_owned(),
        false => format!(
            "run `mesoraft kubernetes update {} --enable_addons=ingress`, or install a controller",
            spec.name
        ),
    };
    let warning = |(problem, names, remedy): (&str, Vec<String>, &str)| {
        let (first, others) = names.split_first()?;
        let more = (!others.is_empty()).then(|| format!(" and {} more", others.len()));
        Some(format!(
            "nothing {problem} {first}{}; {remedy}",
            more.unwrap_or_default()
        ))
    };
    let kinds = [
        ("enforces the NetworkPolicy", policies, remedy.as_str()),
        ("serves the Ingress", ingresses, controller.as_str()),
        (
            "has given an address to the LoadBalancer Service",
            services,
            balancer.as_str(),
        ),
    ];
    let lost = super::lost_volumes::lost_volumes(client).await?;
    Ok(kinds.into_iter().filter_map(warning).chain(lost).collect())
}
