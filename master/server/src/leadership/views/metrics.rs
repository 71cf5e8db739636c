//! Metrics that need the leadership's state: commit times, reasons for agent removals, and the allocator's roles.

use master_core::Effect;
use master_core::machine::{Applied, Outcome};
use metrics::Sample;
use tokio::time::Instant;

use crate::leadership::handlers::View;
use crate::metrics::Event;
use crate::replication::state_machine::Batch;

impl View<'_> {
    /// Called before the batch's effects, which forget its proposals and its removed agents.
    pub(crate) fn measure_batch(&self, batch: &Batch) {
        if let Some(proposed) = batch.commands.iter().find_map(|it| self.proposals.made_at(it.id)) {
            self.context.metrics.registrar.stored(proposed);
        }
        for command in &batch.commands {
            self.count_removals(&command.applied);
        }
    }

    fn count_removals(&self, applied: &Applied) {
        let reason = match applied.outcome {
            Outcome::AgentUnreachable { .. } => Event::RemovedAsUnhealthy,
            Outcome::AgentAdmitted { .. } => Event::RemovedAsReplaced,
            Outcome::AgentRemoved { .. } | Outcome::MaintenanceChanged => Event::RemovedAsUnregistered,
            _ => return,
        };
        let metrics = &self.context.metrics;
        for effect in &applied.effects {
            let Effect::AgentLost { agent_id } = effect else {
                continue;
            };
            metrics.event(reason);
            // `forget_agent` counts only agents that have registered with this leader.
            if !self.agents.contains(agent_id) {
                metrics.event(Event::AgentRemoved);
                if reason == Event::RemovedAsUnhealthy {
                    metrics.event(Event::UnreachableCompleted);
                    metrics.event(Event::RecoveredAgentRemoved);
                }
            }
        }
    }

    /// The metrics per principal, agent and role.
    pub(crate) fn samples(&self) -> Vec<Sample> {
        let mut samples = Vec::from_iter(self.throttle.samples());
        samples.extend(self.stuck_samples(Instant::now()));
        for (role, it) in self.allocator.role_statistics(self.tenure.age_micros()) {
            samples.extend([
                Sample::gauge(
                    format!("allocator/mesos/roles/{role}/shares/dominant"),
                    it.dominant_share,
                ),
                Sample::gauge(
                    format!("allocator/mesos/offer_filters/roles/{role}/active"),
                    it.active_filters as f64,
                ),
            ]);
        }
        samples
    }
}
