//! The checks and their results.

use std::collections::BTreeMap;
use std::fmt::{Display, Formatter};
use std::time::Duration;

/// A property that holds within a bound after the faults have stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Check {
    /// Every framework can run a new task on every agent.
    Launches,
    /// Master, agent, framework and the machine's processes agree on every task.
    Agreement,
    /// All resources are offered again or accounted for, and volumes have their data.
    Resources,
    /// Nothing is pending, and nothing is left behind, such as a task of a framework that was torn down.
    NothingLeft,
    /// No task was started twice.
    RunsOnce,
}

impl Check {
    /// All checks.
    pub const ALL: &'static [Check] = &[
        Check::Launches,
        Check::Agreement,
        Check::Resources,
        Check::NothingLeft,
        Check::RunsOnce,
    ];

    /// The name in verdicts.
    pub const fn name(self) -> &'static str {
        match self {
            Check::Launches => "lifecycle-launches-work",
            Check::Agreement => "lifecycle-views-agree",
            Check::Resources => "lifecycle-resources-kept",
            Check::NothingLeft => "lifecycle-nothing-left",
            Check::RunsOnce => "lifecycle-runs-once",
        }
    }
}

/// A violated check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The check.
    pub check: Check,
    /// The task, agent or resource that is wrong, and how.
    pub what: String,
    /// Indexes into [`Report::steps`] of the last steps that concern its machine, its framework or the masters.
    pub steps: Vec<usize>,
}

/// A step of the operator, or something that it saw.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// Time since the start.
    pub at: Duration,
    /// A hostname, a framework's name or `masters`.
    pub target: String,
    /// The description.
    pub what: String,
}

impl Display for Step {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> std::fmt::Result {
        let seconds = self.at.as_secs_f64();
        write!(formatter, "{seconds:.3}s {}: {}", self.target, self.what)
    }
}

/// The result of a run. The checks run in stages and stop after the first stage with a violation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The violations.
    pub violations: Vec<Violation>,
    /// The number of items that each check examined.
    pub examined: BTreeMap<Check, u64>,
    /// Failures of the harness, which make the run inconclusive.
    pub failures: Vec<String>,
    /// Coverage: `done/OPERATION`, `skipped/OPERATION`, `unsupported/OPERATION`, `launched/KIND`, `update/STATE`, ...
    pub counts: BTreeMap<String, u64>,
    /// All steps, in order.
    pub steps: Vec<Step>,
}

impl Report {
    /// A violation with its steps, one per line.
    pub fn explain(&self, violation: &Violation) -> String {
        let steps = violation.steps.iter().filter_map(|index| self.steps.get(*index));
        steps.fold(violation.what.clone(), |text, step| format!("{text}\n    {step}"))
    }
}
