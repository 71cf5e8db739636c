//! ZooKeeper's guarantees, as its Programmer's Guide states them. The register checks cover linearizability.

pub(super) mod ephemerals;
pub(super) mod locks;
pub(super) mod order;
pub(super) mod sessions;
#[cfg(test)]
mod tests;
pub(super) mod watches;

use super::facts::Facts;
use super::verdict::Findings;
use crate::history::zookeeper::{EVENT, Observation};
use crate::history::{Micros, Sight};

/// The time within which a healthy cluster with a stable leader must expire a silent session.
pub(crate) fn expiry_bound(timeout: Micros, pace: u32) -> Micros {
    2 * timeout + 10_000_000 / Micros::from(pace.max(1))
}

struct Observed<'a> {
    line: usize,
    at: Micros,
    session: &'a str,
    what: Observation,
}

fn observations<'a>(facts: &Facts<'a>, findings: &mut Findings) -> Vec<Observed<'a>> {
    let mut all = Vec::new();
    for seen in &facts.seen {
        let (line, at) = (seen.line, seen.is.at);
        if let Sight::StreamEvent {
            event,
            subject: session,
            state,
            ..
        } = &seen.is.what
            && event == EVENT
        {
            match serde_json::from_str(state) {
                Ok(what) => all.push(Observed {
                    line,
                    at,
                    session,
                    what,
                }),
                Err(error) => findings.undecided(format!("line {line} is not a ZooKeeper observation: {error}")),
            }
        }
    }
    all
}
