//! Finds the principals in ACLs that nearly match a credential. A rule that denies a misspelt principal denies nothing.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::acls::Entity;
use crate::{Acls, Action};

const WARNINGS_MAX: usize = 5;

/// Compares ACLs and credentials, which are reloaded independently, and logs each new warning.
#[derive(Debug, Default)]
pub struct PrincipalCheck(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    in_acls: BTreeSet<String>,
    in_credentials: BTreeSet<String>,
    warnings: Vec<String>,
}

impl PrincipalCheck {
    /// Sets the ACLs in force.
    pub fn set_acls(&self, acls: &Acls) {
        let mut state = self.state();
        state.in_acls.clear();
        for (action, rules) in Action::ALL.iter().zip(&acls.rules) {
            let objects = rules
                .iter()
                .filter(|_| action.object_field().ends_with("principals"))
                .map(|rule| &rule.objects);
            for entity in rules.iter().map(|rule| &rule.principals).chain(objects) {
                if let Entity::Values(names) = entity {
                    state.in_acls.extend(names.iter().cloned());
                }
            }
        }
        state.compare();
    }

    /// Sets the principals that have a credential.
    pub fn set_principals<'a>(&self, names: impl Iterator<Item = &'a str>) {
        let mut state = self.state();
        state.in_credentials = names.map(str::to_owned).collect();
        state.compare();
    }

    /// The current warnings.
    pub fn warnings(&self) -> Vec<String> {
        self.state().warnings.clone()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn compare(&mut self) {
        let warning = |name: &String| {
            let near = self
                .in_credentials
                .iter()
                .filter_map(|known| Some((typos(name, known)?, known)));
            let (_, nearest) = near.min()?;
            Some(format!(
                "--acls: the principal {name:?} has no credential; did you mean {nearest:?}?"
            ))
        };
        let unknown = self.in_acls.difference(&self.in_credentials);
        let warnings = Vec::from_iter(unknown.filter_map(warning).take(WARNINGS_MAX));
        for warning in warnings.iter().filter(|it| !self.warnings.contains(it)) {
            tracing::warn!("{warning}");
        }
        self.warnings = warnings;
    }
}

/// The number of edits between two names, if they are few enough to be a mistake.
fn typos(name: &str, known: &str) -> Option<usize> {
    let [stem, known_stem] = [name, known].map(|it| it.trim_end_matches(|it: char| it.is_ascii_digit()));
    let are_numbered = stem == known_stem && stem != name && stem != known;
    let allowed = match known.len() {
        0..3 => 0,
        3..8 => 1,
        _ => 2,
    };
    if are_numbered || name.len().abs_diff(known.len()) > allowed {
        return None;
    }
    Some(strsim::osa_distance(&name.to_lowercase(), &known.to_lowercase())).filter(|edits| *edits <= allowed)
}

#[cfg(test)]
mod tests {
    use super::typos;

    #[test]
    fn only_likely_mistakes_count() {
        for (name, known) in [("OPS", "ops"), ("osp", "ops"), ("ops ", "ops"), ("maraton", "marathon")] {
            assert!(typos(name, known).is_some(), "{name}");
        }
        for (name, known) in [("dev", "ops"), ("ci", "cd"), ("agent2", "agent1")] {
            assert_eq!(typos(name, known), None, "{name}");
        }
    }
}
