//! Follows the ConfigMap in which the manager names the nodes' programs and the API servers.

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::runtime::{WatchStreamExt, watcher};
use kubernetes_api::{NodeRelease, NodesConfig};

use crate::cluster::{Cluster, with_causes};

/// Yields each version of the settings with the nodes' generation, and continues after an error.
pub(super) fn watch(cluster: &Cluster) -> BoxStream<'static, Result<(NodesConfig, u64), String>> {
    let named = crate::copies::watch_config().fields(&format!("metadata.name={}", NodesConfig::NAME));
    let versions = watcher(cluster.in_namespace(NodesConfig::NAMESPACE), named).applied_objects();
    let parsed = versions.map(|object| parse(&object.map_err(|error| with_causes(&error))?));
    parsed.boxed()
}

fn parse(object: &ConfigMap) -> Result<(NodesConfig, u64), String> {
    let value = |key: &str| object.data.as_ref()?.get(key).map(String::as_str);
    let generation = value(NodesConfig::GENERATION_KEY).map_or(Ok(0), str::parse);
    let generation = generation.map_err(|error| format!("{} is invalid: {error}", NodesConfig::GENERATION_KEY))?;
    let config: NodesConfig = serde_json::from_str(value(NodesConfig::KEY).unwrap_or_default())
        .map_err(|error| format!("{} is invalid: {error}", NodesConfig::KEY))?;
    match NodeRelease::FILES
        .iter()
        .find(|name| !config.release.files.contains_key(**name))
    {
        Some(name) => Err(format!("{} has no checksum for {name}", NodesConfig::KEY)),
        None => Ok((config, generation)),
    }
}
