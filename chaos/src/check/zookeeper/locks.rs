//! Mutual exclusion and fairness of the lock recipe. Clocks prove neither, because a holder may lose its session at any time;
//! the versions of the protected node do.

use std::collections::BTreeMap;

use super::{Observation, Observed, observations};
use crate::check::verdict::Findings;
use crate::check::{Facts, Finding, Rule};

pub(crate) const RULE: Rule = Rule {
    name: "zk-locks",
    what: "a lock has one holder at a time, in the order of sequence numbers, which are unique",
    judge,
};

fn judge(facts: &Facts<'_>) -> Finding {
    let mut findings = Findings::default();
    let (mut tickets, mut holders) = (BTreeMap::new(), Vec::new());
    for Observed { line, what, .. } in observations(facts) {
        match what {
            Observation::Queued(ticket) => {
                if let Some(other) = tickets.insert(ticket, line) {
                    findings.violated(format!("sequence number {ticket} was assigned twice"), [other, line]);
                }
            }
            Observation::Held { ticket, read, written } => {
                findings.look();
                holders.push((written, ticket, line));
                if written != read.wrapping_add(1) {
                    findings.violated(
                        format!("holder {ticket} read version {read} and then wrote {written}"),
                        [line],
                    );
                }
            }
            _ => {}
        }
    }
    holders.sort_unstable();
    for [(before, first, earlier), (after, second, line)] in holders.array_windows().copied() {
        if before == after || first > second {
            let what = format!("holder {first} wrote version {before}, and holder {second} version {after}");
            findings.violated(what, [earlier, line]);
        }
    }
    findings.finding()
}
