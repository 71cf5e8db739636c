//! Agents that operators took out of use: deactivated, or drained as well. Neither a new leader nor an absence of the
//! agent ends that.

use std::sync::Arc;

use proto::v1::agent_info::capability::Type as Capability;
use proto::v1::{DrainConfig, DrainInfo, DrainState, DurationInfo};
use serde::{Deserialize, Serialize};

use crate::command::{DeactivateAgent, DrainAgent, ReactivateAgent};
use crate::ids::AgentId;
use crate::outcome::Rejection;
use crate::registry::Registry;
use crate::timestamp::Timestamp;

/// An agent that is not offered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deactivation {
    /// Which one.
    pub agent_id: AgentId,
    /// When the operator said so.
    pub since: Timestamp,
    /// What runs on it is to end.
    pub drain: Option<Drain>,
}

/// How an agent is drained, and whether that is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    /// Longest time a task gets to end, in nanoseconds; `None`: what its own kill policy says.
    pub max_grace_period: Option<i64>,
    /// The agent is gone as soon as nothing is on it any more.
    pub mark_gone: bool,
    /// Nothing is on it any more.
    pub is_done: bool,
}

impl Drain {
    /// What the agent is told.
    pub fn config(&self) -> DrainConfig {
        DrainConfig {
            max_grace_period: self.max_grace_period.map(|nanoseconds| DurationInfo { nanoseconds }),
            mark_gone: Some(self.mark_gone),
        }
    }

    /// What operators are shown.
    pub fn info(&self) -> DrainInfo {
        let state = if self.is_done {
            DrainState::Drained
        } else {
            DrainState::Draining
        };
        DrainInfo {
            state: state.into(),
            config: self.config(),
        }
    }
}

impl Registry {
    /// Why an agent is not used, if it is not.
    pub fn deactivation(&self, agent_id: &AgentId) -> Option<&Arc<Deactivation>> {
        self.deactivations.get(agent_id)
    }

    /// All agents that are out of use, by id.
    pub fn deactivations(&self) -> impl Iterator<Item = &Arc<Deactivation>> {
        self.deactivations.values()
    }

    /// How an agent is drained, if it is or was.
    pub fn drain(&self, agent_id: &AgentId) -> Option<Drain> {
        self.deactivation(agent_id).and_then(|deactivation| deactivation.drain)
    }

    /// Whether the agent can be deactivated.
    ///
    /// Errors: it is not known.
    pub fn check_deactivate_agent(&self, command: &DeactivateAgent) -> Result<(), Rejection> {
        match self.last_record(&command.agent_id) {
            Some(_) => Ok(()),
            None => Err(Rejection::UnknownAgent),
        }
    }

    /// Whether the agent can be drained.
    ///
    /// Errors: it is not known, too old, or its machine is in the maintenance schedule.
    pub fn check_drain_agent(&self, command: &DrainAgent) -> Result<(), Rejection> {
        let record = self.last_record(&command.agent_id).ok_or(Rejection::UnknownAgent)?;
        if let Some(machine) = self.machine_of(record) {
            return Err(Rejection::AgentInMaintenance {
                agent_id: command.agent_id.clone(),
                machine: machine.to_string(),
            });
        }
        if record.has_capability(Capability::AgentDraining) {
            Ok(())
        } else {
            Err(Rejection::AgentCannotDrain(command.agent_id.clone()))
        }
    }

    /// Whether the agent can be used again.
    ///
    /// Errors: it is used, or still draining.
    pub fn check_reactivate_agent(&self, command: &ReactivateAgent) -> Result<(), Rejection> {
        let deactivation = self
            .deactivation(&command.agent_id)
            .ok_or(Rejection::AgentNotDeactivated)?;
        match deactivation.drain {
            Some(drain) if !drain.is_done => Err(Rejection::AgentDraining),
            _ => Ok(()),
        }
    }
}
