//! Rules, and how they decide: the first rule of an action that matches both caller and object, or else `permissive`.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use crate::Action;

/// One side of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Entity {
    /// Matches everything, also what has no name.
    Any,
    /// Matches everything too, and makes the rule refuse.
    None,
    /// Matches these names.
    Values(BTreeSet<String>),
}

impl Entity {
    pub(crate) fn matches(&self, name: Option<&str>) -> bool {
        match self {
            Entity::Any | Entity::None => true,
            Entity::Values(values) => name.is_some_and(|name| values.contains(name)),
        }
    }

    /// Whether it has `ancestor/%` for an ancestor of `role`.
    fn matches_as_subrole(&self, role: Option<&str>) -> bool {
        let (Entity::Values(values), Some(role)) = (self, role) else {
            return false;
        };
        let mut prefixes = values.iter().filter_map(|value| value.strip_suffix('%'));
        role.contains('/') && prefixes.any(|prefix| prefix.ends_with('/') && role.starts_with(prefix))
    }

    fn to_json(&self) -> Value {
        match self {
            Entity::Any => json!({"type": "ANY"}),
            Entity::None => json!({"type": "NONE"}),
            Entity::Values(values) => json!({"values": values}),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rule {
    pub(crate) principals: Entity,
    pub(crate) objects: Entity,
    /// It applies only to the frameworks of the caller's own principal.
    pub(crate) is_own: bool,
}

impl Rule {
    fn allows(&self) -> bool {
        self.principals != Entity::None && self.objects != Entity::None
    }
}

/// The rules of one master or agent. Displayed as JSON; equal rules give equal text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acls {
    pub(crate) permissive: bool,
    /// One list for each of [`Action::ALL`].
    pub(crate) rules: Vec<Vec<Rule>>,
}

impl Acls {
    fn rules_for(&self, principal: Option<&str>, action: Action) -> impl Iterator<Item = &Rule> {
        let rules = self.rules[action as usize].iter();
        rules.filter(move |rule| rule.principals.matches(principal))
    }

    /// `is_own`: the object belongs to a framework of this principal.
    pub(crate) fn allows(&self, principal: Option<&str>, action: Action, object: Option<&str>, is_own: bool) -> bool {
        let is_role = action.object_field() == "roles";
        self.rules_for(principal, action)
            .filter(|rule| is_own || !rule.is_own)
            .find(|rule| rule.objects.matches(object) || (is_role && rule.objects.matches_as_subrole(object)))
            .map_or(self.permissive, Rule::allows)
    }

    pub(crate) fn allows_all(&self, principal: Option<&str>, action: Action) -> bool {
        let decides = |rule: &&Rule| match &rule.objects {
            _ if rule.is_own => !rule.allows(),
            Entity::Any | Entity::None => true,
            // An earlier rule may have allowed these very objects.
            Entity::Values(values) => {
                !rule.allows()
                    && values
                        .iter()
                        .any(|value| !self.allows(principal, action, Some(value), false))
            }
        };
        self.rules_for(principal, action)
            .find(decides)
            .map_or(self.permissive, Rule::allows)
    }

    /// The rules of a principal that has built-in permissions. Those in `file` that name it come first. Rules for ANY and
    /// `permissive` do not apply, so that they cannot widen a machine's permissions.
    ///
    /// `allowed` gives the objects of each action, with `None` for all. With `is_own`, the tasks and sandboxes among them are
    /// only those of the principal's own frameworks.
    pub fn with_defaults(
        file: Option<&Acls>,
        principal: &str,
        is_own: bool,
        allowed: impl Fn(Action) -> Option<Vec<String>>,
    ) -> Acls {
        let rules_of = |action: &Action| {
            let matching = file
                .into_iter()
                .flat_map(|file| file.rules_for(Some(principal), *action));
            let named = matching
                .filter(|rule| matches!(rule.principals, Entity::Values(_)))
                .map(|rule| (rule.objects.clone(), rule.is_own));
            let default = match allowed(*action) {
                None => Some(Entity::Any),
                Some(objects) => (!objects.is_empty()).then(|| Entity::Values(objects.into_iter().collect())),
            };
            named
                .chain(default.map(|objects| (objects, is_own && action.has_owner())))
                .map(|(objects, is_own)| Rule {
                    principals: Entity::Any,
                    objects,
                    is_own,
                })
                .collect()
        };
        Acls {
            permissive: false,
            rules: Action::ALL.iter().map(rules_of).collect(),
        }
    }

    /// The same rules, with this decision for what none of them matches.
    #[must_use]
    pub fn with_permissive(&self, permissive: bool) -> Acls {
        Acls {
            permissive,
            ..self.clone()
        }
    }

    /// Eight hexadecimal digits by which masters notice that their rules differ. Must stay the same between releases.
    pub fn checksum(&self) -> String {
        format!("{:08x}", crc32fast::hash(self.to_string().as_bytes()))
    }
}

impl std::fmt::Display for Acls {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut entries = Map::from_iter([("permissive".to_owned(), json!(self.permissive))]);
        for (action, rules) in Action::ALL
            .iter()
            .zip(&self.rules)
            .filter(|(_, rules)| !rules.is_empty())
        {
            let field = action.object_field();
            let rule = |rule: &Rule| {
                let mut text = json!({"principals": rule.principals.to_json(), field: rule.objects.to_json()});
                if rule.is_own {
                    text["own"] = true.into();
                }
                text
            };
            entries.insert(action.entry().to_owned(), rules.iter().map(rule).collect());
        }
        let mut all = Value::Object(entries);
        all.sort_all_objects();
        all.fmt(formatter)
    }
}
