//! `mesoraft import --dry_run`: whether the masters of a running cluster can be replaced, and whether its agents can.

mod agents;
mod masters;
mod report;
mod settings;

use std::collections::BTreeMap;

use anyhow::Context;
use client::{AgentClient, Encoding, MasterList, Operator};
use futures_util::{StreamExt, stream};
use proto::v1::master::response::get_agents::Agent;
use proto::v1::master::{Response, call};
use serde::Deserialize;

pub(super) use self::report::Report;
use self::settings::Host;
use super::{ask, ask_for};

/// Agents whose flags are read at a time.
const CONCURRENT_REQUESTS: usize = 64;

/// Only reads.
pub(super) async fn assess(masters: &MasterList) -> anyhow::Result<Report> {
    let operator = Operator::new(masters, Encoding::Json, masters.seams());
    let mut state = ask(&operator).await?;
    state.get_frameworks = ask_for(&operator, call::Type::GetFrameworks).await?.get_frameworks;
    state.get_tasks = ask_for(&operator, call::Type::GetTasks).await?.get_tasks;
    state.get_executors = ask_for(&operator, call::Type::GetExecutors).await?.get_executors;
    let agents = stream::iter(listed_agents(&state)).map(|agent| agent_flags(masters, agent));
    let agent_hosts: Vec<Host> = agents.buffered(CONCURRENT_REQUESTS).collect().await;
    let master_hosts = master_flags(&operator, masters).await;
    let port = master_hosts
        .iter()
        .find_map(|host| host.flags.as_ref().ok()?.get("port"));
    Ok(Report {
        masters: masters::assess(&state, &master_hosts),
        agents: agents::assess(&state, &agent_hosts, port.map_or("5050", String::as_str)),
    })
}

fn listed_agents(state: &Response) -> &[Agent] {
    state.get_agents.as_ref().map_or(&[], |answer| &answer.agents)
}

/// Of every master that is named, or else of the leader.
async fn master_flags(operator: &Operator, masters: &MasterList) -> Vec<Host> {
    #[derive(Deserialize)]
    struct Flags {
        flags: BTreeMap<String, String>,
    }
    let parse = |body: &[u8]| anyhow::Ok(serde_json::from_slice::<Flags>(body).context("invalid /flags")?.flags);
    if masters.addresses().len() < 2 {
        let answer = ask_for(operator, call::Type::GetFlags).await;
        return vec![Host::new("the leader", answer.map(|answer| super::flags_of(&answer)))];
    }
    let mut hosts = Vec::new();
    for address in masters.addresses() {
        let body = operator.get_from(address, "/flags").await;
        hosts.push(Host::new(
            address,
            body.map_err(Into::into).and_then(|body| parse(&body)),
        ));
    }
    hosts
}

async fn agent_flags(masters: &MasterList, agent: &Agent) -> Host {
    let flags = async {
        let pid = agent.pid.as_deref().and_then(|pid| pid.split_once('@'));
        let (_, address) = pid.context("its address is not known")?;
        let client = AgentClient::new(address, Encoding::Json, &masters.seams()).authorized_by(masters);
        Ok(client.flags().await?.into_iter().collect())
    };
    Host::new(&agent_name(agent), flags.await)
}

/// A host may have several agents.
fn agent_name(agent: &Agent) -> String {
    format!("{}:{}", agent.agent_info.hostname, agent.agent_info.port())
}
