//! The active manager's loop for one cluster: observe, plan, store, act.

mod actions;
mod authorization;
mod clients;
pub(crate) mod etcd;
mod lockout;
pub(crate) mod node_certificates;
mod nodes_framework;
mod observe;
mod rotation;
mod settings;
mod status;
mod subscription;
pub(crate) mod task;
mod workloads;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use client::CallOutcome;
use kubernetes_api::{Phase, Wait};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use self::actions::Performer;
use self::etcd::Etcd;
use self::nodes_framework::IdentityCheck;
use self::subscription::Subscription;
use self::workloads::Workloads;
use crate::component::REPORT_INTERVAL;
use crate::fleet::Fleet;
use crate::leadership::Leadership;
use crate::plan::observed::Observed;
use crate::plan::{Action, decide};
use crate::record::Record;
use crate::record::lockout::Machines;
use crate::service::Shared;
use crate::sizing::Size;
use crate::state::{Component, Operation};
use crate::{discovery, overrides};

/// The time between two plans: at least, while something is unfinished, and otherwise.
const INTERVAL_MIN: Duration = Duration::from_millis(200);
const INTERVAL_BUSY: Duration = Duration::from_millis(500);
const INTERVAL_IDLE: Duration = Duration::from_secs(3);
/// etcd's own, which the clusters of 0.3.0 have.
const DEFAULT_QUOTA_MB: u64 = 2048;
const API_NAMES_MAX: usize = 32;

fn accepted(outcome: CallOutcome) -> Result<()> {
    ensure!(outcome.is_accepted(), "{outcome}");
    Ok(())
}

struct Driver {
    shared: Arc<Shared>,
    leadership: Arc<Leadership>,
    wake: Arc<Notify>,
    subscription: Subscription,
    etcd: Etcd,
    workloads: Workloads,
    identity: IdentityCheck,
    started_at: Instant,
    /// Since when each agent is expected to reregister.
    recovering: BTreeMap<String, Instant>,
    /// Since when each task has not reported.
    silent_since: BTreeMap<String, Instant>,
    /// Those of the previous plan.
    actions: Vec<Action>,
    failures: Vec<Wait>,
}

/// Returns once the cluster is deleted, or the store fails.
pub(crate) async fn drive(shared: Arc<Shared>, leadership: Arc<Leadership>, first: Record) -> Result<()> {
    let wake = Arc::new(Notify::new());
    let mut driver = Driver {
        subscription: Subscription::start(&shared.config.masters, &first, Arc::clone(&wake))?,
        etcd: Etcd::new(&first),
        workloads: Workloads::new(&first, shared.config.base_url(), shared.programs.clone()),
        identity: IdentityCheck::default(),
        started_at: Instant::now(),
        recovering: BTreeMap::new(),
        silent_since: BTreeMap::new(),
        actions: Vec::new(),
        failures: Vec::new(),
        shared,
        leadership,
        wake,
    };
    while let Some(record) = driver
        .leadership
        .record(&first.spec.name)
        .await
        .filter(|it| it.uid == first.uid)
    {
        let pause = match driver.step(&record).await {
            Ok(pause) => pause,
            Err(error) => {
                driver
                    .leadership
                    .report(&record, Wait::new("the masters", format!("{error:#}")))
                    .await?;
                sleep(INTERVAL_BUSY * 2).await;
                continue;
            }
        };
        sleep(INTERVAL_MIN).await;
        timeout(pause, driver.wake.notified()).await.unwrap_or(());
    }
    tracing::info!("the cluster is deleted");
    Ok(())
}

