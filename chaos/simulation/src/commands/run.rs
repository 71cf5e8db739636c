//! `simulate run`: one seed.

use std::path::PathBuf;

use anyhow::{Context, Result};
use chaos::fault::FaultKind;
use planted::Bug;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

use super::{HARNESS, HELD, VIOLATED};
use crate::alone::run_alone;
use crate::excuses;
use crate::guarantees::{EXCUSED, SEEDS};
use crate::run::{Report, Request};
use crate::time::{SECOND, now_micros};

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// From which everything follows
    #[arg(long)]
    seed: u64,
    /// Number of masters, if the seed is not to decide
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=5))]
    masters: Option<u8>,
    /// A planted bug
    #[arg(long)]
    planted: Option<Bug>,
    /// Kinds of faults to draw from; all by default
    #[arg(long, value_delimiter = ',')]
    faults: Vec<FaultKind>,
    /// Numbers of the only faults to inject
    #[arg(long, value_delimiter = ',', num_args = 0..)]
    only_faults: Option<Vec<u64>>,
    /// The only checks whose violations count; all by default
    #[arg(long, value_delimiter = ',')]
    checks: Vec<String>,
    /// Writes the history here
    #[arg(long)]
    history: Option<PathBuf>,
    /// Writes everything that happens here
    #[arg(long)]
    trace: Option<PathBuf>,
    /// Runs the seed twice in this process and compares
    #[arg(long)]
    twice: bool,
    /// Prints the report as one line of JSON
    #[arg(long)]
    json: bool,
    /// Writes the product's log to standard error, as in RUST_LOG
    #[arg(long)]
    log: Option<String>,
}

struct SimulatedTime;

impl FormatTime for SimulatedTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> std::fmt::Result {
        write!(writer, "{:8.3}", now_micros() as f64 / SECOND as f64)
    }
}

/// Runs it; the exit code.
pub(super) fn main(arguments: Arguments) -> u8 {
    if let Some(filter) = &arguments.log {
        tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_timer(SimulatedTime)
            .with_writer(std::io::stderr)
            .init();
    }
    match report(&arguments) {
        Ok(report) if !report.violations.is_empty() => VIOLATED,
        Ok(report) if report.is_undecided() => HARNESS,
        Ok(_) => HELD,
        Err(error) => {
            eprintln!("simulate: {error:#}");
            HARNESS
        }
    }
}

fn report(arguments: &Arguments) -> Result<Report> {
    let request = Request {
        seed: arguments.seed,
        masters: arguments.masters.map(usize::from),
        kinds: arguments.faults.clone(),
        only: arguments.only_faults.clone(),
        checks: arguments.checks.clone(),
        history: arguments.history.clone(),
        trace: arguments.trace.clone(),
    };
    let (report, _) = run_alone(&request, arguments.planted)?;
    if arguments.twice {
        let second = |path: &PathBuf| path.with_added_extension("second");
        let again = Request {
            history: request.history.as_ref().map(second),
            trace: request.trace.as_ref().map(second),
            ..request
        };
        let (again, _) = run_alone(&again, arguments.planted)?;
        anyhow::ensure!(
            again == report,
            "the seed {} gave two different runs: repeat it with --trace=FILE, and compare FILE with FILE.second",
            arguments.seed
        );
    }
    if arguments.json {
        println!(
            "{}",
            serde_json::to_string(&report).context("the report cannot be written")?
        );
    } else {
        print(&report);
    }
    Ok(report)
}

fn print(report: &Report) {
    for fault in &report.faults {
        println!("{fault}");
    }
    for (name, count) in &report.coverage {
        if !name.starts_with(SEEDS) && !name.starts_with(EXCUSED) {
            println!("{count:>8} {name}");
        }
    }
    let used = report.excuses();
    for excuse in excuses::ALL {
        if let Some(checks) = used.get(excuse.name) {
            println!("EXCUSED {}: {}", excuse.name, checks.join(", "));
            println!("  for {}; {}", excuse.subjects, excuse.period);
            println!("  docs/guarantees.md: \"{}\"", excuse.sentence);
        }
    }
    for violation in &report.violations {
        println!("VIOLATION {}: {}", violation.rule, violation.what);
    }
    println!(
        "seed {}: {} s simulated, {} events, trace {}, history {}: {}",
        report.seed,
        report.simulated / 1_000,
        report.events,
        report.trace,
        report.history,
        match report.violations.is_empty() {
            false => "VIOLATED",
            true if report.is_undecided() => "undecided",
            true if !used.is_empty() => "held, apart from what was excused",
            true => "held",
        }
    );
}
