//! The call of `mesoraft leave`. An agent needs no operator to remove itself, since root on it can end its tasks anyway.

use enrollment::{Cause, Change, Claim, Denial, Identity, Role};
use master_core::AgentId;
use master_core::command::{DrainAgent, MarkAgentGone};
use master_core::machine::CommandKind;
use serde_json::json;

use super::{Handler, forbidden};
use crate::security::identities::{Failure, commit};

impl Handler<'_> {
    /// Returns what the caller has to wait for.
    pub(super) async fn leave(&self, claim: &Claim, can_drain: bool) -> Result<Option<String>, Failure> {
        let (directory, holder) = (self.directory(), self.holder_of(claim)?);
        let Some(holder) = holder.filter(|it| it.is_live()) else {
            return Ok(None);
        };
        let ids = match holder.role {
            Role::Agent => match self.remove_agent(&holder, claim, can_drain).await? {
                None => vec![holder.id.clone()],
                obstacle => return Ok(obstacle),
            },
            Role::Master if self.is_member(&holder) => return Ok(Some("the master is still a member".to_owned())),
            Role::Master => {
                let machine = directory.placement(&holder).machine;
                let others = directory.on_machine(&machine).filter(|it| it.role != Role::Agent);
                others.map(|it| it.id.clone()).collect()
            }
            _ => return Err(forbidden("only masters and agents leave")),
        };
        self.audit_departure(&holder);
        commit(self.context, Change::End(ids, Cause::Gone)).await?;
        Ok(None)
    }

    fn audit_departure(&self, holder: &Identity) {
        self.caller
            .audit
            .describe_change("LEAVE", || json!({"principal": holder.principal}));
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
        let tasks = registry.tasks_of_agent(&agent_id).count();
        let progress = match registry.agent(&agent_id) {
            Some(_) => {
                format!("the agent is draining; tasks that have not ended, or whose end is not acknowledged: {tasks}")
            }
            None => "the agent is unreachable; stop it to leave without a drain".to_owned(),
        };
        let command: CommandKind = match registry.drain(&agent_id) {
            _ if !can_drain => MarkAgentGone { agent_id }.into(),
            Some(drain) if drain.mark_gone => return Ok(Some(progress)),
            _ => {
                let drain = DrainAgent {
                    agent_id,
                    max_grace_period: None,
                    mark_gone: true,
                };
                registry
                    .check_drain_agent(&drain)
                    .map_err(|it| Denial::Forbidden(it.to_string()))?;
                drain.into()
            }
        };
        self.audit_departure(holder);
        let proposed = self.context.log.propose(self.context.log_entry(command)).await;
        proposed.map_err(|error| Failure::Unavailable(error.to_string()))?;
        Ok(can_drain.then_some(progress))
    }
}
