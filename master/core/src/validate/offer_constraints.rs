//! Offer constraints of SUBSCRIBE and UPDATE_FRAMEWORK.

use crate::patterns::Patterns;
use proto::v1::scheduler::attribute_constraint::{Predicate, Selector, predicate, selector};
use proto::v1::scheduler::{AttributeConstraint, OfferConstraints};

/// As in Mesos 1.11, those for a role that the framework does not have are accepted. Texts are Mesos's, missing blanks included.
pub(super) fn offer_constraints(constraints: &OfferConstraints) -> Result<(), String> {
    well_formed(constraints).map_err(|why| format!("Offer constraints are not valid: {why}"))
}

fn well_formed(constraints: &OfferConstraints) -> Result<(), String> {
    let mut patterns = Patterns::default();
    for (role, of_role) in &constraints.role_constraints {
        if of_role.groups.is_empty() {
            return Err(format!(
                "'OfferConstraints::role_constraints' has an empty 'RoleConstraints::groups' for role {role}"
            ));
        }
        for group in &of_role.groups {
            if group.attribute_constraints.is_empty() {
                return Err(format!(
                    "'OfferConstraints::RoleConstraints::groups' for role {role}contains an empty RoleConstraints::Group"
                ));
            }
            for constraint in &group.attribute_constraints {
                attribute_constraint(constraint, &mut patterns)
                    .map_err(|why| format!("A role {role} has an invalid 'AttributeConstraint': {why}"))?;
            }
        }
    }
    Ok(())
}

fn attribute_constraint(constraint: &AttributeConstraint, patterns: &mut Patterns) -> Result<(), String> {
    selects(&constraint.selector)?;
    decides(&constraint.predicate, patterns)
}

fn selects(wanted: &Selector) -> Result<(), String> {
    use selector::{PseudoattributeType, Selector as Kind};
    match &wanted.selector {
        None => Err("Exactly one of 'AttributeConstraint::Selector::name' or \
                     'AttributeConstraint::Selector::pseudoattribute_type' must be set"
            .into()),
        Some(Kind::AttributeName(_)) => Ok(()),
        Some(Kind::PseudoattributeType(kind)) => match PseudoattributeType::try_from(*kind) {
            Ok(PseudoattributeType::Hostname | PseudoattributeType::Region | PseudoattributeType::Zone) => Ok(()),
            Ok(PseudoattributeType::Unknown) | Err(_) => Err("Unknown pseudoattribute type".into()),
        },
    }
}

fn decides(wanted: &Predicate, patterns: &mut Patterns) -> Result<(), String> {
    use predicate::Predicate as Kind;
    match &wanted.predicate {
        None => Err("Unknown predicate type".into()),
        Some(Kind::TextMatches(matches)) => regex(&matches.regex, patterns),
        Some(Kind::TextNotMatches(matches)) => regex(&matches.regex, patterns),
        Some(Kind::Exists(_) | Kind::NotExists(_) | Kind::TextEquals(_) | Kind::TextNotEquals(_)) => Ok(()),
    }
}

fn regex(pattern: &str, patterns: &mut Patterns) -> Result<(), String> {
    patterns
        .add(pattern)
        .map_err(|why| format!("Failed to construct regex from pattern '{pattern}': {why}"))
}
