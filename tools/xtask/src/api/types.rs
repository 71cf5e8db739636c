//! Prints types, bounds and signatures in Rust-like syntax, without parameter names and private paths.

use std::cell::RefCell;

use serde_json::Value;

use super::paths::Paths;
use super::rustdoc::{Crate, Origin, each, tagged, text};

/// Marks a construct that the printer does not know. A listing that contains one is rejected.
pub(super) const UNKNOWN: &str = "<unknown>";

pub(super) struct Printer<'a> {
    pub(super) paths: &'a Paths<'a>,
    pub(super) krate: &'a Crate,
    /// The type that is printed as `Self`, or null.
    pub(super) own_type: &'a Value,
    /// Collects the printed types that have no public path. Programs can still use their members.
    pub(super) unexported: &'a RefCell<Vec<Origin<'a>>>,
}

impl Printer<'_> {
    /// Prints a type, generic argument, bound or predicate; null is printed as nothing.
    pub(super) fn print(&self, value: &Value) -> String {
        let (tag, inner) = tagged(value);
        let part = |key: &str| self.print(&inner[key]);
        let mutable = flag(&inner["is_mutable"], "mut ");
        match tag {
            "" => String::new(),
            "generic" | "primitive" | "lifetime" | "outlives" | "param" => text(inner).to_owned(),
            "type" => self.print(inner),
            "const" | "constant" => text(&inner["expr"]).to_owned(),
            "resolved_path" => self.path(inner),
            "tuple" => format!("({})", self.list(inner)),
            "slice" => format!("[{}]", self.print(inner)),
            "array" => format!("[{}; {}]", part("type"), text(&inner["len"])),
            "raw_pointer" => format!("*{mutable}{}", part("type")),
            "borrowed_ref" => format!("&{}{mutable}{}", wrap("", text(&inner["lifetime"]), " "), part("type")),
            "function_pointer" => format!("{}{}", binder(inner), self.function("", inner)),
            "impl_trait" => format!("impl {}", self.bounds(inner)),
            "dyn_trait" => {
                let traits = sorted(each(&inner["traits"]).map(|bound| self.bound(bound)), " + ");
                format!("dyn {traits}{}", wrap(" + ", text(&inner["lifetime"]), ""))
            }
            "qualified_path" => {
                let (base, name) = (part("self_type"), text(&inner["name"]));
                format!("<{base} as {}>::{name}{}", self.path(&inner["trait"]), part("args"))
            }
            "angle_bracketed" => {
                let arguments = each(&inner["args"]).map(|argument| self.print(argument));
                let constraints = each(&inner["constraints"])
                    .map(|constraint| format!("{}{}", text(&constraint["name"]), self.print(&constraint["binding"])));
                wrap("<", &join(arguments.chain(constraints), ", "), ">")
            }
            "parenthesized" => format!("({}){}", self.list(&inner["inputs"]), self.output(inner)),
            "equality" => format!(" = {}", self.print(inner)),
            "constraint" => format!(": {}", self.bounds(inner)),
            "trait_bound" => self.bound(inner),
            "use" => format!("use<{}>", self.list(inner)),
            "bound_predicate" => format!("{}{}: {}", binder(inner), part("type"), self.bounds(&inner["bounds"])),
            "lifetime_predicate" => format!("{}: {}", text(&inner["lifetime"]), lifetimes(inner)),
            _ => format!("{UNKNOWN} {value}"),
        }
    }

    /// Prints a reference to a type or trait, with its generic arguments.
    pub(super) fn path(&self, path: &Value) -> String {
        let arguments = self.print(&path["args"]);
        let own = &self.own_type["resolved_path"];
        if path["id"] == own["id"] && path["args"] == own["args"] {
            return "Self".to_owned();
        }
        if let Some((krate, item)) = self.paths.definition(self.krate, &path["id"])
            && let ("type_alias", alias) = tagged(&item["inner"])
            && each(&alias["generics"]["params"]).next().is_none()
        {
            let own_type = &Value::Null;
            return Printer {
                krate,
                own_type,
                ..*self
            }
            .print(&alias["type"]);
        }
        let Some(origin) = self.krate.origin(&path["id"]) else {
            // Rustdoc has no record of a private item, which can appear in the bounds of an `impl`.
            let name = text(&path["path"]).rsplit("::").next().unwrap_or_default();
            return format!("_::{name}{arguments}");
        };
        let name = self.paths.name(&origin);
        if self.paths.definitions.contains_key(&origin) && !self.paths.public.contains_key(&origin) {
            self.unexported.borrow_mut().push(origin);
        }
        name + &arguments
    }

    pub(super) fn bounds(&self, bounds: &Value) -> String {
        sorted(each(bounds).map(|bound| self.print(bound)), " + ")
    }

    /// Prints a signature without `const`, which is a fact of its own because adding it is compatible.
    pub(super) fn function(&self, name: &str, function: &Value) -> String {
        let header = &function["header"];
        let qualifiers = [
            flag(&header["is_async"], "async "),
            flag(&header["is_unsafe"], "unsafe "),
        ]
        .concat();
        let abi = match tagged(&header["abi"]).0 {
            "Rust" => String::new(),
            abi => format!("extern \"{abi}\" "),
        };
        let inputs = each(&function["sig"]["inputs"]).map(|input| match text(&input[0]) {
            "self" => self.print(&input[1]).replace("Self", "self"),
            _ => self.print(&input[1]),
        });
        let (inputs, output) = (join(inputs, ", "), self.output(&function["sig"]));
        let (parameters, clause) = self.generics(&function["generics"]);
        format!(
            "{qualifiers}{abi}fn{}{parameters}({inputs}){output}{clause}",
            wrap(" ", name, "")
        )
    }

    /// The parameter list and the `where` clause. All bounds go into the clause, wherever the source has them.
    pub(super) fn generics(&self, generics: &Value) -> (String, String) {
        let mut parameters = Vec::new();
        let mut predicates: Vec<_> = each(&generics["where_predicates"]).map(|one| self.print(one)).collect();
        for parameter in each(&generics["params"]) {
            let name = text(&parameter["name"]);
            let (suffix, bounds) = match tagged(&parameter["kind"]) {
                ("lifetime", inner) => (String::new(), lifetimes(inner)),
                ("const", inner) => {
                    let default = wrap(" = ", text(&inner["default"]), "");
                    (format!(": {}{default}", self.print(&inner["type"])), String::new())
                }
                (_, inner) if inner["is_synthetic"] == true => continue,
                (_, inner) => (
                    wrap(" = ", &self.print(&inner["default"]), ""),
                    self.bounds(&inner["bounds"]),
                ),
            };
            parameters.push(format!("{name}{suffix}"));
            if !bounds.is_empty() {
                predicates.push(format!("{name}: {bounds}"));
            }
        }
        let clause = wrap(" where ", &sorted(predicates.into_iter(), ", "), "");
        (wrap("<", &parameters.join(", "), ">"), clause)
    }

    fn bound(&self, bound: &Value) -> String {
        let modifier = if bound["modifier"] == "maybe" { "?" } else { "" };
        format!("{}{modifier}{}", binder(bound), self.path(&bound["trait"]))
    }

    fn output(&self, signature: &Value) -> String {
        wrap(" -> ", &self.print(&signature["output"]), "")
    }

    fn list(&self, values: &Value) -> String {
        join(each(values).map(|value| self.print(value)), ", ")
    }
}

fn binder(owner: &Value) -> String {
    let names = each(&owner["generic_params"]).map(|parameter| text(&parameter["name"]).to_owned());
    wrap("for<", &join(names, ", "), "> ")
}

fn lifetimes(owner: &Value) -> String {
    sorted(each(&owner["outlives"]).map(|name| text(name).to_owned()), " + ")
}

/// The word if the value is true, otherwise nothing.
pub(super) fn flag(value: &Value, word: &'static str) -> &'static str {
    if value == true { word } else { "" }
}

/// The content between its delimiters, or nothing if it is empty.
pub(super) fn wrap(open: &str, content: &str, close: &str) -> String {
    match content {
        "" => String::new(),
        _ => [open, content, close].concat(),
    }
}

pub(super) fn join(parts: impl Iterator<Item = String>, separator: &str) -> String {
    parts.collect::<Vec<_>>().join(separator)
}

pub(super) fn sorted(parts: impl Iterator<Item = String>, separator: &str) -> String {
    let mut parts: Vec<_> = parts.collect();
    parts.sort();
    parts.join(separator)
}
