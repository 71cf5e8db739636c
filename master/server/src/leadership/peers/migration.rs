//! The agents and frameworks that the end of a migration would lock out.

use std::net::SocketAddrV4;
use std::sync::Arc;

use authorization::{Action, Rights, process_user};
use libprocess::Upid;
use master_core::allocator::framework_roles;
use master_core::ids::{AgentId, FrameworkId};
use master_core::registry::AgentRecord;
use proto::v1::FrameworkInfo;

use crate::leadership::handlers::RevocationHandler;
use crate::security::identities::check_agent;
use crate::security::migration::usage::Lack;

type Transport<'a> = &'a dyn Fn(SocketAddrV4) -> Option<Lack>;

impl RevocationHandler<'_> {
    /// Publishes and returns a sentence for each. After the end, disconnects those that have not authenticated.
    pub(crate) fn check_migration(&mut self) -> Arc<Vec<String>> {
        let usage = &self.context.migration_usage;
        if !self.context.authentication.migration.is_in_progress() {
            if usage.obstacles.swap(None).is_some() {
                self.disconnect_unauthenticated();
            }
            return Arc::default();
        }
        let transport = usage.transport();
        let frameworks = self.registry.frameworks().filter_map(|it| {
            let problem = self.framework_problem(&it.id, &it.info, &transport)?;
            Some(format!("the framework {:?} ({}) {problem}", it.info.name, it.id))
        });
        let admitted = self.registry.agents().filter_map(|it| {
            let problem = self.agent_problem(it.record(), &transport)?;
            Some(format!("{} {problem}", agent_name(it.record())))
        });
        let unreachable = self.registry.unreachable_agents().map(|it| {
            let name = agent_name(&it.record);
            format!("{name} is unreachable, and may return with tasks; start it, or mark it gone")
        });
        let obstacles = Arc::new(Vec::from_iter(frameworks.chain(admitted).chain(unreachable)));
        usage.obstacles.store(Some(obstacles.clone()));
        obstacles
    }

    fn agent_problem(&self, agent: &AgentRecord, transport: Transport<'_>) -> Option<String> {
        let Some(connection) = self.agents.get(&agent.id).filter(|it| it.is_connected()) else {
            return Some("is not connected to these masters; move it, or mark it gone".to_owned());
        };
        let pid = connection.pid();
        let principal = self.authorizer().agent_principal(pid).ok().flatten();
        let is_issued = self.authorizer().is_issued(pid);
        let is_allowed = |principal: &str| {
            check_agent(
                self.registry,
                is_issued.then_some(principal),
                pid,
                Some(agent.id.clone()),
            ) == Ok(true)
                || self
                    .context
                    .strict_rights(Some(principal), is_issued)
                    .allows_agent(&agent.info.resources)
        };
        let access = match principal {
            Some(principal) => (!is_allowed(&principal)).then_some(Lack::Permission),
            None => Some(Lack::Password),
        };
        Lack::describe(transport(pid.address).into_iter().chain(access))
    }

    fn framework_problem(&self, id: &FrameworkId, info: &FrameworkInfo, transport: Transport<'_>) -> Option<String> {
        let Some(connection) = self.frameworks.get(id).filter(|it| it.is_subscribed()) else {
            let has_tasks = self.registry.tasks_of_framework(id).next().is_some();
            return has_tasks
                .then(|| "has tasks, and is not connected to these masters; move it, or tear it down".to_owned());
        };
        let (principal, roles) = (info.principal.as_deref(), framework_roles(info));
        let allows = |rights: Rights| {
            (
                rights.allows_framework(&roles),
                rights.allows(Action::RunTasks, Some(process_user(&info.user))),
            )
        };
        let is_issued = self.frameworks.is_issued(id);
        let is_allowed = allows(self.context.strict_rights(principal, is_issued))
            == allows(self.context.rights(principal, is_issued));
        let lacks = connection.lacks().iter().copied();
        let is_anonymous = connection.lacks().contains(&Lack::Password);
        let permission = (!is_allowed && !is_anonymous).then_some(Lack::Permission);
        let transport = connection.driver().and_then(|pid| transport(pid.address));
        Lack::describe(lacks.chain(permission).chain(transport))
    }

    /// They were left by `--force`, or have arrived after the check. Their tasks are kept as after the removal of a secret.
    fn disconnect_unauthenticated(&mut self) {
        let is_rejected = |pid: &Upid| self.authorizer().agent_principal(pid).is_err();
        let agents = self
            .agents
            .iter()
            .filter(|(_, it)| it.is_connected() && is_rejected(it.pid()));
        let agents: Vec<(AgentId, Upid)> = agents.map(|(id, it)| (id.clone(), it.pid().clone())).collect();
        for (agent_id, pid) in agents {
            tracing::warn!(%agent_id, %pid, "disconnecting an agent that has not authenticated; its tasks keep running");
            self.agent_handler().await_reregistration(&agent_id);
            self.unregistered().note_lockout(&pid);
        }
        let frameworks = self.frameworks.iter();
        let anonymous = frameworks.filter(|(_, it)| it.is_subscribed() && it.lacks().contains(&Lack::Password));
        for id in Vec::from_iter(anonymous.map(|(id, _)| id.clone())) {
            if let Some(pid) = self.frameworks.get(&id).and_then(|it| it.driver()) {
                self.messenger()
                    .end_driver(pid, "Framework disconnected: the masters now require authentication");
            }
            self.frameworks.lock_out(&id);
            self.framework_handler().disconnect_framework(&id);
        }
    }
}

fn agent_name(agent: &AgentRecord) -> String {
    let address = agent.pid.rsplit('@').next().unwrap_or_default();
    format!("the agent {:?} at {address}", agent.info.hostname)
}