impl Driver {
    /// Returns the pause before the next step.
    async fn step(&mut self, record: &Record) -> Result<Duration> {
        if self.subscription.framework != record.control_plane_framework() {
            self.subscription = Subscription::start(&self.shared.config.masters, record, Arc::clone(&self.wake))?;
        }
        let is_subscribed = timeout(INTERVAL_IDLE, self.subscription.scheduler.subscribed()).await;
        if !is_subscribed.ok().context("the manager cannot subscribe to them")? {
            return self.resubscribe(record).await.map(|()| Duration::ZERO);
        }
        let shared = Arc::clone(&self.shared);
        let fleet = Fleet::read(&shared.operator, &record.spec, &record.uid, &record.control_plane_role).await?;
        self.etcd.update(record);
        let mut observed = self.observe(record, &fleet).await?;
        // After a takeover, a healthy cluster would look unavailable until its executors have reported.
        let is_new = self.actions.is_empty() && self.started_at.elapsed() < 2 * REPORT_INTERVAL;
        if is_new && observed.tasks.iter().any(|task| task.report.is_none()) {
            return Ok(INTERVAL_BUSY);
        }
        let findings = self.workloads.poll(record, &observed)?;
        (observed.is_provisioned, observed.nodes) = (findings.is_provisioned, findings.nodes.counts);
        (observed.broken_node, observed.are_objects_rotated) = (findings.nodes.broken, findings.are_objects_rotated);
        observed.awaited_nodes = findings.nodes.awaited;
        self.leadership.remember(record, &observed);
        let mut prepared = self.prepare(record, &observed).await?;
        if record.verification.is_none() && observed.newest_generation() <= record.generation {
            let active = fleet.active_nodes();
            let mut api_servers = observed.tasks.iter().filter(|it| it.component == Component::ApiServer);
            let machines = Machines {
                departed: self.workloads.departed(record, &observed, &active),
                active,
                displaced: findings.displaced,
                left: &observed.marked_gone | &observed.revoked,
                is_api_current: api_servers.all(|it| it.is_current),
            };
            prepared.update_lockout(&machines, observed.now);
            // An operator who has had certificates of their own may give them up.
            prepared.are_kubelets_certified = overrides::certifies_kubelets(&record.spec)
                && (record.are_kubelets_certified || findings.nodes.are_certified);
        }
        if prepared != *record {
            // The observations say which tasks are current for the old record.
            return self
                .leadership
                .replace(record, &prepared, None)
                .await
                .map(|_| Duration::ZERO);
        }

        let copy = self.subscription.inbox.lock().await.copy.take();
        let fetched = copy.map(|it| {
            record
                .open_copy(&it, &shared.keys)
                .map_err(|error| format!("{error:#}"))
        });
        let (next, mut plan) = decide(record, &observed, fetched);
        if record.verification.is_some() && next.generation != record.generation {
            let step = next
                .verification
                .map_or("verified the record", |_| "adopted a member's copy of the record");
            tracing::info!(from = record.generation, to = next.generation, "{step}");
        }
        plan.waits.splice(..0, self.failures.clone());
        let unsubscribed = self.framework_wait(record, &observed).await?;
        let has_no_node = findings.nodes.are_listed && observed.nodes.ready == 0;
        if plan.phase == Phase::Ready && (unsubscribed.is_some() || has_no_node) {
            plan.phase = Phase::Degraded;
        }
        plan.waits.extend(unsubscribed);
        plan.waits.extend(findings.nodes.waits);
        let mut status = status::full(&next, &observed, &plan, shared.backups.of(&record.uid));
        status.details.are_nodes_unknown = !findings.nodes.are_listed;
        status.details.warnings.extend(findings.unserved);
        status
            .details
            .warnings
            .extend(status::unknown_nodes(&observed, &self.workloads.names));
        if !self.leadership.replace(record, &next, Some(status)).await? {
            return Ok(Duration::ZERO);
        }

        ensure!(
            plan.actions.is_empty() || self.leadership.store.is_leader().await?,
            "another manager has taken over"
        );
        let performer = Performer {
            driver: self,
            record: &next,
            fleet: &fleet,
            observed: &observed,
        };
        self.failures = performer.perform_all(&plan.actions, &self.actions).await;
        // That task may have got a new identity, which the others need too.
        if plan
            .actions
            .iter()
            .any(|it| matches!(it, Action::Configure(_, Component::Framework)))
        {
            self.identity.invalidate();
        }
        self.actions = plan.actions;
        let is_idle = plan.phase == Phase::Ready && self.actions.is_empty();
        Ok(if is_idle { INTERVAL_IDLE } else { INTERVAL_BUSY })
    }

    /// Adds to the record what it lacks about the managers and its frameworks, or as one of 0.3.0.
    async fn prepare(&mut self, record: &Record, observed: &Observed) -> Result<Record> {
        if record.verification.is_some() {
            // The executors report to the framework that has launched them.
            let found = discovery::teardowns(&self.shared.operator.get_frameworks().await?.frameworks, &record.uid);
            let control_plane_teardowns = record.control_plane_teardowns.max(found.unwrap_or(0));
            return Ok(Record {
                control_plane_teardowns,
                ..record.clone()
            });
        }
        if observed.newest_generation() > record.generation {
            return Ok(record.clone());
        }
        let (mut next, mut names) = (record.clone(), self.leadership.store.manager_hosts().await?);
        names.extend(self.shared.config.api_host.clone());
        // A manager that is down keeps its name, because each change restarts the API servers.
        if next.api_names.union(&names).count() > API_NAMES_MAX {
            next.api_names.clear();
        }
        let since = |name: &String| (name.clone(), *record.unserved_names.get(name).unwrap_or(&observed.now));
        next.unserved_names = next.api_names.difference(&names).map(since).collect();
        next.api_names.extend(names);
        next.nodes_identity = self.nodes_identity(record).await;
        next.key_id = self.shared.keys.id();
        next.nodes_teardowns += u32::from(self.are_nodes_torn_down(record, observed).await?);
        if std::mem::take(&mut next.has_former_quota) {
            let quota_mb = Size::of(&record.spec).quota_mb(record.quota_share);
            // An upgrade of the managers must not make a large cluster read-only. The operator's own flags come later.
            if quota_mb < DEFAULT_QUOTA_MB && observed.databases().any(|database| database.used_mb > quota_mb / 2) {
                let flags = next.spec.flags.entry(Component::Etcd.to_string()).or_default();
                flags.insert(0, format!("--quota-backend-bytes={}", DEFAULT_QUOTA_MB << 20));
            }
        }
        Ok(next)
    }

    /// The volumes survive a teardown, so the cluster continues with a new framework id.
    async fn resubscribe(&mut self, record: &Record) -> Result<()> {
        // A deposed manager must not take the subscription back from its successor.
        ensure!(
            self.leadership.store.is_leader().await?,
            "another manager has taken over"
        );
        let mut next = record.clone();
        next.control_plane_teardowns += u32::from(self.is_torn_down(&record.control_plane_framework()).await?);
        let reason = self.subscription.inbox.lock().await.ended.clone().unwrap_or_default();
        if next == *record
            && record.state.operation == Some(Operation::Delete)
            && record.state.last_member_id == 0
            && !record.is_placeholder
        {
            // The masters have never accepted the framework, so there is nothing to release.
            return self.leadership.forget(&record.spec.name).await;
        }
        if self.leadership.replace(record, &next, None).await? {
            self.subscription = Subscription::start(&self.shared.config.masters, &next, Arc::clone(&self.wake))?;
        }
        bail!("they rejected the control plane's framework: {reason}")
    }
}
