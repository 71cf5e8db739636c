//! `mesoraft snapshot`: the state of a whole cluster as a file, for the day on which its masters are lost. `docs/operating/backup.md` is the
//! procedure.

mod report;
mod save;
pub(super) mod target;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use clap::Subcommand;
use master_server::{SnapshotFileError, inspect_snapshot};

use self::report::Report;
use super::setup::installed;
use crate::credential::MasterFlags;
use crate::identity::issuer::read_keys;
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
    /// Back up the cluster's state to a file; restore it with `mesoraft init --restore`
    Save(save::Args),
    /// Verify a snapshot and summarize its contents
    Inspect {
        /// Snapshot file
        file: PathBuf,
        /// Decrypt and verify every record with this key file; without it, the checksums are verified [default: that of
        /// this machine's master]
        #[arg(long = "secrets_key", value_name = "FILE")]
        secrets_key: Option<PathBuf>,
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
            Action::Inspect {
                file,
                secrets_key,
                output,
            } => {
                let report = inspect(&file, secrets_key.as_deref())
                    .with_context(|| format!("{} cannot be used", file.display()))?;
                match output {
                    Form::Json => say_json(&report)?,
                    Form::Table => report.lines().iter().for_each(|line| say(line)),
                }
            }
        }
        Ok(ExitCode::SUCCESS)
    })
}

fn inspect(file: &Path, secrets_key: Option<&Path>) -> anyhow::Result<Report> {
    let keys = secrets_key.map_or_else(|| Ok(installed::masters_keys(Path::new("/"))), read_keys)?;
    let found = inspect_snapshot(&mut user_text::open(file, user_text::Kind::Snapshot)?, &keys)?;
    match found.key.clone().filter(|_| secrets_key.is_some() && !found.is_opened) {
        Some(key) => Err(SnapshotFileError::NeedsKey(key).into()),
        None => Ok(Report::new(found)),
    }
}
