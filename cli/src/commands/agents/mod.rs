//! `mesoraft agents`: how the agents stand, and taking them out of use.

mod drain;
pub(super) mod show;
mod table;

use std::process::ExitCode;

use anyhow::{Context, bail};
use clap::Subcommand;
use client::Operator;
use pages::path;
use pages::view::AgentRow;
use proto::v1::AgentId;
use proto::v1::master::response::GetAgents;

use super::departure;
use crate::credential::MasterFlags;
use crate::duration::MesosDuration;
use crate::output::{complain, say};
use crate::question::is_agreed;
use crate::views;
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
    /// List agents with their state, allocated/total resources and the Mesos version that they implement
    List {
        #[command(flatten)]
        view: ViewFlags,
    },
    /// Show an agent with its actual usage, attributes, offers and newest tasks
    Show {
        /// Agent id, its last part (S12), or host name
        agent: String,
        #[command(flatten)]
        view: ViewFlags,
    },
    /// Deactivate an agent and kill its tasks
    Drain {
        /// Agent id, its last part (S12), or host name
        agent: String,
        /// Upper limit on each task's kill grace period [default: no limit; the task's kill policy applies]
        #[arg(long = "max_grace_period", value_name = "DURATION")]
        max_grace_period: Option<MesosDuration>,
        /// Mark the agent gone once it is drained. This cannot be undone
        #[arg(long = "mark_gone")]
        mark_gone: bool,
        /// Wait until the agent is drained, and report progress
        #[arg(long)]
        wait: bool,
        /// Go ahead although the masters or a Kubernetes cluster need the machine for their quorum
        #[arg(long)]
        force: bool,
    },
    /// Stop offering an agent's resources; its tasks keep running
    Deactivate {
        /// Agent id, its last part (S12), or host name
        agent: String,
    },
    /// Resume offers for a deactivated or drained agent
    Reactivate {
        /// Agent id, its last part (S12), or host name
        agent: String,
    },
    /// Permanently mark an agent gone: its tasks are terminated and its id can never reregister
    Gone {
        /// Agent id, its last part (S12), or host name
        agent: String,
        /// Skip the confirmation prompt, which only appears in a terminal
        #[arg(long)]
        yes: bool,
    },
}

/// Does what is asked; exit code 0 when it is done.
pub(crate) fn main(args: Args) -> anyhow::Result<ExitCode> {
    super::run_command(async {
        let operator = args.masters.operator().await?;
        run(&operator, args.action).await?;
        Ok(ExitCode::SUCCESS)
    })
}

async fn run(operator: &Operator, action: Action) -> anyhow::Result<()> {
    let agents = async || anyhow::Ok(operator.get_agents().await?);
    match action {
        Action::List { view } => view.show(agents, table::lines).await?,
        Action::Show { agent, view } => show::print(operator, &agent, view).await?,
        Action::Drain {
            agent,
            max_grace_period,
            mark_gone,
            wait,
            force,
        } => {
            let id = find(operator, &agent).await?;
            if mark_gone {
                departure::warn(operator, true, |agent, _| agent == id.value).await;
            }
            let grace = max_grace_period.map(|grace| grace.0);
            let operator = &operator.clone().with_force(force);
            operator.drain_agent(id.clone(), grace, mark_gone).await?;
            if wait {
                drain::until_drained(operator, &id).await?;
                // A script reboots the machine next, and another one may have failed meanwhile.
                if !mark_gone {
                    let repeated = operator.drain_agent(id.clone(), grace, false).await;
                    repeated.with_context(|| format!("agent {id} is drained, but do not stop its machine"))?;
                }
                say(&format!("agent {id} is drained"));
            } else {
                say(&format!("agent {id} is draining"));
            }
        }
        Action::Deactivate { agent } => {
            let id = find(operator, &agent).await?;
            operator.deactivate_agent(id.clone()).await?;
            say(&format!("agent {id} is deactivated"));
        }
        Action::Reactivate { agent } => {
            let id = find(operator, &agent).await?;
            operator.reactivate_agent(id.clone()).await?;
            say(&format!("agent {id} is reactivated"));
        }
        Action::Gone { agent, yes } => {
            let id = find(operator, &agent).await?;
            departure::warn(operator, false, |agent, _| agent == id.value).await;
            let question = format!(
                "Agent {id} ({agent}): its tasks are terminated immediately, and it can never reregister. This cannot \
                 be undone. Mark it gone?"
            );
            if !yes && !is_agreed(&question) {
                bail!("agent {id} was not marked gone");
            }
            operator.mark_agent_gone(id.clone()).await?;
            say(&format!("agent {id} is gone"));
        }
    }
    Ok(())
}

/// Like [`named`], but also finds an agent that is unreachable, or else gone.
async fn find(operator: &Operator, name: &str) -> anyhow::Result<AgentId> {
    let agents = operator.get_agents().await?;
    let id = named(&agents, name)?;
    let mut listed = agents
        .agents
        .iter()
        .map(|it| &it.agent_info)
        .chain(&agents.recovered_agents);
    if listed.any(|it| it.id.as_ref() == Some(&id)) {
        return Ok(id);
    }
    for state in ["unreachable", "gone"] {
        let filter = [("q", name), ("state", state)];
        let mut rows: Vec<AgentRow> = match views::list(operator, path::AGENTS, &filter, usize::MAX).await {
            Ok(list) => list.items,
            // An id works without them, also with Apache Mesos.
            Err(error) => {
                complain(&format!("warning: cannot list the {state} agents: {error:#}"));
                break;
            }
        };
        rows.retain(|it| it.id == name || it.hostname == name || it.id.ends_with(&format!("-{name}")));
        match &rows[..] {
            [] => {}
            [_, _, ..] if state == "unreachable" => {
                let ids = Vec::from_iter(rows.iter().map(|it| it.id.as_str())).join(" ");
                bail!("'{name}' matches several unreachable agents; specify one by its id: {ids}")
            }
            [newest, ..] => return Ok(newest.id.as_str().into()),
        }
    }
    Ok(id)
}

/// The agent of this id or host name. What is no known host is taken as an id: unreachable agents are not listed.
pub(super) fn named(agents: &GetAgents, name: &str) -> anyhow::Result<AgentId> {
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
                "{} agents run on host '{name}'; specify one by its id: {}",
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
            Err("2 agents run on host 'b'; specify one by its id: S1 S2".to_owned())
        );
    }
}
