//! Installs the Gateway API for the add-on `ingress`.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::Api;
use kube::{Client, ResourceExt};
use serde_json::{Value, json};

use super::observe::cached;
use super::{apply_all, concise};
use crate::programs::{DEFINITIONS, Programs};

pub(super) fn class() -> Value {
    json!({
        "apiVersion": "gateway.networking.k8s.io/v1",
        "kind": "GatewayClass",
        "metadata": {"name": "traefik"},
        "spec": {"controllerName": "traefik.io/gateway-controller"},
    })
}

/// Adds the definitions that are missing. Others may be the operator's. None is ever deleted, because its routes would go too.
pub(crate) async fn install(client: &Client, programs: &Programs) -> Result<()> {
    let api = Api::<CustomResourceDefinition>::all(client.clone());
    let stored = api.list_metadata(&cached()).await.map_err(concise)?;
    let stored = BTreeSet::from_iter(stored.iter().map(ResourceExt::name_any));
    for definition in DEFINITIONS.iter().filter(|it| !stored.contains(&it.name())) {
        let text = programs.read(definition.sha256).await?.context(
            "the manager has not downloaded its definitions, and logs why; `mesoraft kubernetes download` adds them to a mirror",
        )?;
        let mut object: Value = serde_saphyr::from_str(&text)?;
        object.as_object_mut().and_then(|it| it.remove("status"));
        apply_all(client, &[object]).await?;
    }
    apply_all(client, &[class()]).await
}
