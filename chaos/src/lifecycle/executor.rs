//! The custom executor of the lifecycle frameworks. Its tasks are timers, not processes.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use client::{Executor, ExecutorConfig, ExecutorNotice};
use proto::v1::executor::{Event, event};
use proto::v1::task_status::Source;
use proto::v1::{ExecutorId, TaskInfo, TaskState, TaskStatus};
use seams::Seams;
use tokio::time::Instant;

use super::script::Script;
use super::sleep_until_some;

/// Pause before an update that the agent did not accept is sent again.
const RETRY: Duration = Duration::from_secs(2);

/// Runs the executor that an agent started with `environment`; an error means exit code 1. It exits when its last task
/// has ended and the agent has acknowledged that, when it is shut down, and when it loses its agent.
pub async fn run_executor(seams: Seams, environment: BTreeMap<String, String>) -> Result<(), String> {
    let config = ExecutorConfig::from_env(|name| environment.get(name).cloned()).map_err(|error| error.to_string())?;
    let mut tasks = Tasks {
        seams: seams.clone(),
        executor_id: config.executor_id.clone(),
        running: BTreeMap::new(),
        outbox: VecDeque::new(),
    };
    let (executor, mut events) = Executor::start(config, seams);
    let (mut is_connected, mut has_launched) = (false, false);
    loop {
        while let Some(status) = tasks.outbox.front().filter(|_| is_connected) {
            if !executor.update(status.clone()).await.is_accepted() {
                break;
            }
            tasks.outbox.pop_front();
        }
        if has_launched && tasks.running.is_empty() && tasks.outbox.is_empty() && executor.all_acknowledged() {
            return Ok(());
        }
        let retry = (is_connected && !tasks.outbox.is_empty()).then(|| Instant::now() + RETRY);
        let ends = tasks.running.values().flatten().map(|(at, _)| *at);
        let wake = ends.chain(retry).min();
        tokio::select! {
            biased;
            notice = events.next() => match notice {
                Some(ExecutorNotice::Event(event)) if event.r#type() == event::Type::Shutdown => return Ok(()),
                Some(ExecutorNotice::Event(event)) => {
                    is_connected = true;
                    has_launched |= event.launch.is_some();
                    tasks.handle(*event);
                }
                Some(ExecutorNotice::Disconnected(_)) => is_connected = false,
                Some(ExecutorNotice::Ended(reason)) => return Err(reason),
                None => return Err("the subscription ended".to_owned()),
            },
            () = sleep_until_some(wake) => tasks.end_those_due(),
        }
    }
}

struct Tasks {
    seams: Seams,
    executor_id: ExecutorId,
    /// By id, with the time and state in which each ends by itself.
    running: BTreeMap<String, Option<(Instant, TaskState)>>,
    outbox: VecDeque<TaskStatus>,
}

impl Tasks {
    fn handle(&mut self, event: Event) {
        if let Some(launch) = event.launch {
            self.launch(&launch.task);
        }
        if let Some(kill) = event.kill
            && self.running.remove(&kill.task_id.value).is_some()
        {
            self.report(&kill.task_id.value, TaskState::TaskKilled);
        }
        if let Some(acknowledged) = event.acknowledged {
            self.outbox.retain(|it| it.uuid.as_ref() != Some(&acknowledged.uuid));
        }
    }

    fn launch(&mut self, task: &TaskInfo) {
        let id = &task.task_id.value;
        let end = match Script::parse(&String::from_utf8_lossy(task.data())) {
            Some(Script::Forever) => None,
            Some(Script::Exit { code: 0, after }) => Some((Instant::now() + after, TaskState::TaskFinished)),
            Some(Script::Exit { after, .. }) => Some((Instant::now() + after, TaskState::TaskFailed)),
            _ => return self.report(id, TaskState::TaskFailed),
        };
        self.running.insert(id.clone(), end);
        self.report(id, TaskState::TaskRunning);
    }

    fn end_those_due(&mut self) {
        for (id, end) in self.running.clone() {
            if let Some((_, state)) = end.filter(|(at, _)| *at <= Instant::now()) {
                self.running.remove(&id);
                self.report(&id, state);
            }
        }
    }

    fn report(&mut self, id: &str, state: TaskState) {
        let uuid = Bytes::copy_from_slice(&self.seams.random_uuid());
        self.outbox.push_back(TaskStatus {
            task_id: id.into(),
            state: state.into(),
            source: Some(Source::Executor.into()),
            executor_id: Some(self.executor_id.clone()),
            // Differs between two starts of a task, which lets the framework count them.
            data: (state == TaskState::TaskRunning).then(|| uuid.clone()),
            uuid: Some(uuid),
            ..TaskStatus::default()
        });
    }
}
