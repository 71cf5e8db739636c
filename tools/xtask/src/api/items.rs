//! Reduces each public item to the facts that a program can rely on.

use std::cell::RefCell;
use std::collections::BTreeSet;

use anyhow::{Result, bail};
use serde_json::Value;

use super::listing::{AUTO_TRAITS, EXHAUSTIVE, Facts, Listing, MERGED};
use super::paths::Paths;
use super::rustdoc::{Crate, each, tagged, text};
use super::types::{Printer, UNKNOWN, flag, join, sorted, wrap};

/// Unstable traits that derive macros implement. They vary with the compiler's version.
const COMPILER_TRAITS: [&str; 2] = ["std::marker::StructuralPartialEq", "std::clone::TrivialClone"];

/// Lists the API of the crates. An item is described under one path; its other paths are listed as `use`.
pub(super) fn list(crates: &[Crate], baseline: &Listing) -> Result<Listing> {
    let paths = Paths::new(crates, baseline);
    let mut listing = Listing::default();
    let pending = RefCell::new(paths.public.keys().cloned().collect::<Vec<_>>());
    let next = || pending.borrow_mut().pop();
    let mut seen = BTreeSet::new();
    while let Some(origin) = next() {
        if !seen.insert(origin.clone()) {
            continue;
        }
        let name = paths.name(&origin);
        let mut facts = Facts::new();
        if let Some(&(krate, item)) = paths.definitions.get(&origin) {
            let printer = Printer {
                paths: &paths,
                krate,
                own_type: &Value::Null,
                unexported: &pending,
            };
            facts = describe(&printer, item);
            if let Some(fact) = facts.iter().find(|fact| fact.contains(UNKNOWN)) {
                bail!("unsupported construct in rustdoc's description of {name}: {fact}");
            }
            listing.entry(origin.kind, &name).extend(facts.clone());
        }
        for path in paths
            .public
            .get(&origin)
            .into_iter()
            .flatten()
            .filter(|path| **path != name)
        {
            if baseline.contains(origin.kind, path) {
                // Two items have been merged, and the remaining one must be compatible with both.
                listing.entry(origin.kind, path).extend(facts.clone());
                // A program may implement one trait for both types, or both traits for one type.
                if matches!(origin.kind, "struct" | "enum" | "trait") {
                    listing.entry(origin.kind, path).insert(format!("{MERGED}{name}"));
                }
            } else {
                listing.entry("use", path).insert(format!("= {name}"));
            }
        }
    }
    Ok(listing)
}

fn describe(printer: &Printer, item: &Value) -> Facts {
    let (kind, inner) = tagged(&item["inner"]);
    let children = |key| each(&inner[key]).map(|id| printer.krate.item(id));
    let mut facts = Facts::new();
    match kind {
        "module" | "macro" => return facts,
        "variant" => return variant(printer, item).into_iter().collect(),
        "struct" => {
            let fields = Fields::of(printer, item);
            facts.extend(fields.public.iter().map(|(name, of)| format!("field {name}: {of}")));
            if fields.exhaustive {
                facts.insert(EXHAUSTIVE.to_owned());
                facts.extend((fields.shape != "plain").then(|| format!("{} constructor", fields.shape)));
            }
        }
        "enum" => {
            facts.extend(is_exhaustive(item).then(|| EXHAUSTIVE.to_owned()));
            facts.extend(children("variants").flat_map(|child| variant(printer, child)));
        }
        "trait" => {
            let (safety, bounds) = (flag(&inner["is_unsafe"], "unsafe "), printer.bounds(&inner["bounds"]));
            facts.insert(format!("{safety}trait{}", wrap(": ", &bounds, "")));
            facts.extend((inner["is_dyn_compatible"] == true).then(|| "dyn compatible".to_owned()));
            for child in children("items") {
                let name = text(&child["name"]);
                facts.extend(member(printer, name, child));
                facts.extend(is_required(child).then(|| format!("required {name}")));
            }
        }
        _ => return member(printer, "", item).into_iter().collect(),
    }
    let (parameters, clause) = printer.generics(&inner["generics"]);
    if !parameters.is_empty() || !clause.is_empty() {
        facts.insert(format!("generics {parameters}{clause}"));
    }
    let needs_arguments = each(&inner["generics"]["params"]).any(|one| tagged(&one["kind"]).1["default"].is_null());
    facts.extend(needs_arguments.then(|| "required generic arguments".to_owned()));
    for block in children("impls").chain(children("implementations")) {
        facts.extend(implementation(printer, item, &block["inner"]["impl"]));
    }
    facts
}

fn is_exhaustive(item: &Value) -> bool {
    !each(&item["attrs"]).any(|attribute| attribute == "non_exhaustive")
}

