//! The agents for people.

use proto::v1::master::response::GetAgents;
use proto::v1::master::response::get_agents::Agent;
use proto::v1::{AgentInfo, DrainState, Resource};

use crate::output::table;

/// A row per agent.
pub(super) fn lines(agents: &GetAgents) -> Vec<String> {
    if agents.agents.is_empty() && agents.recovered_agents.is_empty() {
        return vec!["no agent is registered".to_owned()];
    }
    let mut head = ["agent", "host", "state", "cpus", "mem", "mesos version"]
        .map(str::to_owned)
        .to_vec();
    let mut infos = agents
        .agents
        .iter()
        .map(|it| &it.agent_info)
        .chain(&agents.recovered_agents);
    head.extend(infos.any(|it| it.domain.is_some()).then(|| "region/zone".to_owned()));
    let back = agents.agents.iter().map(|agent| {
        let amount = |name| {
            let (used, total) = (sum(&agent.allocated_resources, name), sum(&agent.total_resources, name));
            format!("{used}/{total}")
        };
        row(
            &agent.agent_info,
            state(agent),
            amount("cpus"),
            amount("mem"),
            &agent.version,
        )
    });
    let away = agents.recovered_agents.iter().map(|info| {
        let amount = |name| format!("?/{}", sum(&info.resources, name));
        row(info, "not back yet", amount("cpus"), amount("mem"), "")
    });
    table(&std::iter::once(head).chain(back).chain(away).collect::<Vec<_>>())
}

fn row(info: &AgentInfo, state: &str, cpus: String, mem: String, version: &str) -> Vec<String> {
    let id = info.id.as_ref().map(|id| id.value.clone()).unwrap_or_default();
    let location = info.domain.as_ref().and_then(|domain| domain.location());
    vec![
        id,
        info.hostname.clone(),
        state.to_owned(),
        cpus,
        mem,
        version.to_owned(),
        location.map_or_else(String::new, |(region, zone)| format!("{region}/{zone}")),
    ]
}

/// In one word how the agent is used.
pub(crate) fn state(agent: &Agent) -> &'static str {
    match agent.drain_info.as_ref().map(|drain| drain.state()) {
        Some(DrainState::Drained) => "drained",
        Some(_) => "draining",
        None if agent.deactivated() => "deactivated",
        None if agent.active => "active",
        None => "disconnected",
    }
}

fn sum(resources: &[Resource], name: &str) -> f64 {
    let amounts = resources.iter().filter(|resource| resource.name == name);
    let sum: f64 = amounts
        .filter_map(|resource| resource.scalar.as_ref())
        .map(|scalar| scalar.value)
        .sum();
    // Mesos counts in thousandths. The sum of nothing is a negative zero.
    (sum * 1000.0).round() / 1000.0 + 0.0
}

#[cfg(test)]
pub(super) mod tests {
    use proto::ext::resource::scalar;
    use proto::v1::{DrainConfig, DrainInfo};

    use super::*;

    fn info(id: &str, hostname: &str) -> AgentInfo {
        AgentInfo {
            id: Some(id.into()),
            hostname: hostname.to_owned(),
            resources: vec![scalar("cpus", 4.0), scalar("mem", 512.0)],
            ..AgentInfo::default()
        }
    }

    pub(in crate::commands::agents) fn agents() -> GetAgents {
        let agent = |id: &str, hostname: &str, drain: Option<DrainState>| Agent {
            agent_info: info(id, hostname),
            active: drain.is_none(),
            version: "1.12.0".to_owned(),
            total_resources: vec![scalar("cpus", 4.0), scalar("mem", 512.0)],
            allocated_resources: vec![scalar("cpus", 0.1), scalar("cpus", 0.2)],
            drain_info: drain.map(|state| DrainInfo {
                state: state.into(),
                config: DrainConfig::default(),
            }),
            ..Agent::default()
        };
        GetAgents {
            agents: vec![
                agent("S0", "a", None),
                agent("S1", "b", Some(DrainState::Draining)),
                agent("S2", "b", Some(DrainState::Drained)),
            ],
            recovered_agents: vec![info("S3", "away")],
        }
    }

    #[test]
    fn each_agent_has_a_row() {
        assert_eq!(
            lines(&agents()),
            [
                "agent  host  state         cpus   mem    mesos version",
                "S0     a     active        0.3/4  0/512  1.12.0",
                "S1     b     draining      0.3/4  0/512  1.12.0",
                "S2     b     drained       0.3/4  0/512  1.12.0",
                "S3     away  not back yet  ?/4    ?/512",
            ]
        );
        assert_eq!(lines(&GetAgents::default()), ["no agent is registered"]);
    }
}
