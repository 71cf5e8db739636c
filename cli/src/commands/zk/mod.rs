//! `mesoraft zk`: inspects the masters' ZooKeeper store, and copies trees to and from an ensemble.

mod copy;
mod ensemble;
mod plan;
mod rehearsal;
mod replay;
mod show;
mod store;

use std::process::ExitCode;

use clap::Subcommand;
use zookeeper_protocol::{InvalidPath, ZnodePath};

use self::copy::{CopyFlags, Direction};
use crate::credential::MasterFlags;
use crate::output::Form;
use crate::watch::ViewFlags;

/// Flags of `zk`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,

    #[command(flatten)]
    masters: MasterFlags,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the children of a node
    Ls {
        /// Path of the node
        #[arg(default_value = "/", value_parser = node_path)]
        path: String,

        /// List all descendants
        #[arg(short = 'R', long)]
        recursive: bool,

        #[command(flatten)]
        view: ViewFlags,
    },
    /// Print the data of a node; with -o json, its metadata and its data in Base64
    Get {
        /// Path of the node
        #[arg(value_parser = node_path)]
        path: String,

        /// Print the metadata instead of the data
        #[arg(short = 's', long)]
        stat: bool,

        /// Output format
        #[arg(short = 'o', long = "output", value_name = "FORMAT", default_value = "table")]
        output: Form,
    },
    /// List the sessions
    Sessions(ViewFlags),
    /// Copy a tree from a ZooKeeper ensemble to the masters, and verify the copy
    Import(CopyFlags),
    /// Copy a tree from the masters to a ZooKeeper ensemble, and verify the copy
    Export(CopyFlags),
}

fn node_path(text: &str) -> Result<String, InvalidPath> {
    match text.strip_suffix('/').unwrap_or(text) {
        "" => Ok("/".to_owned()),
        path => path.parse::<ZnodePath>().map(|_| path.to_owned()),
    }
}

pub(crate) fn main(Args { command, masters }: Args) -> anyhow::Result<ExitCode> {
    super::run_command(async {
        match command {
            Command::Ls { path, recursive, view } => {
                show::list(&masters.operator().await?, &path, recursive, view).await?
            }
            Command::Get { path, stat, output } => show::get(&masters.operator().await?, &path, stat, output).await?,
            Command::Sessions(view) => show::sessions(&masters.operator().await?, view).await?,
            Command::Import(flags) => copy::run(Direction::Import, &flags, masters).await?,
            Command::Export(flags) => copy::run(Direction::Export, &flags, masters).await?,
        }
        Ok(ExitCode::SUCCESS)
    })
}
