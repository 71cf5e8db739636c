//! What the leader does for the flags of a [`Policy`](crate::Policy).

use std::sync::Arc;

use master_core::command::PruneAgents;
use master_core::{Registry, Timestamp};
use tokio::time::Instant;

use crate::leadership::handlers::SettingsHandler;
use crate::leadership::micros;
use crate::leadership::timers::Timer;

impl SettingsHandler<'_> {
    pub(crate) fn begin_policy(&mut self, now: Instant) {
        self.allocator.set_local_region(local_region(self.registry));
        self.follow_whitelist();
        self.seed_weights();
        self.schedule_pruning(now);
    }

    /// Stored weights win over `--weights`, as in Apache Mesos.
    fn seed_weights(&mut self) {
        // Checked at the start.
        let first = self.context.config.first_weights().ok();
        let Some(first) = first.filter(|first| !first.weights.is_empty()) else {
            return;
        };
        if self.registry.weights().next().is_none() {
            self.proposer().propose_unattended(first);
        } else if first
            .weights
            .iter()
            .any(|it| self.registry.weight(&it.role) != Some(it.weight))
        {
            tracing::warn!("--weights is ignored, because the cluster already has weights; use `mesoraft weights set`");
        }
    }

    /// Offers that were made stay valid.
    pub(crate) fn follow_whitelist(&mut self) {
        let hostnames = self.context.whitelist.hostnames();
        if hostnames.as_ref().map(Arc::as_ptr) != self.whitelist.as_ref().map(Arc::as_ptr) {
            self.allocator.set_whitelist(hostnames.as_deref().cloned());
            *self.whitelist = hostnames;
        }
    }

    pub(crate) fn follow_local_region(&mut self, before: &Registry) {
        let region = local_region(self.registry);
        if region == local_region(before) {
            return;
        }
        tracing::info!(region, "the local region has changed");
        self.allocator.set_local_region(region);
        for offer_id in self.offers.ids_where(|_| true) {
            self.offering().rescind(&offer_id);
        }
    }

    fn schedule_pruning(&mut self, now: Instant) {
        let policy = &self.context.config;
        if let Some(due) = policy
            .registry_max_agent_age
            .and(now.checked_add(policy.registry_gc_interval))
        {
            self.timers.at(due, Timer::PruneAgents);
        }
    }

    pub(crate) fn prune_agents(&mut self, now: Instant) {
        self.schedule_pruning(now);
        if self.outage.suspends_removals() {
            return;
        }
        let age = self.context.config.registry_max_agent_age.map_or(u64::MAX, micros);
        let before = Timestamp(self.context.seams.clock.now_micros().saturating_sub(age));
        if self.registry.has_agents_absent_before(before) {
            tracing::info!(
                "forgetting the agents that are unreachable or gone for longer than --registry_max_agent_age"
            );
            self.proposer().propose_unattended(PruneAgents { before });
        }
    }
}

fn local_region(registry: &Registry) -> Option<&str> {
    registry.local_domain().map(|local| &*local.region)
}
