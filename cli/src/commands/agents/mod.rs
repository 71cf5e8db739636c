//! `mesoraft agents`: how the agents stand, and taking them out of use.

mod drain;
mod table;

use std::process::ExitCode;

use anyhow::bail;
use clap::Subcommand;
use client::Operator;
use proto::v1::AgentId;
use proto::v1::master::response::GetAgents;

use crate::credential::MasterFlags;
use crate::duration::MesosDuration;
use crate::output::say;
use crate::question::is_agreed;
use crate::watch::ViewFlags;
pub(super) use table::state;

/// Flags of `agents`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    masters: MasterFlags,

    #[command(subcommand)]
    action: Action,
}

#[derive(Clone, Debug, Subcommand)]
enum Action {
    /// Show the agents and how they are used
    List {
        #[command(flatten)]
        view: ViewFlags,
    },
    /// Take an agent out of use and end what runs on it
    Drain {
        /// Agent id, its last part (S12), or host name
        agent: String,
        /// Longest time a task gets to end [default: what its own kill policy says]
        #[arg(long = "max_grace_period", value_name = "DURATION")]
        max_grace_period: Option<MesosDuration>,
        /// The agent never comes back: give it up as soon as it is empty
        #[arg(long = "mark_gone")]
        mark_gone: bool,
        /// Return only when nothing is on the agent any more, and say what that waits for
        #[arg(long)]
        wait: bool,
    },
    /// Take an agent out of use; what runs on it goes on
    Deactivate {
        /// Agent id, its last part (S12), or host name
        agent: String,
    },
    /// Use an agent again that was deactivated or drained
    Reactivate {
        /// Agent id, its last part (S12), or host name
        agent: String,
    },
    /// Give an agent up for good: its tasks are over, and it is refused for ever
    Gone {
        /// Agent id, its last part (S12), or host name
        agent: String,
        /// Do not ask; without a terminal nobody is asked anyway
        #[arg(long)]
        yes: bool,
    },
}

/// Does what is asked; exit code 0 when it is done.
pub(crate) fn main(args: Args) -> anyhow::Result<ExitCode> {
    super::run_command(async {
        let operator = args.masters.operator()?;
        run(&operator, args.action).await?;
        Ok(ExitCode::SUCCESS)
    })
}

async fn run(operator: &Operator, action: Action) -> anyhow::Result<()> {
    let agents = async || anyhow::Ok(operator.get_agents().await?);
    match action {
        Action::List { view } => view.show(agents, table::lines).await?,
        Action::Drain {
            agent,
            max_grace_period,
            mark_gone,
            wait,
        } => {
            let id = named(&agents().await?, &agent)?;
            let grace = max_grace_period.map(|grace| grace.0);
            operator.drain_agent(id.clone(), grace, mark_gone).await?;
            if wait {
                drain::until_drained(operator, &id).await?;
                say(&format!("agent {id} is drained"));
            } else {
                say(&format!("agent {id} is draining"));
            }
        }
        Action::Deactivate { agent } => {
            let id = named(&agents().await?, &agent)?;
            operator.deactivate_agent(id.clone()).await?;
            say(&format!("agent {id} is deactivated"));
        }
        Action::Reactivate { agent } => {
            let id = named(&agents().await?, &agent)?;
            operator.reactivate_agent(id.clone()).await?;
            say(&format!("agent {id} is used again"));
        }
        Action::Gone { agent, yes } => {
            let id = named(&agents().await?, &agent)?;
            let question = format!(
                "Agent {id} ({agent}): its tasks are over at once, and it can never come back. This cannot be undone. Give it up?"
            );
            if !yes && !is_agreed(&question) {
                bail!("agent {id} stays as it is");
            }
            operator.mark_agent_gone(id.clone()).await?;
            say(&format!("agent {id} is gone"));
        }
    }
    Ok(())
}

/// The agent of this id or host name. What is no known host is taken as an id: unreachable agents are not listed.
fn named(agents: &GetAgents, name: &str) -> anyhow::Result<AgentId> {
    let listed = agents.agents.iter().map(|agent| &agent.agent_info);
    let listed = listed.chain(&agents.recovered_agents);
    let on_host: Vec<AgentId> = listed
        .clone()
        .filter(|info| info.hostname == name)
        .filter_map(|info| info.id.clone())
        .collect();
    match &on_host[..] {
        [] => {
            // Not just any part: the id of an unreachable `…-S1` is a part of `…-S10`.
            let ids = listed.filter_map(|info| info.id.as_ref());
            match ids
                .filter(|id| id.value.ends_with(&format!("-{name}")))
                .collect::<Vec<_>>()[..]
            {
                [] => Ok(AgentId::from(name)),
                [only] => Ok(only.clone()),
                [first, second, ..] => bail!("'{name}' matches several agents, such as {first} and {second}"),
            }
        }
        [only] => Ok(only.clone()),
        several => {
            let ids: Vec<&str> = several.iter().map(|id| id.value.as_str()).collect();
            bail!(
                "{} agents run on host '{name}'; name one by its id: {}",
                ids.len(),
                ids.join(" ")
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::table::tests::agents;
    use super::*;

    #[test]
    fn an_agent_is_named_by_its_id_or_its_host() {
        let agents = agents();
        let id = |name: &str| {
            named(&agents, name)
                .map(|id| id.value)
                .map_err(|error| error.to_string())
        };
        assert_eq!(id("a"), Ok("S0".to_owned()));
        assert_eq!(id("away"), Ok("S3".to_owned()));
        assert_eq!(id("S1"), Ok("S1".to_owned()));
        assert_eq!(
            id("b"),
            Err("2 agents run on host 'b'; name one by its id: S1 S2".to_owned())
        );
    }
}
