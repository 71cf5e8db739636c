//! Values that are accepted, as they are by Apache Mesos, but probably do not say what their author meant.
//!
//! What is invalid is left to the flag's own parser. No warning quotes a JSON value, which may be a secret.

use std::collections::BTreeSet;
use std::ffi::OsString;

use proto::json::JsonMessage;
use proto::v1::{ContainerInfo, DomainInfo, RateLimits, Resource};
use serde_json::{Value, json};

use super::spelling;

const LISTS: [&str; 6] = [
    "cdi_spec_dirs",
    "containerizers",
    "fair_sharing_excluded_resource_names",
    "nvidia_gpu_devices",
    "raft_allowed_names",
    "roles",
];
/// Each standard resource, with what people write for it.
const RESOURCE_NAMES: [(&str, &str); 5] = [
    ("cpus", "cpu"),
    ("mem", "memory"),
    ("disk", "disks"),
    ("gpus", "gpu"),
    ("ports", "port"),
];
const RESTRICTING: [&str; 2] = ["firewall_rules", "rate_limits"];
const WARNINGS_PER_FLAG_MAX: usize = 5;

/// Warnings about the arguments of a master or an agent. Errors: a mistake would lift a restriction.
pub(super) fn find(arguments: &[OsString]) -> Result<Vec<String>, String> {
    let mut warnings = Vec::new();
    for (name, value) in arguments
        .iter()
        .filter_map(|word| spelling::flag_and_value(word.to_str()?))
    {
        let value = value.unwrap_or_default();
        let found = in_json(name, value).unwrap_or_else(|| in_text(name, value));
        if RESTRICTING.contains(&name) {
            let repeated = json_text(value).and_then(|it| proto::json::repeated_key(it.as_bytes()));
            let repeated = repeated.map(|key| format!("{key:?} occurs twice in one object"));
            if let Some(mistake) = repeated.as_ref().or(found.first()) {
                return Err(format!("--{name}: {mistake}; correct or remove it"));
            }
        }
        warnings.extend(
            found
                .iter()
                .take(WARNINGS_PER_FLAG_MAX)
                .map(|it| format!("--{name}: {it}")),
        );
    }
    Ok(warnings)
}

fn in_text(name: &str, value: &str) -> Vec<String> {
    let items = |separators: &'static [char]| value.split(separators).map(str::trim).filter(|it| !it.is_empty());
    if let Some(item) = items(&[',']).find(|it| LISTS.contains(&name) && it.contains([';', '\n', '\t', ' '])) {
        return vec![format!("{item:?} counts as one item; separate items with ','")];
    }
    match name {
        "attributes" => items(&[';', '\n'])
            .filter(|item| has_several_pairs(item))
            .map(|item| format!("{item:?} counts as one attribute; separate attributes with ';'"))
            .collect(),
        "containerizers" => items(&[','])
            .filter(|item| !["docker", "mesos"].contains(item))
            .map(|item| format!("{item:?} is ignored; expected docker or mesos"))
            .collect(),
        "fair_sharing_excluded_resource_names" => items(&[',']).filter_map(misnamed_resource).collect(),
        "resources" | "min_allocatable_resources" => items(&[';', '|', '\n']).filter_map(misnamed_resource).collect(),
        "weights" => {
            let mut seen = BTreeSet::new();
            let roles = items(&[',', ';', '\n', ' ']).filter_map(|item| Some(item.rsplit_once('=')?.0));
            let warning = |role: &str| match role.contains('=') {
                true => Some(format!("{role:?} counts as one role; separate weights with ','")),
                false => {
                    (!role.is_empty() && !seen.insert(role.to_owned())).then(|| format!("{role:?} is named twice"))
                }
            };
            roles.filter_map(warning).collect()
        }
        _ => Vec::new(),
    }
}

/// As in `rack:a,zone:b`.
fn has_several_pairs(attribute: &str) -> bool {
    let value = attribute.split_once(':').map_or("", |(_, value)| value.trim());
    value
        .split_once([',', ' '])
        .is_some_and(|(first, rest)| !first.contains(':') && rest.contains(':'))
}

fn misnamed_resource(item: &str) -> Option<String> {
    let name = item.split([':', '(']).next()?.trim();
    let resembles =
        |(right, wrong): &&(&str, &str)| name.eq_ignore_ascii_case(right) || name.eq_ignore_ascii_case(wrong);
    let (right, _) = RESOURCE_NAMES.iter().find(resembles)?;
    (name != *right).then(|| format!("{name:?} counts as a custom resource; the standard one is {right:?}"))
}

