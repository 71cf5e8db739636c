//! A framework that launches a short task on every offer, and notes which of them run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Result, bail};
use client::{CallOutcome, MasterList, Notice, Scheduler, SchedulerConfig};
use proto::ext::resource::scalar;
use proto::v1::{CommandInfo, Filters, FrameworkInfo, Offer, TaskId, TaskInfo, TaskState};
use seams::Seams;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::{POLL, SMALL_PACKET_BYTES, Settings};
use crate::lifecycle::Script;

/// Between two launches on one agent.
const REFUSE_SECONDS: f64 = 2.0;
const FAILOVER_SECONDS: f64 = 3600.0;

#[derive(Default)]
pub(super) struct Framework(Mutex<Seen>);

#[derive(Default)]
pub(super) struct Seen {
    /// When a task last started, by agent.
    pub(super) started: BTreeMap<String, Instant>,
    pub(super) lost_agents: u64,
}

impl Framework {
    pub(super) fn seen(&self) -> MutexGuard<'_, Seen> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns only with an error.
    pub(super) async fn run(&self, masters: MasterList, seams: Seams, settings: &Settings) -> Result<()> {
        let info = FrameworkInfo {
            user: "root".to_owned(),
            name: format!("partial-{}", settings.seed),
            failover_timeout: Some(FAILOVER_SECONDS),
            ..FrameworkInfo::default()
        };
        let (scheduler, mut notices) = Scheduler::start(SchedulerConfig::new(masters, info), seams)?;
        // No call waits for another, which may hang on a dead connection.
        let (mut calls, mut pending, mut launched) = (JoinSet::new(), BTreeSet::new(), 0_u64);
        loop {
            while calls.try_join_next().transpose()?.is_some() {}
            let event = match notices.next().await {
                Some(Notice::Event(event)) => event,
                Some(Notice::Subscribed { .. } | Notice::Disconnected { .. }) => continue,
                ended => bail!("the framework has ended: {ended:?}"),
            };
            for offer in event.offers.into_iter().flat_map(|it| it.offers) {
                launched += 1;
                pending.insert(launched.to_string());
                calls.spawn(launch(scheduler.clone(), offer, launched.to_string()));
            }
            if let Some(status) = event.update.map(|it| it.status) {
                if status.state() == TaskState::TaskRunning && pending.remove(&status.task_id.value) {
                    let agent = status.agent_id.clone().unwrap_or_default();
                    self.seen().started.insert(agent.value, Instant::now());
                }
                let scheduler = scheduler.clone();
                // The agent repeats an update whose acknowledgement is lost.
                calls.spawn(async move { drop(scheduler.acknowledge(&status).await) });
            }
            self.seen().lost_agents += u64::from(event.failure.is_some_and(|it| it.executor_id.is_none()));
        }
    }
}

async fn launch(scheduler: Scheduler, offer: Offer, id: String) {
    let after = Duration::from_millis(100);
    let task = TaskInfo {
        name: id.clone(),
        task_id: TaskId { value: id },
        agent_id: offer.agent_id,
        resources: vec![scalar("cpus", 0.01), scalar("mem", 8.0)],
        command: Some(CommandInfo {
            value: Some(Script::Exit { code: 0, after }.to_shell()),
            ..CommandInfo::default()
        }),
        // Real tasks do not fit into a small packet either.
        data: Some(vec![0; SMALL_PACKET_BYTES].into()),
        ..TaskInfo::default()
    };
    let filters = || {
        Some(Filters {
            refuse_seconds: Some(REFUSE_SECONDS),
        })
    };
    let mut outcome = scheduler.launch(vec![offer.id.clone()], vec![task], filters()).await;
    while matches!(outcome, CallOutcome::Unknown { .. }) {
        sleep(POLL).await;
        outcome = scheduler.decline(vec![offer.id.clone()], filters()).await;
    }
}
