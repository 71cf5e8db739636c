//! Availability over time: when writes paused, and how long the liveness check allowed them to.

use serde::Serialize;

use super::figures;
use crate::check::{Facts, liveness};
use crate::history::{Micros, Phase};

/// A pause of writes from this length on is an outage: shorter ones are what an election costs.
pub(super) const OUTAGE_MIN: Micros = 500_000;

/// Availability of writes from the first fault to the end of the load.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Availability {
    pub(super) from: Micros,
    pub(super) to: Micros,
    /// Part of that time outside of outages, from 0 to 1; `None` if there was no such time.
    pub(super) share: Option<f64>,
    /// Begin and end of each outage.
    pub(super) outages: Vec<(Micros, Micros)>,
    /// Longest pause that the liveness check allows, over time.
    pub(super) bounds: Vec<Allowance>,
}

/// A time with one bound.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Allowance {
    pub(super) from: Micros,
    pub(super) to: Micros,
    /// For a pause that begins at `from`; `None` while no progress is required.
    pub(super) pause: Option<Micros>,
}

impl Availability {
    pub(super) fn of(facts: &Facts<'_>) -> Availability {
        let to = facts.began(Phase::End).unwrap_or(facts.end);
        let from = facts.began(Phase::Faults).unwrap_or(to).min(to);
        let periods = liveness::periods(facts);
        // A run that the liveness check does not judge has no probe.
        let mut marks: Vec<Micros> = match periods.is_empty() {
            true => figures::acknowledged_writes(facts),
            false => liveness::acknowledged(facts)
                .iter()
                .map(|write| write.is.latest())
                .collect(),
        };
        marks.retain(|at| (from..to).contains(at));
        marks.insert(0, from);
        marks.push(to);
        let pauses = marks.windows(2).map(|pair| (pair[0], pair[1]));
        let outages: Vec<_> = pauses.filter(|(from, to)| to - from >= OUTAGE_MIN).collect();
        let lost: Micros = outages.iter().map(|(from, to)| to - from).sum();
        let mut bounds = Vec::new();
        for period in periods {
            let adapted = period.bound.map_or(period.to, |bound| bound.adapted);
            let adapted = adapted.clamp(period.from, period.to);
            for (from, to) in [(period.from, adapted), (adapted, period.to)] {
                let pause = period.bound.ok().map(|bound| bound.deadline(from) - from);
                bounds.extend((from < to).then_some(Allowance { from, to, pause }));
            }
        }
        Availability {
            from,
            to,
            share: (to > from).then(|| 1.0 - lost as f64 / (to - from) as f64),
            outages,
            bounds,
        }
    }
}
