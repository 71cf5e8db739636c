//! The framework that runs a cluster's control plane, and what its event stream has said lately.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use client::{MasterList, Notice, Notices, Scheduler, SchedulerConfig};
use proto::v1::framework_info::{Capability, capability};
use proto::v1::{FrameworkInfo, Offer, TaskState, TaskStatus};
use tokio::sync::{Mutex, Notify};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::task::parse_id;
use crate::component::protocol::{RecordCopy, Report};
use crate::fleet::is_reserved_for;
use crate::record::Record;
use crate::state::Component;

/// Only `delete` ends a cluster's frameworks.
pub(super) const FAILOVER_SECONDS: u32 = 10 * 365 * 24 * 3600;
/// The id of no task. The masters' answer to its reconciliation tells an unreachable agent from one that is gone.
pub(super) const AGENT_PROBE: &str = "agent-probe";
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
const RELAUNCH_PAUSE_MIN: Duration = Duration::from_secs(1);
const RELAUNCH_PAUSE_MAX: Duration = Duration::from_secs(60);
const FAILURE_RETENTION: Duration = Duration::from_secs(300);

/// The last failed task of a component.
pub(super) struct Failure {
    pub(super) why: String,
    at: Instant,
    /// Doubles with each failure, because each leaves a sandbox with a large program behind.
    pause: Duration,
}

impl Failure {
    pub(super) fn allows_relaunch(&self) -> bool {
        self.at.elapsed() >= self.pause
    }
}

#[derive(Default)]
pub(super) struct Inbox {
    /// Those with a part of the cluster's reservations.
    pub(super) offers: Vec<Offer>,
    /// Whether the masters send offers. `None` if that is unknown.
    pub(super) is_revived: Option<bool>,
    /// By task.
    pub(super) reports: BTreeMap<String, (Report, Instant)>,
    /// The newest that an executor has sent since the last plan.
    pub(super) copy: Option<RecordCopy>,
    /// By member.
    pub(super) failures: BTreeMap<(u64, Component), Failure>,
    /// By agent: whether it was marked gone. Otherwise the masters do not know it.
    pub(super) gone: BTreeMap<String, bool>,
    /// Why the masters have ended the subscription.
    pub(super) ended: Option<String>,
}

impl Inbox {
    pub(super) fn expire(&mut self) {
        self.reports.retain(|_, (_, at)| at.elapsed() < REPORT_TIMEOUT);
        self.failures
            .retain(|_, failure| failure.at.elapsed() < FAILURE_RETENTION);
    }

    /// Returns whether there is news.
    fn update(&mut self, status: &TaskStatus) -> bool {
        let (id, state) = (&status.task_id.value, status.state());
        let Some((component, member, _)) = parse_id(id) else {
            let agent = status.agent_id.clone().unwrap_or_default().value;
            return match state {
                TaskState::TaskGoneByOperator => self.gone.insert(agent, true) != Some(true),
                TaskState::TaskUnknown => self.gone.insert(agent, false) != Some(false),
                _ => self.gone.remove(&agent).is_some(),
            };
        };
        if state.is_terminal() && state != TaskState::TaskKilled {
            let why = format!("{} ({})", status.message(), state.as_str_name());
            tracing::warn!(task_id = id, "a control plane task has failed: {why}");
            let previous = self.failures.get(&(member, component));
            let pause = previous.map_or(RELAUNCH_PAUSE_MIN, |it| RELAUNCH_PAUSE_MAX.min(2 * it.pause));
            self.failures.insert(
                (member, component),
                Failure {
                    why,
                    at: Instant::now(),
                    pause,
                },
            );
        }
        true
    }
}

pub(super) struct Subscription {
    pub(super) framework: String,
    pub(super) scheduler: Scheduler,
    pub(super) inbox: Arc<Mutex<Inbox>>,
    _follower: JoinSet<()>,
}

