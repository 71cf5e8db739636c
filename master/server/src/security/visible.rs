//! Which records of the registry a caller may see. Nothing is decoded or copied for one who sees everything.

use std::borrow::Cow;

use authorization::{Action, Rights, executor_user};
use master_core::registry::{Executor, Framework, Task, TaskUser};
use master_core::resources::Resources;
use proto::v1::master::response::{get_agents, get_frameworks};

/// The `view_*` entries of the ACLs, applied to the master's own types.
pub(crate) trait Visible {
    /// Whether the caller may do this to what runs as `user` in this framework.
    fn allows_in(&self, framework: &Framework, action: Action, user: &str) -> bool;

    fn sees_framework(&self, framework: &Framework) -> bool;

    /// Whether the tasks of this user are shown; never in a hidden framework.
    fn sees_tasks_of(&self, framework: &Framework, user: impl FnOnce() -> TaskUser) -> bool;

    fn sees_task(&self, framework: &Framework, task: &Task) -> bool {
        self.sees_tasks_of(framework, || task.user())
    }

    fn sees_executor(&self, framework: &Framework, executor: &Executor) -> bool;

    /// The part that names no hidden role.
    fn visible<'r>(&self, resources: &'r Resources) -> Cow<'r, Resources>;

    /// Takes the resources of hidden roles out.
    fn redact_agent(&self, agent: get_agents::Agent) -> get_agents::Agent;

    /// Takes the resources and offers of hidden roles out.
    fn redact_framework(&self, framework: get_frameworks::Framework) -> get_frameworks::Framework;
}

impl Visible for Rights {
    fn allows_in(&self, framework: &Framework, action: Action, user: &str) -> bool {
        self.allows_of(action, user, framework.info.principal.as_deref())
    }

    fn sees_framework(&self, framework: &Framework) -> bool {
        self.allows_in(framework, Action::ViewFrameworks, &framework.info.user)
    }

    fn sees_tasks_of(&self, framework: &Framework, user: impl FnOnce() -> TaskUser) -> bool {
        let sees_user = || {
            let own = user().name();
            self.allows_in(
                framework,
                Action::ViewTasks,
                own.as_ref().unwrap_or(&framework.info.user),
            )
        };
        self.sees_framework(framework) && (self.allows_all(Action::ViewTasks) || sees_user())
    }

    fn sees_executor(&self, framework: &Framework, executor: &Executor) -> bool {
        let sees_user = |info| self.allows_in(framework, Action::ViewExecutors, executor_user(&info, &framework.info));
        self.sees_framework(framework)
            && (self.allows_all(Action::ViewExecutors) || executor.info.decode().is_ok_and(sees_user))
    }

    fn visible<'r>(&self, resources: &'r Resources) -> Cow<'r, Resources> {
        if self.allows_all(Action::ViewRoles) {
            return Cow::Borrowed(resources);
        }
        Cow::Owned(resources.filter(|entry| {
            let reserved = entry.kind().reservations().iter().map(|reservation| &*reservation.role);
            reserved
                .chain(entry.kind().allocation_role())
                .all(|role| self.sees_role(role))
        }))
    }

    fn redact_agent(&self, mut agent: get_agents::Agent) -> get_agents::Agent {
        self.redact(&mut agent.agent_info.resources);
        self.redact(&mut agent.total_resources);
        self.redact(&mut agent.allocated_resources);
        self.redact(&mut agent.offered_resources);
        for provider in &mut agent.resource_providers {
            self.redact(&mut provider.total_resources);
            let reservations = &mut provider.resource_provider_info.default_reservations;
            reservations.retain(|reservation| self.sees_role(reservation.role()));
        }
        agent
    }

    fn redact_framework(&self, mut framework: get_frameworks::Framework) -> get_frameworks::Framework {
        self.redact(&mut framework.allocated_resources);
        self.redact(&mut framework.offered_resources);
        framework.offers.retain_mut(|offer| {
            self.redact(&mut offer.resources);
            !offer.resources.is_empty()
        });
        framework
    }
}
