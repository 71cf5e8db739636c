//! `mesoraft tasks logs`: a file of a sandbox through the leader, each byte once, also across failovers.

use anyhow::bail;
use client::{Operator, OperatorError};
use pages::view::Pod;

use super::TaskName;
use crate::output::{complain, write};
use crate::sandbox::RemoteFile;
use crate::watch::INTERVAL;

/// Failures in a row after which a file that is not followed is given up.
const FAILURES_MAX: u32 = 5;

/// Flags of `tasks logs`.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    task: TaskName,
    /// stdout, stderr, or any other path in the sandbox
    #[arg(default_value = "stdout")]
    file: String,
    /// Keep printing until the task ends
    #[arg(short = 'f', long)]
    follow: bool,
    /// Start with the last N lines [default: the whole file]
    #[arg(short = 'n', long, value_name = "N")]
    tail: Option<u64>,
}

pub(super) async fn print(operator: &Operator, args: Args) -> anyhow::Result<()> {
    let mut task = args.task.find(operator).await?;
    if let Some(pod) = Pod::of_task(&task.id, &task.name)
        && matches!(args.file.as_str(), "stdout" | "stderr")
    {
        let follow = if args.follow { " -f" } else { "" };
        let tail = args.tail.map(|lines| format!(" --tail={lines}")).unwrap_or_default();
        bail!(
            "{} is a Kubernetes pod; use: {}{follow}{tail}",
            task.name,
            pod.kubectl("logs")
        );
    }
    // Until then it may have no sandbox.
    while args.follow && task.state == "TASK_STAGING" {
        tokio::time::sleep(INTERVAL).await;
        task = super::details(operator, &task).await?.task;
    }
    let file = RemoteFile {
        operator,
        framework_id: &task.framework.id,
        task_id: &task.id,
        name: &args.file,
    };
    let mut offset = match args.tail {
        Some(lines) => file.start_of_last(lines).await?,
        None => 0,
    };
    let mut failures = 0;
    loop {
        let before = offset;
        let Err(error) = file.copy(&mut offset, args.follow, write).await else {
            return Ok(());
        };
        failures = if offset == before { failures + 1 } else { 1 };
        let is_final = matches!(
            error.downcast_ref(),
            None | Some(OperatorError::Refused { status: ..500, .. })
        );
        if is_final || (!args.follow && failures == FAILURES_MAX) {
            return Err(error);
        }
        if failures == 1 {
            complain(&format!("{error:#}; reconnecting"));
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
