//! `mesoraft status`: who leads, how the replicas stand, and what runs; for people and for monitoring.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use cli_status::Report;
use client::MasterList;

use crate::credential::CredentialFlag;
use crate::duration::MesosDuration;
use crate::flags::Declaration;
use crate::output::{Form, complain, say, say_json};

const WAIT_INTERVAL: Duration = Duration::from_secs(1);

/// Flags of `status`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Master addresses, preferably all: host:port[,host:port…], zk://host:port/path or file:///path. Unlisted members
    /// are queried through another master
    #[arg(long, setting = "MASTERS", default_value = "127.0.0.1:5050")]
    master: MasterList,

    #[command(flatten)]
    credential: CredentialFlag,

    /// Wait until the cluster is healthy, for five minutes or this long
    #[arg(long, value_name = "DURATION", num_args = 0..=1, require_equals = true, default_missing_value = "5mins")]
    wait: Option<MesosDuration>,

    /// Output format
    #[arg(short = 'o', long = "output", value_name = "FORMAT", default_value = "table")]
    output: Form,
}

/// Prints the status. Exit code 0 when the cluster is healthy, 1 when it works but is degraded, 2 when nobody leads, 3 when it
/// cannot be found out.
pub(crate) fn main(args: Args) -> anyhow::Result<ExitCode> {
    let report = super::run_command(async {
        let (began, mut told) = (Instant::now(), Vec::new());
        loop {
            let report = look(&args).await?;
            if report.exit_code() == 0 || args.wait.is_none_or(|wait| began.elapsed() >= wait.0) {
                return Ok(report);
            }
            // Many texts have a number that changes with every look.
            let gist = |problem: &str| problem.replace(|it: char| it.is_ascii_digit(), "");
            for problem in report.problems.iter().filter(|it| !told.contains(&gist(it))) {
                complain(&format!("waiting: {problem}"));
            }
            told = report.problems.iter().map(|it| gist(it)).collect();
            tokio::time::sleep(WAIT_INTERVAL).await;
        }
    })?;
    match args.output {
        Form::Json => say_json(&report)?,
        Form::Table => report.lines().iter().for_each(|line| say(line)),
    }
    report.findings().iter().for_each(|line| complain(line));
    Ok(ExitCode::from(report.exit_code()))
}

async fn look(args: &Args) -> anyhow::Result<Report> {
    let look_at = async |masters| {
        let masters = args.credential.for_masters(masters)?;
        anyhow::Ok(cli_status::look(&masters, &masters.seams()).await)
    };
    let report = look_at(args.master.clone()).await?;
    // An identity's list can be a minute old, and a master that has left since would be reported as down.
    if report.misses_a_master()
        && let Some(remaining) = args.credential.remaining_masters(&args.master).await
    {
        return look_at(remaining).await;
    }
    Ok(report)
}
