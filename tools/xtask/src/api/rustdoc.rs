//! Runs rustdoc and reads its JSON output.
//!
//! The JSON output is unstable and needs `RUSTC_BOOTSTRAP`. Build scripts watch that variable, and `cargo doc` unifies
//! features differently from the lint step; either would recompile the dependencies. So rustdoc is called directly,
//! with the files that cargo reports.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::shell;

/// The versions of rustdoc's JSON format that the tests have passed with. Rust 1.100 writes 61.
const FORMATS: [u64; 1] = [61];
/// The binary whose libraries are checked.
const PRODUCT: &str = "mesoraft";
/// Features that only serve this project's tests and are not part of the API.
const TEST_FEATURES: [&str; 3] = ["fixture", "fuzzing", "planted-bugs"];

/// Rustdoc's description of one crate.
pub(super) struct Crate(Value);

impl Crate {
    pub(super) fn parse(json: &str) -> Result<Self> {
        let document: Value = serde_json::from_str(json).context("rustdoc's output is not JSON")?;
        let format = &document["format_version"];
        ensure!(
            FORMATS.iter().any(|known| format == known),
            "unsupported rustdoc JSON format {format} (supported: {FORMATS:?}); use Rust {}, or add the format to {} \
             and run `cargo test -p xtask api`",
            env!("CARGO_PKG_RUST_VERSION"),
            file!(),
        );
        Ok(Self(document))
    }

    pub(super) fn root(&self) -> &Value {
        self.item(&self.0["root"])
    }

    /// The item with this ID; null if it is private or belongs to another crate.
    pub(super) fn item(&self, id: &Value) -> &Value {
        &self.0["index"][id.to_string()]
    }

    /// The items of this crate.
    pub(super) fn items(&self) -> impl Iterator<Item = &Value> {
        let all = self.0["index"].as_object().into_iter().flat_map(|index| index.values());
        all.filter(|item| item["crate_id"] == 0)
    }

    /// Where an item of any crate is defined.
    pub(super) fn origin(&self, id: &Value) -> Option<Origin<'_>> {
        let summary = self.0["paths"].get(id.to_string())?;
        Some(Origin {
            kind: text(&summary["kind"]),
            path: each(&summary["path"]).map(text).collect(),
        })
    }
}

/// Identifies an item across crates. The path may lead through private modules.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Origin<'a> {
    pub(super) kind: &'a str,
    pub(super) path: Vec<&'a str>,
}

