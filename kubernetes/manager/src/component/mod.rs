//! The executor of one control plane component. It restarts the program without the masters or the manager.
//!
//! A kill, which is how a drain arrives, only starts the grace period. The manager shuts the executor down as soon as the cluster can
//! do without it, and extends the period while etcd's quorum cannot. Only a kill without any grace period overrides that.

mod files;
mod memory;
mod peer_proxy;
pub(crate) mod protocol;
mod replay;
mod supervisor;
mod volume;
mod wal;

use std::time::Duration;

use anyhow::{Context, Result};
use client::{Executor, ExecutorConfig, ExecutorEvents, ExecutorNotice};
use kubernetes::supervision::task_status;
use proto::v1::TaskState;
use proto::v1::executor::event::Type;
use seams::{PeekAndUpdate, Seams};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until, timeout};

use self::protocol::{Order, Report, Settings, VOLUME, VolumeReport};
use self::supervisor::Supervisor;
use crate::state::Component;

pub(crate) const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// The longest that a member delays a drain, unless the quorum needs it.
pub(crate) const KILL_GRACE: Duration = Duration::from_secs(24 * 3600);
/// The time that a program has after SIGTERM.
pub(crate) const STOP_GRACE: Duration = Duration::from_secs(15);
/// Longer than a failover of the masters and of the manager, which repeats the order.
const HOLD: Duration = Duration::from_secs(60);
const ACKNOWLEDGEMENT_TIMEOUT: Duration = Duration::from_secs(5);
const ORDERS_MAX: usize = 4;

/// Runs `mesoraft kubernetes component` until its task ends.
pub async fn run_component(config: ExecutorConfig, seams: Seams) -> Result<()> {
    memory::reset_oom_score();
    let id = config.executor_id.value.clone();
    let (executor, mut events) = Executor::start(config, seams);
    let task = Task { id, executor };
    let (reports, reported) = watch::channel(Report::default());
    let (configure, configured) = oneshot::channel();
    let mut supervisor = Supervisor::new(reports);
    let ((orders, ordered), (volume, volume_reports)) = (mpsc::channel(ORDERS_MAX), watch::channel(None));
    let outcome = tokio::select! {
        outcome = task.follow(&mut events, configure, &orders) => outcome,
        outcome = volume::serve(VOLUME.into(), ordered, &volume), if task.has_volume() => outcome,
        outcome = task.report(reported, volume_reports) => outcome,
        outcome = async { supervisor.run(configured.await?).await } => outcome,
    };
    let outcome = outcome.and(supervisor.stop().await);
    match &outcome {
        Ok(()) => task.update(TaskState::TaskKilled, None).await,
        Err(error) => task.update(TaskState::TaskFailed, Some(format!("{error:#}"))).await,
    }
    let acknowledged = async { while !task.executor.all_acknowledged() && events.next().await.is_some() {} };
    if timeout(ACKNOWLEDGEMENT_TIMEOUT, acknowledged).await.is_err() {
        tracing::warn!("the agent has not acknowledged the last status update");
    }
    outcome
}

/// The executor's only task, which has the same id.
struct Task {
    id: String,
    executor: Executor,
}

impl Task {
    fn has_volume(&self) -> bool {
        self.id.starts_with(Component::Etcd.name())
    }

    async fn update(&self, state: TaskState, message: Option<String>) {
        let status = task_status(&self.id, state, message.as_deref());
        let outcome = self.executor.update(status).await;
        tracing::debug!(?state, %outcome, "sent a status update");
    }

    /// Returns when the program has to stop.
    async fn follow(
        &self,
        events: &mut ExecutorEvents,
        configure: oneshot::Sender<Settings>,
        orders: &mpsc::Sender<Order>,
    ) -> Result<()> {
        let (mut configure, mut deadline) = (Some(configure), None::<Instant>);
        loop {
            let notice = tokio::select! {
                notice = events.next() => notice.context("the subscription has ended")?,
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => return Ok(()),
            };
            let event = match notice {
                ExecutorNotice::Event(event) => event,
                ExecutorNotice::Disconnected(_) => continue,
                ExecutorNotice::Ended(reason) => anyhow::bail!(reason),
            };
            match event.r#type() {
                Type::Launch => self.update(TaskState::TaskRunning, None).await,
                Type::Shutdown => return Ok(()),
                Type::Kill => {
                    let grace = event.kill.and_then(|kill| kill.kill_policy?.grace_period);
                    let grace = grace.map_or(KILL_GRACE, |it| {
                        Duration::from_nanos(it.nanoseconds.max(0).cast_unsigned())
                    });
                    if grace.is_zero() {
                        return Ok(());
                    }
                    let end = Instant::now() + grace.saturating_sub(STOP_GRACE);
                    if deadline
                        .replace(deadline.map_or(end, |earlier| earlier.min(end)))
                        .is_none()
                    {
                        let message = "Runs until the cluster can do without it; see `mesoraft kubernetes status`";
                        self.update(TaskState::TaskKilling, Some(message.to_owned())).await;
                    }
                }
                Type::Message => {
                    let Some(message) = event.message else { continue };
                    if let Ok(order) = serde_json::from_slice(&message.data) {
                        if matches!(order, Order::Hold) {
                            deadline = deadline.map(|end| end.max(Instant::now() + HOLD));
                        } else if orders.try_send(order).is_err() {
                            tracing::debug!("the volume is busy; the manager will repeat its order");
                        }
                    } else if let Some(configure) = configure.take() {
                        let settings = serde_json::from_slice(&message.data).ok();
                        let settings =
                            settings.context("cannot read the manager's settings: upgrade mesoraft on this agent")?;
                        configure.send(settings).ok().context("the supervisor has ended")?;
                    }
                }
                _ => {}
            }
        }
    }

    async fn report(
        &self,
        mut reports: watch::Receiver<Report>,
        mut volume: watch::Receiver<Option<VolumeReport>>,
    ) -> Result<()> {
        if self.has_volume() {
            // A report without it would pass for that of an older release.
            volume.changed().await?;
        }
        loop {
            let mut report = reports.peek_and_update().clone();
            report.volume.clone_from(&volume.peek_and_update());
            let outcome = self.executor.message(serde_json::to_vec(&report)?.into()).await;
            // The first report races with the subscription, and the start waits for it.
            let pause = REPORT_INTERVAL
                / if outcome.is_accepted() || report.is_configured {
                    1
                } else {
                    20
                };
            tokio::select! {
                changed = timeout(pause, reports.changed()) => changed.unwrap_or(Ok(()))?,
                changed = volume.changed() => changed?,
            }
        }
    }
}
