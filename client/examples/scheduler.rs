//! A batch scheduler that runs a shell command as `COUNT` tasks and survives master failovers.
//!
//! Prints `TASK_ID STATE` whenever a task changes state. Exits with 0 if all tasks finished, otherwise with 1.
//! `docs/frameworks.md` explains and quotes this file.

use std::collections::BTreeMap;
use std::env;
use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use client::{CallOutcome, MasterList, Notice, Notices, Scheduler, SchedulerConfig};
use proto::ext::resource::scalar;
use proto::v1::framework_info::{Capability, capability};
use proto::v1::scheduler::Event;
use proto::v1::task_status::Reason;
use proto::v1::{AgentId, CommandInfo, FrameworkInfo, Offer, TaskId, TaskInfo, TaskState, TaskStatus};
use tokio::time::{interval, sleep};

const USAGE: &str = "usage: scheduler MASTERS COMMAND [COUNT]";
const TASK_CPUS: f64 = 0.1;
const TASK_MEM_MB: f64 = 32.0;
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(60);
const RECONCILE_INTERVAL: Duration = Duration::from_secs(10);
const TEARDOWN_ATTEMPTS: usize = 3;
const TEARDOWN_BACKOFF: Duration = Duration::from_secs(1);

#[tokio::main]
async fn main() -> ExitCode {
    match run().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

async fn run() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let (masters, command, count) = match arguments.as_slice() {
        [masters, command] => (masters, command, 1),
        [masters, command, count] => (masters, command, count.parse::<usize>().map_err(|_| USAGE)?),
        _ => return Err(USAGE.into()),
    };
    let (scheduler, mut notices) = subscribe(masters.parse()?)?;
    let mut batch = Batch {
        scheduler,
        command: command.clone(),
        pending: count,
        active: BTreeMap::new(),
        launches: 0,
        failed: 0,
    };
    batch.run(&mut notices).await?;
    batch.tear_down().await;
    match batch.failed {
        0 => Ok(()),
        failed => Err(format!("{failed} of {count} tasks did not finish").into()),
    }
}

fn subscribe(masters: MasterList) -> Result<(Scheduler, Notices), Box<dyn Error>> {
    let capabilities = [capability::Type::MultiRole, capability::Type::PartitionAware];
    let capabilities = capabilities.map(|kind| Capability {
        r#type: Some(kind.into()),
    });
    let framework = FrameworkInfo {
        name: "example".to_owned(),
        user: env::var("USER").unwrap_or_else(|_| "root".to_owned()),
        roles: vec!["*".to_owned()],
        failover_timeout: Some(FAILOVER_TIMEOUT.as_secs_f64()),
        checkpoint: Some(true),
        capabilities: capabilities.to_vec(),
        ..FrameworkInfo::default()
    };
    let seams = masters.seams();
    Ok(Scheduler::start(SchedulerConfig::new(masters, framework), seams)?)
}

struct Batch {
    scheduler: Scheduler,
    command: String,
    /// Number of tasks that wait for an offer.
    pending: usize,
    /// Launched tasks that have not ended, by id.
    active: BTreeMap<String, Task>,
    /// Number of task ids used. A relaunch gets a new id, so that late updates of the old one are ignored.
    launches: usize,
    failed: usize,
}

struct Task {
    agent_id: AgentId,
    /// `None` until the first update.
    state: Option<TaskState>,
}

impl Batch {
    /// Handles notices until every task has ended.
    async fn run(&mut self, notices: &mut Notices) -> Result<(), Box<dyn Error>> {
        let mut timer = interval(RECONCILE_INTERVAL);
        while self.pending > 0 || !self.active.is_empty() {
            tokio::select! {
                notice = notices.next() => match notice.ok_or("the subscription has ended")? {
                    Notice::Subscribed { master, .. } => {
                        eprintln!("subscribed at {master}");
                        self.reconcile().await;
                    }
                    Notice::Event(event) => self.handle_event(*event).await,
                    Notice::Disconnected { reason, .. } => eprintln!("disconnected: {reason}"),
                    Notice::Ended { reason } => return Err(reason.into()),
                },
                _ = timer.tick() => self.reconcile().await,
            }
        }
        Ok(())
    }

