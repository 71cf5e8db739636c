//! The taints, labels and provider id with which a kubelet would register. It finds its Node already there, so the
//! framework applies them.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Node, Taint};
use kube::ResourceExt;
use kubernetes_api::{is_label, split_flag};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The Node's annotation with what was last applied.
const APPLIED: &str = "mesoraft/registration";
const UNINITIALIZED: &str = "node.cloudprovider.kubernetes.io/uninitialized=true:NoSchedule";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Registration {
    labels: BTreeMap<String, String>,
    taints: Vec<Taint>,
    /// `{node}` stands for the Node's name.
    provider_id: String,
}

/// Parses a KubeletConfiguration.
///
/// # Errors
/// It is neither YAML nor JSON.
pub fn parse_kubelet_config(text: &str) -> Result<Value, String> {
    // As for the kubelet, only the first document counts, and the last of two equal keys.
    let options =
        serde_saphyr::options! { duplicate_keys: serde_saphyr::DuplicateKeyPolicy::LastWins, with_snippet: false };
    let documents = serde_saphyr::from_multiple_with_options::<Value>(text, options);
    let documents = documents.map_err(|error| format!("--kubelet_config: {error}"))?;
    Ok(documents.into_iter().next().unwrap_or_default())
}

/// Checks the taints and labels in a KubeletConfiguration and in the kubelet's flags.
///
/// # Errors
/// The API server would reject the Node.
pub fn check_registration(config: &Value, flags: &[String]) -> Result<(), String> {
    Registration::new(config, flags).map(drop)
}

fn parse_taint(text: &str) -> Taint {
    let (pair, effect) = text.rsplit_once(':').unwrap_or((text, ""));
    let (key, value) = parse_pair(pair);
    Taint {
        key,
        value: Some(value),
        effect: effect.to_owned(),
        time_added: None,
    }
}

fn parse_pair(text: &str) -> (String, String) {
    let (key, value) = text.split_once('=').unwrap_or((text, ""));
    (key.trim().to_owned(), value.trim().to_owned())
}

fn is_valid_pair(key: &str, value: &str) -> bool {
    let is_domain = |it: &str| {
        it.len() <= 253 && it.split('.').all(is_label) && !it.contains(|c: char| c == '_' || c.is_ascii_uppercase())
    };
    let is_key = key
        .split_once('/')
        .map_or(is_label(key), |(prefix, name)| is_domain(prefix) && is_label(name));
    is_key && (value.is_empty() || is_label(value))
}

fn is_same(a: &Taint, b: &Taint) -> bool {
    (&a.key, &a.effect) == (&b.key, &b.effect)
}

impl Registration {
    /// Flags override the file.
    pub(crate) fn new(config: &Value, flags: &[String]) -> Result<Registration, String> {
        let taints = Option::<Vec<Taint>>::deserialize(&config["registerWithTaints"]);
        let mut found = Registration {
            labels: BTreeMap::new(),
            taints: taints
                .map_err(|error| format!("--kubelet_config: registerWithTaints: {error}"))?
                .unwrap_or_default(),
            provider_id: config["providerID"].as_str().unwrap_or_default().to_owned(),
        };
        let mut is_external = false;
        for (name, value) in flags.iter().map(|it| split_flag(it)) {
            let items = value.split(',').filter(|it| !it.is_empty());
            match name.as_str() {
                "node-labels" => found.labels.extend(items.map(parse_pair)),
                "register-with-taints" => found.taints = items.map(parse_taint).collect(),
                "provider-id" => value.clone_into(&mut found.provider_id),
                "cloud-provider" => is_external = value == "external",
                _ => {}
            }
        }
        found.taints.extend(is_external.then(|| parse_taint(UNINITIALIZED)));
        found.check().map(|()| found)
    }

    fn check(&self) -> Result<(), String> {
        for Taint { key, value, effect, .. } in &self.taints {
            let is_effect = ["NoSchedule", "PreferNoSchedule", "NoExecute"].contains(&effect.as_str());
            if !is_effect || !is_valid_pair(key, value.as_deref().unwrap_or_default()) {
                return Err(format!(
                    "the kubelet's taint {key:?} is invalid; expected one like dedicated=web:NoSchedule"
                ));
            }
        }
        match self
            .labels
            .iter()
            .find(|(key, value)| key.starts_with("mesoraft/") || !is_valid_pair(key, value))
        {
            Some((key, _)) => Err(format!(
                "the kubelet's label {key:?} is invalid or reserved; expected one like example.com/pool=web"
            )),
            None => Ok(()),
        }
    }

    /// Adds to a merge patch what has changed since the last time. So a taint that a controller has removed stays away.
    pub(crate) fn apply(&self, name: &str, stored: &Node, patch: &mut Value) {
        let applied = stored
            .annotations()
            .get(APPLIED)
            .and_then(|it| serde_json::from_str(it).ok());
        let applied: Registration = applied.unwrap_or_default();
        if applied == *self {
            return;
        }
        for key in applied.labels.keys().chain(self.labels.keys()) {
            // The agent's attributes take precedence.
            let label = &mut patch["metadata"]["labels"][key];
            if label.is_null() {
                *label = json!(self.labels.get(key));
            }
        }
        let spec = stored.spec.clone().unwrap_or_default();
        let mut taints = spec.taints.unwrap_or_default();
        for removed in applied.taints.iter().filter(|it| !self.taints.contains(it)) {
            taints.retain(|it| !is_same(it, removed));
        }
        for added in self.taints.iter().filter(|it| !applied.taints.contains(it)) {
            taints.retain(|it| !is_same(it, added));
            taints.push(added.clone());
        }
        // The API server rejects a change of the provider id.
        let provider_id = spec
            .provider_id
            .unwrap_or_else(|| self.provider_id.replace("{node}", name));
        patch["spec"] = json!({"taints": taints, "providerID": provider_id});
        patch["metadata"]["annotations"][APPLIED] = json!(self).to_string().into();
        // The list of taints is replaced as a whole.
        patch["metadata"]["resourceVersion"] = json!(stored.resource_version());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn patch(config: &str, flags: &str, stored: &Node) -> Value {
        let (flags, mut patch) = (Vec::from_iter(flags.split(' ').map(str::to_owned)), json!({}));
        Registration::new(&parse_kubelet_config(config).unwrap(), &flags)
            .unwrap()
            .apply("n1", stored, &mut patch);
        patch
    }

    #[test]
    fn a_change_keeps_what_others_have_done_to_the_node() {
        let config = "registerWithTaints: [{key: old, effect: NoSchedule}]\nproviderID: cloud://{node}";
        let flags = "--cloud-provider=external --node-labels=a=1,b=2";
        let mut node = patch(config, flags, &Node::default());
        assert_eq!(node["spec"]["taints"][1], json!(parse_taint(UNINITIALIZED)));
        node["spec"]["taints"][1] = json!(parse_taint("manual:NoSchedule"));
        let node = serde_json::from_value(node).unwrap();
        assert_eq!(patch(config, flags, &node), json!({}));

        let changed = patch(
            config,
            "--cloud-provider=external --node_labels=a=3 --register-with-taints=new=x:NoExecute",
            &node,
        );
        let taints = ["manual:NoSchedule", "new=x:NoExecute"].map(parse_taint);
        assert_eq!(changed["spec"], json!({"taints": taints, "providerID": "cloud://n1"}));
        assert_eq!(changed["metadata"]["labels"], json!({"a": "3", "b": null}));
    }
}
