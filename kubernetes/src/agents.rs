//! The agents of the master, as the rest of the framework sees them.

use std::collections::{BTreeMap, BTreeSet};

use kubernetes_api::is_label;
use proto::v1::agent_info::capability;
use proto::v1::master::response::GetAgents;
use proto::v1::master::response::get_agents::Agent as Listed;
use proto::v1::quota::QuotaConfig;
use proto::v1::{Resource, value};

use crate::names;
use crate::pod::demand::Demand;
use crate::pool::Pool;
use crate::pool::short;
use crate::task_mode::pod::environment::Host;

/// Smallest amount that Mesos tells apart.
const SMALLEST: f64 = 0.001;
/// Port of an agent that does not say.
const AGENT_PORT: i32 = 5051;

/// One agent, which is one node.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Agent {
    pub(crate) id: String,
    pub(crate) hostname: String,
    pub(crate) host: Host,
    /// `host:port` of its API.
    pub(crate) address: String,
    /// Takes new tasks.
    pub(crate) is_active: bool,
    /// An operator has it emptied.
    pub(crate) is_draining: bool,
    pub(crate) total: Demand,
    pub(crate) free: Demand,
    /// Intervals of ports, both ends included.
    pub(crate) ports: Vec<(u64, u64)>,
    pub(crate) free_ports: Vec<(u64, u64)>,
    /// The roles for which something is reserved.
    reserved_for: BTreeSet<String>,
    /// Attributes with their values as text, and the fault domain, as labels.
    pub(crate) labels: BTreeMap<String, String>,
}

/// All of them.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Agents {
    by_id: BTreeMap<String, Agent>,
    /// Ids of agents that have not reregistered since a failover. The master lists no details for them.
    recovered: Vec<String>,
    /// What roles may use in all, and what they do.
    quotas: BTreeMap<String, Quota>,
}

/// The quota of a role. Amounts by the names of Mesos.
#[derive(Clone, Debug, Default, PartialEq)]
struct Quota {
    limits: BTreeMap<String, f64>,
    used: BTreeMap<String, f64>,
    has_guarantee: bool,
}

impl Agents {
    /// From the answers of the master.
    pub(crate) fn of(listed: &GetAgents, quotas: &[QuotaConfig]) -> Self {
        let agents = listed.agents.iter().filter_map(Agent::of);
        let quota = |config: &QuotaConfig| {
            let limits = config.limits.iter().map(|(name, limit)| (name.clone(), limit.value));
            let quota = Quota {
                limits: limits.collect(),
                used: used_by(&config.role, listed),
                has_guarantee: !config.guarantees.is_empty(),
            };
            (config.role.clone(), quota)
        };
        Agents {
            by_id: agents.map(|agent| (agent.id.clone(), agent)).collect(),
            recovered: listed
                .recovered_agents
                .iter()
                .filter_map(|info| Some(info.id.clone()?.value))
                .collect(),
            quotas: quotas.iter().map(quota).collect(),
        }
    }

    /// Adds the recovered agents from an earlier list, as disconnected ones. A failover must not make their nodes unready.
    pub(crate) fn with_recovered(mut self, earlier: &Agents) -> Self {
        for agent in self.recovered.iter().filter_map(|id| earlier.get(id)) {
            let disconnected = || Agent {
                is_active: false,
                ..agent.clone()
            };
            self.by_id.entry(agent.id.clone()).or_insert_with(disconnected);
        }
        self
    }

    /// Why the quota of a role leaves no room for this, if it does not.
    pub(crate) fn over_quota(&self, role: &str, wanted: &Demand) -> Option<String> {
        let quotas = lineage(role).filter_map(|role| Some((role, self.quotas.get(role)?)));
        for (role, quota) in quotas {
            for (name, wanted) in wanted.amounts() {
                let Some(limit) = quota.limits.get(name) else { continue };
                let used = quota.used.get(name).copied().unwrap_or(0.0);
                if used + wanted > limit + SMALLEST {
                    return Some(format!(
                        "the quota of the Mesos role '{role}' allows {limit} {name}: {} are in use, the pod requests \
                         {}",
                        short(used),
                        short(wanted)
                    ));
                }
            }
        }
        None
    }

    /// Whether the role already has more than its limit, which was lowered since.
    pub(crate) fn exceeds_quota(&self, role: &str) -> bool {
        lineage(role).filter_map(|role| self.quotas.get(role)).any(|quota| {
            quota
                .limits
                .iter()
                .any(|(name, limit)| quota.used.get(name).is_some_and(|used| *used > limit + SMALLEST))
        })
    }

    /// Whether a guarantee or a reservation may keep from other roles what this one frees on an agent.
    pub(crate) fn retains(&self, role: &str, agent: &str) -> bool {
        lineage(role).any(|role| {
            self.quotas.get(role).is_some_and(|quota| quota.has_guarantee)
                || self.get(agent).is_some_and(|agent| agent.reserved_for.contains(role))
        })
    }

