//! The JSON of `--acls`. What Mesos ignores in silence is an error here, because a misspelt rule forbids nothing.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use crate::acls::{Entity, Rule};
use crate::{Acls, Action};

/// Longest text, in bytes: about 10,000 rules. Rules are tried one by one.
pub const ACLS_BYTES_MAX: usize = 1 << 20;

/// Keys under which people put remarks.
const COMMENTS: [&str; 3] = ["comment", "_comment", "//"];

/// What `get_endpoints` may name: the paths of Mesos, the snapshot, the ZooKeeper store and the Kubernetes manager.
const PATHS: [&str; 18] = [
    "/containerizer/debug",
    "/containers",
    "/files/debug",
    "/kubernetes/backup",
    "/kubernetes/create",
    "/kubernetes/delete",
    "/kubernetes/kubeconfig",
    "/kubernetes/rebuild",
    "/kubernetes/restore",
    "/kubernetes/rotate",
    "/kubernetes/update",
    "/kubernetes/upgrade",
    "/logging/toggle",
    "/metrics/snapshot",
    "/monitor/statistics",
    "/raft/snapshot",
    "/zookeeper/import",
    "/zookeeper/nodes",
];

/// Why a text holds no ACLs. Capitalised texts are those of Mesos.
#[derive(Debug, thiserror::Error)]
pub enum ParseError {
    /// Longer than [`ACLS_BYTES_MAX`].
    #[error("ACLs may take at most {ACLS_BYTES_MAX} bytes")]
    TooLarge,
    /// No JSON at all.
    #[error("not valid JSON")]
    Syntax(#[from] serde_json::Error),
    /// A value of the wrong kind.
    #[error("{place} must be {expected}")]
    WrongKind {
        /// Its path in the file.
        place: String,
        /// What belongs there.
        expected: &'static str,
    },
    /// A rule lacks one of its sides.
    #[error("Missing required fields: {0}")]
    Missing(String),
    /// A rule lists objects that have no names.
    #[error("ACL.{0} type must be either NONE or ANY")]
    ValuesNotAllowed(&'static str),
    /// `get_endpoints` names a path that it does not guard.
    #[error("Path: '{0}' is not an authorizable path")]
    UnknownPath(String),
    /// A part of the text would have no effect.
    #[error("{0}; correct or remove it")]
    Idle(String),
}

impl Acls {
    /// Reads rules.
    pub fn parse(text: &[u8]) -> Result<Acls, ParseError> {
        if text.len() > ACLS_BYTES_MAX {
            return Err(ParseError::TooLarge);
        }
        let value: Value = serde_json::from_slice(text)?;
        if let Some(key) = proto::json::repeated_key(text) {
            return Err(ParseError::Idle(format!("{key:?} occurs twice in one object")));
        }
        // A template's missing variable becomes `null`.
        let permissive = value
            .get("permissive")
            .map_or(Some(true), |it| it.as_bool().or_else(|| it.as_str()?.parse().ok()));
        let permissive = permissive.ok_or_else(|| wrong_kind("permissive", "true or false"))?;
        let (mut entries, mut rules) = (object(value, "the top level")?, Vec::new());
        entries.remove("permissive");
        for &action in Action::ALL {
            let listed = list(entries.remove(action.entry())).into_iter().enumerate();
            let parsed = listed.map(|(index, value)| rule(action, value, &format!("{}[{index}]", action.entry())));
            rules.push(parsed.collect::<Result<_, _>>()?);
        }
        match entries.keys().next() {
            Some(key) => Err(ParseError::Idle(unknown_entry(key))),
            None => Ok(Acls { permissive, rules }),
        }
    }
}

fn rule(action: Action, value: Value, place: &str) -> Result<Rule, ParseError> {
    let mut fields = object(value, place)?;
    let mut side = |field: &str| entity(fields.remove(field), format!("{place}.{field}"));
    let (principals, objects) = (side("principals")?, side(action.object_field())?);
    let own = action.has_owner().then(|| fields.remove("own")).flatten();
    let is_own = own.map_or(Some(false), |it| it.as_bool());
    let is_own = is_own.ok_or_else(|| wrong_kind(&format!("{place}.own"), "true or false"))?;
    reject_rest(&fields, place)?;
    if let Entity::Values(values) = &objects {
        if let Some(name) = action.rule_without_values() {
            return Err(ParseError::ValuesNotAllowed(name));
        }
        if action == Action::GetEndpoints
            && let Some(path) = values.iter().find(|path| !PATHS.contains(&path.as_str()))
        {
            return Err(ParseError::UnknownPath(path.clone()));
        }
        if action == Action::MarkAgentsGone && !values.is_empty() {
            return Err(wrong_kind(&format!("{place}.agents"), "of the type ANY or NONE"));
        }
    }
    Ok(Rule {
        principals,
        objects,
        is_own,
    })
}

fn entity(value: Option<Value>, place: String) -> Result<Entity, ParseError> {
    let Some(value) = value else {
        return Err(ParseError::Missing(place));
    };
    let mut fields = object(value, &place)?;
    let values = list(fields.remove("values")).into_iter();
    let values: Option<BTreeSet<String>> = values.map(|value| value.as_str().map(str::to_owned)).collect();
    let values = values.ok_or_else(|| wrong_kind(&format!("{place}.values"), "a list of strings"))?;
    let kind = fields.remove("type").unwrap_or_else(|| "SOME".into());
    reject_rest(&fields, &place)?;
    match kind.as_str() {
        Some("SOME") => Ok(Entity::Values(values)),
        Some("ANY" | "NONE") if !values.is_empty() => Err(ParseError::Idle(format!(
            "{place}.values has no effect with the type {kind}"
        ))),
        Some("ANY") => Ok(Entity::Any),
        Some("NONE") => Ok(Entity::None),
        _ => Err(wrong_kind(&format!("{place}.type"), "ANY or NONE")),
    }
}

fn reject_rest(fields: &Map<String, Value>, place: &str) -> Result<(), ParseError> {
    let unknown = fields.keys().next();
    unknown.map_or(Ok(()), |key| {
        Err(ParseError::Idle(format!("unknown field {key:?} of {place}")))
    })
}

fn unknown_entry(key: &str) -> String {
    // Names that the documentation of Mesos shows, or that its earlier releases knew.
    let meant = match key {
        "set_quotas" | "remove_quotas" => Action::UpdateQuotas,
        "resize_volume" => Action::ResizeVolumes,
        "shutdown_frameworks" => Action::TeardownFrameworks,
        _ => return format!("unknown entry {key:?}"),
    };
    format!("unknown entry {key:?}, which is now {:?}", meant.entry())
}

/// The fields that are set: `null` stands for an absent one.
fn object(value: Value, place: &str) -> Result<Map<String, Value>, ParseError> {
    let Value::Object(mut fields) = value else {
        return Err(wrong_kind(place, "a JSON object"));
    };
    fields.retain(|key, value| !value.is_null() && !COMMENTS.contains(&key.as_str()));
    Ok(fields)
}

/// A single value stands for a list of one.
fn list(value: Option<Value>) -> Vec<Value> {
    match value {
        Some(Value::Array(items)) => items,
        single => single.into_iter().collect(),
    }
}

fn wrong_kind(place: &str, expected: &'static str) -> ParseError {
    let place = place.to_owned();
    ParseError::WrongKind { place, expected }
}
