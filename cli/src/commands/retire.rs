//! `mesoraft retire`: takes a machine that is lost out of its cluster.

use std::net::Ipv4Addr;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, ensure};
use client::Operator;
use enrollment::{Call, Denial, Retirement};
use tokio::time::{Instant, sleep};

use crate::credential::MasterFlags;
use crate::output::{complain, say};
use crate::question::is_agreed;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The leader decides within 30 s, but its successor would begin again.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The machine's address, as `identities list` shows it
    address: Ipv4Addr,
    /// Do not ask for confirmation
    #[arg(short = 'y', long = "yes")]
    yes: bool,
    #[command(flatten)]
    masters: MasterFlags,
}

pub(crate) fn main(Args { address, yes, masters }: Args) -> Result<ExitCode> {
    super::run_command(async {
        let masters = masters.operator().await?;
        super::departure::warn(&masters, false, |_, ip| ip == address.to_string()).await;
        let question = format!("Retire {address}? Its tasks and volumes count as lost. This cannot be undone.");
        ensure!(yes || is_agreed(&question), "nothing was changed");
        let retired = retire(&masters, address).await?;
        for node_id in &retired.members {
            say(&format!("node {node_id} is no longer a member"));
        }
        retired.agents.iter().for_each(|id| say(&format!("agent {id} is gone")));
        retired
            .principals
            .iter()
            .for_each(|name| say(&format!("revoked {name} at {address}")));
        if retired.was_scheduled {
            say(&format!("{address} is no longer scheduled for maintenance"));
        }
        say(&format!("{address} is retired"));
        if !retired.members.is_empty() {
            complain("warning: a master's disk holds the cluster's keys, which no revocation takes back; erase it");
        }
        Ok(ExitCode::SUCCESS)
    })
}

async fn retire(masters: &Operator, address: Ipv4Addr) -> Result<Retirement> {
    let (began, mut has_told) = (Instant::now(), false);
    loop {
        match masters.enrollment(&Call::Retire(address)).await? {
            Err(Denial::Pending(reason)) if began.elapsed() < SILENCE_TIMEOUT => {
                // An agent that runs has responded by the second call.
                if began.elapsed() > POLL_INTERVAL && !std::mem::replace(&mut has_told, true) {
                    complain(&format!("waiting: {reason}"));
                }
                sleep(POLL_INTERVAL).await;
            }
            outcome => return Ok(outcome?),
        }
    }
}
