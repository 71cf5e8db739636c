//! What the reader of an event stream gets, by the rights it subscribed with.

use std::collections::BTreeMap;
use std::sync::Arc;

use authorization::{Action, Rights};
use master_core::ids::FrameworkId;
use master_core::registry::{Framework, TaskUser};
use master_core::{Event, Registry};
use proto::v1::master;

use crate::security::visible::Visible;

/// The filter of one stream. It has to be shown every event, in order.
pub(super) struct EventFilter {
    rights: Rights,
    /// Events of tasks do not say who runs their framework, and the registry may be far ahead of the stream. Tasks of a
    /// framework that is not here are hidden.
    frameworks: BTreeMap<FrameworkId, Arc<Framework>>,
}

impl EventFilter {
    /// `None` for a reader from whom nothing is hidden.
    pub(super) fn new(rights: &Rights, registry: &Registry) -> Option<EventFilter> {
        let shown = [Action::ViewFrameworks, Action::ViewTasks, Action::ViewRoles];
        if shown.into_iter().all(|action| rights.allows_all(action)) {
            return None;
        }
        // A resumed stream begins before this registry.
        let completed = registry.completed_frameworks().map(|it| Arc::new(it.framework.clone()));
        let frameworks = registry.frameworks().cloned().chain(completed);
        Some(EventFilter {
            rights: rights.clone(),
            frameworks: frameworks.map(|framework| (framework.id.clone(), framework)).collect(),
        })
    }

    /// Whether the reader hears of this event.
    pub(super) fn passes(&mut self, event: &Event) -> bool {
        match event {
            Event::TaskAdded { task } => self.sees_task(&task.framework_id, task.user()),
            Event::TaskUpdated { framework_id, user, .. } => self.sees_task(framework_id, user.clone()),
            Event::FrameworkAdded { framework } | Event::FrameworkUpdated { framework } => {
                self.frameworks.insert(framework.id.clone(), framework.clone());
                self.rights.sees_framework(framework)
            }
            Event::FrameworkRemoved { framework } => {
                self.frameworks.remove(&framework.id);
                self.rights.sees_framework(framework)
            }
            Event::AgentAdded { .. } | Event::AgentRemoved { .. } => true,
        }
    }

    fn sees_task(&self, framework_id: &FrameworkId, user: TaskUser) -> bool {
        let framework = self.frameworks.get(framework_id);
        framework.is_some_and(|framework| self.rights.sees_tasks_of(framework, || user))
    }

    /// AGENT_ADDED without the resources of hidden roles; other events are the same for all who get them.
    pub(super) fn redact(&self, mut message: master::Event) -> master::Event {
        if let Some(added) = &mut message.agent_added {
            added.agent = self.rights.redact_agent(std::mem::take(&mut added.agent));
        }
        message
    }
}
