//! `mesoraft chaos`: faults and consistency checks against a cluster started here, or against one that is there.
//!
//! Exit codes, the same for all of it: 0 everything held, 1 a violation was found, 2 bad usage or input, 3 nothing is
//! known: the run does not count or the harness failed. A failure of the harness is neither a pass nor a violation.

mod check;
mod export;
mod lists;
mod report;
mod run;
mod verdict;

use std::path::PathBuf;
use std::process::ExitCode;

use ::chaos::run::NetworkKind;
use clap::Subcommand;

use crate::output::complain;

/// Exit code of bad usage or input, as of flags that cannot be read.
const BAD_INPUT: u8 = 2;
/// Exit code when nothing is known.
const NOT_DECIDED: u8 = 3;

/// Flags of `chaos`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Run workloads on a new or existing cluster, inject faults, and check the recorded history
    Run(Box<run::Args>),
    /// Check the histories of earlier runs
    Check(check::Args),
    /// Print the register operations of a history in EDN, for the checkers of Jepsen
    Export(export::Args),
    /// Generate an HTML and a JSON report from the history of a run
    Report(report::Args),
    /// List the faults and whether each is available on this machine
    Faults {
        /// Network mode: 'proxies' or 'namespaces'
        #[arg(long = "network", value_name = "KIND", default_value = "proxies")]
        network: NetworkKind,
    },
    /// List the workloads
    Workloads,
    /// Internal: serve a file system that simulates power loss for the masters of a run
    #[command(hide = true)]
    Volume {
        /// Mount point
        directory: PathBuf,
    },
    /// Internal: the custom executor of a run with --lifecycle
    #[command(hide = true)]
    Executor,
}

/// How a command failed before there was a verdict.
enum Failure {
    /// What was asked for makes no sense.
    BadInput(String),
    /// The harness failed.
    Harness(anyhow::Error),
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Failure::Harness(error)
    }
}

fn executor() -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let running = ::chaos::lifecycle::run_executor(seams::Seams::real(), std::env::vars().collect());
    runtime.block_on(running).map_err(anyhow::Error::msg)?;
    Ok(ExitCode::SUCCESS)
}

/// Does what is asked.
pub(crate) fn main(args: Args) -> anyhow::Result<ExitCode> {
    let done = match args.action {
        Action::Run(args) => run::main(*args),
        Action::Check(args) => check::main(&args),
        Action::Export(args) => export::main(&args),
        Action::Report(args) => report::main(&args),
        Action::Faults { network } => lists::faults(network)
            .map(|()| ExitCode::SUCCESS)
            .map_err(|error| Failure::BadInput(error.to_string())),
        Action::Workloads => {
            lists::workloads();
            Ok(ExitCode::SUCCESS)
        }
        Action::Volume { directory } => ::chaos::run::serve_volume(&directory)
            .map(|()| ExitCode::SUCCESS)
            .map_err(Failure::Harness),
        Action::Executor => return executor(),
    };
    Ok(done.unwrap_or_else(|failure| match failure {
        Failure::BadInput(text) => {
            complain(&format!("mesoraft chaos: {text}"));
            ExitCode::from(BAD_INPUT)
        }
        Failure::Harness(error) => {
            complain(&format!("mesoraft chaos: no verdict on the cluster: {error:#}"));
            ExitCode::from(NOT_DECIDED)
        }
    }))
}
