//! `mesoraft snapshot save`: from a running cluster, or from what a stopped member has on its disk.

use std::io::{BufReader, BufWriter, Seek, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use client::{Operator, OperatorError};
use enrollment::Role;
use master_server::{SecretsKeys, inspect_snapshot, save_stopped};
use replicated_log::{StoppedError, StoppedMember};

use super::report::Report;
use super::target::Target;
use crate::commands::master::LOG_DIRECTORY;
use crate::commands::setup::installed;
use crate::credential::MasterFlags;
use crate::identity::issuer::read_keys;
use crate::identity::owner::DataDir;
use crate::output::complain;

/// For how long a master is looked for that gives a snapshot: longer than an election.
const PATIENCE: Duration = Duration::from_secs(15);
/// How often a snapshot is begun whose master goes away while it sends it.
const ATTEMPTS_MAX: usize = 3;

/// Flags of `snapshot save`.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// File to write, or - for standard output. It is encrypted if the masters have a --secrets_key
    file: PathBuf,

    /// Read the work directory of a stopped master instead of querying the cluster; the directory is not modified
    #[arg(long = "work_dir", value_name = "DIR")]
    work_dir: Option<PathBuf>,

    /// The masters' key file, which encrypts the state from --work_dir [default: that of the installed master]
    #[arg(long = "secrets_key", value_name = "FILE", requires = "work_dir")]
    secrets_key: Option<PathBuf>,

    /// If the work directory is damaged, save the state before the first unreadable entry, and say what is missing
    #[arg(long = "salvage", requires = "work_dir")]
    salvage: bool,
    /// Leave out the log entries from this index on, such as one that crashes every master
    #[arg(long = "before_index", value_name = "INDEX", requires = "work_dir")]
    before_index: Option<u64>,
    /// Replace the file if it exists
    #[arg(long = "overwrite")]
    overwrite: bool,
}

/// Writes the file, whole or not at all, and says what is in it.
pub(super) async fn save(masters: MasterFlags, args: Args) -> anyhow::Result<()> {
    let mut target = Target::new(&args.file, args.overwrite)?;
    let keys = match (&args.secrets_key, &args.work_dir) {
        (Some(file), _) => read_keys(file)?,
        (None, Some(work_dir)) if DataDir::new(work_dir.clone(), &Role::Master).exists() => {
            installed::masters_keys(work_dir)
        }
        (None, _) => SecretsKeys::default(),
    };
    match &args.work_dir {
        Some(work_dir) => read(work_dir, &args, &keys, &mut target)?,
        None => download(&masters.operator().await?.with_limit(PATIENCE), &mut target).await?,
    }
    // What counts is what is in the file, whoever said what.
    let file = target.file();
    file.rewind()?;
    let report = Report::new(inspect_snapshot(&mut BufReader::new(file), &keys).context("invalid snapshot written")?);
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

fn read(work_dir: &Path, args: &Args, keys: &SecretsKeys, target: &mut Target) -> anyhow::Result<()> {
    let scratch = target
        .scratch()
        .context("cannot create a directory for a copy of the log")?;
    let mut member = match StoppedMember::salvage(&work_dir.join(LOG_DIRECTORY), scratch.path()) {
        Err(error @ StoppedError::InUse { .. }) => {
            bail!("{error}: stop this master first, or omit --work_dir to query the running cluster");
        }
        Err(error @ StoppedError::Nothing { .. }) => {
            bail!("{error}: --work_dir must be the work directory of a master");
        }
        read => read?,
    };
    if let Some(damage) = member.damage() {
        let found = format!("{} is damaged: {damage}", work_dir.display());
        match member.missing() {
            None => complain(&format!("warning: {found}; all its entries are saved")),
            Some(_) if member.last.is_none() => {
                bail!("{found}. Nothing can be salvaged: use another master's directory or a backup")
            }
            Some(missing) if args.salvage => complain(&format!("warning: {found}; the snapshot lacks {missing}")),
            Some(missing) => bail!("{found}. With --salvage, the state is saved without {missing}"),
        }
    }
    if let Some(index) = args.before_index {
        let last = member.last.unwrap_or_default().index;
        ensure!(
            (1..=last).contains(&index),
            "--before_index must be from 1 to {last}, the log's last entry"
        );
        member.truncate(index).context("--before_index is too early")?;
        complain(&format!("warning: the snapshot lacks log entries {index} to {last}"));
    }
    let mut out = BufWriter::new(target.file());
    let written = save_stopped(member, keys, &mut out)?.and_then(|()| out.flush());
    written.context("cannot write the snapshot")
}
