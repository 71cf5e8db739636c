//! A framework that behaves like a good real one, and its successors after each removal.
//!
//! It acknowledges updates, reconciles after subscribing, and retries calls whose outcome is unknown. It never times
//! out a launch, repeats an accepted kill or polls a task that it believes to be running, since that would hide a
//! request or an update that was dropped.

mod calls;
mod containers;
mod driver;
mod offers;
mod profile;
mod relayed;
mod work;

use std::sync::Arc;
use std::time::Duration;

use client::{CallOutcome, FrameworkUpdate, Notice, Notices, Scheduler, SchedulerConfig};
use proto::v1::FrameworkInfo;
use proto::v1::scheduler::{Call, Event, call};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use self::driver::Driver;
pub(super) use self::profile::Profile;
use self::relayed::RelayedScheduler;
use self::work::Want;
pub(super) use self::work::has_passed;
use super::ledger::Kill;
use super::{Context, sleep_until_some};
use crate::random::Random;

/// The end of the error with which a master rejects a framework that no longer exists.
const REMOVED: &str = "has been removed";

/// The part of a run that determines what a framework launches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// Random launches and kills.
    Working,
    /// Nothing new.
    Idle,
    /// One task on every machine, and one on every volume.
    Probing,
    /// Destroys its volumes, and kills its tasks unless they are left to the teardown.
    Clearing { kills: bool },
    /// Does not subscribe again after a teardown.
    Closing,
}

#[derive(Debug)]
pub(super) enum Order {
    /// The scheduler crashes, and another takes over after this time.
    Restart(Duration),
    /// Calls TEARDOWN and subscribes as a new framework. Replies with the old id unless the teardown is confirmed.
    Teardown(oneshot::Sender<Option<String>>),
    ChangeRoles,
    Enter(Stage),
}

/// The operator's end of a framework.
pub(super) struct Handle {
    pub(super) profile: Profile,
    orders: mpsc::Sender<Order>,
}

impl Handle {
    pub(super) async fn order(&self, order: Order) {
        if self.orders.send(order).await.is_err() {
            tracing::debug!("the framework has ended, which fails the run");
        }
    }
}

pub(super) fn start_all(context: &Arc<Context>, tasks: &mut JoinSet<()>) -> Vec<Handle> {
    let start = |number| {
        let mut draw = Random::named(context.settings.seed, &format!("lifecycle-{number}"));
        let profile = Profile::draw(number, &context.settings, &mut draw);
        context.step(&profile.name, format!("{profile:?}"));
        let (orders, inbox) = mpsc::channel(16);
        let framework = Framework {
            context: Arc::clone(context),
            roles: profile.own_roles(),
            profile: profile.clone(),
            draw,
            stage: Stage::Working,
            id: None,
            connection: Connection::None,
            connect_at: Some(Instant::now()),
            is_subscribed: false,
            retries: Vec::new(),
            wants: Vec::new(),
            serial: 0,
        };
        tasks.spawn(framework.run(inbox));
        Handle { profile, orders }
    };
    (0..context.settings.frameworks).map(start).collect()
}

enum Connection {
    None,
    V0(Driver),
    V1(Scheduler, Notices),
    Relayed(RelayedScheduler),
}

impl Connection {
    async fn next(&mut self) -> Notice {
        let notice = match self {
            Connection::None => std::future::pending().await,
            Connection::V0(driver) => driver.notices.recv().await,
            Connection::V1(_, notices) => notices.next().await,
            Connection::Relayed(scheduler) => scheduler.notices.recv().await,
        };
        notice.unwrap_or_else(|| Notice::Ended {
            reason: "the client has stopped".to_owned(),
        })
    }
}

struct Framework {
    context: Arc<Context>,
    profile: Profile,
    draw: Random,
    stage: Stage,
    roles: Vec<String>,
    id: Option<String>,
    connection: Connection,
    connect_at: Option<Instant>,
    is_subscribed: bool,
    /// Calls of this subscription that may not have taken effect.
    retries: Vec<Call>,
    wants: Vec<Want>,
    /// Numbers its tasks, volumes and operations.
    serial: u64,
}

