//! A question as it is typed, and what it means.

use master_core::Registry;
use master_core::allocator::Demand;
use master_core::ids::FrameworkId;
use master_core::registry::Amounts;
use master_core::resources::{Resources, parse_ranges, role_syntax};
use proto::v1::AgentInfo;

use super::{Error, Reason};

/// Bytes of the resources, and of the attributes: each item is compared with every agent.
const TEXT_BYTES_MAX: usize = 1_024;

/// Why is this not offered?
#[derive(Clone, Debug, Default)]
pub(crate) struct Question {
    /// Empty: the framework's only role, or `*` without a framework.
    pub(crate) role: String,
    /// Amounts on one agent, `cpus:4;mem:8192`; empty: any offer.
    pub(crate) resources: String,
    /// What the agent must have, `rack:r1;os:linux`.
    pub(crate) attributes: String,
    /// The id of a framework; `None`: any of the role.
    pub(crate) framework: Option<String>,
    /// Lists only the agents with this reason.
    pub(crate) reason: Option<Reason>,
    /// Agents to skip.
    pub(crate) offset: usize,
    /// Agents to list.
    pub(crate) limit: usize,
}

impl Question {
    /// The part that the allocator answers.
    pub(super) fn demand(&self, registry: &Registry) -> Result<Demand, Error> {
        if self.resources.len().max(self.attributes.len()) > TEXT_BYTES_MAX {
            return Err(Error::Invalid(format!(
                "Resources and attributes take at most {TEXT_BYTES_MAX} bytes each"
            )));
        }
        let framework = self.framework.as_deref().map(FrameworkId::from);
        let roles = match &framework {
            Some(id) => roles_of(registry, id)?,
            None => vec!["*"],
        };
        let role = match (self.role.as_str(), &roles[..]) {
            ("", [only]) => *only,
            ("", _) => {
                return Err(Error::Invalid(format!(
                    "The framework has {} roles: specify one",
                    roles.len()
                )));
            }
            (named, _) => named,
        };
        role_syntax(role).map_err(Error::Invalid)?;
        Ok(Demand {
            role: role.into(),
            amounts: self.amounts()?,
            framework,
        })
    }

    fn amounts(&self) -> Result<Amounts, Error> {
        let invalid = |why: &str| Error::Invalid(format!("Invalid resources '{}': {why}", self.resources));
        let resources = Resources::parse_flag(&self.resources, "*").map_err(|error| invalid(&error.0))?;
        let mut amounts = Amounts::new();
        for entry in resources.iter() {
            if !entry.is_scalar() || entry.kind().reservation_role().is_some() {
                return Err(invalid("only scalar quantities are supported, such as cpus:4;mem:8192"));
            }
            let name = entry.kind().name();
            amounts.insert(name.into(), resources.scalar(name));
        }
        Ok(amounts)
    }

    pub(super) fn wanted_attributes(&self) -> Result<Vec<Wanted<'_>>, Error> {
        let items = self.attributes.split(';').filter(|item| !item.trim().is_empty());
        items.map(Wanted::parse).collect()
    }
}

pub(super) fn roles_of<'a>(registry: &'a Registry, id: &FrameworkId) -> Result<Vec<&'a str>, Error> {
    let framework = registry
        .framework(id)
        .ok_or_else(|| Error::UnknownFramework(id.to_string()))?;
    Ok(framework.roles().into_iter().collect())
}

/// An attribute that an agent must have.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wanted<'a> {
    pub(super) name: &'a str,
    pub(super) value: &'a str,
}

impl Wanted<'_> {
    fn parse(item: &str) -> Result<Wanted<'_>, Error> {
        match item.split_once(':').map(|(name, value)| (name.trim(), value.trim())) {
            Some((name, value)) if !name.is_empty() && !value.is_empty() => Ok(Wanted { name, value }),
            _ => Err(Error::Invalid(format!(
                "Invalid attribute '{item}': expected NAME:VALUE"
            ))),
        }
    }

    pub(super) fn is_met_by(&self, agent: &AgentInfo) -> bool {
        let location = agent.domain.as_ref().and_then(|domain| domain.attribute(self.name));
        location == Some(self.value)
            || agent.attributes.iter().filter(|it| it.name == self.name).any(|it| {
                it.text.as_ref().is_some_and(|text| text.value == self.value)
                    || it
                        .scalar
                        .as_ref()
                        .is_some_and(|scalar| self.value.parse() == Ok(scalar.value))
                    || (it.ranges.is_some() && it.ranges == parse_ranges(self.value))
            })
    }
}
