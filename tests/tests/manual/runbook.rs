//! Every finding of `status` and every alert has one entry in the manual, and messages prescribe commands that exist.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::{anchors, helps, mistakes, root};

const PAGE: &str = "docs/operating/troubleshooting.md";
const KUBERNETES: &str = "docs/kubernetes/troubleshooting.md";
const PRODUCT: [&str; 8] = [
    "agent",
    "cli",
    "client",
    "kubernetes",
    "lib",
    "master",
    "replicated-log",
    "zookeeper",
];

/// The text below each heading of the third level, by its path and anchor.
fn entries() -> Result<BTreeMap<String, String>> {
    let mut entries = BTreeMap::new();
    for path in [PAGE, KUBERNETES] {
        let page = fs::read_to_string(root().join(path))?;
        for section in page.split("\n### ").skip(1) {
            let (heading, text) = section.split_once("\n\n").context("an empty entry")?;
            let text = text.split("\n## ").next().unwrap_or_default();
            for anchor in anchors(&format!("# {heading}")) {
                let former = entries.insert(format!("{path}#{anchor}"), text.to_owned());
                ensure!(former.is_none(), "{path} has '{heading}' twice");
            }
        }
    }
    Ok(entries)
}

/// The symptoms with which an entry begins.
fn symptoms(entry: &str) -> &str {
    entry.split("\n\n").next().unwrap_or_default()
}

fn complete<'a>(entries: &'a BTreeMap<String, String>, reference: &str) -> Result<&'a str> {
    let entry = entries
        .get(reference)
        .with_context(|| format!("{reference} does not exist"))?;
    let is_rated = entry.contains("**Act now") || entry.contains("**Can wait");
    ensure!(is_rated, "{reference} does not say whether it can wait");
    let has_steps = entry.contains("```sh") || entry.replace('\n', " ").contains("Follow [");
    ensure!(has_steps, "{reference} has neither a command nor a procedure");
    Ok(entry)
}

/// The references that `status` can print. The compiler demands one of them for each finding.
fn references() -> Result<Vec<String>> {
    let source = fs::read_to_string(root().join("master/server/src/health/kind.rs"))?;
    let anchors = source
        .split("(topic = \"")
        .skip(1)
        .filter_map(|rest| rest.split('"').next());
    let references = Vec::from_iter(anchors.map(|anchor| format!("{PAGE}#{anchor}")));
    ensure!(source.contains(PAGE) && references.len() > 30, "{references:?}");
    Ok(references)
}

#[test]
fn every_finding_of_status_has_its_entry() -> Result<()> {
    let entries = entries()?;
    for reference in references()? {
        complete(&entries, &reference)?;
    }
    Ok(())
}

#[test]
fn every_alert_has_its_entry() -> Result<()> {
    let (entries, mut alerts) = (entries()?, BTreeSet::new());
    for file in ["alerts.yaml", "kubernetes-alerts.yaml"] {
        let rules = fs::read_to_string(root().join("docs/monitoring").join(file))?;
        for rule in rules.split("- alert: ").skip(1) {
            let name = rule.lines().next().unwrap_or_default();
            let reference = rule.split("runbook: \"").nth(1).and_then(|rest| rest.split('"').next());
            let entry = complete(&entries, reference.with_context(|| format!("{name} has no runbook"))?)?;
            ensure!(symptoms(entry).contains(name), "the entry of {name} does not name it");
            let is_page = rule.contains("severity: page");
            ensure!(
                !is_page || entry.contains("**Act now"),
                "{name} pages, but its entry can wait"
            );
            alerts.insert(name.to_owned());
        }
    }
    let words = entries
        .values()
        .flat_map(|entry| symptoms(entry).split(|it: char| !it.is_alphanumeric()));
    let mut named = Vec::from_iter(words.filter(|word| word.starts_with("Mesoraft")));
    named.sort_unstable();
    ensure!(
        alerts.len() > 30 && named.iter().eq(&alerts),
        "the entries name {named:?}"
    );
    Ok(())
}

/// The product's code without its tests and comments, with each string on one line.
fn sources(folder: &Path, code: &mut Vec<(String, String)>) -> Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.file_stem().is_some_and(|stem| stem == "tests") {
            continue;
        }
        if path.is_dir() {
            sources(&path, code)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path)?;
            let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
            let lines = Vec::from_iter(product.lines().map(str::trim_start).filter(|it| !it.starts_with("//")));
            code.push((path.display().to_string(), lines.join("\n").replace("\\\n", "")));
        }
    }
    Ok(())
}

fn product() -> Result<Vec<(String, String)>> {
    let mut code = Vec::new();
    PRODUCT
        .iter()
        .try_for_each(|folder| sources(&root().join(folder), &mut code))?;
    Ok(code)
}

#[test]
fn the_entries_quote_messages_that_the_product_has() -> Result<()> {
    let (entries, code) = (entries()?, product()?);
    for reference in references()? {
        let entry = complete(&entries, &reference)?;
        for phrase in symptoms(entry)
            .split('`')
            .skip(1)
            .step_by(2)
            .flat_map(|it| it.split('…'))
        {
            let exists = code.iter().any(|(_, code)| code.contains(phrase.trim()));
            ensure!(exists, "no message has '{phrase}', which {reference} quotes");
        }
    }
    Ok(())
}

#[test]
fn every_command_that_a_message_prescribes_exists() -> Result<()> {
    let (mut known, mut wrong, mut seen) = (BTreeMap::new(), Vec::new(), 0);
    helps(&[], &mut known)?;
    for (path, code) in product()? {
        for typed in code
            .split("`mesoraft ")
            .skip(1)
            .filter_map(|rest| rest.split('`').next())
        {
            wrong.extend(mistakes(typed, &known).into_iter().map(|it| format!("{path}: {it}")));
            seen += 1;
        }
    }
    ensure!(seen > 50, "only {seen} commands were found");
    ensure!(wrong.is_empty(), "messages are wrong:\n{}", wrong.join("\n"));
    Ok(())
}
