//! `mesoraft chaos export`: a history for other checkers.

use std::path::PathBuf;
use std::process::ExitCode;

use super::Failure;
use crate::output::write_lines;

/// Flags of `chaos export`.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// History file (JSON lines) of an earlier run
    #[arg(value_name = "HISTORY")]
    file: PathBuf,

    /// Print only this register, such as znode/a, with plain values as Knossos reads them [default: all, with values of
    /// the form [REGISTER VALUE]]
    #[arg(long = "register", value_name = "NAME")]
    register: Option<String>,
}

pub(super) fn main(args: &Args) -> Result<ExitCode, Failure> {
    let lines = super::check::read(&args.file)?.to_jepsen(args.register.as_deref());
    let lines = lines.map_err(|error| Failure::BadInput(format!("{}: {error}", args.file.display())))?;
    Ok(write_lines(lines).map(|_| ExitCode::SUCCESS)?)
}
