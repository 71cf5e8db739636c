//! `simulate planted`: the test of the tests. Seeds of each planted bug until one finds it.

use anyhow::Result;
use chaos::fault::AnyFault;
use planted::Defect;

use super::children::{Child, Outcome, Pool, wall_seconds};
use super::{HARNESS, HELD, VIOLATED};
use crate::plan::{Plan, Tempo, kinds_or_all};

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Bugs; all by default
    names: Vec<Defect>,
    /// Seeds after which a bug counts as not found
    #[arg(long, default_value_t = 200)]
    seeds_max: u64,
    /// The first seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Kinds of faults to draw from; all by default
    #[arg(long, value_delimiter = ',')]
    faults: Vec<AnyFault>,
    /// Seeds at once; as many as there are cores by default
    #[arg(long)]
    jobs: Option<usize>,
}

/// What found a bug.
struct Found {
    seeds: u64,
    seed: u64,
    rule: String,
    what: String,
}

/// Looks for them; exit code 0 when all were found.
pub(super) fn main(arguments: &Arguments) -> u8 {
    match planted(arguments) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("simulate: {error:#}");
            HARNESS
        }
    }
}

fn planted(arguments: &Arguments) -> Result<u8> {
    let bugs = match arguments.names.is_empty() {
        true => Defect::all().collect(),
        false => arguments.names.clone(),
    };
    println!("| planted bug | found by | seeds | first seed | wall seconds |\n| --- | --- | --- | --- | --- |");
    let mut missed = 0;
    for bug in &bugs {
        let began = wall_seconds()?;
        let found = find(arguments, *bug)?;
        let took = wall_seconds()? - began;
        match found {
            Some(found) => {
                println!(
                    "| {bug} | {} | {} | {} | {took:.0} |",
                    found.rule, found.seeds, found.seed
                );
                eprintln!("{bug}: {}", found.what);
            }
            None => {
                missed += 1;
                println!("| {bug} | not found | {} | | {took:.0} |", arguments.seeds_max);
            }
        }
    }
    println!("\n{} of {} found", bugs.len() - missed, bugs.len());
    Ok(if missed == 0 { HELD } else { VIOLATED })
}

/// Runs seeds until one shows the bug.
fn find(arguments: &Arguments, bug: Defect) -> Result<Option<Found>> {
    let mut pool = Pool::new(arguments.jobs)?;
    let kinds = kinds_or_all(&arguments.faults);
    // Other seeds lack the workload or the checker that the bug needs.
    let is_useful = |seed: &u64| {
        let plan = Plan::of(*seed, None, &kinds);
        let (is_replicated, has_load) = (plan.topology.voters > 1, !plan.workloads.is_empty());
        match bug {
            Defect::Agent(_) => plan.operations().is_some() && !plan.is_long() && !has_load && !is_replicated,
            Defect::Partial(planted::PartialBug::SmallProbes) => plan
                .trial()
                .is_some_and(|it| it.kinds.contains(&chaos::partial::Kind::LargePackets)),
            Defect::Partial(_) => plan.trial().is_some(),
            _ if plan.topology.agents > 0 || !is_replicated => false,
            Defect::Repair(_) => !has_load,
            Defect::FixedTimers => has_load && plan.tempo == Tempo::Lasting,
            _ if plan.is_long() => false,
            Defect::Zk(_) => !plan.zk_workloads.is_empty(),
            // Every second agent has the rules of Apache Mesos.
            Defect::UnfencedOperation => {
                plan.hollow_agents > 1 && plan.workloads.contains(&chaos::workload::Workload::Reservations)
            }
            _ => has_load,
        }
    };
    let mut left = (arguments.seed..)
        .filter(is_useful)
        .take(usize::try_from(arguments.seeds_max)?);
    let mut seeds = 0;
    loop {
        while pool.has_room()
            && let Some(seed) = left.next()
        {
            pool.start(Child {
                seed,
                masters: None,
                faults: arguments.faults.clone(),
                planted: Some(bug),
                only: None,
            })?;
        }
        let Some((child, outcome)) = pool.next()? else {
            return Ok(None);
        };
        seeds += 1;
        match outcome {
            Outcome::Report(report) => {
                if let Some(violation) = report.violations.into_iter().next() {
                    let Child { seed, .. } = child;
                    let (rule, what) = (violation.rule, violation.what);
                    return Ok(Some(Found {
                        seeds,
                        seed,
                        rule,
                        what,
                    }));
                }
            }
            // A broken harness finds nothing.
            Outcome::Broken(reason) => eprintln!("{bug}, seed {}: {reason}", child.seed),
        }
    }
}
