//! PruneAgents: agents that have long been unreachable or gone are forgotten.

use crate::machine::Outcome;
use crate::registry::Registry;
use crate::timestamp::Timestamp;

impl Registry {
    /// Whether `PruneAgents` would forget an agent.
    pub fn has_agents_absent_before(&self, before: Timestamp) -> bool {
        let unreachable = self.unreachable_agents().map(|agent| agent.since);
        let mut times = unreachable.chain(self.gone_agents().map(|agent| agent.since));
        times.any(|since| since < before)
    }

    pub(super) fn prune_agents(&mut self, before: Timestamp) -> Outcome {
        let former = self.clone();
        for agent in former.unreachable_agents().filter(|agent| agent.since < before) {
            self.forget_unreachable_agent(&agent.record.id);
        }
        for agent in former.gone_agents().filter(|agent| agent.since < before) {
            self.forget_gone_agent(&agent.id);
        }
        Outcome::AgentsPruned
    }
}
