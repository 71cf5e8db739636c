//! Verdicts as lines for people and programs, and the exit code that follows from them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use chaos::check::{self, Conclusion, Finding, Porcupine, Verdicts, porcupine};
use chaos::history::History;

use crate::output::{say, table};

/// Violations of one check that are printed; the report has more.
const SHOWN_MAX: usize = 3;

/// How the reasons begin that a longer run removes. They are stored in histories as text.
const TOO_SHORT: &str = "run too short: ";

/// Whether an independent checker is asked too.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct PorcupineFlags {
    /// Also check the history with Porcupine, an independent linearizability checker; needs Go to build it on first use
    #[arg(long = "porcupine")]
    porcupine: bool,

    /// Directory in which Porcupine is built and cached [default: under the system's temporary directory]
    #[arg(long = "porcupine_cache", value_name = "DIR", requires = "porcupine")]
    porcupine_cache: Option<PathBuf>,
}

/// The verdicts on a history, and what limits them.
pub(super) struct Judged {
    pub(super) verdicts: Verdicts,
    /// By the name of the check.
    excused: BTreeMap<String, BTreeMap<&'static str, u64>>,
    starved_seconds: u64,
}

impl PorcupineFlags {
    /// Judges a history, which `file` holds.
    pub(super) fn judge(&self, history: &History, file: &Path) -> Judged {
        let cache = self.porcupine_cache.clone();
        let cache = cache.unwrap_or_else(|| std::env::temp_dir().join("mesoraft-porcupine"));
        let asked = match self.porcupine {
            false => Porcupine::No,
            true => Porcupine::Yes {
                history: file,
                cache: &cache,
                timeout: porcupine::TIMEOUT,
            },
        };
        let (excused, verdicts) = check::judge(history)
            .into_iter()
            .map(|it| ((it.verdict.check.clone(), it.excused), it.verdict))
            .unzip();
        Judged {
            verdicts: check::conclude(history, verdicts, &asked),
            excused,
            starved_seconds: check::starved_time(history) / 1_000_000,
        }
    }
}

/// Prints a line for each check and defect, and what they amount to.
pub(super) fn print(judged: &Judged) {
    let verdicts = &judged.verdicts;
    let mut rows = Vec::new();
    let mut details = Vec::new();
    for verdict in &verdicts.verdicts {
        let (word, mut detail) = match &verdict.finding {
            Finding::Held { looked_at } => ("held", format!("{looked_at} checked")),
            Finding::Violated { count, violations } => {
                let shown = violations.iter().take(SHOWN_MAX);
                details.extend(shown.map(|violation| {
                    format!(
                        "  {}: {} (lines {:?})",
                        verdict.check, violation.what, violation.evidence
                    )
                }));
                ("VIOLATED", format!("{count} times"))
            }
            Finding::Undecided { why } => ("undecided", why.clone()),
            Finding::NothingToCheck => ("-", "nothing to check".to_owned()),
        };
        for (excuse, count) in judged.excused.get(&verdict.check).into_iter().flatten() {
            detail += &format!(", {count} excused as {excuse}");
        }
        rows.push(vec![word.to_owned(), verdict.check.clone(), detail]);
    }
    table(&rows).iter().for_each(|line| say(line));
    details.iter().flat_map(|detail| detail.lines()).for_each(say);
    for defect in &verdicts.defects {
        say(&format!("VIOLATED  {defect}"));
    }
    let (short, invalid): (Vec<_>, Vec<_>) = verdicts
        .not_valid
        .iter()
        .partition(|reason| reason.starts_with(TOO_SHORT));
    for reason in invalid {
        say(&format!("not valid: {reason}"));
    }
    if let seconds @ 1.. = judged.starved_seconds {
        say(&format!(
            "starved of CPU time for {seconds} s, which time bounds do not count"
        ));
    }
    let calls = verdicts.acknowledged;
    let conclusion = match verdicts.conclusion() {
        Conclusion::Held => format!("verdict: everything held ({calls} acknowledged calls)"),
        Conclusion::Violated => format!("verdict: VIOLATED ({calls} acknowledged calls)"),
        Conclusion::NotDecided if !short.is_empty() => format!(
            "verdict: not decided ({calls} acknowledged calls): no violation, but the run was too short: {}",
            shortfall(&short)
        ),
        Conclusion::NotDecided => format!("verdict: not decided ({calls} acknowledged calls)"),
    };
    let idle = verdicts
        .verdicts
        .iter()
        .filter(|it| it.finding == Finding::NothingToCheck);
    match Vec::from_iter(idle.map(|it| it.check.as_str())).join(", ") {
        idle if idle.is_empty() => say(&conclusion),
        idle => say(&format!("{conclusion}; nothing to check for: {idle}")),
    }
}

/// What a run was too short to show, in one sentence.
fn shortfall(reasons: &[&String]) -> String {
    let (mut faults, mut parts) = (Vec::new(), Vec::new());
    for reason in reasons {
        let reason = reason.trim_start_matches(TOO_SHORT);
        match reason
            .strip_prefix("fault ")
            .and_then(|rest| rest.strip_suffix(" never completed"))
        {
            Some(fault) => faults.push(fault),
            None => parts.push(reason.to_owned()),
        }
    }
    if !faults.is_empty() {
        parts.push(format!("faults not tested: {}", faults.join(", ")));
    }
    parts.join("; ")
}

/// The gravest of several.
pub(super) fn gravest(conclusions: impl IntoIterator<Item = Conclusion>) -> Conclusion {
    let gravity = |conclusion: &Conclusion| match conclusion {
        Conclusion::Held => 0,
        Conclusion::NotDecided => 1,
        Conclusion::Violated => 2,
    };
    conclusions
        .into_iter()
        .max_by_key(gravity)
        .unwrap_or(Conclusion::NotDecided)
}
