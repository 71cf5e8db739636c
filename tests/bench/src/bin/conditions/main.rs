//! `bench-conditions`: masters with default settings beside etcd, on slow links and disks: what a write and a failover take, how soon a
//! limping leader is replaced, and whether anybody is elected without need. Needs root.

mod matrix;
mod measure;
mod partial;
mod system;

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Result, ensure};
use bench::machine;
use bench::spread::{Spread, show};
use bench::table::{Table, verdict};
use clap::builder::{PossibleValue, PossibleValuesParser};
use clap::{Parser, ValueEnum};

use self::matrix::{LIMPS, STEADY, Steady};
use self::measure::Trials;
use self::partial::PARTIALS;
use self::system::Kind;

/// Within this time a limping leader is to be replaced.
const HAND_OVER_GOAL: Duration = Duration::from_secs(10);

/// Failover, hand-over and needless elections on slow links and disks, beside etcd
#[derive(Debug, Parser)]
#[command(name = "bench-conditions")]
struct Arguments {
    /// What is measured
    #[arg(long = "parts", value_delimiter = ',', value_enum, default_values_t = [Part::Writes, Part::Failover, Part::Limping, Part::Steady])]
    parts: Vec<Part>,
    /// Only these conditions
    #[arg(long = "only", value_delimiter = ',', value_parser = condition_names())]
    only: Vec<String>,
    /// Faults of each kind under each condition
    #[arg(long = "trials", default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    trials: u16,
    /// How long the steady conditions are watched, all side by side
    #[arg(long = "seconds", default_value_t = 600)]
    seconds: u64,
    /// Clusters at the same time in the other parts; they mostly wait
    #[arg(long = "at_once", default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..))]
    at_once: u16,
    /// Leave etcd out
    #[arg(long = "without_etcd")]
    without_etcd: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// The time of a write, idle and with 16 clients; one cluster at a time
    Writes,
    /// The time from a killed or silent leader to the next write
    Failover,
    /// Time until a limping leader is replaced
    Limping,
    /// Elections while nothing changes
    Steady,
}

fn condition_names() -> PossibleValuesParser {
    let steady = STEADY.iter().map(|it| (it.name, it.what));
    let all = steady.chain(LIMPS.iter().map(|it| (it.name, it.what)));
    let all = all.chain(PARTIALS.iter().map(|it| (it.name, it.what)));
    PossibleValuesParser::new(all.map(|(name, what)| PossibleValue::new(name).help(what)))
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    machine::print_facts();
    let mut run = Run {
        arguments: &arguments,
        goals: Table::new(&["goal", "figure", "limit", "verdict"]),
        failures: 0,
    };
    for part in &arguments.parts {
        match part {
            Part::Writes => run.writes(),
            Part::Failover => run.failover(),
            Part::Limping => {
                run.limping();
                run.partial()?;
            }
            Part::Steady => run.steady(),
        }
    }
    run.goals.print("goals");
    println!("load average {}", machine::load_average());
    ensure!(run.failures == 0, "{} clusters could not be measured", run.failures);
    Ok(())
}

struct Run<'a> {
    arguments: &'a Arguments,
    goals: Table,
    failures: usize,
}

