//! The work on Kubernetes objects in each stage of a rotation. It may be repeated.

use std::time::Duration;

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams};
use kube::{Client, ResourceExt};
use serde_json::json;
use tokio::time::timeout;

use super::workloads::{BOOTSTRAP_GROUP, token_name};
use crate::addons::concise;
use crate::record::Record;
use crate::state::{Rotation, Stage};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const SYSTEM: &str = "kube-system";

/// `None` if the object does not exist.
pub(super) async fn send<T>(request: impl Future<Output = kube::Result<T>>) -> Result<Option<T>> {
    match timeout(REQUEST_TIMEOUT, request).await? {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
        response => response.map(Some).map_err(concise),
    }
}

/// All API servers have the keys of the stage.
pub(super) async fn migrate(client: &Client, record: &Record, rotation: Rotation) -> Result<()> {
    match rotation.stage {
        Stage::Issue if rotation.keys.secrets || !record.restored_keys.is_empty() => rewrite_secrets(client).await,
        Stage::Retire if rotation.keys.authorities => revoke(client, record).await,
        _ => Ok(()),
    }
}

/// An API server stores an unchanged object again if it was encrypted with another key than the first.
async fn rewrite_secrets(client: &Client) -> Result<()> {
    // One list of the metadata alone, because a compaction would end a paginated one.
    let all = send(Api::<Secret>::all(client.clone()).list_metadata(&ListParams::default())).await;
    for secret in all.context("cannot list the Secrets")?.into_iter().flatten() {
        let (namespace, name) = (secret.namespace().unwrap_or_default(), secret.name_any());
        let api = Api::<Secret>::namespaced(client.clone(), &namespace);
        send(api.patch_metadata(&name, &PatchParams::default(), &Patch::Merge(json!({}))))
            .await
            .with_context(|| format!("cannot encrypt the Secret {namespace}/{name} with the new key"))?;
    }
    Ok(())
}

/// Removes what else would let in the holder of an old kubeconfig.
async fn revoke(client: &Client, record: &Record) -> Result<()> {
    // Aggregated API servers trust the authorities in it. The API servers only ever add to it, and create it again.
    let config_maps = Api::<ConfigMap>::namespaced(client.clone(), SYSTEM);
    send(config_maps.delete("extension-apiserver-authentication", &DeleteParams::default())).await?;
    delete_tokens(client, |token| token.name_any() != token_name(record)).await
}

/// Those of the manager's bootstrap tokens that are obsolete.
pub(super) async fn delete_tokens(client: &Client, is_obsolete: impl Fn(&Secret) -> bool) -> Result<()> {
    let secrets = Api::<Secret>::namespaced(client.clone(), SYSTEM);
    let tokens = ListParams::default().fields("type=bootstrap.kubernetes.io/token");
    for token in send(secrets.list(&tokens)).await?.into_iter().flatten() {
        let groups = token.data.as_ref().and_then(|data| data.get("auth-extra-groups"));
        if groups.is_some_and(|it| it.0 == BOOTSTRAP_GROUP.as_bytes()) && is_obsolete(&token) {
            send(secrets.delete(&token.name_any(), &DeleteParams::default())).await?;
        }
    }
    Ok(())
}
