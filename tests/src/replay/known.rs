//! The list of known differences between the captured master and ours, `captures/differences.tsv`.
//!
//! It has to be complete and to stay true: a difference that is not in it fails the test, and so does a line of it that no
//! difference needs any more, unless it says that the difference depends on who is faster.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::player::Finding;

/// Instead of a kind: the capture is not played, because what it needs is not there yet.
const NOT_YET: &str = "not-yet";
/// Instead of a capture: the line is for the comparison with Apache's running master.
const LIVE: &str = "live";

/// Behind a kind: the difference is there or not, depending on which of two peers is faster.
const BY_CHANCE: char = '?';
/// Longest part of a value that is shown.
const SHOWN: usize = 300;

/// One line: number of the capture or `*`, message, place in it, kind, and the reason in words.
#[derive(Debug)]
struct Row {
    capture: String,
    message: String,
    place: String,
    kind: String,
    reason: String,
}

/// The whole list.
#[derive(Debug)]
pub struct Known {
    rows: Vec<Row>,
}

impl Known {
    /// Reads the file.
    pub fn read() -> Result<Self> {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("captures/differences.tsv");
        let text = std::fs::read_to_string(&path).with_context(|| format!("no {}", path.display()))?;
        let mut rows = Vec::new();
        for line in text.lines().filter(|line| !line.starts_with('#') && !line.is_empty()) {
            let parts: Vec<&str> = line.split('\t').collect();
            ensure!(parts.len() == 5, "not five columns: {line}");
            let mut parts = parts.into_iter().map(str::to_owned);
            let mut next = || parts.next().unwrap_or_default();
            rows.push(Row {
                capture: next(),
                message: next(),
                place: next(),
                kind: next(),
                reason: next(),
            });
        }
        Ok(Self { rows })
    }

    /// Numbers of the captures that cannot be played yet.
    pub fn not_yet(&self) -> BTreeSet<String> {
        let rows = self.rows.iter().filter(|row| row.kind == NOT_YET);
        rows.map(|row| row.capture.clone()).collect()
    }

    /// Every reason, each once.
    pub fn reasons(&self) -> BTreeSet<&str> {
        self.rows.iter().map(|row| row.reason.as_str()).collect()
    }

    /// Whether it is known that our master does not send such a message there.
    pub(super) fn is_missing(&self, capture: &str, message: &str) -> bool {
        let mut rows = self.rows.iter();
        rows.any(|row| {
            row.kind == "missing"
                && row.place.is_empty()
                && matches(&row.capture, capture)
                && matches(&row.message, message)
        })
    }

    /// What is wrong: differences without a line, as lines to be completed, and lines without a difference.
    pub fn judge(&self, findings: &[Finding]) -> String {
        let mut problems = String::new();
        let mut told = BTreeSet::new();
        let mut is_used = vec![false; self.rows.len()];
        for finding in findings {
            let mut is_known = false;
            for (row, is_used) in self.rows.iter().zip(&mut is_used) {
                if row.covers(finding) {
                    (is_known, *is_used) = (true, true);
                }
            }
            if is_known {
                continue;
            }
            let Finding {
                capture,
                message,
                difference,
            } = finding;
            let line = format!("{capture}\t{message}\t{}\t{}", difference.path, difference.kind.name());
            if told.insert(line.clone()) {
                let short = |value: &serde_json::Value| value.to_string().chars().take(SHOWN).collect::<String>();
                let (captured, ours) = (short(&difference.captured), short(&difference.ours));
                // Writing to a text cannot fail.
                writeln!(problems, "{line}\n    captured: {captured}\n    ours:     {ours}").ok();
            }
        }
        for (row, is_used) in self.rows.iter().zip(is_used) {
            let Row {
                capture,
                message,
                place,
                kind,
                ..
            } = row;
            if is_used || capture == LIVE || kind == NOT_YET || kind.ends_with(BY_CHANCE) {
                continue;
            }
            writeln!(problems, "no longer so: {capture}\t{message}\t{place}\t{kind}").ok();
        }
        problems
    }
}

impl Row {
    fn covers(&self, finding: &Finding) -> bool {
        self.kind.trim_end_matches(BY_CHANCE) == finding.difference.kind.name()
            && matches(&self.capture, &finding.capture)
            && matches(&self.message, &finding.message)
            && matches(&self.place, &finding.difference.path)
    }
}

/// `*` at the end stands for anything.
fn matches(pattern: &str, text: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(start) => text.starts_with(start),
        None => pattern == text,
    }
}
