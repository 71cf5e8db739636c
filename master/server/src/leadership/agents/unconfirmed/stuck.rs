//! The overdue requests that operators should know of, for the web UI, `mesoraft explain` and the metrics.

use std::collections::BTreeMap;
use std::time::Duration;

use master_core::ids::AgentId;
use metrics::Sample;
use tokio::time::Instant;

pub(crate) use super::state::Subject;
use super::state::{CONFIRMATION_TIMEOUT, Overdue, Watch};
use super::{grace_period, is_held, launch_failure};
use crate::leadership::handlers::View;
use crate::leadership::micros;

/// The number of stuck requests on all agents. Every master has this gauge.
pub(crate) const STUCK_REQUESTS: &str = "master/stuck_requests";

/// Agents that get a gauge of their own.
const AGENT_GAUGES_MAX: usize = 100;

/// A launch, kill or operation that makes no progress.
#[derive(Debug)]
pub(crate) struct Stuck {
    pub(crate) agent_id: AgentId,
    pub(crate) subject: Subject,
    /// When this leader first sent it, in microseconds of the wall clock.
    pub(crate) since: u64,
    pub(crate) cause: String,
}

impl View<'_> {
    /// Ordered by agent. A slow launch that the agent's report confirms never appears, nor a kill within its grace period.
    fn stuck_requests(&self, now: Instant) -> impl Iterator<Item = (&AgentId, &Watch, &Overdue, Subject)> {
        self.unconfirmed.iter().flat_map(move |(agent_id, watch)| {
            watch.requests.iter().filter_map(move |(request, overdue)| {
                let subject = request.subject(self.registry, agent_id)?;
                let grace = match &subject {
                    Subject::Kill(task) => grace_period(task),
                    Subject::Launch(_) | Subject::Operation(_) => Duration::ZERO,
                };
                let agent = self.agents.get(agent_id).filter(|it| it.is_connected());
                let is_slow = overdue.is_probed && watch.ignored == 0 && agent.is_some_and(|it| it.missed_pings() == 0);
                let is_late = !is_slow && now >= overdue.since + grace + 3 * CONFIRMATION_TIMEOUT;
                (is_late || overdue.misses > 0).then_some((agent_id, watch, overdue, subject))
            })
        })
    }

    pub(crate) fn stuck(&self, now: Instant) -> Vec<Stuck> {
        let describe = |(agent_id, watch, overdue, subject): (&AgentId, &Watch, &Overdue, Subject)| Stuck {
            agent_id: agent_id.clone(),
            since: self.tenure.elected_at() + micros(overdue.since - self.tenure.started()),
            cause: self.cause(agent_id, watch, overdue, &subject),
            subject,
        };
        self.stuck_requests(now).map(describe).collect()
    }

    fn cause(&self, agent_id: &AgentId, watch: &Watch, overdue: &Overdue, subject: &Subject) -> String {
        let cause = match (subject, overdue.misses) {
            _ if !self.agents.is_connected(agent_id) => "The agent is disconnected",
            _ if watch.ignored > 0 => "The agent responds to pings, but does not reregister",
            _ if is_held(self.deliveries, subject, Instant::now()) => {
                "An operation may still arrive on an earlier connection"
            }
            (Subject::Launch(task), 1..) => return launch_failure(self.context, task),
            (Subject::Kill(_), 1..) => "The agent no longer has the task, and has not reported its end",
            (Subject::Operation(_), 1..) => "The agent has not reported the outcome",
            (Subject::Kill(_), 0) => "The task has outlived its grace period",
            (Subject::Launch(_) | Subject::Operation(_), 0) => "The agent does not respond",
        };
        cause.to_owned()
    }

    /// The total, and a gauge for each agent that has any.
    pub(crate) fn stuck_samples(&self, now: Instant) -> Vec<Sample> {
        let mut by_agent: BTreeMap<&AgentId, f64> = BTreeMap::new();
        for (agent_id, ..) in self.stuck_requests(now) {
            *by_agent.entry(agent_id).or_default() += 1.0;
        }
        let total = Sample::gauge(STUCK_REQUESTS, by_agent.values().fold(0.0, |sum, count| sum + count));
        let gauge = |(agent_id, count)| Sample::gauge(format!("master/stuck/{agent_id}/requests"), count);
        let gauges = by_agent.into_iter().take(AGENT_GAUGES_MAX).map(gauge);
        gauges.chain([total]).collect()
    }
}
