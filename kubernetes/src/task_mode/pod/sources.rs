//! The ConfigMaps, Secrets and tokens that a pod takes values from, and their values once they are read.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret, ServiceAccountTokenProjection};

use super::containers;

/// How long a token of a service account is good for if the pod does not say: it is written once, at the start.
pub(crate) const TOKEN_SECONDS_DEFAULT: i64 = 365 * 86_400;

/// What has to be read before the pod can be launched.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Needed {
    /// Names; all in the pod's namespace.
    pub(crate) config_maps: BTreeSet<String>,
    pub(crate) secrets: BTreeSet<String>,
    /// By what they are for.
    pub(crate) tokens: BTreeMap<TokenFor, i64>,
}

/// Which token: for the named audience, or for the API server.
pub(crate) type TokenFor = Option<String>;

/// The values.
#[derive(Clone, Default)]
pub(crate) struct Sources {
    pub(crate) config_maps: BTreeMap<String, ConfigMap>,
    pub(crate) secrets: BTreeMap<String, Secret>,
    pub(crate) tokens: BTreeMap<TokenFor, String>,
    /// Host and port of the API server, for programs that use it.
    pub(crate) api_server: Option<(String, String)>,
}

// Values are not for logs.
impl std::fmt::Debug for Sources {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let names: Vec<&String> = self.config_maps.keys().chain(self.secrets.keys()).collect();
        f.debug_struct("Sources").field("names", &names).finish_non_exhaustive()
    }
}

/// Where a value comes from: an object's kind and name, and its key.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Origin<'a> {
    ConfigMap(&'a str),
    Secret(&'a str),
}

impl Sources {
    /// Every key of an object with its value; `None` if the object is not there.
    pub(crate) fn entries(&self, origin: Origin<'_>) -> Option<BTreeMap<&str, &[u8]>> {
        match origin {
            Origin::ConfigMap(name) => {
                let map = self.config_maps.get(name)?;
                let text = map
                    .data
                    .iter()
                    .flatten()
                    .map(|(key, value)| (key.as_str(), value.as_bytes()));
                let binary = map.binary_data.iter().flatten();
                let binary = binary.map(|(key, value)| (key.as_str(), value.0.as_slice()));
                Some(text.chain(binary).collect())
            }
            Origin::Secret(name) => {
                let data = self.secrets.get(name)?.data.iter().flatten();
                Some(data.map(|(key, value)| (key.as_str(), value.0.as_slice())).collect())
            }
        }
    }
}

impl std::fmt::Display for Origin<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Origin::ConfigMap(name) => write!(f, "ConfigMap '{name}'"),
            Origin::Secret(name) => write!(f, "Secret '{name}'"),
        }
    }
}

/// What this pod needs.
pub(crate) fn needed(pod: &Pod) -> Needed {
    let mut needed = Needed::default();
    for container in containers(pod) {
        for from in container.env_from.iter().flatten() {
            needed
                .config_maps
                .extend(from.config_map_ref.iter().map(|it| it.name.clone()));
            needed.secrets.extend(from.secret_ref.iter().map(|it| it.name.clone()));
        }
        for value in container
            .env
            .iter()
            .flatten()
            .filter_map(|variable| variable.value_from.as_ref())
        {
            needed
                .config_maps
                .extend(value.config_map_key_ref.iter().map(|it| it.name.clone()));
            needed
                .secrets
                .extend(value.secret_key_ref.iter().map(|it| it.name.clone()));
        }
    }
    for volume in pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()) {
        needed
            .config_maps
            .extend(volume.config_map.iter().map(|it| it.name.clone()));
        needed
            .secrets
            .extend(volume.secret.iter().filter_map(|it| it.secret_name.clone()));
        let projections = volume.projected.iter().flat_map(|it| it.sources.iter().flatten());
        for source in projections {
            needed
                .config_maps
                .extend(source.config_map.iter().map(|it| it.name.clone()));
            needed.secrets.extend(source.secret.iter().map(|it| it.name.clone()));
            if let Some(ServiceAccountTokenProjection {
                audience,
                expiration_seconds,
                ..
            }) = &source.service_account_token
            {
                let seconds = needed.tokens.entry(audience.clone()).or_default();
                *seconds = (*seconds)
                    .max(expiration_seconds.unwrap_or(0))
                    .max(TOKEN_SECONDS_DEFAULT);
            }
        }
    }
    needed
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::task_mode::pod::sample;

    #[test]
    fn everything_that_is_named_is_needed() {
        let pod = sample(json!({
            "containers": [{
                "name": "a",
                "envFrom": [{"configMapRef": {"name": "c1"}}, {"secretRef": {"name": "s1"}}],
                "env": [
                    {"name": "X", "valueFrom": {"configMapKeyRef": {"name": "c2", "key": "k"}}},
                    {"name": "Y", "valueFrom": {"secretKeyRef": {"name": "s2", "key": "k"}}},
                ],
            }],
            "volumes": [
                {"name": "v1", "configMap": {"name": "c3"}},
                {"name": "v2", "secret": {"secretName": "s3"}},
                {"name": "v3", "projected": {"sources": [
                    {"configMap": {"name": "c4"}}, {"secret": {"name": "s4"}}, {"serviceAccountToken": {"path": "token"}},
                ]}},
            ],
        }));
        let needed = needed(&pod);
        let names = |set: &BTreeSet<String>| set.iter().cloned().collect::<Vec<_>>().join(" ");
        assert_eq!(names(&needed.config_maps), "c1 c2 c3 c4");
        assert_eq!(names(&needed.secrets), "s1 s2 s3 s4");
        assert_eq!(needed.tokens.keys().collect::<Vec<_>>(), [&None]);
    }
}
