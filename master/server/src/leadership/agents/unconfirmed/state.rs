//! Launches, kills and operations that agents have yet to confirm.
//!
//! Each passes through a queue and is looked up once, when its time is up. Only the few that are still open then are kept, by
//! agent. Nothing here depends on the number of running tasks.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use master_core::command::UuidBytes;
use master_core::ids::{AgentId, FrameworkId, TaskId};
use master_core::registry::{Operation, Task};
use master_core::{Registry, Timestamp};
use tokio::time::Instant;
use uuid::Uuid;

/// Time that an agent has to confirm a request, and the interval between two checks of an agent that has not.
pub(crate) const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(15);

/// Spacing of the first checks of different agents, so that a large fleet does not reregister at once.
const CHECK_SPACING: Duration = Duration::from_millis(2);

/// One run of a task. Its id alone may be reused.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TaskRun {
    framework_id: FrameworkId,
    task_id: TaskId,
    launched_at: Timestamp,
}

impl TaskRun {
    pub(crate) fn of(task: &Task) -> TaskRun {
        TaskRun {
            framework_id: task.framework_id.clone(),
            task_id: task.id.clone(),
            launched_at: task.launched_at,
        }
    }

    fn live<'a>(&self, registry: &'a Registry) -> Option<&'a Arc<Task>> {
        let task = registry.task(&self.framework_id, &self.task_id)?;
        (task.launched_at == self.launched_at && !task.is_terminal()).then_some(task)
    }
}

/// A request to an agent. Operations are ordered by their number.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Request {
    Launch(TaskRun),
    Kill(TaskRun),
    Operation(u64, UuidBytes),
}

/// The record of a request that is still open.
#[derive(Clone, Debug)]
pub(crate) enum Subject {
    Launch(Arc<Task>),
    Kill(Arc<Task>),
    Operation(Arc<Operation>),
}

impl Subject {
    pub(crate) fn task(&self) -> Option<&Task> {
        match self {
            Subject::Launch(task) | Subject::Kill(task) => Some(task),
            Subject::Operation(_) => None,
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subject::Launch(task) => write!(
                formatter,
                "launch of task {:?} of {}",
                task.id.as_str(),
                task.framework_id
            ),
            Subject::Kill(task) => write!(
                formatter,
                "kill of task {:?} of {}",
                task.id.as_str(),
                task.framework_id
            ),
            Subject::Operation(operation) => write!(formatter, "operation {}", Uuid::from_bytes(operation.uuid)),
        }
    }
}

impl Request {
    pub(crate) fn operation(operation: &Operation) -> Request {
        Request::Operation(operation.number, operation.uuid)
    }

    /// `None` once the request is confirmed, or has ended in another way.
    pub(crate) fn subject(&self, registry: &Registry, agent_id: &AgentId) -> Option<Subject> {
        match self {
            Request::Launch(run) => {
                let task = run.live(registry).filter(|task| task.launch.is_some());
                task.cloned().map(Subject::Launch)
            }
            Request::Kill(run) => run.live(registry).cloned().map(Subject::Kill),
            Request::Operation(_, uuid) => {
                let operation = registry.operation(agent_id, uuid).filter(|it| it.is_pending());
                operation.cloned().map(Subject::Operation)
            }
        }
    }
}

/// The progress of a request whose time is up.
#[derive(Debug)]
pub(super) struct Overdue {
    /// When this leadership first sent it.
    pub(super) since: Instant,
    /// When to act on it next.
    pub(super) due: Instant,
    /// Times that it was acted on.
    pub(super) attempts: u32,
    /// The agent was asked to reregister after it got the request, so its next report is conclusive.
    pub(super) awaits_report: bool,
    /// The agent was asked about this launch, and would have denied it unless it is merely slow.
    pub(super) is_probed: bool,
    /// Conclusive reports in a row that did not account for it.
    pub(super) misses: u32,
}

/// An agent that has overdue requests, or whose state the registry may lack.
#[derive(Debug, Default)]
pub(super) struct Watch {
    pub(super) requests: BTreeMap<Request, Overdue>,
    /// Something that the agent said, and will not repeat, is not in the registry.
    pub(super) needs_report: bool,
    /// When the agent was last asked to reregister, until it does.
    pub(super) asked_at: Option<Instant>,
    /// When the latest series of such requests began.
    pub(super) first_asked_at: Option<Instant>,
    /// Such requests in a row after which it responded to pings only.
    pub(super) ignored: u32,
}

/// Invariant: every watched agent has exactly one timer.
#[derive(Debug, Default)]
pub(crate) struct Unconfirmed {
    /// Oldest first.
    recent: VecDeque<(Instant, AgentId, Request)>,
    watches: BTreeMap<AgentId, Watch>,
    last_check: Option<Instant>,
}

impl Unconfirmed {
    pub(crate) fn sent(&mut self, agent_id: &AgentId, request: Request) {
        self.recent.push_back((Instant::now(), agent_id.clone(), request));
    }

    /// Takes the oldest request if its time is up, with the time at which it was sent.
    pub(super) fn pop_expired(&mut self, now: Instant) -> Option<(Instant, AgentId, Request)> {
        let (sent_at, ..) = self.recent.front()?;
        (*sent_at + CONFIRMATION_TIMEOUT <= now).then(|| self.recent.pop_front())?
    }

    /// The agent's watch, and the time for its timer if it is new.
    pub(super) fn watch(&mut self, agent_id: &AgentId, now: Instant) -> (&mut Watch, Option<Instant>) {
        let mut first_check = None;
        if !self.watches.contains_key(agent_id) {
            first_check = Some(self.last_check.map_or(now, |last| now.max(last + CHECK_SPACING)));
            self.last_check = first_check;
        }
        (self.watches.entry(agent_id.clone()).or_default(), first_check)
    }

    /// Whether the report that the agent owes was requested at that moment or later.
    pub(crate) fn was_asked_since(&self, agent_id: &AgentId, moment: Instant) -> bool {
        let watch = self.get(agent_id).filter(|watch| watch.asked_at.is_some());
        watch.is_some_and(|watch| watch.first_asked_at >= Some(moment))
    }

    /// Whether the end of a request on this agent may be in flight in the log.
    pub(crate) fn is_abandoning(&self, agent_id: &AgentId) -> bool {
        let watch = self.get(agent_id);
        watch.is_some_and(|watch| watch.requests.values().any(|it| it.misses >= super::MISSES_TO_ABANDON))
    }

    /// Whether the agent was asked to reregister, and has not yet.
    pub(crate) fn owes_report(&self, agent_id: &AgentId) -> bool {
        self.get(agent_id).is_some_and(|it| it.asked_at.is_some())
    }

    pub(super) fn get(&self, agent_id: &AgentId) -> Option<&Watch> {
        self.watches.get(agent_id)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&AgentId, &Watch)> {
        self.watches.iter()
    }

    /// Takes a watch out to work on it. Only its timer may fail to put it back.
    pub(super) fn take(&mut self, agent_id: &AgentId) -> Option<Watch> {
        self.watches.remove(agent_id)
    }

    pub(super) fn put_back(&mut self, agent_id: &AgentId, watch: Watch) {
        self.watches.insert(agent_id.clone(), watch);
    }
}
