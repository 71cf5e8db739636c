//! Pods that want to be near others or apart from them, and even spreading over zones or hosts.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Node, Pod, PodAffinityTerm};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::core::{Selector, SelectorExt};

use super::{Placed, Surroundings, Unfit, affinity, taints};

/// The node's zone, host or whatever the key names.
fn domain<'a>(node: &'a Node, key: &str) -> Option<&'a String> {
    node.metadata.labels.as_ref()?.get(key)
}

/// Whether labels match; a selector that cannot be read matches nothing, none matches nothing either, as in Kubernetes.
fn selects(selector: Option<&LabelSelector>, labels: &BTreeMap<String, String>) -> bool {
    let selector = selector.and_then(|selector| Selector::try_from(selector.clone()).ok());
    selector.is_some_and(|selector| selector.matches(labels))
}

/// Whether a placed pod is one that the term speaks of.
fn is_meant(term: &PodAffinityTerm, own_namespace: &str, placed: &Placed) -> bool {
    let is_in = match &term.namespaces {
        Some(namespaces) if !namespaces.is_empty() => namespaces.contains(&placed.namespace),
        // A selector of namespaces would need their labels: the empty one, which means all, needs none.
        _ if term.namespace_selector.is_some() => true,
        _ => placed.namespace == own_namespace,
    };
    is_in && selects(term.label_selector.as_ref(), &placed.labels)
}

/// Required affinity and anti-affinity between pods.
pub(super) fn apart_and_near(pod: &Pod, node: &Node, around: Surroundings<'_>) -> Result<(), Unfit> {
    let Some(affinity) = pod.spec.as_ref().and_then(|spec| spec.affinity.as_ref()) else {
        return Ok(());
    };
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let is_there = |term: &PodAffinityTerm| {
        let Some(here) = domain(node, &term.topology_key) else {
            return false;
        };
        around.placed.iter().any(|placed| {
            let there = around
                .nodes
                .get(&placed.node)
                .and_then(|node| domain(node, &term.topology_key));
            there == Some(here) && is_meant(term, namespace, placed)
        })
    };
    let apart = affinity.pod_anti_affinity.as_ref();
    let apart = apart.and_then(|it| it.required_during_scheduling_ignored_during_execution.as_ref());
    if apart.into_iter().flatten().any(is_there) {
        return Err(Unfit::AntiAffinity);
    }
    let near = affinity.pod_affinity.as_ref();
    let near = near.and_then(|it| it.required_during_scheduling_ignored_during_execution.as_ref());
    let own_labels = pod.metadata.labels.clone().unwrap_or_default();
    let is_near = |term: &PodAffinityTerm| {
        // The first of a group that wants to be together has nobody to be near to.
        let is_first = selects(term.label_selector.as_ref(), &own_labels)
            && !around.placed.iter().any(|placed| is_meant(term, namespace, placed));
        is_there(term) || is_first && domain(node, &term.topology_key).is_some()
    };
    match near.into_iter().flatten().all(is_near) {
        true => Ok(()),
        false => Err(Unfit::Affinity),
    }
}

/// Topology spread constraints that forbid placement.
pub(super) fn evenly(pod: &Pod, node: &Node, around: Surroundings<'_>) -> Result<(), Unfit> {
    let constraints = pod
        .spec
        .iter()
        .flat_map(|spec| spec.topology_spread_constraints.iter().flatten());
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    for constraint in constraints.filter(|it| it.when_unsatisfiable == "DoNotSchedule") {
        let key = &constraint.topology_key;
        let Some(here) = domain(node, key) else {
            return Err(Unfit::TopologySpread);
        };
        // Domains of nodes that the pod could go to, each with its pods.
        let eligible = around
            .nodes
            .values()
            .filter(|node| affinity::wanted_node(pod, node).is_ok() && taints::tolerated(pod, node).is_ok());
        let mut counts: BTreeMap<&String, i32> = eligible.filter_map(|node| Some((domain(node, key)?, 0))).collect();
        for placed in around.placed.iter().filter(|placed| placed.namespace == namespace) {
            let there = around.nodes.get(&placed.node).and_then(|node| domain(node, key));
            if let Some(count) = there.and_then(|there| counts.get_mut(there))
                && selects(constraint.label_selector.as_ref(), &placed.labels)
            {
                *count += 1;
            }
        }
        let least = counts.values().copied().min().unwrap_or(0);
        let own_labels = pod.metadata.labels.clone().unwrap_or_default();
        let own = i32::from(selects(constraint.label_selector.as_ref(), &own_labels));
        if counts.get(here).copied().unwrap_or(0) + own - least > constraint.max_skew {
            return Err(Unfit::TopologySpread);
        }
    }
    Ok(())
}
