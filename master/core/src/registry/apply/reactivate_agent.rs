//! ReactivateAgent: an operator lets an agent be used again.

use super::Changes;
use crate::command::ReactivateAgent;
use crate::machine::Outcome;
use crate::outcome::Rejection;
use crate::registry::Registry;

impl Registry {
    pub(super) fn reactivate_agent(
        &mut self,
        command: &ReactivateAgent,
        changes: &mut Changes,
    ) -> Result<Outcome, Rejection> {
        self.check_reactivate_agent(command)?;
        self.take_deactivation(&command.agent_id);
        Ok(self.use_changed(&command.agent_id, changes))
    }
}
