//! `mesoraft migration`: ends what `init --import` has waived for an Apache Mesos fleet.

use std::process::ExitCode;

use anyhow::{Result, ensure};
use enrollment::{Call, MigrationProgress};

use crate::credential::MasterFlags;
use crate::output::{complain, say};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    masters: MasterFlags,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Enforce TLS, authentication and the ACLs on all masters, unless that could lock out an agent or a framework. It cannot
    /// be undone
    Finish {
        /// Only list what would be locked out; exit with 1 if that includes an agent or a framework
        #[arg(long = "dry_run")]
        dry_run: bool,
        /// Lock them out, which can end their tasks
        #[arg(long = "force", conflicts_with = "dry_run")]
        force: bool,
    },
}

pub(crate) fn main(Args { masters, action }: Args) -> Result<ExitCode> {
    let Action::Finish { dry_run, force } = action;
    super::run_command(async {
        let call = if dry_run {
            Call::Migration
        } else {
            Call::FinishMigration(force)
        };
        let progress: MigrationProgress = masters.operator().await?.enrollment(&call).await??;
        progress.obstacles.iter().for_each(|line| say(line));
        for line in &progress.clients {
            complain(&format!("warning: {line}"));
        }
        ensure!(
            progress.is_finished || progress.obstacles.is_empty(),
            "finishing now could lock out these agents and frameworks, and end their tasks. Give each an identity, as \
             docs/operating/migrating-from-mesos.md describes"
        );
        say(match progress.is_finished {
            true => "no migration is in progress: the masters enforce all their protections",
            false => "no agent or framework would be locked out",
        });
        Ok(())
    })?;
    Ok(ExitCode::SUCCESS)
}
