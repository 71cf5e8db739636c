//! A framework that keeps a few offers at hand, and declines the others.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use bench::fleet::resources;
use client::{MasterList, Notice, Notices, Scheduler, SchedulerConfig};
use command_framework::durable_framework;
use proto::v1::{AgentId, CommandInfo, Filters, Label, Labels, Offer, TaskInfo, TaskState, TaskStatus};
use tokio::task::JoinSet;

use crate::until;

pub(crate) const SMALL: &str = "cpus:0.01;mem:1";
pub(crate) const LASTING: &str = "sleep 100000";

#[derive(Default)]
pub(crate) struct Seen {
    pub(crate) offers: VecDeque<Offer>,
    pub(crate) offered: u64,
    pub(crate) running: u64,
    pub(crate) subscriptions: u64,
    /// Cleared when this agent is offered.
    pub(crate) awaited: Option<AgentId>,
    is_suppressed: bool,
    launched: u64,
    last: Option<TaskStatus>,
    disconnections: u64,
}

/// Several frameworks can share one.
#[derive(Clone, Default)]
pub(crate) struct Board(Arc<Mutex<Seen>>);

impl Board {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Seen> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) struct Framework {
    pub(crate) scheduler: Scheduler,
    pub(crate) board: Board,
    role: String,
    has_labels: bool,
    _events: JoinSet<()>,
}

fn refuse(seconds: f64) -> Option<Filters> {
    Some(Filters {
        refuse_seconds: Some(seconds),
    })
}

/// A call that fails is not repeated: its offers expire with the connection, and agents resend their updates.
async fn follow(scheduler: Scheduler, mut notices: Notices, board: Board, kept: usize) {
    while let Some(first) = notices.next().await {
        let (mut declined, mut updates) = (Vec::new(), Vec::new());
        for notice in std::iter::once(first).chain(std::iter::from_fn(|| notices.try_next())) {
            let mut seen = board.lock();
            let Notice::Event(event) = notice else {
                seen.subscriptions += u64::from(matches!(notice, Notice::Subscribed { .. }));
                seen.offers.clear();
                seen.disconnections += 1;
                continue;
            };
            for offer in event.offers.into_iter().flat_map(|it| it.offers) {
                seen.offered += 1;
                seen.awaited.take_if(|it| *it == offer.agent_id);
                match seen.offers.len() < kept && !seen.is_suppressed {
                    true => seen.offers.push_back(offer),
                    false => declined.push(offer.id),
                }
            }
            if let Some(rescind) = event.rescind {
                seen.offers.retain(|it| it.id != rescind.offer_id);
            }
            if let Some(update) = event.update {
                seen.running += u64::from(update.status.state() == TaskState::TaskRunning);
                updates.extend(update.status.uuid.is_some().then(|| update.status.clone()));
                seen.last = Some(update.status);
            }
        }
        scheduler.acknowledge_all(&updates).await;
        if !declined.is_empty() {
            let outcome = scheduler
                .decline(declined, refuse(if kept == 0 { 60.0 } else { 5.0 }))
                .await;
            if matches!(outcome, client::CallOutcome::Unknown { .. }) {
                eprintln!("a decline may be lost: {outcome}");
            }
        }
    }
}

impl Framework {
    pub(crate) fn start(masters: &MasterList, role: &str, kept: usize, board: Board) -> Result<Framework> {
        let config = SchedulerConfig::new(masters.clone(), durable_framework(role, role, 3600.0));
        let (scheduler, notices) = Scheduler::start(config, masters.seams())?;
        Ok(Framework {
            _events: JoinSet::from_iter([follow(scheduler.clone(), notices, board.clone(), kept)]),
            scheduler,
            board,
            role: role.to_owned(),
            has_labels: false,
        })
    }

    /// Its tasks get names and labels, as Marathon's have.
    pub(crate) fn with_labels(self) -> Framework {
        Framework {
            has_labels: true,
            ..self
        }
    }

    /// Returns the offers that it keeps, and asks for no more.
    pub(crate) async fn suppress(&self) -> Result<()> {
        let outcome = self.scheduler.suppress(Vec::new()).await;
        anyhow::ensure!(outcome.is_accepted(), "{outcome}");
        self.board.lock().is_suppressed = true;
        let offers = Vec::from_iter(self.board.lock().offers.drain(..).map(|it| it.id));
        let outcome = self.scheduler.decline(offers, None).await;
        anyhow::ensure!(outcome.is_accepted(), "{outcome}");
        Ok(())
    }

    /// On one offer. Returns the last task, if the call is accepted.
    pub(crate) async fn launch(&self, count: usize, size: &str, command: &str) -> Result<Option<TaskInfo>> {
        let mut offer = None;
        until("an offer arrives", || {
            offer = self.board.lock().offers.pop_front();
            offer.is_some()
        })
        .await?;
        let (offer, resources) = (
            offer.context("no offer")?,
            resources(size)?.allocated_to(&self.role).to_proto(),
        );
        let tasks = Vec::from_iter((0..count).map(|_| {
            let mut seen = self.board.lock();
            seen.launched += 1;
            let app = format!("app-{}", seen.launched / 40);
            let label = |key: &str| Label {
                key: key.to_owned(),
                value: Some(format!("{app}.{key}.example")),
            };
            TaskInfo {
                labels: self.has_labels.then(|| Labels {
                    labels: ["owner", "vhost", "version", "cost-center"].map(label).into(),
                }),
                name: if self.has_labels { app.clone() } else { String::new() },
                task_id: format!("{}.{}", self.role.replace('/', "_"), seen.launched).into(),
                agent_id: offer.agent_id.clone(),
                resources: resources.clone(),
                command: Some(CommandInfo {
                    value: Some(command.to_owned()),
                    ..CommandInfo::default()
                }),
                ..TaskInfo::default()
            }
        }));
        let last = tasks.last().cloned();
        let outcome = self.scheduler.launch(vec![offer.id], tasks, refuse(0.0)).await;
        Ok(last.filter(|_| outcome.is_accepted()))
    }

    /// Whether the task reaches this state before it ends, and before the connection does.
    async fn reaches(&self, task: &TaskInfo, wanted: TaskState) -> Result<bool> {
        let (mut state, disconnections) = (None, self.board.lock().disconnections);
        until(wanted.as_str_name(), || {
            let seen = self.board.lock();
            state = seen
                .last
                .as_ref()
                .filter(|it| it.task_id == task.task_id)
                .map(TaskStatus::state);
            state.is_some_and(|it| it == wanted || it.is_terminal()) || seen.disconnections != disconnections
        })
        .await?;
        Ok(state == Some(wanted))
    }

    /// Launches until a task runs.
    pub(crate) async fn run_task(&self, size: &str) -> Result<TaskInfo> {
        loop {
            if let Some(task) = self.launch(1, size, LASTING).await?
                && self.reaches(&task, TaskState::TaskRunning).await?
            {
                return Ok(task);
            }
        }
    }

    /// Returns the time until the task has ended.
    pub(crate) async fn kill(&self, task: &TaskInfo) -> Result<Duration> {
        let began = Instant::now();
        while !self
            .scheduler
            .kill(task.task_id.clone(), None, None)
            .await
            .is_accepted()
        {
            anyhow::ensure!(
                began.elapsed() < crate::TIMEOUT && self.scheduler.subscribed().await,
                "no kill is accepted"
            );
        }
        self.reaches(task, TaskState::TaskKilled).await.map(|_| began.elapsed())
    }
}
