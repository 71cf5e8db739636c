//! Storage seeds: replicated logs with automatic repair, learners and spares, on disks that get damaged.
//!
//! The state machine only lists the commands, so a seed is cheap. `member` is one machine, `world` runs and checks them all, and
//! `scenarios` decides what happens.

mod member;
mod scenarios;
mod world;

use anyhow::{Context, Result};
use chaos::fault::FileDamage;

use self::scenarios::SCENARIOS;
use self::world::World;
use crate::oracle::Violation;
use crate::random::Random;
use crate::run::{Report, Request};
use crate::trace::Trace;

/// Seeds from this one on are storage seeds.
pub(crate) const FIRST_SEED: u64 = 2_000_000_000;
/// The beginning of the names of this module's counters.
pub(crate) const COUNTERS: &str = "storage/";

/// The counters that a long run has to reach.
pub(crate) fn expected() -> impl Iterator<Item = String> {
    let files = ["db", "journal", "reached", "large", "snapshot"].map(|file| format!("file/{file}"));
    let events = [
        "wiped",
        "repaired",
        "damaged-during-repair",
        "damaged-without-leader",
        "scrub-repaired",
        "promoted",
        "removed",
    ];
    let names = SCENARIOS
        .iter()
        .map(|(name, ..)| *name)
        .chain(events)
        .map(str::to_owned);
    let kinds = FileDamage::ALL.iter().map(|kind| format!("{kind:?}"));
    names.chain(files).chain(kinds).map(|name| format!("{COUNTERS}{name}"))
}

/// Why a run ends early.
enum Stop {
    Violated(&'static str, String),
    Harness(anyhow::Error),
}

impl From<anyhow::Error> for Stop {
    fn from(error: anyhow::Error) -> Self {
        Stop::Harness(error)
    }
}

type Outcome<T = ()> = Result<T, Stop>;

pub(crate) fn run(request: &Request) -> Result<Report> {
    let trace = Trace::new(request.trace.as_deref()).context("cannot write the trace")?;
    let mut random = Random::of(request.seed, "storage");
    let weighted = Vec::from_iter(SCENARIOS.iter().flat_map(|it| std::iter::repeat_n(it, it.1)));
    let (name, _, scenario) = **random.one_of(&weighted);
    let mut world = World::new(request, name == "spare", random, trace.clone());
    world.count(name);
    let outcome = world
        .begin()
        .and_then(|()| scenario(&mut world))
        .and_then(|()| world.end());
    let violation = match outcome {
        Ok(()) => None,
        Err(Stop::Violated(rule, what)) => Some(Violation {
            rule: rule.to_owned(),
            what: format!("{name}: {what}"),
        }),
        Err(Stop::Harness(error)) => return Err(error),
    };
    let (hash, events) = trace.finish()?;
    Ok(Report {
        seed: request.seed,
        violations: violation.into_iter().collect(),
        coverage: world.counters.all(),
        trace: format!("{hash:016x}"),
        events,
        simulated: world.now() / 1_000,
        ..Report::default()
    })
}
