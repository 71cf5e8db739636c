//! Offer constraints: which agents a framework wants to be offered for a role.

use super::facts::AgentFacts;
use crate::ids::AgentId;
use crate::patterns::Patterns;
use proto::v1::scheduler::attribute_constraint::{Predicate, Selector, predicate, selector};
use proto::v1::scheduler::offer_constraints::RoleConstraints;
use std::collections::BTreeMap;

/// The agents that a framework's offer constraints exclude, by role.
pub fn excluded_agents<'a>(
    by_role: &'a BTreeMap<String, RoleConstraints>,
    agents: &'a [(AgentId, AgentFacts)],
) -> impl Iterator<Item = (&'a str, Vec<&'a AgentId>)> {
    let patterns = patterns_of(by_role);
    by_role.iter().map(move |(role, constraints)| {
        let excluded = agents
            .iter()
            .filter(|(_, facts)| !accepts(constraints, &patterns, facts));
        (role.as_str(), excluded.map(|(id, _)| id).collect())
    })
}

/// Compiles a framework's regular expressions. If validation would have rejected them, they exclude no agent.
pub(super) fn patterns_of(by_role: &BTreeMap<String, RoleConstraints>) -> Patterns {
    use predicate::Predicate as Kind;
    let mut patterns = Patterns::default();
    let groups = by_role.values().flat_map(|of_role| &of_role.groups);
    let mut constraints = groups.flat_map(|group| &group.attribute_constraints);
    let added = constraints.try_for_each(|constraint| match &constraint.predicate.predicate {
        Some(Kind::TextMatches(wanted)) => patterns.add(&wanted.regex),
        Some(Kind::TextNotMatches(wanted)) => patterns.add(&wanted.regex),
        _ => Ok(()),
    });
    added.map(|()| patterns).unwrap_or_default()
}

/// True when the agent may be offered: one group all of whose constraints hold, or no constraints at all.
pub(super) fn accepts(constraints: &RoleConstraints, patterns: &Patterns, agent: &AgentFacts) -> bool {
    constraints.groups.is_empty()
        || constraints.groups.iter().any(|group| {
            group
                .attribute_constraints
                .iter()
                .all(|constraint| holds(&constraint.selector, &constraint.predicate, patterns, agent))
        })
}

/// What a selector finds on an agent.
enum Found<'a> {
    Missing,
    Text(&'a str),
    /// An attribute that is not a text: every comparison with a text is answered with true.
    NotText,
}

fn select<'a>(wanted: &Selector, agent: &'a AgentFacts) -> Found<'a> {
    use selector::{PseudoattributeType, Selector as Kind};
    let text = match &wanted.selector {
        Some(Kind::AttributeName(name)) => {
            return match agent.attributes.get(name.as_str()) {
                None => Found::Missing,
                Some(None) => Found::NotText,
                Some(Some(text)) => Found::Text(text),
            };
        }
        Some(Kind::PseudoattributeType(kind)) => match PseudoattributeType::try_from(*kind) {
            Ok(PseudoattributeType::Hostname) => Some(agent.hostname.as_str()),
            Ok(PseudoattributeType::Region) => agent.region.as_deref(),
            Ok(PseudoattributeType::Zone) => agent.zone.as_deref(),
            Ok(PseudoattributeType::Unknown) | Err(_) => None,
        },
        None => None,
    };
    text.map_or(Found::Missing, Found::Text)
}

fn holds(wanted: &Selector, predicate: &Predicate, patterns: &Patterns, agent: &AgentFacts) -> bool {
    use predicate::Predicate as Kind;
    let found = select(wanted, agent);
    match (&predicate.predicate, found) {
        (None, _) => true,
        (Some(Kind::Exists(_)), found) => !matches!(found, Found::Missing),
        (Some(Kind::NotExists(_)), found) => matches!(found, Found::Missing),
        (Some(Kind::TextEquals(_) | Kind::TextMatches(_)), Found::Missing) => false,
        (Some(Kind::TextNotEquals(_) | Kind::TextNotMatches(_)), Found::Missing) => true,
        (Some(_), Found::NotText) => true,
        (Some(Kind::TextEquals(wanted)), Found::Text(text)) => text == wanted.value,
        (Some(Kind::TextNotEquals(wanted)), Found::Text(text)) => text != wanted.value,
        (Some(Kind::TextMatches(wanted)), Found::Text(text)) => patterns.matches(&wanted.regex, text) != Some(false),
        (Some(Kind::TextNotMatches(wanted)), Found::Text(text)) => patterns.matches(&wanted.regex, text) != Some(true),
    }
}
