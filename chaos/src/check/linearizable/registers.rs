//! Registers: each holds one value, empty before the first write.
//!
//! The instant of a write is its commit: the register holds its value from then on. The instant of a read is when the
//! leader has confirmed that it leads: it returns what the register holds. An unknown write may have its instant at any
//! time after it was called, or never. A compare-and-set is a write if the register holds the expected value at its
//! instant, and is rejected only if it does not.

use std::collections::{BTreeMap, BTreeSet};

use super::super::Rule;
use super::super::facts::{At, Facts};
use super::super::verdict::{Finding, Findings};
use super::search::{Model, Operation, Searched, search};
use crate::history::{Call, Micros, Operation as Asked};

pub(crate) const RULE: Rule = Rule {
    name: "linearizable-registers",
    what: "the reads, writes and compare-and-sets of each register are linearizable",
    judge,
};

/// A register whose values are numbered; 0 is the empty text.
pub(crate) struct Register;

/// What is done to a register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// It becomes this.
    Write(usize),
    /// It is this.
    Read(usize),
    /// It is the first, and becomes the second.
    Swap(usize, usize),
    /// It is not this.
    Mismatch(usize),
}

impl Model for Register {
    type State = usize;
    type Action = Action;

    fn initial(&self) -> usize {
        0
    }

    fn step(&self, state: &usize, action: &Action) -> Vec<usize> {
        match action {
            Action::Write(value) => vec![*value],
            Action::Read(value) if value == state => vec![*state],
            Action::Swap(expected, value) if expected == state => vec![*value],
            Action::Mismatch(expected) if expected != state => vec![*state],
            Action::Read(_) | Action::Swap(..) | Action::Mismatch(_) => Vec::new(),
        }
    }

    fn is_read(&self, action: &Action) -> bool {
        matches!(action, Action::Read(_) | Action::Mismatch(_))
    }

    fn overwrites(&self) -> bool {
        true
    }
}

fn judge(facts: &Facts<'_>) -> Finding {
    let mut findings = Findings::default();
    let mut registers: BTreeMap<&str, Vec<At<'_, Call>>> = BTreeMap::new();
    for call in &facts.calls {
        if let Asked::Write { object, .. } | Asked::Read { object, .. } = &call.is.operation {
            registers.entry(object).or_default().push(*call);
        }
    }
    let expected = facts.expected_values();
    for (object, calls) in registers {
        let operations = operations(&calls, &expected);
        if operations.iter().all(|it| matches!(it.action, Action::Write(_))) {
            continue;
        }
        findings.look();
        match search(&Register, &operations, super::STEPS_MAX) {
            Searched::Linearizable => {}
            Searched::Not { stuck, among } => {
                let what = format!("no order of the calls on {object} explains the response in line {stuck}");
                findings.violated(what, among.into_iter().chain([stuck]));
            }
            Searched::Undecided => findings.undecided(format!(
                "abandoned the search for {object} after {} steps with {} calls",
                super::STEPS_MAX,
                operations.len()
            )),
        }
    }
    findings.finding()
}

/// What the search needs: no rejected plain writes, no unanswered reads, and no unknown writes that nothing can have
/// observed (they can be taken to have never happened).
fn operations<'a>(calls: &[At<'a, Call>], expected: &'a BTreeMap<u64, String>) -> Vec<Operation<Action>> {
    let mut numbers: BTreeMap<&str, usize> = BTreeMap::from([("", 0)]);
    let mut number = |value: &'a str| {
        let count = numbers.len();
        *numbers.entry(value).or_insert(count)
    };
    let (mut operations, mut observed, mut has_mismatch) = (Vec::new(), BTreeSet::new(), false);
    for call in calls {
        let expected = expected.get(&call.is.id).map(|value| number(value));
        let action = match (&call.is.operation, call.is.value(), expected) {
            (Asked::Read { .. }, Some(value), _) => Action::Read(number(value)),
            (Asked::Write { .. }, _, Some(expected)) if call.is.is_refused() => Action::Mismatch(expected),
            (Asked::Write { value, .. }, _, Some(expected)) => Action::Swap(expected, number(value)),
            (Asked::Write { value, .. }, _, None) if !call.is.is_refused() => Action::Write(number(value)),
            _ => continue,
        };
        match action {
            Action::Read(value) | Action::Swap(value, _) => drop(observed.insert(value)),
            Action::Mismatch(_) => has_mismatch = true,
            Action::Write(_) => {}
        }
        operations.push(Operation {
            line: call.line,
            called: call.is.called,
            returned: Some(call.is.latest()).filter(|at| *at != Micros::MAX),
            action,
        });
    }
    operations.retain(|it| match it.action {
        Action::Write(value) | Action::Swap(_, value) => {
            it.returned.is_some() || has_mismatch || observed.contains(&value)
        }
        _ => true,
    });
    operations
}

#[cfg(test)]
#[path = "registers_tests.rs"]
mod tests;