    pub(crate) fn get(&self, id: &str) -> Option<&Agent> {
        self.by_id.get(id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Agent> {
        self.by_id.values()
    }

    /// For maps by node name: a machine that has returned under a new id is listed twice for a while, and the active
    /// agent has to win.
    pub(crate) fn active_last(&self) -> impl Iterator<Item = &Agent> {
        let those = |is_active| self.iter().filter(move |agent| agent.is_active == is_active);
        those(false).chain(those(true))
    }

    /// The agent behind a node.
    pub(crate) fn of_node(&self, node: &str) -> Option<&Agent> {
        let named = self.iter().filter(|agent| agent.host.node == node);
        named.max_by_key(|agent| agent.is_active)
    }

    /// What is free at each node.
    pub(crate) fn free(&self) -> BTreeMap<String, Pool> {
        let free = |agent: &Agent| (agent.host.node.clone(), Pool::of(agent.free, &agent.free_ports));
        self.active_last().map(free).collect()
    }
}

impl Agent {
    fn of(listed: &Listed) -> Option<Self> {
        let info = &listed.agent_info;
        let port = info.port.unwrap_or(AGENT_PORT);
        let port = u16::try_from(port).ok()?;
        let address = match listed.pid.as_deref().and_then(|pid| pid.split_once('@')) {
            Some((_, address)) => address.to_owned(),
            None => format!("{}:{port}", info.hostname),
        };
        let ip = address
            .rsplit_once(':')
            .map_or(address.as_str(), |(ip, _)| ip)
            .to_owned();
        let allocated = amounts(&listed.allocated_resources);
        let total = amounts(&listed.total_resources);
        let mut labels: BTreeMap<String, String> = info
            .attributes
            .iter()
            .filter_map(|attribute| {
                let value = match attribute.r#type() {
                    value::Type::Text => attribute.text.as_ref()?.value.clone(),
                    value::Type::Scalar => attribute.scalar.as_ref()?.value.to_string(),
                    value::Type::Ranges | value::Type::Set => return None,
                };
                (is_label(&attribute.name) && is_label(&value)).then(|| (attribute.name.clone(), value))
            })
            .collect();
        if let Some((region, zone)) = info.domain.as_ref().and_then(|domain| domain.location()) {
            for (key, name) in [("region", region), ("zone", zone)] {
                labels.insert(format!("topology.kubernetes.io/{key}"), label_value(name));
            }
        }
        Some(Agent {
            id: info.id.as_ref()?.value.clone(),
            hostname: info.hostname.clone(),
            host: Host {
                node: names::node(&info.hostname, port),
                ip,
                knows_limits: listed
                    .capabilities
                    .iter()
                    .any(|it| it.r#type() == capability::Type::TaskResourceLimits),
                ports: BTreeMap::new(),
            },
            address,
            is_active: listed.active && listed.deactivated != Some(true) && listed.drain_info.is_none(),
            is_draining: listed.drain_info.is_some(),
            ports: intervals(&listed.total_resources),
            free_ports: free_ports(listed),
            reserved_for: listed
                .total_resources
                .iter()
                .filter_map(|it| it.reservations.last()?.role.clone())
                .collect(),
            total,
            free: Demand {
                cpus: (total.cpus - allocated.cpus).max(0.0),
                mem: (total.mem - allocated.mem).max(0.0),
                disk: (total.disk - allocated.disk).max(0.0),
                gpus: (total.gpus - allocated.gpus).max(0.0),
            },
            labels,
        })
    }
}

/// The API server rejects a whole Node for one invalid label, and a domain's names are free text.
fn label_value(name: &str) -> String {
    let is_valid = |c: &char| c.is_ascii_alphanumeric() || "-_.".contains(*c);
    let replaced = name.chars().map(|c| Some(c).filter(is_valid).unwrap_or('-'));
    let value: String = replaced.take(63).collect();
    value.trim_matches(|c: char| !c.is_ascii_alphanumeric()).to_owned()
}

/// What the frameworks of a role, and of those below it, have of all agents.
fn used_by(role: &str, listed: &GetAgents) -> BTreeMap<String, f64> {
    let is_its_own = |resource: &&Resource| {
        let allocated_to = resource.allocation_info.as_ref().and_then(|info| info.role.as_deref());
        let below = allocated_to.and_then(|name| name.strip_prefix(role));
        below.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let mut used = BTreeMap::new();
    let resources = listed.agents.iter().flat_map(|agent| &agent.allocated_resources);
    for resource in resources.filter(is_its_own) {
        if let Some(scalar) = &resource.scalar {
            *used.entry(resource.name.clone()).or_default() += scalar.value;
        }
    }
    used
}

/// A role's ancestors, and the role. Quotas and reservations of each count for it.
fn lineage(role: &str) -> impl Iterator<Item = &str> {
    role.match_indices('/').map(|(end, _)| &role[..end]).chain([role])
}

fn intervals(resources: &[Resource]) -> Vec<(u64, u64)> {
    let ports = resources.iter().filter(|resource| resource.name == "ports");
    let ranges = ports.flat_map(|resource| resource.ranges.iter().flat_map(|ranges| &ranges.range));
    ranges.map(|range| (range.begin, range.end)).collect()
}

fn free_ports(listed: &Listed) -> Vec<(u64, u64)> {
    let mut free = intervals(&listed.total_resources);
    for (begin, end) in intervals(&listed.allocated_resources) {
        let without = |(first, last): (u64, u64)| {
            let before = (first, last.min(begin.saturating_sub(1)));
            let behind = (first.max(end + 1), last);
            let is_some = |(first, last): &(u64, u64)| first <= last;
            let before = Some(before).filter(is_some).filter(|_| begin > 0);
            before.into_iter().chain(Some(behind).filter(is_some))
        };
        free = free.into_iter().flat_map(without).collect();
    }
    free
}

fn amounts(resources: &[Resource]) -> Demand {
    let sum = |name: &str| {
        let named = resources.iter().filter(|resource| resource.name == name);
        named.filter_map(|resource| Some(resource.scalar.as_ref()?.value)).sum()
    };
    Demand {
        cpus: sum("cpus"),
        mem: sum("mem"),
        disk: sum("disk"),
        gpus: sum("gpus"),
    }
}

#[cfg(test)]
mod tests {
    use proto::ext::resource::{allocated, ranges, scalar};
    use proto::v1::value::{Scalar, Text};
    use proto::v1::{AgentId, AgentInfo, Attribute};

    use super::*;

    #[test]
    fn of_two_agents_on_one_machine_the_active_one_is_the_node() {
        for active in ["S9", "S10"] {
            let agent = |id: &str| Listed {
                agent_info: AgentInfo {
                    id: Some(id.into()),
                    hostname: "host-1".to_owned(),
                    ..AgentInfo::default()
                },
                active: id == active,
                ..Listed::default()
            };
            let listed = GetAgents {
                agents: vec![agent("S9"), agent("S10")],
                ..GetAgents::default()
            };
            let agents = Agents::of(&listed, &[]);
            assert_eq!(agents.of_node("host-1").unwrap().id, active);
            assert_eq!(agents.active_last().last().unwrap().id, active);
        }
    }

    #[test]
    fn an_agent_is_a_node_with_its_address_and_what_is_free() {
        let attribute = |name: &str, value: &str| Attribute {
            name: name.to_owned(),
            r#type: value::Type::Text as i32,
            text: Some(Text {
                value: value.to_owned(),
            }),
            ..Attribute::default()
        };
        let domain = br#"{"fault_domain": {"region": {"name": "US East (1)"}, "zone": {"name": "a"}}}"#;
        let listed = Listed {
            agent_info: AgentInfo {
                id: Some(AgentId::from("S1")),
                hostname: "host-1".to_owned(),
                port: Some(5053),
                attributes: vec![attribute("rack", "r1"), attribute("note", "with blanks")],
                domain: Some(proto::json::from_slice(domain, "DomainInfo").unwrap()),
                ..AgentInfo::default()
            },
            active: true,
            pid: Some("slave(1)@10.0.0.7:5053".to_owned()),
            total_resources: vec![
                scalar("cpus", 4.0),
                scalar("mem", 100.0),
                ranges("ports", &[(80, 80), (31_000, 31_009)]),
            ],
            allocated_resources: vec![
                allocated(scalar("cpus", 1.5), "kube/web"),
                allocated(ranges("ports", &[(80, 80), (31_003, 31_004)]), "kube/web"),
            ],
            ..Listed::default()
        };
        let quota = QuotaConfig {
            role: "kube".to_owned(),
            limits: [("cpus".to_owned(), Scalar { value: 2.0 })].into(),
            ..QuotaConfig::default()
        };
        let listed = GetAgents {
            agents: vec![listed],
            ..GetAgents::default()
        };
        let agents = Agents::of(&listed, &[quota]);
        let agent = agents.of_node("host-1-5053").unwrap();
        assert_eq!(
            (agent.address.as_str(), agent.host.ip.as_str()),
            ("10.0.0.7:5053", "10.0.0.7")
        );
        assert_eq!((agent.free.cpus, agent.free.mem, agent.is_active), (2.5, 100.0, true));
        let labels = serde_json::json!({
            "rack": "r1", "topology.kubernetes.io/region": "US-East--1", "topology.kubernetes.io/zone": "a",
        });
        assert_eq!(serde_json::json!(agent.labels), labels);
        assert_eq!(agent.free_ports, [(31_000, 31_002), (31_005, 31_009)]);
        let cpus = |cpus: f64| Demand {
            cpus,
            ..Demand::default()
        };
        assert_eq!(agents.over_quota("kube/other", &cpus(0.5)), None);
        assert_eq!(agents.over_quota("kubernetes", &cpus(9.0)), None);
        assert_eq!(
            agents.over_quota("kube/other", &cpus(0.6)).unwrap(),
            "the quota of the Mesos role 'kube' allows 2 cpus: 1.5 are in use, the pod requests 0.6"
        );
    }
}
