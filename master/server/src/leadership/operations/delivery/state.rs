//! Whether each pending operation of an Apache Mesos agent may have been sent.
//!
//! Such an agent applies an operation from any sender, as often as it gets it, and aborts if it does not fit. Nothing makes it
//! reject a copy that is still on an earlier connection, so the only fence is to outwait that connection.

use std::collections::BTreeMap;
use std::time::Duration;

use master_core::Registry;
use master_core::effect::SendTasks;
use master_core::ids::{AgentId, FrameworkId, TaskId};
use master_core::registry::Operation;
use tokio::time::Instant;

/// How long an earlier connection can still deliver. Masters reset one after 25 s of silence, and give one that they close 10 s to
/// send its queue and 10 s for retransmissions.
pub(crate) const FENCE: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Delivery {
    /// No copy exists.
    Unsent,
    /// It has arrived, or will unless this link breaks.
    Sent { link: u64 },
    /// A copy may arrive on an earlier connection until then.
    Fenced { until: Instant },
}

#[derive(Debug, Default)]
struct OfAgent {
    /// By the operation's number.
    operations: BTreeMap<u64, Delivery>,
    /// Launches that wait for them, in order.
    launches: Vec<SendTasks>,
}

#[derive(Debug)]
pub(crate) struct Deliveries {
    /// The number of the first operation that no earlier leader has seen.
    first_own: u64,
    by_agent: BTreeMap<AgentId, OfAgent>,
}

impl Deliveries {
    pub(crate) fn new(registry: &Registry) -> Self {
        Deliveries {
            first_own: registry.cluster().next_entry,
            by_agent: BTreeMap::new(),
        }
    }

    pub(crate) fn get(&self, operation: &Operation) -> Option<Delivery> {
        self.by_agent
            .get(&operation.agent_id)?
            .operations
            .get(&operation.number)
            .copied()
    }

    pub(crate) fn set(&mut self, operation: &Operation, delivery: Delivery) {
        let of_agent = self.by_agent.entry(operation.agent_id.clone()).or_default();
        of_agent.operations.insert(operation.number, delivery);
    }

    /// A report of the agent, which is connected over `link`, lacks the operation. Returns the end of its fence, if it needs one.
    pub(crate) fn missing(&mut self, operation: &Operation, link: u64, now: Instant) -> Option<Instant> {
        match self.get(operation) {
            Some(Delivery::Fenced { until }) => Some(until),
            Some(Delivery::Unsent) => None,
            Some(Delivery::Sent { link: used }) if used == link => None,
            None if operation.number >= self.first_own => None,
            Some(Delivery::Sent { .. }) | None => {
                let (agent_id, until) = (&operation.agent_id, now + FENCE);
                tracing::info!(%agent_id, number = operation.number, wait = ?FENCE,
                    "delaying an operation: a copy may still reach its Apache Mesos agent");
                self.set(operation, Delivery::Fenced { until });
                Some(until)
            }
        }
    }

    pub(crate) fn held_launches(&self, agent_id: &AgentId) -> &[SendTasks] {
        self.by_agent.get(agent_id).map_or(&[], |it| &it.launches)
    }

    pub(crate) fn is_launch_held(&self, agent_id: &AgentId, framework_id: &FrameworkId, task_id: &TaskId) -> bool {
        let mut held = self.held_launches(agent_id).iter().flat_map(|it| &it.tasks);
        held.any(|task| task.framework_id == *framework_id && task.id == *task_id)
    }

    pub(crate) fn hold(&mut self, launch: SendTasks) {
        self.by_agent
            .entry(launch.agent_id.clone())
            .or_default()
            .launches
            .push(launch);
    }

    pub(crate) fn release_launches(&mut self, agent_id: &AgentId, registry: &Registry) -> Vec<SendTasks> {
        let held = self
            .by_agent
            .get_mut(agent_id)
            .map(|it| std::mem::take(&mut it.launches));
        held.into_iter()
            .flatten()
            .filter(|it| is_wanted(it, registry))
            .collect()
    }

    /// Forgets what has ended. Returns the agents for which something is left.
    pub(crate) fn prune(&mut self, registry: &Registry) -> Vec<AgentId> {
        self.by_agent.retain(|agent_id, it| {
            let pending = registry.operations_of_agent(agent_id).filter(|it| it.is_pending());
            it.operations = pending
                .filter_map(|operation| it.operations.remove_entry(&operation.number))
                .collect();
            it.launches.retain(|launch| is_wanted(launch, registry));
            !it.operations.is_empty() || !it.launches.is_empty()
        });
        self.by_agent.keys().cloned().collect()
    }
}

/// A launch must not follow its kill, to which the agent may have answered that it has no such task.
fn is_wanted(launch: &SendTasks, registry: &Registry) -> bool {
    launch.tasks.iter().all(|task| {
        let known = registry.task(&task.framework_id, &task.id);
        known.is_some_and(|it| it.launched_at == task.launched_at && it.kill.is_none() && !it.is_terminal())
    })
}
