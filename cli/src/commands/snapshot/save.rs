//! `mesoraft snapshot save`: from a running cluster, or from what a stopped member has on its disk.

use std::io::{BufReader, BufWriter, Seek, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use client::{Operator, OperatorError};
use master_server::{ReadStoppedError, inspect_snapshot, read_stopped, write_snapshot};
use replicated_log::StoppedError;

use super::report::Report;
use super::target::Target;
use crate::credential::MasterFlags;
use crate::output::complain;

/// For how long a master is looked for that gives a snapshot: longer than an election.
const PATIENCE: Duration = Duration::from_secs(15);
/// How often a snapshot is begun whose master goes away while it sends it.
const ATTEMPTS_MAX: usize = 3;

/// Flags of `snapshot save`.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// File to write, or - for standard output. Protect it like a password: task definitions can contain secrets
    file: PathBuf,

    /// Read the work directory of a stopped master instead of querying the cluster; the directory is not modified
    #[arg(long = "work_dir", value_name = "DIR")]
    work_dir: Option<PathBuf>,

    /// Replace the file if it exists
    #[arg(long = "overwrite")]
    overwrite: bool,
}

/// Writes the file, whole or not at all, and says what is in it.
pub(super) async fn save(masters: MasterFlags, args: Args) -> anyhow::Result<()> {
    let mut target = Target::new(&args.file, args.overwrite)?;
    match &args.work_dir {
        Some(work_dir) => read(work_dir, &mut target)?,
        None => download(&masters.operator().await?.with_limit(PATIENCE), &mut target).await?,
    }
    // What counts is what is in the file, whoever said what.
    let file = target.file();
    file.rewind()?;
    let (head, contents) = inspect_snapshot(&mut BufReader::new(file)).context("invalid snapshot written")?;
    let report = Report::new(head, contents);
    target.keep()?;
    // Standard output may be the snapshot.
    complain(&format!("saved {}", report.summary()));
    if let Some(text) = report.of_stopped() {
        complain(&text);
        complain("if several members remain, use the snapshot with the highest term, then the highest index");
    }
    Ok(())
}

async fn download(operator: &Operator, target: &mut Target) -> anyhow::Result<()> {
    let mut attempts = 1;
    while let Err(error) = receive(operator, target).await {
        let is_broken_off = matches!(error.downcast_ref(), Some(OperatorError::BadAnswer { .. }));
        if !is_broken_off || attempts == ATTEMPTS_MAX {
            return Err(error);
        }
        attempts += 1;
        target.begin_anew()?;
    }
    Ok(())
}

async fn receive(operator: &Operator, target: &mut Target) -> anyhow::Result<()> {
    let mut snapshot = match operator.snapshot().await {
        Err(error @ OperatorError::Unavailable { .. }) => {
            return Err(error).context(
                "no master can provide a snapshot. If the majority is lost, stop a surviving master and save its \
                 state: mesoraft snapshot save FILE --work_dir=DIR",
            );
        }
        answer => answer?,
    };
    while let Some(chunk) = snapshot.chunk().await? {
        target.file().write_all(&chunk).context("cannot write the snapshot")?;
    }
    Ok(())
}

fn read(work_dir: &Path, target: &mut Target) -> anyhow::Result<()> {
    let scratch = target
        .scratch()
        .context("cannot create a directory for a copy of the log")?;
    let (head, registry) = match read_stopped(work_dir, scratch.path()) {
        Err(ReadStoppedError::Log(error @ StoppedError::InUse { .. })) => {
            bail!("{error}: stop this master first, or omit --work_dir to query the running cluster");
        }
        Err(ReadStoppedError::Log(error @ StoppedError::Nothing { .. })) => {
            bail!("{error}: --work_dir must be the work directory of a master");
        }
        read => read?,
    };
    let mut out = BufWriter::new(target.file());
    let written = write_snapshot(&head, &registry, &mut out).and_then(|()| out.flush());
    written.context("cannot write the snapshot")
}
