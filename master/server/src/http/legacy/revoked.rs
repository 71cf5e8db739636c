//! `/revoked-agents`: the agents whose machines were revoked. Elsewhere they look like agents that may return.

use enrollment::Cause;
use master_core::registry::AgentRecord;
use serde::Serialize;

use crate::http::shared::view::View;
use crate::security::identities::{address_of, known_agents};

#[derive(Serialize)]
pub(super) struct RevokedAgents<'a> {
    agent_ids: Vec<&'a str>,
}

impl<'a> RevokedAgents<'a> {
    pub(super) fn new(view: &View<'a>) -> Self {
        let registry = &view.state.registry;
        let is_revoked = |agent: &AgentRecord| {
            // An agent with a credential from a file may use the address afterwards.
            let is_connected = view.state.agents.get(&agent.id).is_some_and(|it| it.connected);
            let ended = || registry.enrollment().agent_at(address_of(agent)?)?.ended;
            !is_connected && matches!(ended(), Some((at, Cause::Revoked)) if agent.registered_at.0 <= at)
        };
        let revoked = known_agents(registry).filter(|it| is_revoked(it));
        RevokedAgents {
            agent_ids: revoked.map(|it| it.id.as_str()).collect(),
        }
    }
}
