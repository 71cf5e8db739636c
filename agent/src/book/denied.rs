//! Tasks this agent has said it does not know.
//!
//! A kill or a question can overtake the launch it is about: the launch was lost and is sent again, or comes late on another
//! connection. Once the agent has denied the task its framework is told that it ended, and must not be surprised by it: such a
//! launch is refused. On disk before it is said, since the launch may be held up for longer than the agent takes to restart.
//! `docs/internals/model.md` has the reasons.

use super::recent::Recent;
use crate::store::record::{DeniedRecord, DeniedTask};

/// The denied tasks. Once a denial has expired, the framework may use the id again.
#[derive(Debug, Default)]
pub(super) struct Denied {
    /// By framework and task: the launch that was denied, and with it all earlier ones; `None` if the master did not say which.
    tasks: Recent<(String, String), Option<u64>>,
    is_changed: bool,
}

impl Denied {
    pub(super) fn insert(&mut self, framework: &str, task: &str, launched_at: Option<u64>, now: u64) {
        let key = (framework.to_owned(), task.to_owned());
        // A late message about an earlier launch must not lift the denial of a later one.
        let denied = self.tasks.get(&key, now).copied().flatten();
        self.tasks.insert(key, launched_at.and(launched_at.max(denied)), now);
        self.is_changed = true;
    }

    /// Whether this launch was denied; another one under the same id was not.
    pub(super) fn contains(&self, framework: &str, task: &str, launched_at: Option<u64>, now: u64) -> bool {
        let denied = self.tasks.get(&(framework.to_owned(), task.to_owned()), now);
        denied.is_some_and(|denied| !matches!((*denied, launched_at), (Some(denied), Some(at)) if at > denied))
    }

    /// What is to be on disk, if that has changed since it was last asked for.
    pub(super) fn take_changed(&mut self) -> Option<DeniedRecord> {
        std::mem::take(&mut self.is_changed).then(|| {
            let tasks = self
                .tasks
                .iter()
                .map(|((framework, task), (since, launched_at))| DeniedTask {
                    framework: framework.clone(),
                    task: task.clone(),
                    since_micros: *since,
                    launched_at: *launched_at,
                });
            DeniedRecord { tasks: tasks.collect() }
        })
    }

    /// Takes over what a former agent has denied.
    pub(super) fn restore(&mut self, record: DeniedRecord) {
        for denied in record.tasks {
            self.insert(&denied.framework, &denied.task, denied.launched_at, denied.since_micros);
        }
        self.is_changed = false;
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use proto::internal::{KillTaskMessage, ReconcileTasksMessage, StatusUpdateMessage};
    use proto::v1::{FrameworkInfo, TaskState, TaskStatus};

    use super::super::garbage::tests::{book, launch};
    use super::super::recent::LIFETIME;
    use super::super::{Book, Effect};
    use crate::messages;

    /// States told to the master since the last call, by task.
    fn told(book: &mut Book) -> Vec<(String, TaskState)> {
        let updates = book.take_effects().into_iter().filter_map(|effect| match effect {
            Effect::ToMaster { name, body } if name == messages::STATUS_UPDATE => {
                Some(StatusUpdateMessage::decode(body).unwrap().update.status)
            }
            _ => None,
        });
        updates
            .map(|status| (status.task_id.value.clone(), status.state()))
            .collect()
    }

    #[test]
    fn a_launch_behind_its_denial_is_refused_also_after_a_restart() {
        let (mut book, clock) = book(10, 10);
        launch(&mut book, "f", "other");
        told(&mut book);
        book.kill_task(&KillTaskMessage {
            framework_id: "f".into(),
            task_id: "killed".into(),
            kill_policy: None,
            launched_at: None,
        });
        book.reconcile(&ReconcileTasksMessage {
            framework_id: "f".into(),
            statuses: vec![TaskStatus {
                task_id: "asked".into(),
                ..TaskStatus::default()
            }],
            framework: Some(FrameworkInfo::default()),
            launched_at: Vec::new(),
        });
        let lost = |task: &str| (task.to_owned(), TaskState::TaskLost);
        assert_eq!(told(&mut book), [lost("killed"), lost("asked")]);
        let running = book.live_processes().len();
        for task in ["killed", "asked"] {
            launch(&mut book, "f", task);
        }
        assert_eq!(book.live_processes().len(), running, "neither is started");
        launch(&mut book, "f", "new");
        assert_eq!(book.live_processes().len(), running + 1);

        // The next agent of the work directory knows it, too, but not for ever.
        let record = book
            .denied
            .take_changed()
            .expect("it is to be written before it is said");
        assert!(book.denied.take_changed().is_none(), "once");
        let (mut next, _) = super::super::garbage::tests::book(10, 10);
        next.denied.restore(record);
        launch(&mut next, "f", "killed");
        assert!(next.live_processes().is_empty());
        clock.advance(LIFETIME);
        launch(&mut book, "f", "killed");
        assert_eq!(book.live_processes().len(), running + 2);
    }
}
