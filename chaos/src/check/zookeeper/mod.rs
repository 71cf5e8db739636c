//! ZooKeeper's guarantees, as its Programmer's Guide states them. The register checks cover linearizability.

pub(super) mod ephemerals;
pub(super) mod locks;
pub(super) mod order;
pub(super) mod sessions;
#[cfg(test)]
mod tests;
pub(super) mod watches;

use super::facts::Facts;
use crate::history::{Micros, Observation, Sight};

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

fn observations<'a>(facts: &Facts<'a>) -> Vec<Observed<'a>> {
    let observed = facts.seen.iter().filter_map(|seen| match &seen.is.what {
        Sight::ZooKeeper { session, what, .. } => Some(Observed {
            line: seen.line,
            at: seen.is.at,
            session,
            what: what.clone(),
        }),
        _ => None,
    });
    observed.collect()
}
