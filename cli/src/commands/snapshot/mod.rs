//! `mesoraft snapshot`: the state of a whole cluster as a file, for the day on which its masters are lost. `docs/operating/backup.md` is the
//! procedure.

mod report;
mod save;
pub(super) mod target;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use clap::Subcommand;
use master_server::inspect_snapshot;

use self::report::Report;
use crate::credential::MasterFlags;
use crate::output::{Form, say, say_json};

/// Flags of `snapshot`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    masters: MasterFlags,

    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Back up the cluster's state to a file; restore it with `mesoraft master --initial_state`
    Save(save::Args),
    /// Verify a snapshot and summarize its contents
    Inspect {
        /// Snapshot file
        file: PathBuf,
        /// Output format
        #[arg(short = 'o', long = "output", value_name = "FORMAT", default_value = "table")]
        output: Form,
    },
}

/// Does what is asked; exit code 0 when it is done and the snapshot is whole.
pub(crate) fn main(args: Args) -> anyhow::Result<ExitCode> {
    super::run_command(async {
        match args.action {
            Action::Save(save) => save::save(args.masters, save).await?,
            Action::Inspect { file, output } => {
                let report = inspect(&file).with_context(|| format!("{} cannot be used", file.display()))?;
                match output {
                    Form::Json => say_json(&report)?,
                    Form::Table => report.lines().iter().for_each(|line| say(line)),
                }
            }
        }
        Ok(ExitCode::SUCCESS)
    })
}

fn inspect(file: &Path) -> anyhow::Result<Report> {
    let (head, contents) = inspect_snapshot(&mut user_file::open(file, user_file::Kind::Snapshot)?)?;
    Ok(Report::new(head, contents))
}
