//! Chooses the agents of new members, and reserves their resources.

use std::collections::BTreeMap;

use super::observed::Agent;
use super::{Action, Planner};
use crate::sizing::Size;
use crate::state::{Member, Provenance, Role};

/// The most agents that an explanation names.
const EXAMPLES_MAX: usize = 3;

/// Why an agent that has the cluster's attributes cannot take a member.
pub(crate) fn obstacle(agent: &Agent) -> Option<&str> {
    agent.availability.obstacle().or(agent.shortage.as_deref())
}

/// Names some of the agents that cannot take a member, each after a semicolon.
pub(crate) fn explain(agents: &BTreeMap<String, Agent>) -> String {
    let selected = agents.values().filter(|agent| agent.is_selected);
    let examples = selected.filter_map(|agent| Some(format!("; {} {}", agent.hostname, obstacle(agent)?)));
    examples.take(EXAMPLES_MAX).collect()
}

impl Planner<'_> {
    pub(super) fn place(&mut self) {
        // Nobody can join an etcd that has no quorum.
        if self.state.seed.is_some() && self.observed.etcd.is_none() {
            return;
        }
        for _ in self.staying().len()..self.spec.members {
            let Some(member) = self.choose() else {
                let reason = format!(
                    "no other agent of the cluster can take a member{}",
                    explain(&self.observed.agents)
                );
                self.wait("an agent for the control plane", reason);
                break;
            };
            self.state.last_member_id = member.id;
            self.state.members.retain(|other| other.agent != member.agent);
            self.state.members.push(member);
        }
        if self.state.seed.is_none()
            && self.state.active().all(|member| member.role != Role::Seed)
            && let Some(first) = self
                .state
                .members
                .iter_mut()
                .find(|member| member.role == Role::Joining)
        {
            first.role = Role::Seed;
        }
        for member in self.staying() {
            if self
                .observed
                .agents
                .get(&member.agent)
                .is_some_and(|agent| !agent.has_volume)
            {
                self.actions.push(Action::Reserve(member.agent));
            }
        }
    }

    /// Spreads over the zones of one region, because every write waits for a quorum.
    pub(super) fn choose(&self) -> Option<Member> {
        let (observed, staying) = (self.observed, self.staying());
        let others: Vec<&Agent> = staying
            .iter()
            .filter_map(|member| observed.agents.get(&member.agent))
            .collect();
        let candidates = observed.agents.iter().filter(|(id, agent)| {
            agent.is_selected
                && self.may_overwrite(id)
                && obstacle(agent).is_none()
                && self
                    .state
                    .active()
                    .all(|member| member.ip != agent.ip && member.agent != **id)
                && observed.etcd.as_ref().is_none_or(|etcd| etcd.at(agent.ip).is_none())
        });
        let (id, agent) = candidates.min_by_key(|(id, agent)| {
            let far = others.iter().filter(|other| other.domain.0 != agent.domain.0).count();
            let near = others.iter().filter(|other| other.domain == agent.domain).count();
            (
                self.state.avoided.contains_key(*id),
                far,
                near,
                !agent.is_reserved,
                &agent.hostname,
            )
        })?;
        // The time keeps ids unique after the masters were restored from a backup.
        let member = observed.now.max(self.state.last_member_id + 1);
        Some(self.member(member, id, agent, Role::Joining))
    }

    pub(super) fn member(&self, id: u64, agent_id: &str, agent: &Agent, role: Role) -> Member {
        let size = if role == Role::Voter {
            agent.reserved
        } else {
            Size::of(self.spec)
        };
        Member {
            port_zeros: self.state.unused_zeros(agent.ip),
            ..Member::new(id, agent_id, agent, role, size)
        }
    }
}

impl Member {
    pub(crate) fn new(id: u64, agent_id: &str, agent: &Agent, role: Role, size: Size) -> Member {
        Member {
            id,
            agent: agent_id.to_owned(),
            hostname: agent.hostname.clone(),
            ip: agent.ip,
            role,
            size,
            limit_factors: BTreeMap::new(),
            failing_since: None,
            is_moving: false,
            provenance: Provenance::Known,
            port_zeros: 0,
            address_changes: 0,
            has_new_address: false,
            has_data_of: None,
        }
    }
}
