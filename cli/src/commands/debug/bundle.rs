//! The files of a debug bundle, and the summary that is read first.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use pages::page::OverviewPage;
use serde::de::DeserializeOwned;

use super::redact;
use crate::output::shown;

/// How many different warnings of each log are in the summary.
const WARNINGS_MAX: usize = 8;

pub(super) struct Bundle {
    status: Vec<String>,
    /// By their path in the archive; redacted.
    files: BTreeMap<String, String>,
    /// Names of files by their folder and the reason why they are missing.
    missing: BTreeMap<(String, String), Vec<String>>,
}

impl Bundle {
    pub(super) fn new(status: Vec<String>) -> Self {
        Bundle {
            status,
            files: BTreeMap::new(),
            missing: BTreeMap::new(),
        }
    }

    pub(super) fn add(&mut self, path: String, content: anyhow::Result<Vec<u8>>) {
        match content {
            Ok(bytes) => drop(self.files.insert(path, redact::file(&bytes))),
            Err(error) => {
                let (folder, name) = path.rsplit_once('/').unwrap_or(("", &path));
                self.missing
                    .entry((folder.to_owned(), format!("{error:#}")))
                    .or_default()
                    .push(name.to_owned());
            }
        }
    }

    /// The files of this name, as far as this release understands them.
    pub(super) fn views<T: DeserializeOwned>(&self, name: &str) -> impl Iterator<Item = T> {
        let named = self.files.iter().filter(move |(path, _)| path.ends_with(name));
        named.filter_map(|(_, text)| serde_json::from_str(text).ok())
    }

    pub(super) fn summary(&self) -> String {
        let problems = self
            .views::<OverviewPage>("overview.json")
            .flat_map(|view| view.problems);
        let mut sections = vec![
            ("Status".to_owned(), self.status.clone()),
            (
                "Problems reported by the leader".to_owned(),
                problems
                    .map(|problem| format!("{} {}", problem.text, problem.advice))
                    .collect(),
            ),
        ];
        let logs = self.files.iter().filter(|(path, _)| path.ends_with(".log"));
        sections.extend(logs.map(|(path, log)| (format!("Latest warnings in {path}"), warnings(log))));
        let missing = self
            .missing
            .iter()
            .map(|((folder, reason), names)| format!("{folder} ({}): {reason}", names.join(", ")));
        sections.push(("Not collected".to_owned(), missing.collect()));
        let mut text = format!("Debug bundle of mesoraft {}\n", env!("CARGO_PKG_VERSION"));
        for (title, lines) in sections.iter().filter(|(_, lines)| !lines.is_empty()) {
            text += &format!("\n{title}\n");
            text.extend(lines.iter().map(|line| format!("  {}\n", shown(&redact::urls(line)))));
        }
        text
    }

    /// Writes the archive whole or not at all, readable by its owner only. It unpacks into `folder`.
    pub(super) fn save(&self, file: &Path, folder: &str) -> anyhow::Result<()> {
        let partial = tempfile::NamedTempFile::new_in(file.parent().unwrap_or(file))?;
        let mut archive = tar::Builder::new(GzEncoder::new(partial, Compression::default()));
        for (path, text) in [(&"summary.txt".to_owned(), &self.summary())]
            .into_iter()
            .chain(&self.files)
        {
            let mut header = tar::Header::new_gnu();
            header.set_size(text.len() as u64);
            header.set_mode(0o600);
            header.set_mtime(jiff::Timestamp::now().as_second().unsigned_abs());
            archive.append_data(&mut header, format!("{folder}/{path}"), text.as_bytes())?;
        }
        archive.into_inner()?.finish()?.persist_noclobber(file)?;
        Ok(())
    }
}

/// What a line of a log, text or JSON, says after its time and level, if it has one of these levels.
pub(super) fn after_level<'a>(line: &'a str, levels: [&str; 2]) -> Option<&'a str> {
    let (_, rest) = line.split_once(if line.starts_with('{') { "\"level\":\"" } else { " " })?;
    levels.iter().find_map(|level| rest.trim_start().strip_prefix(level))
}

/// The latest warnings and errors, oldest first. Of those that differ only in numbers, the last stands for all.
fn warnings(log: &str) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let is_new = |line: &&str| {
        after_level(line, ["WARN", "ERROR"]).is_some_and(|text| seen.insert(text.replace(char::is_numeric, "")))
    };
    let mut latest: Vec<String> = log
        .lines()
        .rev()
        .filter(is_new)
        .take(WARNINGS_MAX)
        .map(str::to_owned)
        .collect();
    latest.reverse();
    latest
}
