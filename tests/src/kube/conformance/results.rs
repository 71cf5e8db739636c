//! What came of the specifications, over all attempts, and the page that says it.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fmt, fs};

use anyhow::{Result, ensure};
use serde_json::Value;

use crate::kube::fleet::text;

/// So much of a failure's message is quoted.
const QUOTE_CHARS_MAX: usize = 200;

#[derive(Default)]
struct Attempts {
    has_passed: bool,
    /// Their messages.
    failures: Vec<String>,
}

/// By the names of all specifications, also those that were not selected.
pub struct Results(BTreeMap<String, Attempts>);

impl Results {
    /// Reads the file of [`Selection::run`](super::Selection::run).
    pub fn read(file: &Path) -> Result<Self> {
        let mut results: BTreeMap<String, Attempts> = BTreeMap::new();
        let one_line = |words: &str| words.split_whitespace().collect::<Vec<_>>().join(" ");
        for line in fs::read_to_string(file)?.lines() {
            let line: Value = serde_json::from_str(line)?;
            let name = one_line(&text(&line["name"]).replace("[Conformance]", ""));
            let attempts = results.entry(name).or_default();
            match text(&line["state"]) {
                "passed" => attempts.has_passed = true,
                "skipped" | "interrupted" => {}
                _ => attempts
                    .failures
                    .push(one_line(text(&line["message"])).chars().take(QUOTE_CHARS_MAX).collect()),
            }
        }
        ensure!(!results.is_empty(), "the results file contains no tests");
        Ok(Results(results))
    }

    /// How many specifications there are.
    pub fn total(&self) -> usize {
        self.0.len()
    }

    /// How many have passed at some attempt.
    pub fn passed(&self) -> usize {
        self.0.values().filter(|attempts| attempts.has_passed).count()
    }

    /// How many have failed at every attempt.
    pub fn failed(&self) -> usize {
        self.those(false, true).count()
    }

    fn those(&self, has_passed: bool, has_failed: bool) -> impl Iterator<Item = (&String, &Attempts)> {
        self.0
            .iter()
            .filter(move |(_, it)| it.has_passed == has_passed && it.failures.is_empty() != has_failed)
    }

    /// `reasons` are by parts of names, for what has failed or was left out. The first that applies counts.
    pub fn page(&self, about: &str, reasons: &[(&str, &str)]) -> String {
        let reason = |name: &str| {
            reasons
                .iter()
                .find(|(part, _)| name.contains(part))
                .map(|(_, reason)| *reason)
        };
        let failure = |(name, attempts): (&String, &Attempts)| match reason(name) {
            Some(reason) => format!("* {name}: {reason}\n"),
            None => format!("* {name}: `{}`\n", attempts.failures.join("`, `")),
        };
        let mut left_out: BTreeMap<&str, usize> = BTreeMap::new();
        for (name, _) in self.those(false, false) {
            let why = reason(name).unwrap_or("not selected, not reached, or skipped by the test itself");
            *left_out.entry(why).or_default() += 1;
        }
        let left_out = left_out.iter().map(|(why, count)| format!("* {why} ({count})\n"));
        let sections: [(&str, String); 3] = [
            ("Failed", self.those(false, true).map(failure).collect()),
            ("Passed after a failure", self.those(true, true).map(failure).collect()),
            ("Skipped", left_out.collect()),
        ];
        let mut page = format!(
            "# Conformance\n\nKubernetes 1.36.8 has {} `[Conformance]` tests: {self}.\n{about}\n",
            self.total()
        );
        for (title, lines) in sections.iter().filter(|(_, lines)| !lines.is_empty()) {
            page.push_str(&format!("\n## {title}\n\n{}\n", lines.trim_end()));
        }
        page
    }
}

impl fmt::Display for Results {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (passed, failed, at_once) = (self.passed(), self.failed(), self.those(true, false).count());
        write!(
            formatter,
            "{} ran, {passed} passed ({at_once} at the first attempt), {failed} failed",
            passed + failed
        )
    }
}
