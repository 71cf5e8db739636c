//! Finds the public paths of all items by following modules and re-exports, also between crates.

use std::collections::BTreeMap;

use serde_json::Value;

use super::listing::{AUTO_TRAITS, Listing};
use super::rustdoc::{Crate, Origin, each, tagged, text};

/// Names from the standard library that are unambiguous without their module.
const SHORT_NAMES: &str = "Arc BTreeMap BTreeSet Box Clone Copy Debug Default Display Duration Eq From Hash Into \
                           Iterator Option Ord PartialEq PartialOrd PathBuf Sized String TryFrom Vec";

/// The contents of a module, by name and namespace.
type Exports<'a> = BTreeMap<(&'a str, &'static str), Origin<'a>>;

pub(super) struct Paths<'a> {
    /// The items that the checked crates define.
    pub(super) definitions: BTreeMap<Origin<'a>, (&'a Crate, &'a Value)>,
    /// The public paths of each item. Signatures use the first.
    pub(super) public: BTreeMap<Origin<'a>, Vec<String>>,
}

impl<'a> Paths<'a> {
    /// Prefers the path that an item has in the baseline, so that a new re-export changes no signature.
    pub(super) fn new(crates: &'a [Crate], baseline: &Listing) -> Self {
        let definitions = crates
            .iter()
            .flat_map(|krate| krate.items().map(move |item| (krate, item)))
            .filter_map(|(krate, item)| Some((krate.origin(&item["id"])?, (krate, item))));
        let mut paths = Self {
            definitions: definitions.collect(),
            public: BTreeMap::new(),
        };
        for root in crates.iter().filter_map(|krate| krate.origin(&krate.root()["id"])) {
            paths.visit(&root, root.path[0], &[]);
        }
        for (origin, names) in &mut paths.public {
            names.sort_by_cached_key(|name| {
                let foreign = name.split("::").next() != Some(origin.path[0]);
                (!baseline.contains(origin.kind, name), foreign, name.len(), name.clone())
            });
        }
        paths
    }

    fn visit(&mut self, origin: &Origin<'a>, path: &str, parents: &[&Origin<'a>]) {
        self.public.entry(origin.clone()).or_default().push(path.to_owned());
        if origin.kind != "module" || parents.contains(&origin) {
            return;
        }
        if let Some(&(krate, module)) = self.definitions.get(origin) {
            for ((name, _), child) in self.exports(krate, module, &[]) {
                self.visit(&child, &format!("{path}::{name}"), &[parents, &[origin]].concat());
            }
        }
    }

    /// What a module or an enum exports. Named items shadow those from a glob, and globs may form cycles.
    fn exports(&self, krate: &'a Crate, container: &'a Value, parents: &[&Value]) -> Exports<'a> {
        let (mut named, mut globbed) = (Exports::new(), Exports::new());
        if parents.iter().any(|parent| std::ptr::eq(*parent, container)) {
            return named;
        }
        let (_, content) = tagged(&container["inner"]);
        for id in each(&content["items"]).chain(each(&content["variants"])) {
            let item = match tagged(&krate.item(id)["inner"]) {
                ("use", import) => import,
                ("module", module) if module["is_stripped"] == true => continue,
                _ => krate.item(id),
            };
            if item["is_glob"] == true
                && let Some((krate, source)) = self.definition(krate, &item["id"])
            {
                globbed.extend(self.exports(krate, source, &[parents, &[container]].concat()));
            } else if let Some(origin) = krate.origin(&item["id"]) {
                named.insert((text(&item["name"]), namespace(origin.kind)), origin);
            }
        }
        globbed.extend(named);
        globbed
    }

    /// The item that an ID in `krate` refers to, if one of the checked crates defines it.
    pub(super) fn definition(&self, krate: &'a Crate, id: &Value) -> Option<(&'a Crate, &'a Value)> {
        match krate.item(id) {
            item if item["crate_id"] == 0 => Some((krate, item)),
            _ => self.definitions.get(&krate.origin(id)?).copied(),
        }
    }

    /// The name of an item in signatures. It does not depend on the private modules of the checked crates.
    pub(super) fn name(&self, origin: &Origin<'a>) -> String {
        let is_checked = |name| {
            let (kind, path) = ("module", vec![name]);
            self.definitions.contains_key(&Origin { kind, path })
        };
        match origin.path[..] {
            [krate, .., name] if is_checked(krate) => match self.public.get(origin) {
                Some(names) => names[0].clone(),
                None => format!("{krate}::_::{name}"),
            },
            ["core", "result", "Result"] => "Result".to_owned(),
            ["std" | "core" | "alloc", module, .., name] => {
                if SHORT_NAMES.split(' ').chain(AUTO_TRAITS).any(|short| short == name) {
                    name.to_owned()
                } else {
                    format!("std::{module}::{name}")
                }
            }
            ["serde" | "serde_core", .., name @ ("Serialize" | "Deserialize")] => name.to_owned(),
            _ => origin.path.join("::"),
        }
    }
}

fn namespace(kind: &str) -> &'static str {
    match kind {
        "function" | "constant" | "static" => "value",
        "macro" | "proc_attribute" | "proc_derive" => "macro",
        _ => "type",
    }
}
