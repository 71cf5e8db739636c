//! Which settings of a registered agent may differ at its next start: `--reconfiguration_policy`.

use std::str::FromStr;

use master_common::resources::{ResourceError, Resources};
use proto::v1::{AgentInfo, Attribute, Resource};

use crate::config::ConfigError;

/// What may change while an agent keeps its id and its tasks. Its port always may.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReconfigurationPolicy {
    /// Nothing.
    #[default]
    Equal,
    /// Resources, attributes and a domain may be added.
    Additive,
}

impl FromStr for ReconfigurationPolicy {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        match text {
            "equal" => Ok(Self::Equal),
            "additive" => Ok(Self::Additive),
            other => Err(ConfigError(format!("'{other}' is neither equal nor additive"))),
        }
    }
}

/// A setting that may not have changed as it has.
#[derive(Debug, PartialEq)]
pub(crate) struct Change {
    pub(crate) setting: &'static str,
    pub(crate) former: String,
    pub(crate) present: String,
}

impl ReconfigurationPolicy {
    /// The first setting that does not fit what was registered.
    pub(crate) fn refuses(self, former: &AgentInfo, present: &AgentInfo) -> Option<Change> {
        let change = |setting, former, present| {
            Some(Change {
                setting,
                former,
                present,
            })
        };
        if former.hostname != present.hostname {
            return change("hostname", former.hostname.clone(), present.hostname.clone());
        }
        if !self.allows_resources(&former.resources, &present.resources) {
            return change("resources", json(&former.resources), json(&present.resources));
        }
        if !self.allows_attributes(&former.attributes, &present.attributes) {
            return change("attributes", json(&former.attributes), json(&present.attributes));
        }
        if former.domain != present.domain && (self == Self::Equal || former.domain.is_some()) {
            let shown = |info: &AgentInfo| {
                info.domain
                    .as_ref()
                    .map_or("none".to_owned(), |_| json(info.domain.as_slice()))
            };
            return change("domain", shown(former), shown(present));
        }
        None
    }

    fn allows_resources(self, former: &[Resource], present: &[Resource]) -> bool {
        let (Ok(former), Ok(present)) = (as_stored(former), Resources::from_proto(present)) else {
            return false;
        };
        match self {
            Self::Equal => former == present,
            Self::Additive => present.contains(&former),
        }
    }

    fn allows_attributes(self, former: &[Attribute], present: &[Attribute]) -> bool {
        let are_kept = former
            .iter()
            .all(|former| present.iter().any(|present| is_same(former, present)));
        are_kept && (self == Self::Additive || former.len() == present.len())
    }
}

/// Resources from a record. Agents of 0.1.0 took `{}` for a set with one empty item.
fn as_stored(resources: &[Resource]) -> Result<Resources, ResourceError> {
    let mut resources = resources.to_vec();
    for set in resources.iter_mut().filter_map(|resource| resource.set.as_mut()) {
        set.item.retain(|item| !item.is_empty());
    }
    Resources::from_proto(&resources)
}

/// Whether an attribute is as it was. Agents of 0.1.0 took texts like `infinity` and `-1` for numbers.
fn is_same(former: &Attribute, present: &Attribute) -> bool {
    let number = former.scalar.as_ref().map(|scalar| scalar.value);
    let text = present.text.as_ref().and_then(|text| text.value.parse::<f64>().ok());
    former == present
        || former.name == present.name
            && matches!((number, text), (Some(former), Some(present)) if former.total_cmp(&present).is_eq())
}

fn json<M: proto::json::JsonMessage>(messages: &[M]) -> String {
    let parts = messages.iter().map(|message| {
        let bytes = proto::json::to_vec(message);
        String::from_utf8_lossy(&bytes).into_owned()
    });
    parts.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use proto::v1::value;

    use super::*;

    fn info(resources: &str, attributes: &str) -> AgentInfo {
        AgentInfo {
            hostname: "h".to_owned(),
            resources: crate::resources::offered(resources, "*", Path::new("/"), Default::default()).unwrap(),
            attributes: crate::resources::parse_attributes(attributes).unwrap(),
            ..AgentInfo::default()
        }
    }

    #[test]
    fn only_the_additive_policy_lets_an_agent_grow() {
        let former = info("cpus:4;mem:1024;disk:9;ports:[1-9]", "rack:r1");
        for (resources, attributes, refused) in [
            ("cpus:4;mem:1024;ports:[1-9]", "rack:r1", None),
            ("cpus:6;mem:1024;ports:[1-10]", "zone:z;rack:r1", None),
            ("cpus:3;mem:2048;ports:[1-9]", "rack:r1", Some("resources")),
            ("cpus:4;mem:1024;ports:[2-9]", "rack:r1", Some("resources")),
            ("cpus:4;mem:1024;ports:[1-9]", "rack:r2", Some("attributes")),
            ("cpus:4;mem:1024;ports:[1-9]", "", Some("attributes")),
            ("ports:[5-9,1-5];mem:1000;cpus:4;mem:24", "rack:r1", None),
        ] {
            let present = info(&format!("disk:9;{resources}"), attributes);
            let change = ReconfigurationPolicy::Additive.refuses(&former, &present);
            assert_eq!(change.map(|change| change.setting), refused, "{resources} {attributes}");
            let is_same = former == present;
            assert_eq!(
                ReconfigurationPolicy::Equal.refuses(&former, &present).is_none(),
                is_same
            );
        }
        for policy in [ReconfigurationPolicy::Equal, ReconfigurationPolicy::Additive] {
            let (one, other) = (info("cpus:1", "a:1;b:2"), info("cpus:1", "b:2;a:1"));
            assert_eq!(policy.refuses(&one, &other), None, "another order is no change");
        }
        let moved = AgentInfo {
            hostname: "other".to_owned(),
            ..former.clone()
        };
        let change = ReconfigurationPolicy::Additive.refuses(&former, &moved).unwrap();
        assert_eq!(
            (change.setting, &*change.former, &*change.present),
            ("hostname", "h", "other")
        );
    }

    #[test]
    fn what_agents_of_0_1_0_stored_for_the_same_flags_is_no_change() {
        let present = info("cpus:1;bugs:{}", "limit:infinity;shift:-1");
        let mut former = present.clone();
        former.resources.push(proto::ext::resource::set("bugs", &[""]));
        for (attribute, number) in former.attributes.iter_mut().zip([f64::INFINITY, -1.0]) {
            attribute.text = None;
            attribute.r#type = value::Type::Scalar as i32;
            attribute.scalar = Some(value::Scalar { value: number });
        }
        assert_eq!(ReconfigurationPolicy::Equal.refuses(&former, &present), None);
    }
}
