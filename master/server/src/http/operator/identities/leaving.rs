//! The calls of `mesoraft leave` and `mesoraft retire`, which take a machine out with everything that names it.
//!
//! An agent needs no operator to remove itself, since root on it can end its tasks anyway.

use std::net::Ipv4Addr;

use authorization::Rights;
use enrollment::{Cause, Change, Claim, Denial, Identity, Retirement, Role};
use master_core::command::{DrainAgent, MarkAgentGone, StopMaintenance, UpdateMaintenanceSchedule};
use master_core::machine::CommandKind;
use master_core::registry::Machine;
use master_core::{AgentId, Encoded};
use seams::Peek;
use seams::address::host;
use serde_json::json;

use super::presence::{Asker, Presence};
use super::{Handler, forbidden};
use crate::health::drains;
use crate::health::quorums::{self, Step};
use crate::security::identities::{Failure, address_of, commit, known_agents};

impl Handler<'_> {
    /// Returns what the caller has to wait for.
    pub(super) async fn leave(&self, claim: &Claim, can_drain: bool) -> Result<Option<String>, Failure> {
        let (directory, holder) = (self.directory(), self.holder_of(claim)?);
        let Some(holder) = holder.filter(|it| it.is_live()) else {
            return Ok(None);
        };
        let _turn = self.context.health.outages.lock().await;
        let ids = match (&holder.role, holder.node_id) {
            (Role::Agent, _) => match self.remove_agent(&holder, claim, can_drain).await? {
                None => vec![holder.id.clone()],
                obstacle => return Ok(obstacle),
            },
            (Role::Master, Some(node_id)) if self.is_member(&holder) => {
                self.check_quorums(Step::MasterLeaves(node_id)).await?;
                return Ok(Some("the master is still a member".to_owned()));
            }
            (Role::Master, _) => {
                let machine = directory.placement(&holder).machine;
                let others = directory.on_machine(&machine).filter(|it| it.role != Role::Agent);
                others.map(|it| it.id.clone()).collect()
            }
            _ => return Err(forbidden("only masters and agents leave")),
        };
        self.audit_departure(&holder);
        commit(self.context, Change::End(ids, Cause::Gone)).await?;
        // Only now, or the agent of a machine that is down would register again.
        self.unschedule(holder.address, &[]).await?;
        Ok(None)
    }

    async fn check_quorums(&self, step: Step<'_>) -> Result<(), Failure> {
        match quorums::obstacle(self.context, &Rights::default(), step).await {
            None => Ok(()),
            Some(obstacle) => Err(forbidden(format!(
                "{obstacle}. To override this, add --force, and then run `mesoraft retire` for this machine"
            ))),
        }
    }

    fn audit_departure(&self, holder: &Identity) {
        self.caller
            .audit
            .describe_change("LEAVE", || json!({"principal": holder.principal}));
    }

    async fn apply(&self, command: impl Into<CommandKind>) -> Result<(), Failure> {
        let proposed = self.context.log.propose(self.context.log_entry(command)).await;
        proposed
            .map(drop)
            .map_err(|error| Failure::Unavailable(error.to_string()))
    }

    /// Returns what is left to wait for.
    async fn remove_agent(&self, holder: &Identity, claim: &Claim, can_drain: bool) -> Result<Option<String>, Failure> {
        let Some(agent_id) = claim
            .agent_id
            .as_ref()
            .filter(|id| self.agent_ids_of(holder).contains(id))
        else {
            return Ok(None);
        };
        let (agent_id, published) = (AgentId::from(agent_id.as_str()), self.context.published.load_full());
        let registry = &published.registry;
        if can_drain && registry.drain(&agent_id).is_some_and(|it| it.mark_gone) {
            return Ok(Some(match registry.agent(&agent_id) {
                Some(_) => drains::obstacles(registry, &agent_id, &Rights::default()),
                None => "the agent is unreachable; stop it to leave without a drain".to_owned(),
            }));
        }
        self.check_quorums(Step::AgentLeaves(&agent_id)).await?;
        self.audit_departure(holder);
        // An agent in the schedule cannot be drained.
        self.unschedule(holder.address, std::slice::from_ref(&agent_id)).await?;
        if !can_drain {
            return self.apply(MarkAgentGone { agent_id }).await.map(|()| None);
        }
        let drain = DrainAgent {
            max_grace_period: registry.drain(&agent_id).and_then(|it| it.max_grace_period),
            agent_id,
            mark_gone: true,
        };
        let checked = self.context.published.load().registry.check_drain_agent(&drain);
        checked.map_err(|it| forbidden(it.to_string()))?;
        self.apply(drain).await?;
        Ok(Some("the agent is draining".to_owned()))
    }

    /// Takes the machine at this address, with these agents, out of the maintenance schedule. An entry that also covers
    /// another agent stays. Returns whether there was any.
    async fn unschedule(&self, address: Option<Ipv4Addr>, agents: &[AgentId]) -> Result<bool, Failure> {
        let (published, address) = (self.context.published.load_full(), address.map(|it| it.to_string()));
        let registry = &published.registry;
        let hostnames = Vec::from_iter(
            agents
                .iter()
                .filter_map(|id| Some(registry.last_record(id)?.hostname())),
        );
        let is_own = |machine: &Machine| match (&machine.ip, &machine.hostname) {
            (None, Some(name)) if hostnames.iter().any(|it| it.eq_ignore_ascii_case(name)) => true,
            (ip, name) => address.is_some() && ip.as_ref().or(name.as_ref()) == address.as_ref(),
        };
        let is_shared = |machine: &Machine| {
            let mut others = known_agents(registry).filter(|it| !agents.contains(&it.id));
            others.any(|it| registry.machine_of(it).is_some_and(|it| **it == *machine))
        };
        let own = Vec::from_iter(registry.machines().filter(|it| is_own(it) && !is_shared(it)));
        let down = Vec::from_iter(own.iter().filter(|it| it.is_down).map(|it| Encoded::new(&it.id())));
        if !down.is_empty() {
            self.apply(StopMaintenance { machines: down }).await?;
        }
        if own.iter().any(|it| !it.is_down) {
            let mut schedule = registry.schedule();
            for window in &mut schedule.windows {
                window.machine_ids.retain(|id| own.iter().all(|it| it.id() != *id));
            }
            schedule.windows.retain(|it| !it.machine_ids.is_empty());
            let schedule = Encoded::new(&schedule);
            self.apply(UpdateMaintenanceSchedule { schedule }).await?;
        }
        Ok(!own.is_empty())
    }

    /// For an operator. Each step is skipped once it is done.
    pub(super) async fn retire(&self, address: Ipv4Addr) -> Result<Retirement, Failure> {
        let (directory, published) = (self.directory(), self.context.published.load_full());
        let agents = known_agents(&published.registry).filter(|it| address_of(it) == Some(address));
        let agents = Vec::from_iter(agents.map(|it| it.id.clone()));
        let holders = Vec::from_iter(directory.at(address).filter(|it| it.is_live()));
        let status = self.context.log.status().peek().clone();
        let members = status.members().filter(|(node_id, at)| {
            host(at) == address.to_string() || holders.iter().any(|it| it.node_id == Some(*node_id))
        });
        let members = Vec::from_iter(members.map(|(node_id, _)| node_id));

        let is_running = |part: &str| {
            forbidden(format!(
                "the {part} at {address} is running; run `mesoraft leave` there, or switch the machine off first"
            ))
        };
        for node_id in &members {
            if self.is_running(*node_id).await {
                return Err(is_running("master"));
            }
        }
        let probed = Identity::of_machine(address.to_string(), Role::Agent, address);
        match self.presence(&probed, Asker::Owner).await? {
            Presence::Present => return Err(is_running("agent")),
            Presence::Undecided => return Err(Denial::Pending("its agent has to be silent for 30 s".to_owned()).into()),
            Presence::Absent => {}
        }

        self.caller
            .audit
            .describe_change("RETIRE", || json!({"address": address}));
        let _turn = self.context.health.outages.lock().await;
        for node_id in &members {
            let removed = self.context.log.remove(*node_id).await;
            removed.map_err(|error| forbidden(error.to_string()))?;
        }
        let ids = Vec::from_iter(holders.iter().map(|it| it.id.clone()));
        commit(self.context, Change::End(ids, Cause::Revoked)).await?;
        let was_scheduled = self.unschedule(Some(address), &agents).await?;
        for agent_id in agents.iter().cloned() {
            self.apply(MarkAgentGone { agent_id }).await?;
        }
        if members.is_empty() && agents.is_empty() && !was_scheduled && directory.at(address).next().is_none() {
            return Err(forbidden(format!("the cluster knows no machine at {address}")));
        }
        tracing::info!(%address, ?members, ?agents, "retired a machine");
        Ok(Retirement {
            members,
            agents: agents.iter().map(AgentId::to_string).collect(),
            principals: holders.iter().map(|it| it.principal.clone()).collect(),
            was_scheduled,
        })
    }
}
