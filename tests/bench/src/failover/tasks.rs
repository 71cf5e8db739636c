//! A framework with long tasks, the one behind `mesoraft run`. After a fault it takes three times: subscribed again,
//! every task answered by explicit reconciliation, a newly launched task running.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use anyhow::{Result, bail};
use client::{CallOutcome, MasterList};
use command_framework::{Framework, Happening, TaskRecord, TaskSpec};
use master_core::resources::Resources;
use proto::v1::TaskState;

const ROLE: &str = "tasks";
const TASK_RESOURCES: &str = "cpus:0.01;mem:1";
/// What each task runs: nothing, for longer than any benchmark takes.
const TASK_COMMAND: &str = "exec sleep 100000";
/// The start of the id of each long task.
const LONG: &str = "long-";

/// When things happened after a fault.
#[derive(Clone, Copy, Debug, Default)]
pub struct Times {
    /// Subscribed at the new leader.
    pub subscribed: Option<Instant>,
    /// The last task was answered by reconciliation.
    pub reconciled: Option<Instant>,
    /// A task launched after the fault runs.
    pub running: Option<Instant>,
}

impl Times {
    /// Whether everything has happened.
    pub fn complete(&self) -> bool {
        self.subscribed.is_some() && self.reconciled.is_some() && self.running.is_some()
    }
}

#[derive(Debug, Default)]
struct Shared {
    times: Option<Times>,
    long_running: usize,
    /// Tasks that changed their state to anything but running, or that reconciliation did not know.
    lost: u64,
}

/// Where the framework and the benchmark meet.
#[derive(Clone, Debug, Default)]
pub struct Board(Arc<Mutex<Shared>>);

impl Board {
    /// Runs the framework with so many long tasks.
    pub fn start(runtime: &tokio::runtime::Runtime, masters: MasterList, wanted: usize) -> Board {
        let board = Board::default();
        let framework = run(masters, wanted, board.clone());
        runtime.spawn(async move {
            if let Err(error) = framework.await {
                eprintln!("the framework with tasks ended: {error:#}");
            }
        });
        board
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins to take times; the fault follows at once.
    pub fn arm(&self) {
        self.lock().times = Some(Times::default());
    }

    /// The times so far.
    pub fn times(&self) -> Times {
        self.lock().times.unwrap_or_default()
    }

    /// How many of the long tasks run.
    pub fn long_running(&self) -> usize {
        self.lock().long_running
    }

    /// How often a long task was reported as anything but running.
    pub fn lost(&self) -> u64 {
        self.lock().lost
    }
}

/// Runs the framework until its subscription ends; `wanted` is the number of long tasks.
pub async fn run(masters: MasterList, wanted: usize, board: Board) -> Result<()> {
    let resources = Resources::parse_flag(TASK_RESOURCES, "*")?;
    let task = |id| TaskSpec::new(id, vec![TASK_COMMAND.to_owned()], resources.clone());
    let mut framework = Framework::start(masters, "tasks", ROLE, false)?;
    (0..wanted).for_each(|number| framework.submit(task(format!("{LONG}{number}"))));
    let mut probes = 0;
    while let Some(happening) = framework.next().await {
        let now = Instant::now();
        match happening {
            Happening::Subscribed { again: true, .. } => {
                board.record(|times| times.subscribed = Some(now));
                probes += 1;
                framework.submit(task(format!("probe-{probes}")));
            }
            Happening::Update { id, state, .. } | Happening::Lost { id, state } if id.starts_with(LONG) => {
                board.update(&framework, &id, state, now);
            }
            Happening::Update {
                id,
                state: TaskState::TaskRunning,
                status,
            } => {
                if id == format!("probe-{probes}") {
                    board.record(|times| times.running = times.running.or(times.subscribed.and(Some(now))));
                }
                let scheduler = framework.scheduler().clone();
                // If a failover swallows the kill, reconciliation reports the task again.
                tokio::spawn(async move {
                    if let CallOutcome::Refused { status, text } =
                        scheduler.kill(status.task_id, status.agent_id, None).await
                    {
                        eprintln!("KILL was rejected with {status}: {text}");
                    }
                });
            }
            Happening::Ended { reason } => bail!("{reason}"),
            _ => {}
        }
    }
    Ok(())
}

impl Board {
    fn record(&self, change: impl FnOnce(&mut Times)) {
        if let Some(times) = &mut self.lock().times {
            change(times);
        }
    }

    /// Takes an update of a long task.
    fn update(&self, framework: &Framework, id: &str, state: TaskState, now: Instant) {
        let runs = |task: &&TaskRecord| task.spec.id.starts_with(LONG) && task.state == TaskState::TaskRunning;
        let running = framework.tasks().values().filter(runs).count();
        let before = std::mem::replace(&mut self.lock().long_running, running);
        if before > running {
            self.lock().lost += 1;
            eprintln!("{id} is {}", state.as_str_name());
        }
        if !framework.unanswered_ids().any(|id| id.starts_with(LONG)) {
            self.record(|times| times.reconciled = times.reconciled.or(times.subscribed.and(Some(now))));
        }
    }
}
