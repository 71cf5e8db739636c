//! `/allocator/offer_constraints_debug`: which roles a framework has suppressed and which agents its constraints exclude.

use authorization::Rights;
use master_core::AgentId;
use master_core::allocator::{AgentFacts, excluded_agents};
use proto::v1::scheduler::OfferConstraints;
use serde::ser::{Serialize, SerializeMap, Serializer};

use crate::leadership::SoftState;
use crate::security::visible::Visible;

/// The body; without a leadership there are no frameworks in it.
pub(super) struct ConstraintsDebug<'a>(pub(super) Option<&'a SoftState>, pub(super) &'a Rights);

impl Serialize for ConstraintsDebug<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("frameworks", &Frameworks(self.0, self.1))?;
        map.end()
    }
}

struct Frameworks<'a>(Option<&'a SoftState>, &'a Rights);

impl Serialize for Frameworks<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let frameworks = self.0.into_iter().flat_map(|state| {
            let is_shown = |id| state.registry.framework(id).is_some_and(|it| self.1.sees_framework(it));
            state.frameworks.iter().filter(move |(id, _)| is_shown(*id))
        });
        let agents = self.0.into_iter().flat_map(|state| state.registry.agents());
        let agents: Vec<_> = agents
            .map(|agent| (agent.id.clone(), AgentFacts::from_info(&agent.info, &[])))
            .collect();
        serializer.collect_map(frameworks.map(|(id, soft)| {
            let framework = Framework {
                suppressed_roles: &soft.suppressed_roles,
                excluded_by_attribute_constraints: Excluded(soft.offer_constraints.as_ref(), &agents),
            };
            (id.as_str(), framework)
        }))
    }
}

#[derive(serde::Serialize)]
struct Framework<'a> {
    suppressed_roles: &'a [String],
    excluded_by_attribute_constraints: Excluded<'a>,
}

struct Excluded<'a>(Option<&'a OfferConstraints>, &'a [(AgentId, AgentFacts)]);

impl Serialize for Excluded<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let by_role = self
            .0
            .into_iter()
            .flat_map(|all| excluded_agents(&all.role_constraints, self.1));
        serializer.collect_map(by_role)
    }
}