impl Framework {
    async fn run(mut self, mut orders: mpsc::Receiver<Order>) {
        let (mut work_at, mut retry_at) = (Instant::now(), Instant::now());
        loop {
            tokio::select! {
                biased;
                Some(order) = orders.recv() => self.obey(order).await,
                () = sleep_until_some(self.connect_at) => self.connect().await,
                notice = self.connection.next() => self.notice(notice).await,
                () = sleep_until(work_at), if self.stage == Stage::Working => {
                    self.work().await;
                    let longest = self.context.settings.launch_pause * 2;
                    work_at = Instant::now() + self.draw.duration(Duration::ZERO, longest);
                }
                () = sleep_until(retry_at) => {
                    self.retry().await;
                    retry_at = Instant::now() + self.context.settings.poll * 10;
                }
            }
        }
    }

    fn info(&self) -> FrameworkInfo {
        FrameworkInfo {
            principal: crate::workload::principal(&self.context.masters),
            ..self
                .profile
                .info(&self.context.settings, self.id.as_deref(), &self.roles)
        }
    }

    fn step(&self, what: impl Into<String>) {
        self.context.step(&self.profile.name, what);
    }

    async fn connect(&mut self) {
        self.connect_at = None;
        let (context, info) = (&self.context, self.info());
        let relay = self
            .profile
            .is_relayed
            .then(|| self.draw.pick(context.masters.addresses()));
        let relay = relay.flatten().cloned();
        let started = if self.profile.is_v0 {
            let driver = Driver::start(context, info, relay).await;
            driver.map(Connection::V0).map_err(|error| error.to_string())
        } else if let Some(relay) = relay {
            Ok(Connection::Relayed(RelayedScheduler::start(context, info, relay)))
        } else {
            let config = SchedulerConfig::new(context.masters.clone(), info);
            let scheduler = Scheduler::start(config, context.seams.clone()).map_err(|error| error.to_string());
            scheduler.map(|(scheduler, notices)| Connection::V1(scheduler, notices))
        };
        match started {
            Ok(connection) => self.connection = connection,
            Err(error) => {
                let failure = format!("cannot start {}: {error}", self.profile.name);
                context.ledger().report.failures.push(failure);
            }
        }
    }

    fn restart(&mut self, after: Duration) {
        self.connection = Connection::None;
        self.is_subscribed = false;
        self.connect_at = (self.stage != Stage::Closing || self.id.is_some()).then(|| Instant::now() + after);
    }

    /// Gives up the framework's id, and with it all tasks.
    fn forget_id(&mut self) -> Option<String> {
        let id = self.id.take()?;
        let mut ledger = self.context.ledger();
        ledger.framework_ids.remove(&self.profile.name);
        ledger.removed.insert(id.clone());
        Some(id)
    }

    async fn call(&mut self, call: Call) -> CallOutcome {
        match &self.connection {
            Connection::V0(driver) => driver.call(call),
            Connection::Relayed(scheduler) => scheduler.call(call).await,
            // Without a subscription the client would wait for one, and notices would pile up.
            Connection::V1(scheduler, _) if scheduler.master().is_some() => scheduler.call(call).await,
            _ => calls::not_subscribed(),
        }
    }

    /// Sends a call that is safe to repeat, and retries it while this subscription lasts.
    async fn send(&mut self, call: Call) {
        let outcome = self.call(call.clone()).await;
        if !matches!(
            outcome,
            CallOutcome::Accepted | CallOutcome::Refused { status: 400, .. }
        ) {
            self.retries.push(call);
        }
    }

    async fn obey(&mut self, order: Order) {
        match order {
            Order::Restart(after) => self.restart(after),
            Order::Teardown(reply) => {
                let is_accepted = self.call(calls::of(call::Type::Teardown)).await.is_accepted();
                if self.profile.is_v0 {
                    // Lets the message leave. The operator makes sure of the teardown afterwards.
                    sleep(self.context.settings.poll).await;
                }
                let id = self.forget_id();
                self.restart(Duration::ZERO);
                drop(reply.send(id.filter(|_| !is_accepted || self.profile.is_v0)));
            }
            Order::ChangeRoles => {
                let (own, other) = (self.profile.name.clone(), "lifecycle-shared".to_owned());
                let mut choices = vec![vec![own.clone()], vec![own, other.clone()], vec![other]];
                choices.retain(|roles| *roles != self.roles);
                let roles = choices.swap_remove(self.draw.below(choices.len()));
                self.change_roles(roles).await;
            }
            Order::Enter(stage) => {
                self.stage = stage;
                self.wants.clear();
                if self.profile.has_role && !self.roles.contains(&self.profile.name) {
                    self.change_roles(self.profile.own_roles()).await;
                }
                self.follow_stage().await;
                if matches!(stage, Stage::Clearing { .. }) {
                    self.send(calls::of(call::Type::Revive)).await;
                }
            }
        }
    }

