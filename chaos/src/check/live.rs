//! The verdicts of the checks of [`crate::lifecycle`] and [`crate::partial`]. These look at the live cluster, so a history
//! holds only their results: the number of items examined as coverage, and each violation as a remark.

use super::facts::Facts;
use super::starvation::Starvation;
use super::verdict::{Finding, Findings, Verdict};
use crate::history::{History, Phase, Record};
use crate::lifecycle::Check;

/// Followed by a check's name, the name of its coverage record.
pub(crate) const EXAMINED: &str = "examined/";

/// The text of the remark for a violation.
pub(crate) fn remark(check: &str, what: &str) -> String {
    format!("{check}: {what}")
}

fn checks() -> impl Iterator<Item = &'static str> {
    Check::ALL
        .iter()
        .map(|check| check.name())
        .chain(crate::partial::CHECKS)
}

/// Whether a remark is reported through one of these verdicts.
pub(super) fn is_violation(text: &str) -> bool {
    checks().any(|check| text.starts_with(&remark(check, "")))
}

/// Only of the checks that the run had.
pub(super) fn verdicts(history: &History) -> impl Iterator<Item = Verdict> {
    let facts = Facts::of(history);
    let faults = facts.began(Phase::Faults).unwrap_or(0)..facts.began(Phase::Healed).unwrap_or(facts.end);
    let starvation = Starvation::of(&facts).explains_timeout(&faults);
    checks().filter_map(move |check| {
        // All checks of partial failures rest on time bounds.
        let starvation = starvation.as_ref().filter(|_| crate::partial::CHECKS.contains(&check));
        let (mut examined, mut findings) = (None, Findings::default());
        let prefix = remark(check, "");
        for (index, record) in history.records.iter().enumerate() {
            match record {
                Record::Coverage(it) if it.name.strip_prefix(EXAMINED) == Some(check) => examined = Some(it.count),
                Record::Remark(it) => {
                    if let Some(what) = it.text.strip_prefix(&prefix) {
                        findings.late(starvation.cloned(), what.to_owned(), [index + 1]);
                    }
                }
                _ => {}
            }
        }
        let finding = match (findings.finding(), examined?) {
            (Finding::NothingToCheck, looked_at @ 1..) => Finding::Held { looked_at },
            (finding, _) => finding,
        };
        Some(Verdict {
            check: check.to_owned(),
            finding,
        })
    })
}
