//! Environment variables of a container, and `$(NAME)` in its command.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, EnvVarSource, ObjectFieldSelector, Pod};

use super::ports::{self, Assigned};
use super::sources::{Origin, Sources};

/// Where the pod is going to run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Host {
    /// Name of the node.
    pub(crate) node: String,
    /// Address of the agent, which its containers share.
    pub(crate) ip: String,
    /// Whether tasks there may have limits beyond their resources, as they may since Mesos 1.10.
    pub(crate) knows_limits: bool,
    /// Ports there that the pod was given.
    pub(crate) ports: Assigned,
}

/// The variables, in the order in which they were given; a later one replaces an earlier one.
///
/// Errors: a sentence for the pod's condition.
pub(crate) fn variables(
    pod: &Pod,
    container: &Container,
    sources: &Sources,
    host: &Host,
) -> Result<Vec<(String, String)>, String> {
    let mut variables = Variables::default();
    if let Some((api_host, api_port)) = &sources.api_server {
        variables.set("KUBERNETES_SERVICE_HOST".to_owned(), api_host.clone());
        variables.set("KUBERNETES_SERVICE_PORT".to_owned(), api_port.clone());
    }
    for (name, port) in ports::variables(container, &host.ports) {
        variables.set(name, port);
    }
    for from in container.env_from.iter().flatten() {
        let prefix = from.prefix.as_deref().unwrap_or_default();
        let config_map = from.config_map_ref.as_ref();
        let secret = from.secret_ref.as_ref();
        let origins = [
            config_map.map(|it| (Origin::ConfigMap(&it.name), it.optional)),
            secret.map(|it| (Origin::Secret(&it.name), it.optional)),
        ];
        for (origin, optional) in origins.into_iter().flatten() {
            match sources.entries(origin) {
                Some(entries) => {
                    for (key, value) in entries {
                        variables.set(format!("{prefix}{key}"), text(value, origin, key)?);
                    }
                }
                None if optional == Some(true) => {}
                None => return Err(format!("{origin} does not exist")),
            }
        }
    }
    for variable in container.env.iter().flatten() {
        let value = match (&variable.value, &variable.value_from) {
            (_, Some(from)) => match taken_from(pod, container, from, sources, host)? {
                Some(value) => value,
                None => continue,
            },
            (value, None) => expand(value.as_deref().unwrap_or_default(), &variables.by_name),
        };
        variables.set(variable.name.clone(), value);
    }
    Ok(variables.into_list())
}

#[derive(Default)]
struct Variables {
    order: Vec<String>,
    by_name: BTreeMap<String, String>,
}

impl Variables {
    fn set(&mut self, name: String, value: String) {
        if self.by_name.insert(name.clone(), value).is_none() {
            self.order.push(name);
        }
    }

    fn into_list(mut self) -> Vec<(String, String)> {
        let take = |name: String| self.by_name.remove(&name).map(|value| (name, value));
        self.order.into_iter().filter_map(take).collect()
    }
}

fn text(value: &[u8], origin: Origin<'_>, key: &str) -> Result<String, String> {
    let text = std::str::from_utf8(value);
    text.map(str::to_owned)
        .map_err(|_| format!("the value of '{key}' in {origin} is not text and cannot be an environment variable"))
}

/// `None` for an optional value that is not there.
fn taken_from(
    pod: &Pod,
    container: &Container,
    from: &EnvVarSource,
    sources: &Sources,
    host: &Host,
) -> Result<Option<String>, String> {
    if let Some(field) = &from.field_ref {
        return field_of(pod, field, host).map(Some);
    }
    if let Some(resource) = &from.resource_field_ref {
        return super::volumes::resource_field(pod, Some(container), resource).map(Some);
    }
    let (origin, key, optional) = match (&from.config_map_key_ref, &from.secret_key_ref) {
        (Some(it), _) => (Origin::ConfigMap(&it.name), &it.key, it.optional),
        (None, Some(it)) => (Origin::Secret(&it.name), &it.key, it.optional),
        (None, None) => {
            return Err("an environment variable takes its value from a source that is not supported".to_owned());
        }
    };
    let entries = sources.entries(origin);
    match entries.as_ref().and_then(|entries| entries.get(key.as_str())) {
        Some(value) => text(value, origin, key).map(Some),
        None if optional == Some(true) => Ok(None),
        None if entries.is_none() => Err(format!("{origin} does not exist")),
        None => Err(format!("{origin} has no key '{key}'")),
    }
}

