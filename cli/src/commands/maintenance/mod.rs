//! `mesoraft maintenance`: when machines will be unavailable, and taking them down and up again.

mod plan;
mod table;

use std::process::ExitCode;

use clap::Subcommand;
use client::Operator;
use proto::v1::MachineId;
use seams::Seams;

use self::plan::{find, parse_machine, with_window, without};
use crate::credential::MasterFlags;
use crate::duration::MesosDuration;
use crate::output::{Form, say, say_json};

/// Flags of `maintenance`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    masters: MasterFlags,

    #[command(subcommand)]
    action: Action,
}

#[derive(Clone, Debug, Subcommand)]
enum Action {
    /// List scheduled machines and the frameworks' responses to inverse offers
    List {
        /// Output format
        #[arg(short = 'o', long = "output", value_name = "FORMAT", default_value = "table")]
        output: Form,
    },
    /// Schedule a maintenance window; frameworks on the machines receive inverse offers
    Schedule {
        /// Host names or addresses of the machines; host/address for both
        #[arg(value_name = "MACHINE", required = true, value_parser = parse_machine)]
        machines: Vec<MachineId>,
        /// Time from now until the window starts
        #[arg(long = "in", value_name = "DURATION", default_value = "0secs")]
        starts_in: MesosDuration,
        /// Length of the window [default: indefinite]
        #[arg(long, value_name = "DURATION")]
        duration: Option<MesosDuration>,
        /// Go ahead although the masters or a Kubernetes cluster need the machines for their quorum
        #[arg(long)]
        force: bool,
    },
    /// Remove machines from the schedule; they must not be down
    Cancel {
        /// Host names or addresses of the machines
        #[arg(value_name = "MACHINE", required = true)]
        machines: Vec<String>,
    },
    /// Mark scheduled machines down, which shuts down their agents and kills their tasks
    Start {
        /// Host names or addresses of the machines
        #[arg(value_name = "MACHINE", required = true)]
        machines: Vec<String>,
        /// Go ahead although the masters or a Kubernetes cluster need the machines for their quorum
        #[arg(long)]
        force: bool,
    },
    /// End maintenance, so that the machines' agents can register again
    Stop {
        /// Host names or addresses of the machines
        #[arg(value_name = "MACHINE", required = true)]
        machines: Vec<String>,
    },
}

/// Does what is asked; exit code 0 when it is done.
pub(crate) fn main(args: Args) -> anyhow::Result<ExitCode> {
    super::run_command(async {
        let now = Seams::real().clock.now_micros();
        let operator = args.masters.operator().await?;
        run(&operator, args.action, now).await?;
        Ok(ExitCode::SUCCESS)
    })
}

/// `now` in microseconds since the Unix epoch.
async fn run(operator: &Operator, action: Action, now: u64) -> anyhow::Result<()> {
    let schedule = operator.get_maintenance_schedule().await?;
    match action {
        Action::List { output } => {
            let status = operator.get_maintenance_status().await?;
            match output {
                Form::Json => {
                    let both = serde_json::json!({"schedule": schedule, "status": status});
                    say_json(&both)?;
                }
                Form::Table => table::lines(&schedule, &status, now).iter().for_each(|line| say(line)),
            }
        }
        Action::Schedule {
            machines,
            starts_in,
            duration,
            force,
        } => {
            let count = machines.len();
            let schedule = with_window(schedule, machines, now, starts_in.0, duration.map(|it| it.0));
            operator
                .clone()
                .with_force(force)
                .update_maintenance_schedule(schedule)
                .await?;
            say(&format!("{count} machines are scheduled"));
        }
        Action::Cancel { machines } => {
            let ids = find(&schedule, &machines)?;
            operator.update_maintenance_schedule(without(schedule, &ids)).await?;
            say(&format!("{} machines are no longer scheduled", ids.len()));
        }
        Action::Start { machines, force } => {
            let ids = find(&schedule, &machines)?;
            let count = ids.len();
            operator.clone().with_force(force).start_maintenance(ids).await?;
            say(&format!("{count} machines are down"));
        }
        Action::Stop { machines } => {
            let ids = find(&schedule, &machines)?;
            let count = ids.len();
            operator.stop_maintenance(ids).await?;
            say(&format!("{count} machines are up again"));
        }
    }
    Ok(())
}
