//! Which agents each framework can be offered, in the source and in the new cluster.
//!
//! Both sides are computed by our allocator from what their masters report. What has not moved yet is taken from the source,
//! so a wrong setting shows before the first agent moves.

use std::collections::BTreeMap;

use master_core::allocator::{AgentFacts, Allocator, AllocatorConfig, FrameworkFacts, Obstacle};
use master_core::ids::{AgentId, FrameworkId};
use master_core::resources::Resources;
use pages::text::count;
use proto::v1::FrameworkInfo;
use proto::v1::master::Response;
use proto::v1::master::response::get_agents::Agent;
use proto::v1::master::response::get_frameworks::Framework;

use super::inventory::Difference;
use super::{flags_of, framework_name, local_region};

pub(super) const FLAGS: [&str; 4] = [
    "filter_gpu_resources",
    "min_allocatable_resources",
    "require_agent_domain",
    "whitelist",
];

/// Drops what does not bear on offers: the state file holds no secret.
pub(super) fn strip_frameworks(state: &mut Response) {
    let Some(answer) = state.get_frameworks.take() else {
        return;
    };
    let frameworks = answer.frameworks.into_iter().map(|framework| Framework {
        framework_info: FrameworkInfo {
            labels: None,
            webui_url: None,
            ..framework.framework_info
        },
        offer_constraints: framework.offer_constraints,
        ..Framework::default()
    });
    state.get_frameworks.get_or_insert_default().frameworks = frameworks.collect();
}

pub(super) fn differences(source: &Response, new: &Response) -> anyhow::Result<Vec<Difference>> {
    // A file of an earlier release has neither flags nor frameworks.
    let flags = [source, new]
        .map(|it| if it.get_flags.is_some() { it } else { new })
        .map(flags_of);
    let mut known = frameworks(new);
    known.extend(frameworks(source));
    let before = allocator(source, &flags[0], &agents(source), &known)?;
    known.extend(frameworks(new));
    let mut moved = agents(source);
    let listed = agents(new).into_iter().filter(|(id, _)| before.knows_agent(id));
    moved.extend(listed);
    let after = allocator(new, &flags[1], &moved, &known)?;
    let mut differences = Vec::new();
    for (id, framework) in &known {
        let [from, to] = [&before, &after].map(|it| BTreeMap::from_iter(it.obstacles(id)));
        let offered =
            |all: &Offered<'_>| Vec::from_iter(all.iter().filter(|it| it.1.is_none()).map(|it| (*it.0).clone()));
        if offered(&from) != offered(&to) {
            let (from, to) = (describe(&from, &to), describe(&to, &from));
            differences.push(Difference::new(
                "offers",
                framework_name(&framework.framework_info),
                Some(from),
                Some(to),
            ));
        }
    }
    // The file is on the masters' hosts.
    let [from, to] = flags.map(|flags| flags.get("whitelist").filter(|it| *it != "*").cloned());
    if from.is_some() != to.is_some() && new.get_flags.is_some() {
        differences.push(Difference::new("offers", "--whitelist".to_owned(), from, to));
    }
    Ok(differences)
}

type Offered<'a> = BTreeMap<&'a AgentId, Option<Obstacle>>;

/// With the reasons for the agents that only `other` has.
fn describe(own: &Offered<'_>, other: &Offered<'_>) -> String {
    let mut reasons: BTreeMap<String, u64> = BTreeMap::new();
    for (agent, _) in other.iter().filter(|(_, obstacle)| obstacle.is_none()) {
        let reason = match own.get(agent) {
            Some(None) => continue,
            Some(Some(obstacle)) => obstacle.to_string(),
            None => "they have no domain, which --require_agent_domain demands".to_owned(),
        };
        *reasons.entry(reason).or_default() += 1;
    }
    let offered = count(own.values().filter(|it| it.is_none()).count() as u64, "agent");
    let reasons = reasons
        .iter()
        .map(|(reason, agents)| format!("; {agents} excluded: {reason}"));
    offered + &String::from_iter(reasons)
}

fn agents(state: &Response) -> BTreeMap<AgentId, &Agent> {
    let all = state.get_agents.iter().flat_map(|answer| &answer.agents);
    all.filter_map(|it| Some((it.agent_info.id.as_ref()?.into(), it)))
        .collect()
}

fn frameworks(state: &Response) -> BTreeMap<FrameworkId, &Framework> {
    let all = state.get_frameworks.iter().flat_map(|answer| &answer.frameworks);
    all.filter_map(|it| Some((it.framework_info.id.as_ref()?.into(), it)))
        .collect()
}

fn allocator(
    state: &Response,
    flags: &BTreeMap<String, String>,
    agents: &BTreeMap<AgentId, &Agent>,
    frameworks: &BTreeMap<FrameworkId, &Framework>,
) -> anyhow::Result<Allocator> {
    let is = |name: &str, value: &str| flags.get(name).is_some_and(|it| it == value);
    let mut config = AllocatorConfig {
        filter_gpu_resources: !is("filter_gpu_resources", "false"),
        master_region: local_region(state).map(str::to_owned),
        ..AllocatorConfig::default()
    };
    if let Some(text) = flags.get("min_allocatable_resources") {
        config.min_allocatable = text
            .parse()
            .map_err(|why| anyhow::anyhow!("--min_allocatable_resources: {why}"))?;
    }
    let mut allocator = Allocator::new(config);
    for (id, agent) in agents {
        if agent.agent_info.domain.is_some() || !is("require_agent_domain", "true") {
            let facts = AgentFacts::from_info(&agent.agent_info, &agent.capabilities);
            allocator.add_agent(id.clone(), facts, Resources::from_proto(&agent.total_resources)?, &[]);
        }
    }
    for (id, framework) in frameworks {
        let facts = FrameworkFacts::from_info(&framework.framework_info, &[], framework.offer_constraints.as_ref());
        allocator.add_framework(id.clone(), facts, true);
    }
    Ok(allocator)
}
