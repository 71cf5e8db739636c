//! Tells the operator what a machine that leaves means for the managed Kubernetes clusters.

use std::collections::BTreeSet;
use std::path::Path;

use client::{Operator, OperatorError};
use kubernetes_api::{MemberStatus, OVERVIEW_PATH, Overview};

use crate::output::complain;

/// `is_leaving` takes an agent's id and address. `is_drained` if its members move first.
pub(super) async fn warn(masters: &Operator, is_drained: bool, is_leaving: impl Fn(&str, &str) -> bool) {
    let overview = match masters.get(OVERVIEW_PATH).await {
        Err(OperatorError::Refused { status: 404, .. }) => return,
        Err(error) => Err(error.to_string()),
        Ok(body) => serde_json::from_slice(&body).map_err(|error| error.to_string()),
    };
    let warnings = match overview {
        Ok(overview) => warnings(&overview, is_drained, is_leaving),
        Err(error) => vec![format!(
            "cannot tell whether the machine is part of Kubernetes: {error}"
        )],
    };
    warnings.iter().for_each(|it| complain(&format!("warning: {it}")));
}

fn warnings(overview: &Overview, is_drained: bool, is_leaving: impl Fn(&str, &str) -> bool) -> Vec<String> {
    let mut warnings = Vec::new();
    for cluster in &overview.clusters {
        let leaves = |member: &&MemberStatus| is_leaving(&member.agent_id, &member.ip);
        let (name, hosts) = (&cluster.name, &cluster.details.member_hosts);
        if hosts.iter().any(|(id, ip)| is_leaving(id, ip)) {
            warnings.push(knowledge(name));
        }
        let voters = || cluster.members.iter().filter(|it| it.role == "voter");
        let leaving = voters().filter(leaves).count();
        if !is_drained && leaving > 0 && 2 * leaving >= voters().count() {
            warnings.push(format!(
                "{name} has no majority without this member, so it cannot lock the machine out, and will need `mesoraft \
                 kubernetes rebuild` or `restore`; to avoid that, drain the agent first"
            ));
        }
    }
    if overview.active.is_none() && !overview.clusters.is_empty() {
        warnings.push("no Kubernetes manager is active, so a node keeps its access until one is".to_owned());
    }
    warnings
}

fn knowledge(cluster: &str) -> String {
    format!(
        "the machine has run a member of the Kubernetes cluster {cluster}, so it knew all Secrets, the keys of the authorities \
         and service accounts, and the identity kubernetes/{cluster}. Unless you still trust it, run `mesoraft kubernetes \
         rotate {cluster}` and `mesoraft identities revoke kubernetes/{cluster}` once it has left, and change the Secrets"
    )
}

/// The same on the machine itself, which may not ask the masters. It has the sandboxes of its recent members.
pub(super) fn warn_locally(work_dir: &Path) {
    let entries = |directory: &Path| directory.read_dir().into_iter().flatten().flatten();
    let frameworks = entries(&work_dir.join("slaves")).flat_map(|agent| entries(&agent.path().join("frameworks")));
    let clusters = frameworks.filter_map(|it| Some(cluster_of(it.file_name().to_str()?)?.to_owned()));
    for cluster in BTreeSet::from_iter(clusters) {
        complain(&format!("warning: {}", knowledge(&cluster)));
    }
}

/// The id of a control plane's framework is `kubernetes-NAME-RANDOM-control-plane-NUMBER`.
fn cluster_of(framework: &str) -> Option<&str> {
    let uid = framework.rsplit_once('-')?.0.strip_suffix("-control-plane")?;
    Some(uid.strip_prefix("kubernetes-")?.rsplit_once('-')?.0)
}
