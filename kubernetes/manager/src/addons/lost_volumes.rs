//! Finds the claims whose volumes are on nodes that no longer exist. Their pods stay pending until an operator gives them up.

use std::collections::BTreeSet;

use anyhow::Result;
use k8s_openapi::api::core::v1::{Node, NodeSelectorTerm, PersistentVolume};
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt};

use super::concise;

const HOSTNAME: &str = "kubernetes.io/hostname";
/// The status is stored in the masters' log.
const WARNINGS_MAX: usize = 5;

pub(super) async fn lost_volumes(client: &Client) -> Result<Vec<String>> {
    let cached = ListParams::default().match_any();
    let volumes = Api::<PersistentVolume>::all(client.clone())
        .list(&cached)
        .await
        .map_err(concise)?;
    let nodes = Api::<Node>::all(client.clone())
        .list_metadata(&cached)
        .await
        .map_err(concise)?;
    let names = nodes
        .iter()
        .flat_map(|it| [it.metadata.name.as_ref(), it.labels().get(HOSTNAME)]);
    let names = BTreeSet::from_iter(names.flatten().map(String::as_str));
    let mut lost = volumes.iter().filter_map(|volume| warning(volume, &names));
    let mut warnings = Vec::from_iter(lost.by_ref().take(WARNINGS_MAX));
    match lost.count() {
        0 => {}
        others => warnings.push(format!("{others} more claims have their volumes on lost nodes")),
    }
    Ok(warnings)
}

fn warning(volume: &PersistentVolume, nodes: &BTreeSet<&str>) -> Option<String> {
    let spec = volume
        .spec
        .as_ref()
        .filter(|_| volume.status.as_ref().and_then(|it| it.phase.as_deref()) == Some("Bound"))?;
    let terms = &spec.node_affinity.as_ref()?.required.as_ref()?.node_selector_terms;
    let hosts = terms.iter().map(hosts_of).collect::<Option<Vec<_>>>()?.concat();
    let (claim, first) = (spec.claim_ref.as_ref()?, hosts.first()?);
    let (namespace, name) = (claim.namespace.as_ref()?, claim.name.as_ref()?);
    hosts.iter().all(|it| !nodes.contains(it.as_str())).then(|| {
        format!(
            "the claim {namespace}/{name} has its volume on the lost node {first}, so its pod cannot start; to give up the \
             data, run `kubectl delete -n {namespace} pvc/{name} pv/{}`",
            volume.name_any()
        )
    })
}

/// `None` if the term does not name its nodes, so that a new one could match it.
fn hosts_of(term: &NodeSelectorTerm) -> Option<Vec<String>> {
    let mut requirements = term.match_expressions.iter().chain(&term.match_fields).flatten();
    let naming = requirements.find(|it| [HOSTNAME, "metadata.name"].contains(&it.key.as_str()) && it.operator == "In");
    naming?.values.clone()
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn only_a_bound_volume_whose_named_nodes_are_all_missing_is_lost() {
        let warning = |phase: &str, key: &str, values: &[&str]| {
            let term = json!({"matchExpressions": [{"key": key, "operator": "In", "values": values}]});
            let volume = json!({"metadata": {"name": "v"}, "status": {"phase": phase}, "spec": {
                "claimRef": {"namespace": "shop", "name": "data-0"},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
            }});
            warning(&from_value(volume).unwrap(), &["a"].into())
        };
        assert!(
            warning("Bound", HOSTNAME, &["b"])
                .unwrap()
                .ends_with("`kubectl delete -n shop pvc/data-0 pv/v`")
        );
        assert_eq!(warning("Bound", HOSTNAME, &["b", "a"]), None);
        assert_eq!(warning("Released", HOSTNAME, &["b"]), None);
        assert_eq!(warning("Bound", "topology.kubernetes.io/zone", &["b"]), None);
    }
}
