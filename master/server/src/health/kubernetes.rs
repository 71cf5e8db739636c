//! The findings about managed Kubernetes clusters, from what their managers publish in the store.

use authorization::Rights;
use kubernetes_api::{LEADER, Phase, STATUSES, Status};
use zookeeper_tree::Tree;

use super::{Finding, FindingKind};
use crate::security::kubernetes::may_view;

pub(super) fn statuses(tree: &Tree) -> impl Iterator<Item = serde_json::Result<Status>> {
    let nodes = tree.children(STATUSES);
    nodes.map(|(_, node)| serde_json::from_slice(node.data().unwrap_or_default()))
}

/// A reader without these `rights`, or without any, learns that a cluster is degraded, but not which.
pub(super) fn findings(tree: &Tree, rights: Option<&Rights>) -> Vec<Finding> {
    let problem = |text| Finding::problem(FindingKind::Kubernetes, text);
    let mut findings = Vec::new();
    for status in statuses(tree) {
        if tree.node(LEADER).is_none() {
            let text = "no Kubernetes manager is active, so the state of its clusters is not known";
            return vec![problem(text.to_owned())];
        }
        match status {
            Err(error) => findings.push(problem(format!(
                "the status of a Kubernetes cluster is unreadable: {error}"
            ))),
            Ok(status) if rights.is_some_and(|it| may_view(it, &status.roles)) => {
                let name = &status.name;
                findings.extend(defect(&status).map(|defect| {
                    problem(format!(
                        "the Kubernetes cluster {name} {defect}; run `mesoraft kubernetes status {name}`"
                    ))
                }));
                findings.extend(status.details.warnings.iter().map(|warning| {
                    Finding::warning(
                        FindingKind::KubernetesWarning,
                        format!("in the Kubernetes cluster {name}, {warning}"),
                    )
                }));
            }
            Ok(status) => findings.extend(defect(&status).map(|it| problem(format!("a Kubernetes cluster {it}")))),
        }
    }
    findings
}

fn defect(status: &Status) -> Option<String> {
    let (healthy, wanted) = (status.healthy_members(), status.wanted_members);
    match status.phase {
        Phase::Deleting => None,
        Phase::Unavailable => Some(format!("has no API, with {healthy} of {wanted} healthy members")),
        _ if healthy < wanted => Some(format!("has only {healthy} of {wanted} healthy members")),
        Phase::Degraded => Some("is degraded".to_owned()),
        Phase::Creating | Phase::Ready | Phase::Upgrading | Phase::Restoring => None,
    }
}
