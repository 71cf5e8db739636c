//! Records the resources of tasks and executors as their agent's total describes them, so that a volume counts as used
//! wherever it is mounted. The launch that the agent receives keeps the framework's description.

use std::sync::Arc;

use super::Changes;
use crate::effect::Effect;
use crate::ids::AgentId;
use crate::registry::{Executor, Registry, Task};
use crate::resources::{Descriptions, Resources};
use crate::version::EQUIVALENT_RESOURCES;

impl Registry {
    /// The descriptions to translate to, or none before the cluster has the feature.
    pub(crate) fn descriptions<'a>(&self, known: Option<&'a Resources>) -> Descriptions<'a> {
        static NONE: Resources = Resources::new();
        Descriptions::of(known.filter(|_| self.has(EQUIVALENT_RESOURCES)).unwrap_or(&NONE))
    }

    pub(super) fn descriptions_on(&self, agent_id: &AgentId) -> Descriptions<'_> {
        self.descriptions(self.agent(agent_id).map(|agent| &agent.total))
    }

    pub(super) fn as_on_agent(&self, agent_id: &AgentId, resources: Resources) -> Resources {
        self.descriptions_on(agent_id)
            .translate(&resources)
            .unwrap_or(resources)
    }

    /// Translates the tasks and executors that agents reported before the cluster had the feature.
    pub(super) fn translate_recorded(&mut self, changes: &mut Changes) {
        let reserved = self
            .agents()
            .filter(|agent| agent.used.iter().any(|entry| !entry.kind().is_plain()));
        for agent in reserved.cloned().collect::<Vec<_>>() {
            let descriptions = Descriptions::of(&agent.total);
            if descriptions.translate(&agent.used).is_none() {
                continue;
            }
            for task in self.live_tasks_of_agent(&agent.id) {
                if let Some(resources) = descriptions.translate(&task.resources) {
                    self.put_task(Task {
                        resources: Arc::new(resources),
                        ..Task::clone(&task)
                    });
                }
            }
            for executor in agent.executors.values() {
                if let Some(resources) = descriptions.translate(&executor.resources) {
                    self.put_executor(Executor {
                        resources,
                        ..Executor::clone(executor)
                    });
                }
            }
            changes.effect(Effect::AgentTotalChanged {
                agent_id: agent.id.clone(),
            });
        }
    }
}
