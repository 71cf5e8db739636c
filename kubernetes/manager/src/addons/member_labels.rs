//! Gives the members' Nodes the role that `kubectl get nodes` shows. A kubelet may not set it itself.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, Patch, PatchParams};
use kube::{Client, ResourceExt};
use serde_json::json;

use super::concise;
use crate::state::State;

const ROLE: &str = "node-role.kubernetes.io/control-plane";
/// Distinguishes the manager's label from an operator's.
const MEMBER: &str = "mesoraft/member";

/// `nodes` are by agent. Returns the argument of [`label_members`].
pub(super) fn outdated(nodes: &BTreeMap<&String, &Node>, state: &State) -> Vec<(String, bool)> {
    let change = |(agent, node): (&&String, &&Node)| {
        let is_member = state.active().any(|it| it.agent == **agent);
        (is_member != node.annotations().contains_key(MEMBER)).then(|| (node.name_any(), is_member))
    };
    nodes.iter().filter_map(change).collect()
}

pub(crate) async fn label_members(client: &Client, changes: &[(String, bool)]) -> Result<()> {
    let api = Api::<Node>::all(client.clone());
    for (name, is_member) in changes {
        let value = is_member.then_some("");
        let patch = json!({"metadata": {"labels": {ROLE: value}, "annotations": {MEMBER: value}}});
        let patched = api.patch(name, &PatchParams::default(), &Patch::Merge(patch)).await;
        patched
            .map_err(concise)
            .with_context(|| format!("cannot label the Node {name}"))?;
    }
    Ok(())
}
