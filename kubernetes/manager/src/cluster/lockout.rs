//! Ends the access of machines that have left.
//!
//! A kubelet may read the Secrets of the pods that name its node, so those are deleted. An admission policy rejects its writes
//! until the API servers have restarted with its [revocation](super::authorization), and keeps the name from being used again
//! before. The bootstrap token would get it a certificate for any other name.

use anyhow::Result;
use futures_util::future::try_join_all;
use k8s_openapi::api::core::v1::{Node, Pod, Secret};
use kube::api::{Api, DeleteParams, ListParams, Preconditions};
use kube::{Client, ResourceExt};
use kubernetes_api::Wait;
use serde_json::{Value, json};

use super::rotation::{delete_tokens, send};
use crate::addons::{Object, apply_all};
use crate::record::lockout::{Departure, Lockout};

const POLICY: &str = "mesoraft-lockout";
/// A bootstrap token's annotation with [`Lockout::token_replaced_at`].
pub(super) const TOKEN_REPLACED_AT: &str = "mesoraft/replaced-at";
/// A kubelet that still runs stops its pods within this time, so that they have ended before their successors start.
const GRACE_SECONDS: u64 = 10;

impl Departure {
    /// Whether its pods may be stopping, or have only just had to.
    pub(super) fn is_recent(&self, now: u64) -> bool {
        now < self.at + 2 * GRACE_SECONDS
    }
}

fn policy(lockout: &Lockout) -> [Value; 2] {
    let object = |kind: &str, spec: Value| json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": {"name": POLICY}, "spec": spec});
    let is_node = "request.userInfo.username.startsWith('system:node:')";
    // A controller would recreate a pod whose template names the node, and the framework the Node of a revoked agent.
    let creates = "request.operation == 'CREATE' && request.kind.group == '' && request.kind.kind in ['Node', 'Pod']";
    let node = format!(
        "{is_node} ? request.userInfo.username.substring(12) : request.kind.kind == 'Node' ? \
         object.metadata.?name.orValue('') : object.?spec.?nodeName.orValue('')"
    );
    let rules = json!({
        "failurePolicy": "Ignore",
        "matchConstraints": {
            "resourceRules": [{"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": ["*/*"]}],
        },
        "matchConditions": [{"name": "concerns-a-node", "expression": format!("{is_node} || ({creates})")}],
        "validations": [{
            "expression": format!("!(({node}) in {})", Value::from_iter(lockout.nodes.keys().cloned())),
            "message": "the node's machine has left the cluster; it is accepted again soon after its Mesos agent is active",
            "reason": "Forbidden",
        }],
    });
    let binding = json!({"policyName": POLICY, "validationActions": ["Deny"]});
    [
        object("ValidatingAdmissionPolicy", rules),
        object("ValidatingAdmissionPolicyBinding", binding),
    ]
}

/// Writes the policy, and deletes the tokens that a machine has left with.
pub(super) async fn apply(client: &Client, lockout: &Lockout) -> Result<()> {
    let (objects, mut outcome) = (policy(lockout), Ok(()));
    if lockout.nodes.is_empty() {
        for object in objects.iter().rev() {
            outcome = outcome.and(Object::read(client, object).await?.delete().await);
        }
    } else {
        outcome = apply_all(client, &objects).await;
    }
    if lockout.token_replaced_at == 0 {
        return outcome;
    }
    outcome.and(delete_tokens(client, |token| !is_current_token(lockout, token)).await)
}

/// A token that is merely being renewed has to last until all frameworks have its successor.
pub(super) fn is_current_token(lockout: &Lockout, token: &Secret) -> bool {
    let replaced_at = token
        .annotations()
        .get(TOKEN_REPLACED_AT)
        .and_then(|it| it.parse().ok());
    replaced_at.unwrap_or(0) == lockout.token_replaced_at
}

/// Deletes a Node after its pods. Returns what it still waits for.
pub(super) async fn remove_node(client: &Client, name: &str, departure: &Departure) -> Option<Wait> {
    let grace = (departure.at + GRACE_SECONDS).saturating_sub(crate::now());
    let (all, here) = (
        Api::<Pod>::all(client.clone()),
        ListParams::default().fields(&format!("spec.nodeName={name}")),
    );
    let list = async || anyhow::Ok(Vec::from_iter(send(all.list(&here)).await?.into_iter().flatten()));
    let remove = async {
        let pods = list().await?;
        try_join_all(pods.iter().map(|pod| delete_pod(client, pod, grace))).await?;
        let left = list().await?.into_iter().next();
        if left.is_none() {
            send(Api::<Node>::all(client.clone()).delete(name, &DeleteParams::default())).await?;
        }
        anyhow::Ok(left)
    };
    let reason = match remove.await {
        Ok(left) => {
            let pod = left?;
            let id = format!("{}/{}", pod.namespace().unwrap_or_default(), pod.name_any());
            match pod.finalizers() {
                [finalizer, ..] if grace == 0 => {
                    format!("it can read the Secrets of the pod {id} until the finalizer {finalizer} is removed")
                }
                _ => format!("the pod {id} is being deleted"),
            }
        }
        Err(error) => format!("{error:#}"),
    };
    let subject = format!("the removal of node {name}, whose machine has left");
    Some(Wait::new(subject, reason))
}

async fn delete_pod(client: &Client, pod: &Pod, grace: u64) -> Result<()> {
    let bound = if grace == 0 { 0 } else { GRACE_SECONDS.cast_signed() };
    if pod.metadata.deletion_grace_period_seconds.is_some_and(|it| it <= bound) {
        return Ok(());
    }
    // A StatefulSet's next pod has the same name.
    let options = DeleteParams::default()
        .grace_period(grace.min(GRACE_SECONDS).try_into()?)
        .preconditions(Preconditions {
            uid: pod.uid(),
            resource_version: None,
        });
    let api = Api::<Pod>::namespaced(client.clone(), &pod.namespace().unwrap_or_default());
    send(api.delete(&pod.name_any(), &options)).await.map(drop)
}
