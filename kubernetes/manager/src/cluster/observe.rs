//! Collects the planner's input.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Result;
use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::time::Instant;

use super::Driver;
use super::subscription::AGENT_PROBE;
use super::task::{expects_copy, limit_factor, parse_id, revision};
use crate::fleet::Fleet;
use crate::plan::observed::{Observed, Task};
use crate::record::Record;
use crate::state::{Component, Member};

/// If a machine fails together with the leading master, the masters wait ten minutes for its agent. The manager waits only as
/// long as their pings would take.
const REREGISTRATION_TIMEOUT: Duration = Duration::from_secs(75);
/// An executor that sends no report for this long hangs. Its agent's own timeouts cover its download and start.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(300);

/// The masters' `/frameworks`. Unlike reconciliation it has an end, and it includes every accepted launch.
#[derive(Deserialize)]
struct Frameworks {
    frameworks: Vec<Framework>,
    completed_frameworks: Vec<IgnoredAny>,
}

#[derive(Deserialize)]
struct Framework {
    tasks: Vec<ListedTask>,
}

#[derive(Deserialize)]
struct ListedTask {
    id: String,
    slave_id: String,
    state: String,
}

impl Driver {
    async fn framework(&self, id: &str) -> Result<Frameworks> {
        let body = self
            .shared
            .operator
            .get(&format!("/frameworks?framework_id={id}"))
            .await?;
        Ok(serde_json::from_slice(&body)?)
    }

    pub(super) async fn is_torn_down(&self, framework: &str) -> Result<bool> {
        Ok(!self.framework(framework).await?.completed_frameworks.is_empty())
    }

    async fn revoked_agents(&self) -> Result<BTreeSet<String>> {
        #[derive(Deserialize)]
        struct Revoked {
            agent_ids: BTreeSet<String>,
        }
        let body = self.shared.operator.get("/revoked-agents").await?;
        Ok(serde_json::from_slice::<Revoked>(&body)?.agent_ids)
    }

    pub(super) async fn observe(&mut self, record: &Record, fleet: &Fleet<'_>) -> Result<Observed> {
        let (mut agents, revoked) = (fleet.agents(), self.revoked_agents().await?);
        agents.retain(|id, _| !revoked.contains(id));
        let recovering = expected_agents(
            &mut self.recovering,
            &fleet.recovering() - &revoked,
            !agents.is_empty(),
            Instant::now(),
        );
        let mut observed = Observed {
            now: crate::now(),
            agents,
            has_namesake: fleet.has_namesake(),
            recovering,
            revoked,
            ..Observed::default()
        };
        let is_missing = |id: &String| !observed.agents.contains_key(id) && !self.recovering.contains_key(id);
        let gone = self.subscription.inbox.lock().await.gone.clone();
        let of_members = record.state.members.iter().map(|member| &member.agent);
        let missing = of_members
            .chain(self.workloads.names.keys().filter(|id| !gone.contains_key(*id)))
            .filter(|id| is_missing(id));
        let probes = Vec::from_iter(missing.map(|id| (AGENT_PROBE.into(), Some(id.as_str().into()))));
        if !probes.is_empty() {
            super::accepted(self.subscription.scheduler.reconcile(probes).await)?;
        }
        let listed = self.framework(&record.control_plane_framework()).await?.frameworks;
        anyhow::ensure!(
            !listed.is_empty(),
            "they do not list the control plane's framework; their ACLs may hide it"
        );
        // After the tasks, so that an etcd whose task has ended cannot count as healthy.
        let etcd = self.etcd.membership(&record.state).await;
        observed.etcd = etcd
            .inspect_err(|error| tracing::debug!("etcd has no quorum: {error:#}"))
            .ok();
        let mut inbox = self.subscription.inbox.lock().await;
        inbox.expire();
        inbox.gone.retain(|id, _| is_missing(id));
        observed.gone = inbox.gone.keys().cloned().collect();
        observed.marked_gone = observed.gone.iter().filter(|id| inbox.gone[*id]).cloned().collect();
        observed.failures = inbox
            .failures
            .iter()
            .map(|(key, failure)| (*key, failure.why.clone()))
            .collect();
        let mut running = Vec::new();
        for task in listed.into_iter().flat_map(|framework| framework.tasks) {
            let is_live = proto::v1::TaskState::from_str_name(&task.state).is_some_and(|state| !state.is_terminal());
            let is_reachable =
                observed.agents.contains_key(&task.slave_id) || observed.recovering.contains(&task.slave_id);
            let Some((component, member, found)) = parse_id(&task.id).filter(|_| is_live && is_reachable) else {
                continue;
            };
            let wanted = revision(&self.shared.config, record, member, component)?;
            // A task of 0.4.0 is restarted once, to get an executor that keeps a copy, or a framework that needs no write.
            let is_of_0_4 = matches!(component, Component::Etcd | Component::Framework)
                && !expects_copy(&task.id)
                && record.verification.is_none();
            running.extend((task.state != "TASK_STAGING").then(|| task.id.clone()));
            observed.tasks.push(Task {
                limit_factor: limit_factor(&task.id),
                is_current: (found == wanted || member == Member::UNKNOWN)
                    && task.state != "TASK_KILLING"
                    && !is_of_0_4,
                is_silent: false,
                report: inbox.reports.get(&task.id).map(|(report, _)| report.clone()),
                id: task.id,
                agent: task.slave_id,
                member,
                component,
            });
        }
        drop(inbox);
        self.mark_silent(&mut observed.tasks, &running);
        Ok(observed)
    }

    /// If no executor of an agent reports, the cause is elsewhere.
    fn mark_silent(&mut self, tasks: &mut [Task], running: &[String]) {
        let reporting = Vec::from_iter(tasks.iter().filter(|it| it.report.is_some()).map(|it| it.agent.clone()));
        let before = std::mem::take(&mut self.silent_since);
        for task in tasks {
            if task.report.is_none() && running.contains(&task.id) && reporting.contains(&task.agent) {
                let since = before.get(&task.id).copied().unwrap_or_else(Instant::now);
                self.silent_since.insert(task.id.clone(), since);
                task.is_silent = since.elapsed() > SILENCE_TIMEOUT;
                task.is_current &= !task.is_silent;
            }
        }
    }
}

/// Updates since when each of the `recovering` agents is missing, and returns those that are still expected.
///
/// The wait begins only when any agent is back. Until then the masters may be cut off, and the first agent to return would get
/// the members on the others replaced.
fn expected_agents(
    missing_since: &mut BTreeMap<String, Instant>,
    mut recovering: BTreeSet<String>,
    is_any_back: bool,
    now: Instant,
) -> BTreeSet<String> {
    missing_since.retain(|id, _| is_any_back && recovering.contains(id));
    recovering.retain(|id| now - *missing_since.entry(id.clone()).or_insert(now) < REREGISTRATION_TIMEOUT);
    recovering
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_of_the_masters_does_not_count_against_an_agent() {
        let (mut missing_since, start) = (BTreeMap::new(), Instant::now());
        for (seconds, is_any_back, count) in [(0, false, 1), (600, false, 1), (660, true, 1), (680, true, 0)] {
            let now = start + Duration::from_secs(seconds);
            let expected = expected_agents(&mut missing_since, ["a".to_owned()].into(), is_any_back, now);
            assert_eq!(expected.len(), count, "at {seconds} s");
        }
    }
}
