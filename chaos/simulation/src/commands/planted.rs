//! `simulate planted`: the test of the tests. Seeds of each planted bug until one finds it.

use anyhow::Result;
use chaos::fault::FaultKind;
use planted::Bug;

use super::children::{Child, Outcome, Pool, wall_seconds};
use super::{HARNESS, HELD, VIOLATED};
use crate::guarantees::{self, Guarantee};
use crate::oracle::Violation;
use crate::plan::{Plan, Tempo, kinds_or_all};

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Bugs; all by default
    names: Vec<Bug>,
    /// Seeds after which a bug counts as not found
    #[arg(long, default_value_t = 200)]
    seeds_max: u64,
    /// The first seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Kinds of faults to draw from; by default those of the bug's guarantee, or all
    #[arg(long, value_delimiter = ',')]
    faults: Vec<FaultKind>,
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
        true => Bug::ALL.to_vec(),
        false => arguments.names.clone(),
    };
    println!("| planted bug | found by | seeds | first seed | wall seconds |\n| --- | --- | --- | --- | --- |");
    // The bug of a guarantee counts only if that guarantee's checks find it.
    let mut searches = Vec::new();
    for bug in bugs {
        let guarantees = Vec::from_iter(guarantees::ALL.iter().filter(|it| it.bug == bug.name()));
        searches.extend(guarantees.is_empty().then_some((bug, None)));
        searches.extend(guarantees.into_iter().map(|it| (bug, Some(it))));
    }
    let mut missed = 0;
    for (bug, guarantee) in &searches {
        let began = wall_seconds()?;
        let found = find(arguments, *bug, *guarantee)?;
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
    println!("\n{} of {} found", searches.len() - missed, searches.len());
    Ok(if missed == 0 { HELD } else { VIOLATED })
}

/// Runs seeds until one shows the bug.
fn find(arguments: &Arguments, bug: Bug, guarantee: Option<&Guarantee>) -> Result<Option<Found>> {
    let mut pool = Pool::new(arguments.jobs)?;
    let faults = guarantee
        .filter(|_| arguments.faults.is_empty())
        .map_or(arguments.faults.clone(), Guarantee::faults);
    let kinds = kinds_or_all(&faults);
    // Other seeds lack the workload or the checker that the bug needs.
    let is_useful = |seed: &u64| {
        let plan = Plan::of(*seed, None, &kinds);
        let (is_replicated, has_load) = (plan.topology.voters > 1, !plan.workloads.is_empty());
        match bug {
            _ if let Some(guarantee) = guarantee => (guarantee.suits)(&plan),
            _ if bug.name().starts_with("agent-") => {
                plan.operations().is_some() && !plan.is_long() && !has_load && !is_replicated
            }
            Bug::PartialSmallProbes => plan
                .trial()
                .is_some_and(|it| it.kinds.contains(&FaultKind::LargePackets)),
            _ if bug.name().starts_with("partial-") => plan.trial().is_some(),
            _ if plan.topology.agents > 0 => false,
            // The same master has to be damaged four times.
            Bug::RepairLimitsRestarts => !has_load && plan.topology.members() == 1,
            Bug::LearnerNeedsJoin => {
                !has_load && plan.topology.members() > plan.topology.voters && wipes_after_replacement(&plan)
            }
            _ if !is_replicated => false,
            _ if bug.name().starts_with("repair-") => !has_load,
            // Clients follow a restore only after 10 s.
            Bug::ClientLeavesRestore => has_load && plan.tempo == Tempo::Lasting,
            _ if plan.is_long() => false,
            _ if bug.name().starts_with("zk-") => !plan.zk_workloads.is_empty(),
            // Every second agent has the rules of Apache Mesos.
            Bug::UnfencedOperation => {
                plan.hollow_agents > 1 && plan.workloads.contains(&chaos::workload::Workload::Reservations)
            }
            _ => has_load,
        }
    };
    let mut left = (arguments.seed..)
        .filter(is_useful)
        .take(usize::try_from(arguments.seeds_max)?);
    // A panic ends a seed whatever its checks are.
    let counts = |violation: &Violation| guarantee.is_none_or(|it| it.checks.contains(&violation.rule.as_str()));
    let mut seeds = 0;
    loop {
        while pool.has_room()
            && let Some(seed) = left.next()
        {
            pool.start(Child {
                seed,
                masters: None,
                faults: faults.clone(),
                planted: Some(bug),
                only: None,
                checks: guarantee.map_or(&[], |it| it.checks),
            })?;
        }
        let Some((child, outcome)) = pool.next()? else {
            return Ok(None);
        };
        seeds += 1;
        match outcome {
            Outcome::Report(report) => {
                if let Some(violation) = report.violations.into_iter().find(counts) {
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

/// Whether a directory is emptied when all masters in its `--join` may have left.
fn wipes_after_replacement(plan: &Plan) -> bool {
    let kinds = Vec::from_iter(plan.faults.iter().map(|fault| fault.kind));
    plan.tempo == Tempo::Lasting && kinds == [FaultKind::ReplaceAllMasters, FaultKind::Wipe]
}