impl Subscription {
    pub(super) fn start(masters: &MasterList, record: &Record, wake: Arc<Notify>) -> Result<Subscription> {
        use capability::Type::{
            GpuResources, MultiRole, PartitionAware, RegionAware, ReservationRefinement, TaskKillingState,
        };
        let capabilities = [
            GpuResources,
            MultiRole,
            PartitionAware,
            RegionAware,
            ReservationRefinement,
            TaskKillingState,
        ];
        let framework = FrameworkInfo {
            id: Some(record.control_plane_framework().into()),
            name: format!("kubernetes-{}-control-plane", record.spec.name),
            user: "root".to_owned(),
            roles: vec![record.control_plane_role.clone()],
            checkpoint: Some(true),
            failover_timeout: Some(FAILOVER_SECONDS.into()),
            capabilities: capabilities
                .map(|kind| Capability {
                    r#type: Some(kind.into()),
                })
                .into(),
            ..FrameworkInfo::default()
        };
        let mut config = SchedulerConfig::new(masters.clone(), framework);
        config.suppressed_roles.clone_from(&config.framework.roles);
        let (scheduler, notices) = Scheduler::start(config, masters.seams())?;
        let (inbox, mut follower) = (Arc::default(), JoinSet::new());
        follower.spawn(follow(
            notices,
            scheduler.clone(),
            record.uid.clone(),
            Arc::clone(&inbox),
            wake,
        ));
        Ok(Subscription {
            framework: record.control_plane_framework(),
            scheduler,
            inbox,
            _follower: follower,
        })
    }
}

async fn follow(mut notices: Notices, scheduler: Scheduler, uid: String, inbox: Arc<Mutex<Inbox>>, wake: Arc<Notify>) {
    while let Some(notice) = notices.next().await {
        let event = match notice {
            Notice::Event(event) => *event,
            Notice::Ended { reason } => {
                inbox.lock().await.ended = Some(reason);
                return wake.notify_one();
            }
            Notice::Subscribed { .. } | Notice::Disconnected { .. } => {
                let mut inbox = inbox.lock().await;
                (inbox.offers, inbox.is_revived) = (Vec::new(), None);
                continue;
            }
        };
        let offers = event.offers.unwrap_or_default().offers.into_iter();
        let (own, others): (Vec<_>, Vec<_>) =
            offers.partition(|it| it.resources.iter().any(|it| is_reserved_for(it, &uid)));
        let mut has_news = !own.is_empty();
        {
            let mut inbox = inbox.lock().await;
            inbox.offers.extend(own);
            inbox.offers.retain(|offer| {
                event
                    .rescind
                    .as_ref()
                    .is_none_or(|rescind| rescind.offer_id != offer.id)
            });
            has_news |= event.update.as_ref().is_some_and(|update| inbox.update(&update.status));
            if let Some(message) = event.message {
                match serde_json::from_slice::<Report>(&message.data) {
                    Ok(mut report) => {
                        let copy = report.volume.as_mut().and_then(|volume| volume.copy.take());
                        has_news |= copy.is_some();
                        inbox.copy = inbox.copy.take().into_iter().chain(copy).max_by_key(|it| it.generation);
                        let previous = inbox
                            .reports
                            .insert(message.executor_id.value, (report.clone(), Instant::now()));
                        has_news |= previous.is_none_or(|(previous, _)| previous != report);
                    }
                    Err(error) => tracing::warn!(%error, task_id = %message.executor_id, "invalid report"),
                }
            }
        }
        // A lost acknowledgement makes the agent repeat the update.
        if let Some(update) = &event.update {
            let outcome = scheduler.acknowledge(&update.status).await;
            tracing::debug!(%outcome, "acknowledged an update");
        }
        if !others.is_empty() {
            let ids: Vec<_> = others.into_iter().map(|offer| offer.id).collect();
            let outcome = scheduler.decline(ids.clone(), None).await;
            tracing::debug!(%outcome, "declined offers");
            if !outcome.is_accepted() {
                scheduler.release_offers(ids);
            }
        }
        if has_news {
            wake.notify_one();
        }
    }
}
