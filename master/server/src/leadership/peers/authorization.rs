//! What frameworks and agents may do, and their lines in the audit log. Refusals are worded as in Mesos, typos included: tools
//! match on them.
//!
//! A framework acts as the principal of its `FrameworkInfo`, which has been held against the proved one where there is one. It
//! has the rights of an identity of that name only if it has subscribed with that identity's password.

use std::net::SocketAddr;
use std::sync::Arc;

use authorization::audit::Entry;
use authorization::{Action, Launched, Rights, launch_users};
use credentials::sessions::Standing;
use libprocess::Upid;
use master_core::allocator::framework_roles;
use master_core::ids::FrameworkId;
use master_core::validate::Refusal;
use master_core::version::TENANTS;
use proto::v1::offer::Operation;
use proto::v1::scheduler::{Call, call};
use proto::v1::task_status::Reason;
use proto::v1::{ExecutorInfo, FrameworkInfo, TaskInfo};
use serde_json::{Value, json};

use super::authentication::driver_principal;
use crate::leadership::handlers::Authorizer;
use crate::leadership::offers::accept::Pool;
use crate::security::audited;
use crate::security::identities::{isolation, mistakes};

impl Authorizer<'_> {
    fn rights(&self, pool: &Pool, framework: &FrameworkInfo) -> Rights {
        let is_issued = self.frameworks.is_issued(&pool.framework_id);
        self.context.rights(framework.principal.as_deref(), is_issued)
    }

    /// The framework, unless there is nothing to check and nothing to record. What an unknown one asks fails validation.
    fn watched(&self, framework_id: &FrameworkId) -> Option<&FrameworkInfo> {
        let config = &self.context.config;
        if config.root_submissions
            && config.audit_log.path().is_none()
            && self.context.acls.load().is_none()
            && self.registry.enrollment().authority().is_err()
        {
            return None;
        }
        Some(&self.registry.framework(framework_id)?.info)
    }

    fn audit(
        &self,
        framework: &FrameworkInfo,
        peer: SocketAddr,
        call: &str,
        allowed: bool,
        object: impl FnOnce() -> Value,
    ) {
        self.context.config.audit_log.record(|| {
            let mut object = object();
            object["framework_id"] = json!(framework.id.as_ref().map(|id| &id.value));
            Entry {
                principal: framework.principal.clone(),
                peer: peer.to_string(),
                call: call.to_owned(),
                object,
                allowed,
                ..Entry::default()
            }
        });
    }

    /// SUBSCRIBE or UPDATE_FRAMEWORK. Errors: what the framework is told.
    pub(crate) fn authorize_framework(
        &self,
        kind: call::Type,
        info: &FrameworkInfo,
        is_issued: bool,
        peer: SocketAddr,
    ) -> Result<(), String> {
        let id = info.id.as_ref().map_or("", |id| &id.value);
        let mut roles = framework_roles(info);
        // Any principal can adopt a framework that has none, with its tasks: that takes the right to the roles it has had.
        if let Some(known) = self
            .watched(&id.into())
            .filter(|known| known.principal != info.principal)
        {
            roles.extend(framework_roles(known));
        }
        roles.sort_unstable();
        roles.dedup();
        let allowed = self
            .context
            .rights(info.principal.as_deref(), is_issued)
            .allows_framework(&roles);
        let object = || json!({"name": info.name, "user": info.user, "roles": roles});
        self.audit(info, peer, kind.as_str_name(), allowed, object);
        if allowed {
            return Ok(());
        }
        Err(format!(
            "Not authorized to register framework {id} with roles {{ {} }}{}",
            roles.join(", "),
            mistakes::advice_on_roles(self.registry, info.principal(), &roles)
        ))
    }

    /// One task of a LAUNCH.
    pub(crate) fn authorize_task(&self, pool: &Pool, task: &TaskInfo) -> Result<(), Refusal> {
        let Some(framework) = self.watched(&pool.framework_id) else {
            return Ok(());
        };
        match self.refused_launch(
            pool,
            framework,
            "LAUNCH",
            task.executor.as_ref(),
            std::slice::from_ref(task),
        ) {
            None => Ok(()),
            Some((_, what)) => Err(Refusal {
                reason: Reason::TaskUnauthorized,
                message: format!("Principal '{}' no authorized to {what}", framework.principal()),
            }),
        }
    }

    /// A LAUNCH_GROUP: one refused task refuses all.
    pub(crate) fn authorize_group(
        &self,
        pool: &Pool,
        executor: &ExecutorInfo,
        tasks: &[TaskInfo],
    ) -> Result<(), Refusal> {
        let Some(framework) = self.watched(&pool.framework_id) else {
            return Ok(());
        };
        match self.refused_launch(pool, framework, "LAUNCH_GROUP", Some(executor), tasks) {
            None => Ok(()),
            Some((task_id, what)) => Err(Refusal {
                reason: Reason::TaskGroupUnauthorized,
                message: format!("Task '{task_id}' is not authorized to{what}"),
            }),
        }
    }

    /// Records tasks that start together; returns the id of the last that is refused, and what was asked for it.
    fn refused_launch<'t>(
        &self,
        pool: &Pool,
        framework: &FrameworkInfo,
        call: &str,
        executor: Option<&ExecutorInfo>,
        tasks: &'t [TaskInfo],
    ) -> Option<(&'t str, String)> {
        let rights = self.rights(pool, framework);
        let is_barred = |user: &str| user == "root" && !self.context.config.root_submissions;
        let is_refused = |user: &&str| is_barred(user) || !rights.allows(Action::RunTasks, Some(user));
        let refused_user = |task| launch_users(task, executor, framework).find(is_refused);
        let refused = tasks
            .iter()
            .rev()
            .find_map(|task| Some((&task.task_id.value, refused_user(task)?)));
        let is_member = call == "LAUNCH_GROUP";
        let launched = tasks.iter().map(|task| Launched::task(task, is_member));
        let lacking = self.lacking(framework, &rights, launched.chain(executor.map(Launched::executor)));
        for task in tasks {
            self.audit(
                framework,
                pool.peer,
                call,
                refused.is_none() && lacking.is_none(),
                || {
                    let user = refused_user(task).or(launch_users(task, executor, framework).next());
                    json!({"task_id": task.task_id.value, "agent_id": pool.agent_id.as_str(), "user": user})
                },
            );
        }
        let Some((task_id, user)) = refused else {
            let task_id = &tasks.last()?.task_id.value;
            let what = format!(
                "launch task {task_id} of framework {} with {}",
                pool.framework_id, lacking?
            );
            return Some((task_id, what));
        };
        let what = format!(
            "launch task {task_id} of framework {} under user '{user}'{}",
            pool.framework_id,
            if is_barred(user) {
                " without --root_submissions set".to_owned()
            } else {
                mistakes::advice_on_user(self.registry, framework.principal(), user)
            }
        );
        Some((task_id, what))
    }

    /// The privileges that the framework lacks, with the remedy. An identity needs none until the cluster can store its grants.
    fn lacking<'t>(
        &self,
        framework: &FrameworkInfo,
        rights: &Rights,
        launched: impl Iterator<Item = Launched<'t>>,
    ) -> Option<String> {
        let (registry, principal) = (self.registry, framework.principal());
        let is_enforced = registry.has(TENANTS) || registry.enrollment().framework(principal).is_none();
        if !(is_enforced && isolation::is_restricted(self.context, rights)) {
            return None;
        }
        let lacking = isolation::lacking(registry, principal, &Vec::from_iter(launched));
        (!lacking.is_empty()).then(|| isolation::advice(registry, principal, lacking))
    }

    /// Any other operation of an ACCEPT, its resources upgraded. Errors: the message of its OPERATION_ERROR.
    pub(crate) fn authorize_operation(&self, pool: &Pool, operation: &Operation) -> Result<(), String> {
        let Some(framework) = self.watched(&pool.framework_id) else {
            return Ok(());
        };
        let rights = self.rights(pool, framework);
        let grown = operation.grow_volume.iter().map(|it| &it.volume);
        let resized = grown.chain(operation.shrink_volume.iter().map(|it| &it.volume));
        let resized = resized.map(|volume| Launched {
            resources: std::slice::from_ref(volume),
            ..Launched::default()
        });
        let refused = match rights.refused_demand(operation) {
            Some(demand) => Some(demand.to_string()),
            None => self
                .lacking(framework, &rights, resized)
                .map(|it| format!("resize {it}")),
        };
        let object = || audited::operation(&pool.agent_id, operation);
        self.audit(
            framework,
            pool.peer,
            operation.r#type().as_str_name(),
            refused.is_none(),
            object,
        );
        match refused {
            None => Ok(()),
            Some(demand) => Err(format!(
                "Principal '{}' no authorized to {demand}",
                framework.principal()
            )),
        }
    }

    /// Records a call by which a framework ends something of its own, which needs no right.
    pub(crate) fn audit_ending(&self, framework_id: &FrameworkId, peer: SocketAddr, kind: call::Type, call: &Call) {
        if matches!(kind, call::Type::Kill | call::Type::Shutdown | call::Type::Teardown)
            && let Some(framework) = self.watched(framework_id)
        {
            let object = || match (kind, &call.kill, &call.shutdown) {
                (call::Type::Kill, Some(it), _) => json!({"task_id": it.task_id.value}),
                (call::Type::Shutdown, _, Some(it)) => {
                    json!({"executor_id": it.executor_id.value, "agent_id": it.agent_id.value})
                }
                _ => json!({}),
            };
            self.audit(framework, peer, kind.as_str_name(), true, object);
        }
    }

    /// What the origin that `pid` is bound to has proved.
    fn standing(&self, pid: &Upid) -> Standing {
        let binding = self.senders.get(pid).filter(|_| !self.senders.is_revoked(pid));
        binding.map_or(Standing::Unproved, |binding| {
            self.context
                .authentication
                .standing(self.sessions, &binding.origin.qualify(pid))
        })
    }

    /// Whether that is the password of an identity.
    pub(crate) fn is_issued(&self, pid: &Upid) -> bool {
        let proof = self
            .senders
            .get(pid)
            .and_then(|it| self.sessions.proof(&it.origin.qualify(pid)));
        proof.is_some_and(|it| self.context.authentication.is_issued(it))
    }

    /// The agent's principal, if it has proved one. Errors: it has not, though it has to.
    pub(crate) fn agent_principal(&self, pid: &Upid) -> Result<Option<Arc<str>>, String> {
        match self.standing(pid) {
            Standing::Proved(principal) => Ok(Some(principal)),
            _ if !self.context.authenticates_agents() => Ok(None),
            _ => Err(format!("Agent at {pid} is not authenticated")),
        }
    }

    /// [`driver_principal`], to be asked when it subscribes; SUBSCRIBE itself has waited for an open session by then.
    pub(crate) fn framework_principal(&self, pid: &Upid, claimed: Option<&str>) -> Result<Option<Arc<str>>, String> {
        driver_principal(self.context, pid, self.standing(pid), claimed)
    }
}
