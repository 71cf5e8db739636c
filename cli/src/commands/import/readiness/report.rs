//! The findings, and how they are printed.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use user_text::printable;

use super::settings::Settings;

/// Names that the table shows of one finding.
pub(super) const NAMES_SHOWN: usize = 5;

/// The most serious first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Level {
    Blocks,
    /// It could not be read, so it may block.
    Unknown,
    Differs,
    Works,
}

/// Equal findings of several hosts, frameworks or tasks become one.
#[derive(Debug, Default)]
pub(super) struct Findings(BTreeMap<(Level, String, &'static str), BTreeSet<String>>);

impl Findings {
    /// `subject` is whom it concerns; empty for the whole cluster.
    pub(super) fn add(&mut self, level: Level, subject: &str, text: impl Into<String>, remedy: &'static str) {
        let subjects = self.0.entry((level, text.into(), remedy)).or_default();
        subjects.extend((!subject.is_empty()).then(|| subject.to_owned()));
    }

    pub(super) fn works(&mut self, text: impl Into<String>) {
        self.add(Level::Works, "", text, "");
    }

    pub(super) fn into_part(self, settings: Settings) -> Part {
        let findings = self.0.into_iter().map(|((level, text, remedy), concerns)| Finding {
            level,
            text,
            remedy: Some(remedy).filter(|it| !it.is_empty()),
            concerns,
        });
        let mut findings = Vec::from_iter(findings);
        // Workloads matter more than flags.
        findings.sort_by_key(|it| (it.level, it.text.starts_with("--")));
        Part {
            ready: findings.iter().all(|it| it.level >= Level::Differs),
            findings,
            settings,
        }
    }
}

#[derive(Debug, Serialize)]
struct Finding {
    level: Level,
    text: String,
    remedy: Option<&'static str>,
    concerns: BTreeSet<String>,
}

/// About replacing the masters, or the agents.
#[derive(Debug, Serialize)]
pub(super) struct Part {
    ready: bool,
    findings: Vec<Finding>,
    settings: Settings,
}

#[derive(Debug, Serialize)]
pub(in crate::commands::import) struct Report {
    pub(super) masters: Part,
    pub(super) agents: Part,
}

impl Report {
    /// Agents can stay as they are, so only the masters count.
    pub(in crate::commands::import) fn is_ready(&self) -> bool {
        self.masters.ready
    }

    pub(in crate::commands::import) fn lines(&self) -> Vec<String> {
        let parts = [self.masters.lines("master"), self.agents.lines("agent")];
        let lines = parts.join(&String::new());
        lines.iter().map(|line| printable(line, usize::MAX)).collect()
    }
}

impl Part {
    fn lines(&self, program: &str) -> Vec<String> {
        let verdict = match self.findings.first().map(|it| it.level) {
            Some(Level::Blocks) => "blocked",
            Some(Level::Unknown) => "not fully checked",
            _ => "ready",
        };
        let mut lines = vec![format!("Replacing the {program}s: {verdict}")];
        for finding in &self.findings {
            let level = format!("{:?}", finding.level).to_lowercase();
            lines.push(format!("  {level:<7}  {}", finding.text));
            let mut names = Vec::from_iter(finding.concerns.iter().take(NAMES_SHOWN).cloned());
            let others = finding.concerns.len() - names.len();
            names.extend((others > 0).then(|| format!("and {others} more")));
            lines.extend((!names.is_empty()).then(|| format!("           concerns: {}", names.join(", "))));
            lines.extend(finding.remedy.map(|remedy| format!("           remedy: {remedy}")));
        }
        lines.push(String::new());
        lines.extend(self.settings.lines(program));
        lines
    }
}