fn is_required(trait_item: &Value) -> bool {
    match tagged(&trait_item["inner"]) {
        ("function", function) => function["has_body"] != true,
        ("assoc_const", constant) => constant["value"].is_null(),
        (_, associated) => associated["type"].is_null(),
    }
}

/// The fields of a struct or variant.
struct Fields<'a> {
    shape: &'a str,
    /// Names and types.
    public: Vec<(String, String)>,
    /// Whether another crate can write a literal.
    exhaustive: bool,
}

impl<'a> Fields<'a> {
    fn of(printer: &Printer, item: &'a Value) -> Self {
        let (shape, content) = tagged(&tagged(&item["inner"]).1["kind"]);
        let ids = content.get("fields").unwrap_or(content);
        let has_private = content["has_stripped_fields"] == true || each(ids).any(Value::is_null);
        let public = each(ids).filter(|id| !id.is_null()).map(|id| {
            let field = printer.krate.item(id);
            (
                text(&field["name"]).to_owned(),
                printer.print(&field["inner"]["struct_field"]),
            )
        });
        Self {
            shape,
            public: public.collect(),
            exhaustive: is_exhaustive(item) && !has_private,
        }
    }
}

/// An exhaustive variant is a single fact, so any change to its fields is a break. Otherwise each field is a fact.
fn variant(printer: &Printer, item: &Value) -> Vec<String> {
    let name = text(&item["name"]);
    let fields = Fields::of(printer, item);
    let named = fields.public.iter().map(|(name, of)| format!("{name}: {of}"));
    if !fields.exhaustive {
        let facts = named.map(|field| format!("variant-field {name}.{field}"));
        return facts.chain([format!("variant {name} {{ .. }}")]).collect();
    }
    let body = match fields.shape {
        "tuple" => format!("({})", join(fields.public.iter().map(|(_, of)| of.clone()), ", ")),
        "struct" => format!(" {{ {} }}", sorted(named, ", ")),
        _ => wrap(" = ", text(&item["inner"]["variant"]["discriminant"]["value"]), ""),
    };
    vec![format!("variant {name}{body}")]
}

/// A function, constant, static or type alias. `name` is empty unless it belongs to a type or trait.
fn member(printer: &Printer, name: &str, item: &Value) -> Vec<String> {
    let (kind, inner) = tagged(&item["inner"]);
    let (label, of) = (wrap(" ", name, ""), printer.print(&inner["type"]));
    let mut facts = vec![match kind {
        "function" => printer.function(name, inner),
        "constant" | "assoc_const" => format!("const{label}: {of}"),
        "static" => format!("static: {}{of}", flag(&inner["is_mutable"], "mut ")),
        "type_alias" | "assoc_type" => {
            let (parameters, clause) = printer.generics(&inner["generics"]);
            let bounds = wrap(": ", &printer.bounds(&inner["bounds"]), "");
            format!("type{label}{parameters}{bounds}{}{clause}", wrap(" = ", &of, ""))
        }
        _ => format!("{UNKNOWN} {kind}"),
    }];
    facts.extend((inner["header"]["is_const"] == true).then(|| format!("const fn{label}")));
    facts
}

/// The facts of an `impl` block that mentions `owner`.
fn implementation<'a>(printer: &Printer<'a>, owner: &Value, block: &'a Value) -> Vec<String> {
    let target = &block["for"]["resolved_path"];
    let is_own = target["id"] == owner["id"];
    let belongs_elsewhere = !is_own && printer.krate.item(&target["id"])["crate_id"] == 0;
    if block.is_null() || !block["blanket_impl"].is_null() || block["is_negative"] == true || belongs_elsewhere {
        return Vec::new();
    }
    let (_, mut condition) = printer.generics(&block["generics"]);
    if !is_own {
        condition = format!(" for {}{condition}", printer.print(&block["for"]));
    } else if block["is_synthetic"] != true {
        condition = wrap(" for Self", &printer.print(&target["args"]), "") + &condition;
    }
    let printer = &Printer {
        own_type: &block["for"],
        ..*printer
    };
    let children = each(&block["items"]).map(|id| printer.krate.item(id));
    let facts = |child: &Value| member(printer, text(&child["name"]), child);
    if block["trait"].is_null() {
        return children.flat_map(facts).map(|fact| fact + &condition).collect();
    }
    let name = printer.path(&block["trait"]);
    if COMPILER_TRAITS.contains(&&*name) || (block["is_synthetic"] == true && !AUTO_TRAITS.contains(&&*name)) {
        return Vec::new();
    }
    let types = children.filter(|child| tagged(&child["inner"]).0 == "assoc_type");
    let types = wrap(" { ", &sorted(types.flat_map(facts), "; "), " }");
    vec![format!("impl {name}{condition}{types}")]
}
