//! `simulate many`: seeds on all cores, a process for each, with what failed made small.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use chaos::fault::FaultKind;
use planted::Bug;

use super::children::{Child, Outcome, Pool, wall_seconds};
use super::summary::Book;
use super::{HARNESS, HELD, VIOLATED, shrink};
use crate::guarantees::{self, Guarantee};
use crate::plan::{Plan, kinds_or_all};
use crate::run::Report;
use crate::{expected, mechanisms};

/// Seeds from which on a run is long: everything has to have been reached. The rarest event comes once in some 700.
const LONG: u64 = 5_000;
/// Seeds that are run for one guarantee at most.
const EXERCISES_MAX: usize = 200;
/// Failures that are made small; others are only named.
const SHRUNK_MAX: usize = 5;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// How many seeds; without it, as many as there is time for
    #[arg(long, required_unless_present = "minutes")]
    seeds: Option<u64>,
    /// The first seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Begins no further seed after so many minutes
    #[arg(long)]
    minutes: Option<f64>,
    /// Seeds at once; as many as there are cores by default
    #[arg(long)]
    jobs: Option<usize>,
    /// Number of masters, if the seeds are not to decide
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=5))]
    masters: Option<u8>,
    /// Kinds of faults to draw from; all by default
    #[arg(long, value_delimiter = ',')]
    faults: Vec<FaultKind>,
    /// A planted bug
    #[arg(long)]
    planted: Option<Bug>,
    /// Then runs suitable seeds for each guarantee that none has exercised
    #[arg(long, conflicts_with_all = ["masters", "faults", "planted"])]
    exercise_all: bool,
    /// Goes on after violations and makes none small
    #[arg(long)]
    keep_going: bool,
    /// Time in which a failure is made small, seconds
    #[arg(long, default_value_t = 60)]
    shrink_seconds: u64,
    /// Adds what was found and reached to this file, under the commit of the sources
    #[arg(long, conflicts_with_all = ["masters", "faults", "planted"])]
    summary: Option<PathBuf>,
}

impl Arguments {
    fn child(&self, seed: u64) -> Child {
        Child {
            seed,
            masters: self.masters,
            faults: self.faults.clone(),
            planted: self.planted,
            only: None,
            checks: &[],
        }
    }
}

/// Runs them; the exit code.
pub(super) fn main(arguments: &Arguments) -> u8 {
    match many(arguments) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("simulate: {error:#}");
            HARNESS
        }
    }
}

/// What the seeds have given so far.
#[derive(Default)]
struct Tally {
    done: u64,
    simulated: u64,
    coverage: BTreeMap<String, u64>,
    violated: Vec<(Child, Report)>,
    undecided: u64,
    broken: u64,
}

impl Tally {
    fn add(&mut self, child: Child, outcome: Outcome) {
        self.done += 1;
        let report = match outcome {
            Outcome::Report(report) => *report,
            Outcome::Broken(reason) => {
                println!("seed {}: the simulation itself failed: {reason}", child.seed);
                println!("  reproduce: {}", child.command());
                self.broken += 1;
                return;
            }
        };
        self.simulated += report.simulated;
        for (name, count) in &report.coverage {
            *self.coverage.entry(name.clone()).or_default() += count;
        }
        if let Some(violation) = report.violations.first() {
            println!("seed {}: VIOLATION {}: {}", child.seed, violation.rule, violation.what);
            println!("  reproduce: {}", child.command());
            self.violated.push((child, report));
        } else if report.is_undecided() {
            println!("seed {}: a checker gave up", child.seed);
            println!("  reproduce: {}", child.command());
            self.undecided += 1;
        } else if let excuses @ [_, ..] = &Vec::from_iter(report.excuses().into_keys())[..] {
            println!("seed {}: excused: {}", child.seed, excuses.join(", "));
        }
    }

