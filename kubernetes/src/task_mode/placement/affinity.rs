//! Node selectors and required node affinity.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Node, NodeSelectorRequirement, NodeSelectorTerm, Pod};

use super::Unfit;

/// Whether the node has what the pod wants of it.
pub(super) fn wanted_node(pod: &Pod, node: &Node) -> Result<(), Unfit> {
    let Some(spec) = &pod.spec else { return Ok(()) };
    let none = BTreeMap::new();
    let labels = node.metadata.labels.as_ref().unwrap_or(&none);
    let selector = spec.node_selector.iter().flatten();
    if selector.into_iter().any(|(key, value)| labels.get(key) != Some(value)) {
        return Err(Unfit::NodeSelector);
    }
    let affinity = spec
        .affinity
        .as_ref()
        .and_then(|affinity| affinity.node_affinity.as_ref());
    let required = affinity.and_then(|it| it.required_during_scheduling_ignored_during_execution.as_ref());
    match required {
        Some(required)
            if !required
                .node_selector_terms
                .iter()
                .any(|term| matches(term, node, labels)) =>
        {
            Err(Unfit::NodeSelector)
        }
        _ => Ok(()),
    }
}

/// All requirements of a term; a term without any matches nothing.
fn matches(term: &NodeSelectorTerm, node: &Node, labels: &BTreeMap<String, String>) -> bool {
    let of_labels = term.match_expressions.iter().flatten();
    let of_fields = term.match_fields.iter().flatten();
    let is_empty = of_labels.clone().next().is_none() && of_fields.clone().next().is_none();
    let name = |key: &str| (key == "metadata.name").then(|| node.metadata.name.clone()).flatten();
    !is_empty
        && of_labels
            .into_iter()
            .all(|requirement| holds(requirement, labels.get(&requirement.key).map(String::as_str)))
        && of_fields
            .into_iter()
            .all(|requirement| holds(requirement, name(&requirement.key).as_deref()))
}

fn holds(requirement: &NodeSelectorRequirement, value: Option<&str>) -> bool {
    let values = requirement.values.as_deref().unwrap_or_default();
    let is_named = || value.is_some_and(|value| values.iter().any(|it| it == value));
    let compared = || {
        let number = value?.parse::<i64>().ok()?;
        Some(number.cmp(&values.first()?.parse::<i64>().ok()?))
    };
    match requirement.operator.as_str() {
        "In" => is_named(),
        "NotIn" => !is_named(),
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        "Gt" => compared() == Some(std::cmp::Ordering::Greater),
        "Lt" => compared() == Some(std::cmp::Ordering::Less),
        _ => false,
    }
}
