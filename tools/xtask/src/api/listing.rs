//! An API as a set of one-line facts for each item: its text form, and the rules of compatibility.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};

/// The fact that users can name every field or variant of a type.
pub(super) const EXHAUSTIVE: &str = "exhaustive";
/// Begins the fact that a released item is now the one at another path.
pub(super) const MERGED: &str = "merged into ";
/// The stable auto traits. The text form abbreviates the complete set as `auto`.
pub(super) const AUTO_TRAITS: [&str; 5] = ["RefUnwindSafe", "Send", "Sync", "Unpin", "UnwindSafe"];

/// What users can rely on about an item, such as `field port: u16` or `impl Clone`.
pub(super) type Facts = BTreeSet<String>;

/// The facts of each item, by public path and kind.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Listing(BTreeMap<(String, String), Facts>);

impl Listing {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn contains(&self, kind: &str, path: &str) -> bool {
        self.0.contains_key(&(path.to_owned(), kind.to_owned()))
    }

    pub(super) fn entry(&mut self, kind: &str, path: &str) -> &mut Facts {
        self.0.entry((path.to_owned(), kind.to_owned())).or_default()
    }

    /// The text form, by crate name.
    pub(super) fn files(&self) -> BTreeMap<&str, String> {
        let mut files = BTreeMap::<_, String>::new();
        for ((path, kind), facts) in &self.0 {
            let file = files.entry(path.split("::").next().unwrap_or(path)).or_default();
            *file += &format!("{kind} {path}\n");
            let mut traits = Vec::new();
            for fact in facts {
                match fact.strip_prefix("impl ") {
                    Some(name) => traits.push(name),
                    None => *file += &format!("  {fact}\n"),
                }
            }
            if AUTO_TRAITS.iter().all(|name| traits.contains(name)) {
                traits.retain(|name| !AUTO_TRAITS.contains(name));
                traits.insert(0, "auto");
            }
            if !traits.is_empty() {
                *file += &format!("  impl {}\n", traits.join(" | "));
            }
        }
        files
    }

    /// Adds the items of one file in text form.
    pub(super) fn parse(&mut self, file: &str) -> Result<()> {
        let mut item = None;
        for line in file.lines().filter(|line| !line.starts_with('#')) {
            let invalid = || format!("expected a kind and a path, found '{line}'");
            let Some(fact) = line.strip_prefix("  ") else {
                let (kind, path) = line.split_once(' ').with_context(invalid)?;
                item = Some(self.entry(kind, path));
                continue;
            };
            let facts = item.as_mut().with_context(invalid)?;
            let Some(traits) = fact.strip_prefix("impl ") else {
                facts.insert(fact.to_owned());
                continue;
            };
            for name in traits.split(" | ") {
                let names = if name == "auto" { &AUTO_TRAITS[..] } else { &[name] };
                facts.extend(names.iter().map(|name| format!("impl {name}")));
            }
        }
        Ok(())
    }

    /// One line for each change in `new` that can break a program written against `self`.
    pub(super) fn breaks(&self, new: &Self) -> Vec<String> {
        let mut lines = Vec::new();
        for (key @ (path, kind), old) in &self.0 {
            let found = match new.0.get(key) {
                Some(new) => item_breaks(old, new),
                None => vec!["removed or moved".to_owned()],
            };
            lines.extend(found.iter().map(|change| format!("{kind} {path}: {change}")));
        }
        lines
    }

    /// One line for each new type that cannot grow, each new item that `list` does not name, and each stale line of `list`.
    pub(super) fn unwanted_additions(&self, new: &Self, list: &str) -> Vec<String> {
        let listed = list.lines().map(|line| line.split('#').next().unwrap_or(line).trim());
        let listed = BTreeSet::from_iter(listed.filter(|path| !path.is_empty()).map(str::to_owned));
        let added = &new.paths() - &self.paths();
        let mut lines = Vec::new();
        lines.extend(
            added
                .difference(&listed)
                .map(|path| format!("{path}: new, but not listed")),
        );
        lines.extend(
            listed
                .difference(&added)
                .map(|path| format!("{path}: listed, but not new")),
        );
        for (key @ (path, _), facts) in &new.0 {
            if facts.contains(EXHAUSTIVE) && !self.0.get(key).is_some_and(|old| old.contains(EXHAUSTIVE)) {
                lines.push(format!("{path}: needs #[non_exhaustive]"));
            }
        }
        lines
    }

    /// The paths of the items and of their members.
    fn paths(&self) -> BTreeSet<String> {
        let mut paths = BTreeSet::new();
        for ((path, _), facts) in &self.0 {
            paths.insert(path.clone());
            paths.extend(
                facts
                    .iter()
                    .filter_map(|fact| Some(format!("{path}::{}", member_name(fact)?))),
            );
        }
        paths
    }
}

/// The name of the method, field, variant or associated item that a fact describes.
fn member_name(fact: &str) -> Option<&str> {
    match Vec::from_iter(subject(fact).split(' '))[..] {
        ["impl", ..] | ["const", "fn"] => None,
        [.., "fn", name] | ["const" | "field" | "type" | "variant" | "variant-field", name] => Some(name),
        _ => None,
    }
}

/// Every old fact must still hold, except for an obligation; a new fact must not be an obligation.
fn item_breaks(old: &Facts, new: &Facts) -> Vec<String> {
    let mut found = Vec::new();
    let mut added: Vec<_> = new.difference(old).collect();
    for lost in old.difference(new).filter(|fact| !fact.starts_with("required ")) {
        found.push(match added.iter().position(|fact| subject(fact) == subject(lost)) {
            Some(index) => format!("changed `{lost}` to `{}`", added.remove(index)),
            None if lost == EXHAUSTIVE => "gained a private field or #[non_exhaustive]".to_owned(),
            None => format!("lost `{lost}`"),
        });
    }
    for fact in added {
        match fact.split_once(' ') {
            Some(("field" | "variant", _)) if old.contains(EXHAUSTIVE) => found.push(format!("added `{fact}`")),
            Some(("required", name)) => found.push(format!("now requires `{name}`")),
            _ if fact.starts_with(MERGED) => found.push(fact.clone()),
            _ => {}
        }
    }
    found
}

/// The leading words of a fact, which pair its old and new form in the report.
fn subject(fact: &str) -> &str {
    if fact.starts_with("impl") {
        return fact;
    }
    fact.split([':', '(', '<', '{', '=']).next().unwrap_or(fact).trim_end()
}
