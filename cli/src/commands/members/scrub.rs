//! `mesoraft members scrub`: of running members, or of a stopped one's directory.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use replicated_log::{Admin, StoppedMember};

use crate::commands::master::LOG_DIRECTORY;
use crate::output::say;

#[derive(Clone, Debug, clap::Args)]
pub(super) struct Args {
    /// Node id [default: all members, one after the other]
    id: Option<u64>,
    /// Check the work directory of a stopped master instead; the directory is not modified
    #[arg(long = "work_dir", value_name = "DIR", conflicts_with = "id")]
    work_dir: Option<PathBuf>,
}

/// Fails if damage remains, or a member could not be checked.
pub(super) async fn run(admin: &Admin, args: Args) -> anyhow::Result<()> {
    if let Some(work_dir) = args.work_dir {
        return check_stopped(&work_dir);
    }
    let mut members = admin.members().await?.members;
    if let Some(id) = args.id {
        members.retain(|member| member.node_id == id);
        ensure!(!members.is_empty(), "node {id} is not a member");
    }
    let mut failed = 0;
    for member in &members {
        let outcome = admin.scrub(&member.address).await;
        failed += usize::from(outcome.is_err());
        let text = match outcome {
            Ok(repaired) if repaired.is_empty() => "no damage".to_owned(),
            Ok(repaired) => format!("repaired {}", repaired.join("; ")),
            Err(reason) => format!("failed: {reason}"),
        };
        say(&format!("node {}: {text}", member.node_id));
    }
    ensure!(failed == 0, "the scrub failed on {failed} of {} members", members.len());
    Ok(())
}

fn check_stopped(work_dir: &Path) -> anyhow::Result<()> {
    let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
    let scratch = tempfile::Builder::new().permissions(private).tempdir();
    let scratch = scratch.context("cannot create a directory for a copy of the log")?;
    let member = StoppedMember::salvage(&work_dir.join(LOG_DIRECTORY), scratch.path())?;
    if let Some(damage) = member.damage() {
        bail!("{} is damaged: {damage}", work_dir.display());
    }
    say(&format!("node {}: no damage", member.node_id));
    Ok(())
}