    /// Runs seeds with the faults of a guarantee until one has exercised it. Returns whether one has.
    fn exercise(&mut self, pool: &mut Pool, arguments: &Arguments, guarantee: &Guarantee) -> Result<bool> {
        let (faults, kinds) = (guarantee.faults(), kinds_or_all(&guarantee.faults()));
        let seeds = (arguments.seed..).filter(|seed| (guarantee.suits)(&Plan::of(*seed, None, &kinds)));
        for seed in seeds.take(EXERCISES_MAX) {
            if guarantee.is_exercised(&self.coverage) {
                break;
            }
            pool.start(Child {
                faults: faults.clone(),
                ..arguments.child(seed)
            })?;
            if let Some((child, outcome)) = pool.next()? {
                self.add(child, outcome);
            }
        }
        Ok(guarantee.is_exercised(&self.coverage))
    }
}

fn many(arguments: &Arguments) -> Result<u8> {
    let began = wall_seconds()?;
    let deadline = arguments.minutes.map(|minutes| began + minutes * 60.0);
    let end = arguments
        .seeds
        .map_or(u64::MAX, |seeds| arguments.seed.saturating_add(seeds));
    let mut pool = Pool::new(arguments.jobs)?;
    let mut next = arguments.seed;
    let mut tally = Tally::default();
    let mut book = arguments.summary.as_deref().map(Book::open).transpose()?;
    loop {
        let late = match deadline {
            Some(deadline) => wall_seconds()? > deadline,
            None => false,
        };
        let enough = !arguments.keep_going && tally.violated.len() >= SHRUNK_MAX;
        while next < end && !late && !enough && pool.has_room() {
            pool.start(arguments.child(next))?;
            next += 1;
        }
        let Some((child, outcome)) = pool.next()? else { break };
        if let (Some(book), Outcome::Report(report)) = (&mut book, &outcome) {
            book.add(report)?;
        }
        tally.add(child, outcome);
    }
    let mut are_exercised = true;
    for guarantee in guarantees::ALL.iter().filter(|_| arguments.exercise_all) {
        if tally.violated.is_empty() && !tally.exercise(&mut pool, arguments, guarantee)? {
            println!("NOT VALID: no seed has exercised {}", guarantee.checks[0]);
            are_exercised = false;
        }
    }
    let Tally {
        done,
        simulated,
        coverage,
        violated,
        undecided,
        broken,
    } = tally;
    let took = wall_seconds()? - began;
    if let Some(book) = &book {
        book.write()?;
    }
    if !arguments.keep_going {
        let budget = Duration::from_secs(arguments.shrink_seconds);
        for (child, report) in violated.iter().take(SHRUNK_MAX) {
            let small = shrink::shrink(&mut pool, child, report, budget)?;
            println!(
                "seed {}: the smallest set of faults found that breaks '{}':",
                child.seed, report.violations[0].rule
            );
            for fault in &small.faults {
                println!("  {fault}");
            }
            println!("  reproduce: {}", small.child.command());
        }
    }
    println!();
    mechanisms::print_coverage(&coverage);
    let missing = expected::missing(&coverage, &arguments.faults);
    let not_valid = done >= LONG && arguments.planted.is_none() && !missing.is_empty();
    for name in &missing {
        println!("{}never reached: {name}", if not_valid { "NOT VALID: " } else { "" });
    }
    guarantees::print(&coverage, done);
    // Wall-clock times and counts far below 2^53, up to which a double is exact.
    let per_second = done as f64 / took.max(0.01);
    println!(
        "\n{done} seeds, {} violated, {undecided} undecided, {broken} broken; {took:.0} s, {per_second:.1} seeds per second ({:.0} per hour), {:.0} s of simulated time per second",
        violated.len(),
        per_second * 3_600.0,
        simulated as f64 / 1_000.0 / took.max(0.01)
    );
    let is_sure = broken == 0 && are_exercised && undecided == 0 && !not_valid && done > 0;
    Ok(match (violated.is_empty(), is_sure) {
        (false, _) => VIOLATED,
        (true, false) => HARNESS,
        (true, true) => HELD,
    })
}
