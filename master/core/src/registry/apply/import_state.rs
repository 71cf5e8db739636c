//! ImportState: what a new cluster takes over from another one, part by part, before anybody is served.

use super::Changes;
use super::admit_agent::agent_record;
use crate::command::{ImportState, UpdateQuota, UpdateWeights};
use crate::machine::Outcome;
use crate::outcome::Rejection;
use crate::registry::agent::AWAITED;
use crate::registry::{AgentRecord, Registry};

impl Registry {
    /// All of the part or nothing. A part that was imported before may come again: a leader that died on the way leaves
    /// the next one to begin anew.
    pub(super) fn import_state(&mut self, command: &ImportState, changes: &mut Changes) -> Result<Outcome, Rejection> {
        if self.cluster().leader.is_some() {
            return Err(Rejection::TooLateToImport);
        }
        let quotas = UpdateQuota {
            quotas: command.quotas.clone(),
            force: true,
        };
        let weights = UpdateWeights {
            weights: command.weights.clone(),
        };
        self.check_update_quota(&quotas)?;
        self.check_update_weights(&weights)?;
        let agents = command.agents.iter().map(|(id, facts)| {
            Ok(AgentRecord {
                resource_version: Some(AWAITED),
                ..agent_record(id, facts, changes.now)?
            })
        });
        let agents = agents.collect::<Result<Vec<_>, Rejection>>()?;
        quotas.quotas.into_iter().for_each(|quota| self.put_quota(quota));
        weights.weights.into_iter().for_each(|weight| self.put_weight(weight));
        for agent in agents {
            self.put_agent(agent);
        }
        Ok(Outcome::StateImported)
    }
}