/// The value, or the text of the file that it names.
fn json_text(value: &str) -> Option<String> {
    // A pipe can be read only once.
    match value.starts_with('/') && std::path::Path::new(value).is_file() {
        true => user_text::read(value, user_text::Kind::FlagValue).ok(),
        false => Some(value.to_owned()),
    }
}

/// `None` if the value is not JSON.
fn in_json(name: &str, value: &str) -> Option<Vec<String>> {
    let understand: fn(&Value) -> Option<Value> = match name {
        "domain" => read_back::<DomainInfo>,
        "default_container_info" => read_back::<ContainerInfo>,
        "rate_limits" => read_back::<RateLimits>,
        "resources" => |given| given.as_array()?.iter().map(read_back::<Resource>).collect(),
        "default_container_dns" => |_| {
            let dns = json!({"nameservers": 0, "domain": 0, "search": 0, "options": 0});
            let rules = json!([{"network_mode": 0, "network_name": 0, "dns": dns}]);
            Some(json!({"mesos": rules, "docker": rules}))
        },
        "image_gc_config" => |_| {
            let images = json!([{"type": 0, "cached": 0, "appc": 0, "docker": {"name": 0}}]);
            Some(
                json!({"image_disk_headroom": 0, "image_disk_watch_interval": {"nanoseconds": 0}, "excluded_images": images}),
            )
        },
        "modules" => {
            |_| Some(json!({"libraries": [{"file": 0, "name": 0, "modules": [{"name": 0, "parameters": 0}]}]}))
        }
        "docker_config" => docker_config,
        _ => return None,
    };
    let given: Value = serde_json::from_str(&json_text(value)?).ok()?;
    let names = given
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|it| it["name"].as_str());
    let mut found = Vec::from_iter(names.filter_map(misnamed_resource));
    compare(&given, &understand(&given)?, "", &mut found);
    Some(found)
}

/// The protocol's decoder skips unknown fields and enum values.
fn read_back<M: JsonMessage + Default>(given: &Value) -> Option<Value> {
    let message: M = proto::json::from_slice(given.to_string().as_bytes(), "").ok()?;
    serde_json::from_slice(&proto::json::to_vec(&message)).ok()
}

/// Docker's file has many settings that do not concern credentials.
fn docker_config(given: &Value) -> Option<Value> {
    let mut known = given.clone();
    known
        .as_object_mut()?
        .retain(|key, _| !["credsStore", "credHelpers"].contains(&key.as_str()));
    let registries = if given.get("auths").is_some() {
        &mut known["auths"]
    } else {
        &mut known
    };
    for entry in registries.as_object_mut()?.values_mut() {
        *entry = json!({"auth": 0, "username": 0, "password": 0, "identitytoken": 0, "email": 0, "serveraddress": 0});
    }
    Some(known)
}

/// Finds what `known` lacks. There, a number stands for any value, and an array's first item for the missing ones.
fn compare(given: &Value, known: &Value, path: &str, found: &mut Vec<String>) {
    let is_constant = |text: &str| text.chars().all(|it| it.is_ascii_uppercase() || it == '_');
    let is_lost = match (given, known) {
        (Value::Object(fields), Value::Object(_)) => {
            let dot = if path.is_empty() { "" } else { "." };
            fields
                .iter()
                .for_each(|(key, it)| compare(it, &known[key], &format!("{path}{dot}{key}"), found));
            false
        }
        (Value::Array(items), Value::Array(kept)) if items.iter().all(Value::is_string) => kept.len() < items.len(),
        (Value::Array(items), Value::Array(kept)) => {
            for (index, item) in items.iter().enumerate() {
                compare(
                    item,
                    kept.get(index).unwrap_or(&known[0]),
                    &format!("{path}[{index}]"),
                    found,
                );
            }
            false
        }
        (Value::Object(_), Value::Array(kept)) if !kept.is_empty() => return compare(given, &kept[0], path, found),
        // An enum's default has taken its place.
        (Value::String(text), Value::String(kept)) => text != kept && is_constant(kept),
        (_, Value::Null) => !given.is_null() && *given != json!([]),
        _ => false,
    };
    found.extend(is_lost.then(|| format!("{path:?} is ignored: its name or value is not known")));
}
