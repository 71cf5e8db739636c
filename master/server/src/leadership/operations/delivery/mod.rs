//! Gives each operation to an Apache Mesos agent once, in order, and before the launches that may need it.
//! [`state`] has the reason.

pub(crate) mod state;

use master_core::Registry;
use master_core::decide::Reregistration;
use master_core::effect::SendTasks;
use master_core::ids::{AgentId, FrameworkId};
use master_core::registry::{Operation, Task};
use planted::Bug;
use tokio::time::Instant;

use self::state::Delivery;
use crate::leadership::handlers::OperationHandler;

/// The pending operations that the agent itself carries out, in order.
fn pending<'a>(registry: &'a Registry, agent_id: &'a AgentId) -> impl Iterator<Item = &'a Operation> {
    let operations = registry.operations_of_agent(agent_id).map(|it| &**it);
    operations.filter(|it| it.is_pending() && it.provider().is_none())
}

impl OperationHandler<'_> {
    /// Decides which of the operations that a committed report lacks can be sent.
    pub(crate) fn fence_operations(&mut self, agent_id: &AgentId, link: u64, decision: &mut Reregistration) {
        let (registry, now) = (self.registry.clone(), Instant::now());
        let missing = decision.operations_to_send(&registry, agent_id);
        for operation in pending(&registry, agent_id) {
            if missing.binary_search_by_key(&operation.number, |it| it.number).is_err() {
                self.deliveries.set(operation, Delivery::Sent { link });
            } else if let Some(until) = self.deliveries.missing(operation, link, now)
                && (self.unconfirmed.was_asked_since(agent_id, until) || Bug::UnfencedOperation.is_injected())
            {
                self.deliveries.set(operation, Delivery::Unsent);
            }
        }
        // The agent would deny a task whose launch is still to be sent.
        for asked in &mut decision.reconcile {
            let framework_id = FrameworkId::from(&asked.framework_id);
            asked.statuses.retain(|it| {
                !self
                    .deliveries
                    .is_launch_held(agent_id, &framework_id, &(&it.task_id).into())
            });
        }
        decision.reconcile.retain(|asked| !asked.statuses.is_empty());
    }

    /// Sends what no fenced operation precedes.
    pub(super) fn deliver_operations(&mut self, agent_id: &AgentId) {
        if self.messenger().connected_at(agent_id).is_none() || !self.agents.awaits_operation(agent_id, u64::MAX) {
            return;
        }
        let registry = self.registry.clone();
        for operation in pending(&registry, agent_id) {
            match self.deliveries.get(operation) {
                Some(Delivery::Sent { .. }) => {}
                Some(Delivery::Unsent) => self.send_operation(operation),
                Some(Delivery::Fenced { .. }) | None => return,
            }
        }
        for launch in self.deliveries.release_launches(agent_id, &registry) {
            self.messenger().send_tasks(&launch);
        }
    }

    /// A fence also ends when the late copy arrives, and the agent reports its outcome.
    pub(crate) fn sweep_deliveries(&mut self) {
        for agent_id in self.deliveries.prune(self.registry) {
            self.deliver_operations(&agent_id);
        }
    }

    /// Sends a launch, or holds it while the agent's reservations and volumes are not those that it expects.
    pub(crate) fn deliver_launch(&mut self, launch: &SendTasks) {
        let (agent_id, framework_id) = (&launch.agent_id, &launch.framework_id);
        let held = self.deliveries.held_launches(agent_id);
        let is_behind = |it| {
            matches!(
                self.deliveries.get(it),
                Some(Delivery::Fenced { .. } | Delivery::Unsent)
            )
        };
        let must_wait = |task: &Task| {
            let executor = task
                .executor_id
                .as_ref()
                .and_then(|id| self.registry.executor(agent_id, framework_id, id));
            let mut earlier = held
                .iter()
                .filter(|it| it.framework_id == *framework_id)
                .flat_map(|it| &it.tasks);
            !task.resources.checkpointed().is_empty()
                || executor.is_some_and(|executor| {
                    !executor.resources.checkpointed().is_empty()
                        || earlier.any(|it| it.executor_id == task.executor_id)
                })
        };
        let is_blocked = !held.is_empty() || pending(self.registry, agent_id).any(is_behind);
        match is_blocked && launch.tasks.iter().any(|task| must_wait(task)) {
            true => self.deliveries.hold(launch.clone()),
            false => self.messenger().send_tasks(launch),
        }
    }
}