    /// Uses UPDATE_FRAMEWORK or a new subscription.
    async fn change_roles(&mut self, roles: Vec<String>) {
        self.step(format!("roles are now {roles:?}"));
        self.roles = roles;
        let update = FrameworkUpdate {
            framework: self.info(),
            ..FrameworkUpdate::default()
        };
        let is_updated = match &self.connection {
            Connection::None => true,
            Connection::V1(scheduler, _) if self.is_subscribed && self.draw.percent(70) => {
                scheduler.update_framework(update).await.is_accepted()
            }
            Connection::Relayed(scheduler) => scheduler.call(calls::update(update.framework)).await.is_accepted(),
            _ => false,
        };
        if !is_updated {
            self.restart(Duration::ZERO);
        }
    }

    async fn notice(&mut self, notice: Notice) {
        match notice {
            Notice::Subscribed { framework_id, .. } => self.subscribed(framework_id.value).await,
            Notice::Disconnected { .. } => self.is_subscribed = false,
            Notice::Event(event) => self.event(*event).await,
            Notice::Ended { reason } => {
                self.step(format!("the subscription ended: {reason}"));
                if reason.contains(REMOVED) {
                    self.forget_id();
                    self.context.ledger().count("framework/removed");
                }
                self.restart(self.context.settings.poll);
            }
        }
    }

    async fn subscribed(&mut self, id: String) {
        if self.id.is_none() {
            self.step(format!("subscribed as {id}"));
        }
        {
            let mut ledger = self.context.ledger();
            ledger.count(if self.profile.is_v0 {
                "subscribed/v0"
            } else {
                "subscribed/v1"
            });
            if self.profile.is_relayed {
                ledger.count("subscribed/relayed");
            }
            ledger.framework_ids.insert(self.profile.name.clone(), id.clone());
            for task in ledger.tasks.values_mut() {
                if task.framework_id == id && !task.has_ended() {
                    task.is_in_doubt = true;
                    if self.profile.is_v0 && task.kill == Kill::Accepted {
                        task.kill = Kill::Wanted;
                    }
                }
            }
        }
        self.id = Some(id);
        self.is_subscribed = true;
        self.retries = vec![calls::reconcile(Vec::new()), calls::of(call::Type::Revive)];
        self.retry().await;
    }

    async fn event(&mut self, event: Event) {
        if let Some(offers) = event.offers {
            self.offered(offers.offers).await;
        }
        if let Some(update) = event.update {
            self.context.ledger().update(&update.status);
            if let Some(call) = calls::acknowledge(&update.status) {
                self.send(call).await;
            }
            self.follow_stage().await;
        }
        let status = event.update_operation_status.map(|update| update.status);
        if let Some(call) = status.as_ref().and_then(calls::acknowledge_operation) {
            self.send(call).await;
        }
    }

    /// Repeats calls, kills and reconciliation that have had no definite result.
    async fn retry(&mut self) {
        if !self.is_subscribed {
            return;
        }
        for call in std::mem::take(&mut self.retries) {
            self.send(call).await;
        }
        let mut in_doubt = Vec::new();
        {
            let mut ledger = self.context.ledger();
            let epoch = ledger.epoch;
            for (id, task) in &mut ledger.tasks {
                if Some(&task.framework_id) != self.id.as_ref() || task.has_ended() {
                    continue;
                }
                // Restored masters may know nothing of the task, or an old state, until its agent reregisters.
                let predates_restore = task.epoch != epoch;
                if task.is_in_doubt || predates_restore {
                    in_doubt.push((id.clone(), task.agent_id.clone()));
                }
                if predates_restore && task.kill == Kill::Accepted {
                    task.kill = Kill::Wanted;
                }
            }
        }
        if !in_doubt.is_empty() {
            // They stay in doubt until an update arrives, whatever the outcome.
            drop(self.call(calls::reconcile(in_doubt)).await);
        }
        self.follow_stage().await;
    }
}
