//! The API servers' authorizers. The first ones reject revoked certificates, which Kubernetes cannot do by itself.
//!
//! Only a webhook can deny a request, and only a webhook has conditions. These webhooks cannot be reached, so every request that
//! matches their conditions fails, and no other depends on them.

use std::collections::BTreeMap;

use kubernetes_api::{Spec, split_flag};
use serde_json::{Value, json};

use super::node_certificates::{EPOCH_GROUP, NODE_USER};
use crate::overrides;
use crate::record::lockout::Lockout;
use crate::state::Component;

/// Clients find the path in their error. Nobody but a member could have a certificate for this port.
pub(super) const REJECTING_SERVER: &str = "127.0.0.1:1/this-node-has-left-the-cluster";
/// An expression holds 100,000 characters, and a name has up to 253.
const NAMES_PER_WEBHOOK: usize = 300;

/// Whether the file has this flag of the operator's. The API server does not accept both.
pub(super) fn is_in_file(flag: &str) -> bool {
    let (name, _) = split_flag(flag);
    name == "authorization-mode" || name.starts_with("authorization-webhook-")
}

/// `kubeconfig` is the path of one for [`REJECTING_SERVER`].
pub(super) fn configuration(spec: &Spec, lockout: &Lockout, kubeconfig: &str) -> Value {
    let epochs = Vec::from_iter(
        lockout
            .revoked
            .iter()
            .map(|(name, it)| (format!("{NODE_USER}{name}"), it.epoch)),
    );
    let rejecting = epochs.chunks(NAMES_PER_WEBHOOK).enumerate().map(|(index, epochs)| {
        let epochs = json!(BTreeMap::from_iter(epochs.iter().cloned()));
        let is_revoked = format!(
            "request.user.startsWith('{NODE_USER}') && [{epochs}].exists(epochs, request.user in epochs && \
             !request.groups.exists(it, it.startsWith('{EPOCH_GROUP}') && int(it.substring({})) >= epochs[request.user]))",
            EPOCH_GROUP.len()
        );
        json!({"type": "Webhook", "name": format!("revoked-nodes-{index}"), "webhook": {
            "timeout": "1s",
            "subjectAccessReviewVersion": "v1",
            "matchConditionSubjectAccessReviewVersion": "v1",
            "failurePolicy": "Deny",
            "connectionInfo": {"type": "KubeConfigFile", "kubeConfigFile": kubeconfig},
            "matchConditions": [{"expression": is_revoked}],
        }})
    });
    let given = |name: &str| overrides::values(spec, Component::ApiServer.name(), name);
    let listed = Vec::from_iter(given("authorization-mode").into_iter().flat_map(|it| it.split(',')));
    let required = ["Node", "RBAC"].into_iter().filter(|it| !listed.contains(it));
    let modes = required.chain(listed.iter().copied()).map(|mode| {
        let mut authorizer = json!({"type": mode, "name": mode.to_lowercase()});
        if mode == "Webhook" {
            // With the defaults of the flags.
            let setting =
                |name: &str, default| given(&format!("authorization-webhook-{name}")).pop().unwrap_or(default);
            authorizer["webhook"] = json!({
                "timeout": "30s",
                "subjectAccessReviewVersion": setting("version", "v1beta1"),
                "authorizedTTL": setting("cache-authorized-ttl", "5m"),
                "unauthorizedTTL": setting("cache-unauthorized-ttl", "30s"),
                "failurePolicy": "NoOpinion",
                "connectionInfo": {"type": "KubeConfigFile", "kubeConfigFile": setting("config-file", "")},
            });
        }
        authorizer
    });
    json!({
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "AuthorizationConfiguration",
        "authorizers": Value::from_iter(rejecting.chain(modes)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_operators_modes_follow_those_that_the_cluster_needs() {
        let flags = [
            "--authorization-mode=RBAC,Webhook",
            "--authorization_webhook_config_file=/a",
        ];
        let mut spec = Spec::default();
        spec.flags
            .insert("kube-apiserver".to_owned(), flags.map(str::to_owned).into());
        let file = configuration(&spec, &Lockout::default(), "");
        assert_eq!(
            [0, 1, 2].map(|it| &file["authorizers"][it]["type"]),
            ["Node", "RBAC", "Webhook"]
        );
        assert_eq!(
            file["authorizers"][2]["webhook"]["connectionInfo"]["kubeConfigFile"],
            "/a"
        );
        assert!(flags.into_iter().all(is_in_file) && !is_in_file("--authorization-policy-file=/b"));
    }
}