/// The elements of an array; none for null.
pub(super) fn each(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// The content of a string; empty for null.
pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The variant name and content of a serialized enum.
pub(super) fn tagged(value: &Value) -> (&str, &Value) {
    match value.as_object().and_then(|object| object.iter().next()) {
        Some((tag, content)) => (tag, content),
        None => (text(value), &Value::Null),
    }
}

/// A rustdoc command that prints the JSON description of a library.
pub(super) fn command(name: &str, edition: &str, source: &Path) -> Command {
    let mut rustdoc = Command::new(std::env::var_os("RUSTDOC").unwrap_or_else(|| "rustdoc".into()));
    rustdoc.env("RUSTC_BOOTSTRAP", "1").arg(source);
    rustdoc.args(["--crate-type=lib", "--crate-name", name, "--edition", edition]);
    rustdoc.args(["-Zunstable-options", "--output-format=json", "--output=-"]);
    rustdoc.args(["--document-hidden-items", "--cap-lints=allow"]);
    rustdoc
}

/// Describes each workspace library that the product links. `compile` checks them and prints cargo's JSON messages.
pub(super) fn workspace(root: &Path, compile: &mut Command) -> Result<Vec<Crate>> {
    println!("$ {}", shell::line(compile));
    let messages = shell::output(compile)?;
    let mut metadata = shell::cargo(["metadata", "--format-version=1", "--filter-platform=host-tuple"]);
    let build = Build {
        messages: messages.lines().map(serde_json::from_str).collect::<Result<_, _>>()?,
        metadata: serde_json::from_str(&shell::output(metadata.current_dir(root))?)?,
    };
    let describe = |id| Crate::parse(&shell::output(build.rustdoc(id)?.current_dir(root))?);
    build.libraries()?.into_iter().map(describe).collect()
}

/// What cargo has reported about a workspace.
struct Build {
    messages: Vec<Value>,
    metadata: Value,
}

impl Build {
    fn package(&self, id: &str) -> Result<&Value> {
        let found = each(&self.metadata["packages"]).find(|package| package["id"] == id);
        found.with_context(|| format!("cargo reported no package {id}"))
    }

    /// The crate name and package ID of each dependency, without build and dev-dependencies.
    fn dependencies(&self, id: &str) -> BTreeMap<&str, &str> {
        each(&self.metadata["resolve"]["nodes"])
            .filter(|node| node["id"] == id)
            .flat_map(|node| each(&node["deps"]))
            .filter(|dependency| each(&dependency["dep_kinds"]).any(|usage| usage["kind"].is_null()))
            .map(|dependency| (text(&dependency["name"]), text(&dependency["pkg"])))
            .collect()
    }

    fn libraries(&self) -> Result<BTreeSet<&str>> {
        let mut found = BTreeSet::new();
        let product = each(&self.metadata["packages"])
            .find(|package| each(&package["targets"]).any(|target| target["name"] == PRODUCT))
            .with_context(|| format!("no package builds {PRODUCT}"))?;
        let mut pending = vec![text(&product["id"])];
        while let Some(package) = pending.pop() {
            for id in self.dependencies(package).into_values() {
                if each(&self.metadata["workspace_members"]).any(|member| member == id) && found.insert(id) {
                    pending.push(id);
                }
            }
        }
        Ok(found)
    }

    /// The message about the package's library. A copy compiled for build scripts starts with an `.rlib` and is skipped.
    fn artifact(&self, id: &str) -> Result<&Value> {
        let is_library = |message: &&Value| match text(&message["target"]["kind"][0]) {
            "proc-macro" => true,
            "example" => false,
            _ => text(&message["filenames"][0]).ends_with(".rmeta"),
        };
        let found = self.messages_of(id).find(is_library);
        found.with_context(|| format!("cargo reported no library for {id}"))
    }

    fn messages_of(&self, id: &str) -> impl Iterator<Item = &Value> {
        self.messages.iter().filter(move |message| message["package_id"] == id)
    }

    fn rustdoc(&self, id: &str) -> Result<Command> {
        let (package, artifact) = (self.package(id)?, self.artifact(id)?);
        let [name, edition, source] = ["name", "edition", "src_path"].map(|key| text(&artifact["target"][key]));
        let mut rustdoc = command(name, edition, Path::new(source));
        rustdoc.env("CARGO_PKG_NAME", text(&package["name"]));
        rustdoc.env("CARGO_PKG_VERSION", text(&package["version"]));
        rustdoc.env("CARGO_MANIFEST_DIR", directory(&package["manifest_path"]));
        for script in self.messages_of(id).filter(|message| message["out_dir"].is_string()) {
            rustdoc.env("OUT_DIR", text(&script["out_dir"]));
            rustdoc.envs(each(&script["env"]).map(|pair| (text(&pair[0]), text(&pair[1]))));
            rustdoc.args(each(&script["cfgs"]).flat_map(|cfg| ["--cfg", text(cfg)]));
        }
        for feature in each(&artifact["features"]).filter(|feature| !TEST_FEATURES.contains(&text(feature))) {
            rustdoc.arg(format!("--cfg=feature={feature}"));
        }
        // Each crate has a directory of its own, and rustdoc loads the indirect dependencies too.
        let files = self.messages.iter().flat_map(|message| each(&message["filenames"]));
        let directories = BTreeSet::from_iter(files.map(directory));
        rustdoc.args(directories.iter().map(|it| format!("-Ldependency={it}")));
        for (name, dependency) in self.dependencies(id) {
            let file = text(&self.artifact(dependency)?["filenames"][0]);
            rustdoc.arg(format!("--extern={name}={file}"));
        }
        Ok(rustdoc)
    }
}

fn directory(file: &Value) -> &str {
    text(file).rsplit_once('/').map_or(".", |(directory, _)| directory)
}
