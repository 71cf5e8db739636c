//! `mesoraft agent-executor`: what an agent starts for each process it runs, to own it and to outlive the agent. Not
//! for people.

use std::ffi::OsString;
use std::process::ExitCode;

use crate::process;

/// Everything after the subcommand is for the agent's library.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Arguments, passed on unchanged
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub(crate) args: Vec<OsString>,
}

/// Runs it to its end.
pub(crate) fn main(args: Args) -> ExitCode {
    // What becomes a program must not have a second thread; its supervisor watches.
    if args.args.first().is_none_or(|first| first != agent::LAUNCH) {
        process::watch_local_from_executor();
    }
    agent::executor_main(args.args)
}