impl Run<'_> {
    fn writes(&mut self) {
        let conditions = self.steady_conditions();
        let results = self.measure(&conditions, 1, measure::writes);
        let mut table = Table::new(&["condition", "idle", "etcd", "16 clients", "etcd", "goal"]);
        for ((name, condition), [ours, etcd]) in conditions.iter().zip(&results) {
            let goal = condition.write_goal().as_secs_f64() * 1000.0;
            let medians = [0, 1].map(|load| [ours, etcd].map(|it| cell(it, |it| median(&it[load]))));
            table.row([vec![condition.what.to_owned()], medians.concat(), vec![show(goal)]].concat());
            for (load, times) in ["idle", "16 clients"].iter().zip(ours.iter().flatten()) {
                let judged = verdict(times.percentile(50.0), goal);
                self.goals.row([
                    &format!("{name}: median write, {load}"),
                    &median(times),
                    &show(goal),
                    judged,
                ]);
            }
        }
        table.print("milliseconds: the median write");
    }

    fn failover(&mut self) {
        let (conditions, trials) = (self.steady_conditions(), self.arguments.trials.into());
        let results = self.measure(&conditions, self.arguments.at_once.into(), |kind, condition| {
            measure::failovers(kind, condition, trials)
        });
        let mut table = Table::new(&["condition", "kill -9", "goal", "etcd", "silent", "goal", "etcd"]);
        for ((name, condition), [ours, etcd]) in conditions.iter().zip(&results) {
            let (kill_goal, silence_goal) = (condition.kill_goal(), condition.silence_goal());
            table.row([
                condition.what.to_owned(),
                cell(ours, |it| times(&it.killed)),
                kill_goal.as_millis().to_string(),
                cell(etcd, |it| times(&it.killed)),
                cell(ours, |it| times(&it.silent)),
                silence_goal.as_millis().to_string(),
                cell(etcd, |it| times(&it.silent)),
            ]);
            let ours = ours.as_ref();
            self.judge(name, "kill -9 to the next write", ours.map(|it| &it.killed), kill_goal);
            let silent = ours.map(|it| &it.silent);
            self.judge(name, "silent leader to the next write", silent, silence_goal);
        }
        table.print("milliseconds: from the fault of the leader to the next write (p50 / max)");
    }

    fn limping(&mut self) {
        let (limps, trials) = (self.chosen(LIMPS, |it| it.name), self.arguments.trials.into());
        let results = self.measure(&limps, self.arguments.at_once.into(), |kind, limp| {
            measure::hand_overs(kind, limp, trials)
        });
        let mut table = Table::new(&["the leader", "replaced after", "etcd", "a write then", "etcd"]);
        for ((name, limp), [ours, etcd]) in limps.iter().zip(&results) {
            table.row([
                limp.what.to_owned(),
                cell(ours, |it| times(&it.replaced)),
                cell(etcd, |it| times(&it.replaced)),
                cell(ours, |it| median(&it.writes)),
                cell(etcd, |it| median(&it.writes)),
            ]);
            let replaced = ours.as_ref().map(|it| &it.replaced);
            self.judge(name, "another member leads", replaced, HAND_OVER_GOAL);
        }
        table
            .print("milliseconds: until another leader has acknowledged a write (p50 / max); a write afterwards (p50)");
    }

    fn partial(&mut self) -> Result<()> {
        let mut table = Table::new(&["the leader", "a task has run after", "goal"]);
        for (name, fault) in self.chosen(PARTIALS, |it| it.name) {
            let trials = fault.measure(self.arguments.trials.into())?;
            table.row([
                fault.what.to_owned(),
                times(&trials),
                fault.goal.as_millis().to_string(),
            ]);
            self.judge(name, "a task has run", Some(&trials), fault.goal);
        }
        table.print("milliseconds: from the fault to the end of a new task (p50 / max)");
        Ok(())
    }

    fn steady(&mut self) {
        let (conditions, seconds) = (self.steady_conditions(), self.arguments.seconds);
        let results = self.measure(&conditions, 2 * conditions.len(), |kind, condition| {
            measure::elections(kind, condition, Duration::from_secs(seconds))
        });
        let mut table = Table::new(&[
            "condition",
            "elections",
            "etcd",
            "failed writes",
            "etcd",
            "write, p50 / p99 ms",
            "etcd",
        ]);
        for ((name, condition), [ours, etcd]) in conditions.iter().zip(&results) {
            let elections = cell(ours, |it| it.terms.to_string());
            table.row([
                condition.what.to_owned(),
                elections.clone(),
                cell(etcd, |it| it.terms.to_string()),
                cell(ours, |it| it.failed_writes.to_string()),
                cell(etcd, |it| it.failed_writes.to_string()),
                cell(ours, |it| it.writes.short()),
                cell(etcd, |it| it.writes.short()),
            ]);
            let judged = ours.as_ref().map_or("not measured", |it| verdict(it.terms as f64, 0.0));
            let goal = format!("{name}: needless elections in {seconds} s");
            self.goals.row([&goal, &elections, "0", judged]);
        }
        table.print(&format!("{seconds} s without a fault"));
    }

    fn steady_conditions(&self) -> Vec<(&'static str, &'static Steady)> {
        self.chosen(STEADY, |it| it.name)
    }

    fn chosen<C>(&self, all: &'static [C], name: fn(&C) -> &'static str) -> Vec<(&'static str, &'static C)> {
        let only = &self.arguments.only;
        let named = all.iter().map(|condition| (name(condition), condition));
        let chosen = named.filter(|(name, _)| only.is_empty() || only.iter().any(|wanted| wanted == name));
        chosen.collect()
    }

    /// The figures of mesoraft and of etcd under each condition, from so many clusters at once.
    fn measure<C: Sync, T: Send>(
        &mut self,
        conditions: &[(&str, &C)],
        at_once: usize,
        measure: impl Fn(Kind, &C) -> Result<T> + Sync,
    ) -> Vec<[Option<T>; 2]> {
        let kinds = &[Kind::Mesoraft, Kind::Etcd][..if self.arguments.without_etcd { 1 } else { 2 }];
        let mut results: Vec<[Option<T>; 2]> = conditions.iter().map(|_| [None, None]).collect();
        let jobs = conditions.iter().zip(&mut results);
        let jobs = jobs.flat_map(|(condition, pair)| kinds.iter().zip(pair).map(move |slot| (condition, slot)));
        let jobs = Mutex::new(jobs);
        let next = || jobs.lock().unwrap_or_else(PoisonError::into_inner).next();
        std::thread::scope(|scope| {
            for _ in 0..at_once {
                scope.spawn(|| {
                    while let Some(((name, condition), (kind, slot))) = next() {
                        match measure(*kind, condition) {
                            Ok(figures) => *slot = Some(figures),
                            Err(error) => println!("{name}, {kind:?}: {error:#}"),
                        }
                    }
                });
            }
        });
        let measured = results.iter().flatten().flatten().count();
        self.failures += conditions.len() * kinds.len() - measured;
        results
    }

    /// A limit holds for every trial.
    fn judge(&mut self, name: &str, goal: &str, trials: Option<&Trials>, limit: Duration) {
        let limit = limit.as_secs_f64() * 1000.0;
        let judged = match trials {
            None => "not measured",
            Some(trials) if trials.never > 0 || trials.times.percentile(50.0) > limit => "not met",
            Some(trials) if trials.times.max() > limit => "met by the median only",
            Some(_) => "met",
        };
        let (figure, limit) = (cell(&trials, |it| times(it)), format!("{limit:.0} ms"));
        self.goals.row([&format!("{name}: {goal}"), &figure, &limit, judged]);
    }
}

fn cell<T>(figures: &Option<T>, text: impl Fn(&T) -> String) -> String {
    figures.as_ref().map_or_else(|| "-".to_owned(), text)
}

fn median(times: &Spread) -> String {
    match times.count() {
        0 => "none".to_owned(),
        _ => show(times.percentile(50.0)),
    }
}

fn times(trials: &Trials) -> String {
    let seen = format!("{} / {}", median(&trials.times), show(trials.times.max()));
    match (trials.times.count(), trials.never) {
        (0, _) => "never".to_owned(),
        (_, 0) => seen,
        (_, never) => format!("{seen}; never in {never}"),
    }
}
