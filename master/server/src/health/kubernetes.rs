//! The findings about managed Kubernetes clusters, from what their managers publish in the store.

use authorization::Rights;
use kubernetes_api::{LEADER, Phase, STATUSES, Status};
use zookeeper_tree::Tree;

use super::{Finding, FindingKind};
use crate::security::kubernetes::may_view;

/// A reader without these `rights`, or without any, learns that a cluster is degraded, but not which.
pub(super) fn problems(tree: &Tree, rights: Option<&Rights>) -> Vec<Finding> {
    let describe = |data: &[u8]| match serde_json::from_slice::<Status>(data) {
        Err(error) => Some(format!("the status of a Kubernetes cluster is unreadable: {error}")),
        Ok(status) => Some(
            match (defect(&status)?, rights.is_some_and(|it| may_view(it, &status.roles))) {
                (defect, true) => format!(
                    "the Kubernetes cluster {0} {defect}; run `mesoraft kubernetes status {0}`",
                    status.name
                ),
                (defect, false) => format!("a Kubernetes cluster {defect}"),
            },
        ),
    };
    let mut statuses = tree
        .children(STATUSES)
        .map(|(_, node)| node.data().unwrap_or_default())
        .peekable();
    let texts = match statuses.peek().is_some() && tree.node(LEADER).is_none() {
        true => vec!["no Kubernetes manager is active, so the state of its clusters is not known".to_owned()],
        false => statuses.filter_map(describe).collect(),
    };
    texts
        .into_iter()
        .map(|text| Finding::problem(FindingKind::Kubernetes, text))
        .collect()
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