/// A field of the pod itself ("downward API").
pub(crate) fn field_of(pod: &Pod, field: &ObjectFieldSelector, host: &Host) -> Result<String, String> {
    let metadata = &pod.metadata;
    let path = field.field_path.as_str();
    let keyed = |prefix: &str| path.strip_prefix(prefix)?.strip_prefix("['")?.strip_suffix("']");
    let of = |map: &Option<BTreeMap<String, String>>, key: &str| {
        map.as_ref().and_then(|map| map.get(key)).cloned().unwrap_or_default()
    };
    if let Some(key) = keyed("metadata.labels") {
        return Ok(of(&metadata.labels, key));
    }
    if let Some(key) = keyed("metadata.annotations") {
        return Ok(of(&metadata.annotations, key));
    }
    let lines = |map: &Option<BTreeMap<String, String>>| {
        let lines = map.iter().flatten().map(|(key, value)| format!("{key}={value:?}"));
        lines.collect::<Vec<_>>().join("\n")
    };
    match path {
        "metadata.name" => Ok(metadata.name.clone().unwrap_or_default()),
        "metadata.namespace" => Ok(metadata.namespace.clone().unwrap_or_default()),
        "metadata.uid" => Ok(metadata.uid.clone().unwrap_or_default()),
        "metadata.labels" => Ok(lines(&metadata.labels)),
        "metadata.annotations" => Ok(lines(&metadata.annotations)),
        "spec.nodeName" => Ok(host.node.clone()),
        "spec.serviceAccountName" => {
            let account = pod.spec.as_ref().and_then(|spec| spec.service_account_name.clone());
            Ok(account.unwrap_or_else(|| "default".to_owned()))
        }
        "status.hostIP" | "status.hostIPs" | "status.podIP" | "status.podIPs" => Ok(host.ip.clone()),
        _ => Err(format!("unknown pod field '{path}'")),
    }
}

/// Replaces `$(NAME)` by the variable's value; what is not known stays as it is, and `$$` is one `$`.
///
/// Source: `third_party/forked/golang/expansion` of Kubernetes, as its API documents it for `command`, `args` and `env`.
pub(crate) fn expand(text: &str, variables: &BTreeMap<String, String>) -> String {
    let mut expanded = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(position) = rest.find('$') {
        expanded.push_str(&rest[..position]);
        let tail = &rest[position + 1..];
        if let Some(after) = tail.strip_prefix('$') {
            expanded.push('$');
            rest = after;
            continue;
        }
        let named = tail.strip_prefix('(').and_then(|inner| inner.split_once(')'));
        match named {
            Some((name, after)) => {
                match variables.get(name) {
                    Some(value) => expanded.push_str(value),
                    None => expanded.push_str(&format!("$({name})")),
                }
                rest = after;
            }
            None => {
                expanded.push('$');
                rest = tail;
            }
        }
    }
    expanded.push_str(rest);
    expanded
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::task_mode::pod::{containers, sample};

    fn sources() -> Sources {
        let config_map = json!({"metadata": {"name": "c"}, "data": {"A": "1", "B": "2"}});
        let secret = json!({"metadata": {"name": "s"}, "data": {"password": "c2VjcmV0"}});
        Sources {
            config_maps: [("c".to_owned(), serde_json::from_value(config_map).unwrap())].into(),
            secrets: [("s".to_owned(), serde_json::from_value(secret).unwrap())].into(),
            tokens: BTreeMap::new(),
            api_server: None,
        }
    }

    fn of(container: serde_json::Value) -> Result<Vec<(String, String)>, String> {
        let pod = sample(json!({"containers": [container]}));
        let host = Host {
            node: "n1".to_owned(),
            ip: "10.0.0.1".to_owned(),
            ..Host::default()
        };
        variables(&pod, &containers(&pod)[0], &sources(), &host)
    }

    #[test]
    fn values_come_from_everywhere_and_later_ones_win() {
        let variables = of(json!({
            "name": "a",
            "envFrom": [{"prefix": "P_", "configMapRef": {"name": "c"}}, {"configMapRef": {"name": "absent", "optional": true}}],
            "env": [
                {"name": "P_A", "value": "over"},
                {"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": "s", "key": "password"}}},
                {"name": "NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
                {"name": "APP", "valueFrom": {"fieldRef": {"fieldPath": "metadata.labels['app']"}}},
                {"name": "IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
                {"name": "URL", "value": "http://$(IP)/$(APP)?$(ABSENT)&$$(IP)"},
                {"name": "MAYBE", "valueFrom": {"configMapKeyRef": {"name": "c", "key": "absent", "optional": true}}},
            ],
        }))
        .unwrap();
        let text: Vec<String> = variables
            .into_iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        assert_eq!(
            text,
            [
                "P_A=over",
                "P_B=2",
                "PASSWORD=secret",
                "NAME=web-1",
                "APP=web",
                "IP=10.0.0.1",
                "URL=http://10.0.0.1/web?$(ABSENT)&$(IP)"
            ]
        );
    }

    #[test]
    fn what_is_missing_is_named() {
        let refused =
            |from: serde_json::Value| of(json!({"name": "a", "env": [{"name": "X", "valueFrom": from}]})).unwrap_err();
        assert_eq!(
            refused(json!({"configMapKeyRef": {"name": "c", "key": "z"}})),
            "ConfigMap 'c' has no key 'z'"
        );
        assert_eq!(
            refused(json!({"secretKeyRef": {"name": "t", "key": "z"}})),
            "Secret 't' does not exist"
        );
        assert_eq!(
            refused(json!({"fieldRef": {"fieldPath": "spec.color"}})),
            "unknown pod field 'spec.color'"
        );
    }
}
