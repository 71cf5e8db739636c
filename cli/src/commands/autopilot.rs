//! `mesoraft autopilot`: what the masters did by themselves, what they would do next, and a pause for that.

use std::process::ExitCode;

use replicated_log::{Admin, AutopilotStatus, Control};

use super::members::{RaftFlags, control};
use crate::output::{Form, columns, complain, fields, say, say_json, time};

/// Flags of `autopilot`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    members: RaftFlags,

    /// Output format
    #[arg(short = 'o', long = "output", value_name = "FORMAT", default_value = "table")]
    output: Form,

    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Begin no handover, voter swap or repair until `resume`; elections continue
    Pause,
    /// End a pause
    Resume,
}

pub(crate) fn main(args: Args) -> anyhow::Result<ExitCode> {
    args.members.run(async |admin| match args.action {
        None => show(admin, args.output).await,
        Some(Action::Pause) => control(admin, Control::Pause, "the autopilot is paused").await,
        Some(Action::Resume) => control(admin, Control::Resume, "the autopilot is active").await,
    })
}

async fn show(admin: &Admin, form: Form) -> anyhow::Result<()> {
    let (status, failures) = admin.autopilot().await?;
    match form {
        Form::Json => say_json(&status)?,
        Form::Table => lines(status).iter().for_each(|line| say(line)),
    }
    failures
        .iter()
        .for_each(|failure| complain(&format!("warning: {failure}")));
    Ok(())
}

fn lines(mut status: AutopilotStatus) -> Vec<String> {
    if status.plan.is_empty() {
        status.plan.push("nothing to do".to_owned());
    }
    let state = ("autopilot", if status.paused { "paused" } else { "active" }.to_owned());
    let mut lines = fields(
        [state]
            .into_iter()
            .chain(status.plan.into_iter().map(|note| ("next", note))),
    );
    if !status.events.is_empty() {
        let rows = status.events.into_iter().map(|event| {
            let by = event.node_id.map_or("operator".to_owned(), |id| format!("node {id}"));
            [time(event.at), by, event.action, event.reason]
        });
        lines.push(String::new());
        lines.extend(columns(["time", "by", "action", "reason"], rows));
    }
    lines
}