    async fn handle_event(&mut self, event: Event) {
        if let Some(offers) = event.offers {
            for offer in offers.offers {
                self.handle_offer(offer).await;
            }
        } else if let Some(update) = event.update {
            self.handle_update(&update.status);
            // If this call fails, the agent resends the update.
            log_failure("ACKNOWLEDGE", &self.scheduler.acknowledge(&update.status).await);
        }
    }

    async fn handle_offer(&mut self, offer: Offer) {
        let count = self.pending.min(capacity(&offer));
        if count > 0 {
            let tasks = (0..count).map(|_| self.place_task(&offer.agent_id)).collect();
            let outcome = self.scheduler.launch(vec![offer.id.clone()], tasks, None).await;
            if outcome.is_accepted() {
                return;
            }
            // The tasks stay active until reconciliation shows whether they were launched.
            log_failure("ACCEPT", &outcome);
        }
        log_failure("DECLINE", &self.scheduler.decline(vec![offer.id], None).await);
    }

    /// Makes one pending task active on the agent.
    fn place_task(&mut self, agent_id: &AgentId) -> TaskInfo {
        self.pending -= 1;
        self.launches += 1;
        let id = format!("task-{}", self.launches);
        let task = Task {
            agent_id: agent_id.clone(),
            state: None,
        };
        self.active.insert(id.clone(), task);
        TaskInfo {
            name: id.clone(),
            task_id: TaskId::from(id),
            agent_id: agent_id.clone(),
            resources: vec![scalar("cpus", TASK_CPUS), scalar("mem", TASK_MEM_MB)],
            command: Some(CommandInfo {
                value: Some(self.command.clone()),
                ..CommandInfo::default()
            }),
            ..TaskInfo::default()
        }
    }

    fn handle_update(&mut self, status: &TaskStatus) {
        let (id, state) = (&status.task_id.value, status.state());
        let Some(task) = self.active.get_mut(id) else {
            return;
        };
        let previous = task.state.replace(state);
        if previous != Some(state) {
            println!("{id} {}", state.as_str_name());
        }
        let is_first_reconciliation = previous.is_none() && status.reason() == Reason::Reconciliation;
        match state {
            TaskState::TaskFinished => {}
            // Retry a launch that was dropped, or that left no trace.
            TaskState::TaskDropped => self.pending += 1,
            TaskState::TaskGone if is_first_reconciliation => self.pending += 1,
            _ if state.is_terminal() || state == TaskState::TaskUnknown => self.failed += 1,
            _ => return,
        }
        self.active.remove(id);
    }

    /// Requests the state of all active tasks. The results arrive as updates.
    async fn reconcile(&self) {
        let tasks: Vec<_> = self
            .active
            .iter()
            .map(|(id, task)| (TaskId::from(id.as_str()), Some(task.agent_id.clone())))
            .collect();
        if !tasks.is_empty() {
            log_failure("RECONCILE", &self.scheduler.reconcile(tasks).await);
        }
    }

    /// Removes the framework. If every attempt fails, the master does so after the failover timeout.
    async fn tear_down(&self) {
        for _ in 0..TEARDOWN_ATTEMPTS {
            let outcome = self.scheduler.teardown().await;
            if outcome.is_accepted() {
                return;
            }
            log_failure("TEARDOWN", &outcome);
            sleep(TEARDOWN_BACKOFF).await;
        }
    }
}

/// Number of tasks that fit into the offer.
fn capacity(offer: &Offer) -> usize {
    let total = |name: &str| -> f64 {
        let resources = offer.resources.iter().filter(|resource| resource.name == name);
        let amounts = resources.filter_map(|resource| resource.scalar.as_ref());
        amounts.map(|amount| amount.value).sum()
    };
    (total("cpus") / TASK_CPUS).min(total("mem") / TASK_MEM_MB) as usize
}

fn log_failure(call: &str, outcome: &CallOutcome) {
    if !outcome.is_accepted() {
        eprintln!("{call}: {outcome}");
    }
}
