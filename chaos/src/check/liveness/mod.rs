//! While a majority of the masters can communicate and write, writes are acknowledged.
//!
//! [`periods`] divides a run at each begin and end of a fault, and derives a bound for each period from the conditions in force.
//! The rule is broken when the [probe](crate::probe) gets no acknowledgement for longer than that.
//!
//! A history that states no [conditions](crate::conditions) has nothing to check: it is of an earlier release, or of a cluster
//! whose faults a hook injected.

mod periods;
#[cfg(test)]
mod tests;

pub(crate) use self::periods::periods;
use super::Rule;
use super::facts::{At, Facts};
use super::starvation::Starvation;
use super::verdict::Findings;
use crate::history::Call;
use crate::probe;

pub(super) const RULE: Rule = Rule {
    name: "liveness",
    what: "while a majority can communicate and write, a write is acknowledged within a bound derived from the conditions",
    judge: |facts| examine(facts).finding(),
};

/// The probe's acknowledged writes, in the order of their acknowledgement.
pub(crate) fn acknowledged<'a>(facts: &Facts<'a>) -> Vec<At<'a, Call>> {
    let counts = |call: &&At<'a, Call>| call.is.client.starts_with(probe::CLIENT) && call.is.is_acknowledged();
    let mut writes: Vec<At<'a, Call>> = facts.calls.iter().filter(counts).copied().collect();
    writes.sort_by_key(|write| write.is.latest());
    writes
}

pub(super) fn examine(facts: &Facts<'_>) -> Findings {
    let mut findings = Findings::default();
    let writes = acknowledged(facts);
    let starvation = Starvation::of(facts);
    for period in periods(facts) {
        let until = |at| writes.partition_point(|write| write.is.latest() <= at);
        let during = &writes[until(period.from)..until(period.to)];
        let marks = during.iter().map(|write| (write.is.latest(), Some(write.line)));
        let (mut since, mut line) = (period.from, None);
        for (at, next_line) in marks.chain([(period.to, None)]) {
            let bound = match period.bound {
                Ok(bound) => bound,
                Err(excuse) => {
                    if at - since > periods::DETECTION + periods::PROBING {
                        findings.excuse(excuse);
                    }
                    since = at;
                    continue;
                }
            };
            let deadline = bound.deadline(since);
            // A period that ends before the deadline, without a write, shows nothing.
            if next_line.is_some() || at > deadline {
                findings.look();
            }
            if at > deadline {
                let what = format!(
                    "no write was acknowledged for {} ms from {} ms on, although a majority could communicate and write: \
                     expected at most {} ms with round trips of {} ms and syncs of {} ms",
                    (at - since) / 1_000,
                    since / 1_000,
                    (deadline - since) / 1_000,
                    bound.round_trip / 1_000,
                    bound.sync / 1_000
                );
                let evidence = period.faults.iter().copied().chain(line).chain(next_line);
                findings.late(starvation.explains(&(since..at), deadline - since), what, evidence);
            }
            (since, line) = (at, next_line);
        }
    }
    findings
}
