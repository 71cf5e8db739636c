//! What the ACLs of this agent need from its book: whose each container is, what a caller sees, which launches are refused.

use std::collections::BTreeMap;
use std::path::PathBuf;

use authorization::audit::Entry;
use authorization::{Action, Rights, executor_user, launch_users};
use proto::v1::{ExecutorInfo, FrameworkInfo, TaskInfo};
use serde_json::json;

use super::{Book, Executor, Framework, TaskEntry};

/// One run of an executor, and the user it belongs to with everything in it.
#[derive(Clone, Debug)]
pub(crate) struct Ownership {
    pub(crate) container_id: String,
    pub(crate) sandbox: PathBuf,
    pub(crate) user: String,
    /// Of its framework.
    pub(crate) principal: Option<String>,
}

impl Book {
    /// Every run that is remembered, over or not.
    pub(crate) fn ownerships(&self) -> Vec<Ownership> {
        let mut all = Vec::new();
        for (id, framework) in &self.frameworks {
            let runs = framework.executors.values().chain(&framework.completed);
            all.extend(runs.map(|run| Ownership {
                container_id: run.container_id.clone(),
                sandbox: self.layout.sandbox(&run.agent_id, id, run.id(), &run.container_id),
                user: executor_user(&run.info, &framework.info).to_owned(),
                principal: framework.info.principal.clone(),
            }));
        }
        all
    }

    /// The sandboxes that the caller may read: each path that `/files` accepts, and its directory.
    pub(super) fn sandboxes_seen(&self, rights: &Rights) -> BTreeMap<String, String> {
        let mut paths = BTreeMap::new();
        for (id, framework) in &self.frameworks {
            // Oldest first, so that an executor's newest run decides about `latest`.
            for run in framework.completed.iter().chain(framework.executors.values()) {
                let latest = format!("/frameworks/{id}/executors/{}/runs/latest", run.id());
                if framework.allows(
                    rights,
                    Action::AccessSandboxes,
                    executor_user(&run.info, &framework.info),
                ) {
                    let sandbox = self.layout.sandbox(&run.agent_id, id, run.id(), &run.container_id);
                    let sandbox = sandbox.display().to_string();
                    paths.extend([latest, sandbox.clone()].map(|path| (path, sandbox.clone())));
                } else {
                    paths.remove(&latest);
                }
            }
        }
        paths
    }

    /// The frameworks that the caller may see.
    pub(super) fn frameworks_seen(&self, rights: &Rights) -> impl Iterator<Item = &Framework> {
        let frameworks = self.frameworks.values();
        frameworks.filter(|framework| framework.allows(rights, Action::ViewFrameworks, &framework.info.user))
    }

    /// Errors: the message for every task of a launch that this agent's own `run_tasks` forbid. Mesos puts the whole task into
    /// it, secrets included; here it ends after name and id.
    pub(super) fn authorize_launch(
        &self,
        framework: &FrameworkInfo,
        executor: &ExecutorInfo,
        tasks: &[TaskInfo],
    ) -> Result<(), String> {
        let rights = Rights::new(self.acls.load().as_ref(), framework.principal.as_deref());
        let refused = tasks.iter().find_map(|task| {
            let mut users = launch_users(task, Some(executor), framework);
            Some((task, users.find(|user| !rights.allows(Action::RunTasks, Some(user)))?))
        });
        let Some((task, user)) = refused else { return Ok(()) };
        let framework_id = framework.id.as_ref().map_or("", |id| &id.value);
        // The master has recorded the launch itself, and where it came from.
        self.config.audit_log.record(|| Entry {
            principal: framework.principal.clone(),
            peer: "master".to_owned(),
            call: "LAUNCH".to_owned(),
            object: json!({"framework_id": framework_id, "task_id": task.task_id.value, "user": user}),
            allowed: false,
            ..Entry::default()
        });
        Err(format!(
            "Framework {framework_id} is not authorized to launch task name: {:?}\ntask_id {{\n  value: {:?}\n}}\n",
            task.name, task.task_id.value
        ))
    }
}

impl Framework {
    fn allows(&self, rights: &Rights, action: Action, user: &str) -> bool {
        rights.allows_of(action, user, self.info.principal.as_deref())
    }

    /// Whether the caller may see this run of one of its executors.
    pub(super) fn shows_executor(&self, rights: &Rights, run: &Executor) -> bool {
        self.allows(rights, Action::ViewExecutors, executor_user(&run.info, &self.info))
    }

    /// The tasks of a run that the caller may see.
    pub(super) fn tasks_seen<'a>(&self, rights: &Rights, run: &'a Executor) -> impl Iterator<Item = &'a TaskEntry> {
        run.tasks.values().filter(move |entry| {
            let own = entry.info.command.as_ref().and_then(|command| command.user.as_deref());
            self.allows(
                rights,
                Action::ViewTasks,
                own.unwrap_or(executor_user(&run.info, &self.info)),
            )
        })
    }
}
