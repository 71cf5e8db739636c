//! `mesoraft status`: who leads, how the replicas stand, and what runs; for people and for monitoring.

use std::process::ExitCode;

use cli_status::Report;
use client::MasterList;

use crate::credential::CredentialFlag;
use crate::flags::Declaration;
use crate::output::{Form, complain, say, say_json};

/// Flags of `status`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Master addresses, preferably all: host:port[,host:port…], zk://host:port/path or file:///path. Unlisted members
    /// are queried through another master
    #[arg(long, setting = "MASTERS", default_value = "127.0.0.1:5050")]
    master: MasterList,

    #[command(flatten)]
    credential: CredentialFlag,

    /// Output format
    #[arg(short = 'o', long = "output", value_name = "FORMAT", default_value = "table")]
    output: Form,
}

/// Prints the status. Exit code 0 when the cluster is healthy, 1 when it works but is degraded, 2 when nobody leads, 3 when it
/// cannot be found out.
pub(crate) fn main(args: Args) -> anyhow::Result<ExitCode> {
    let report = super::run_command(async {
        let look = async |masters| {
            let masters = args.credential.for_masters(masters)?;
            Ok(cli_status::look(&masters, &masters.seams()).await)
        };
        let report: Report = look(args.master.clone()).await?;
        // An identity's list can be a minute old, and a master that has left since would be reported as down.
        if report.misses_a_master()
            && let Some(remaining) = args.credential.remaining_masters(&args.master).await
        {
            return look(remaining).await;
        }
        Ok(report)
    })?;
    match args.output {
        Form::Json => say_json(&report)?,
        Form::Table => report.lines().iter().for_each(|line| say(line)),
    }
    report.findings().iter().for_each(|line| complain(line));
    Ok(ExitCode::from(report.exit_code()))
}
