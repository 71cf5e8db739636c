//! What several read endpoints derive from one soft state: who is connected, and sums of resources.
//!
//! Built for one answer and dropped with it. Nothing here knows how answers are encoded.

use std::collections::BTreeMap;

use authorization::{Action, Rights};
use master_core::ids::{AgentId, FrameworkId, OfferId};
use master_core::prefetch::{ends, entries, prefetched};
use master_core::registry::{Agent, CompletedFramework, Deactivation, Executor, Framework, Task};
use master_core::resources::Resources;
use master_core::timestamp::Timestamp;
use proto::v1::scheduler::OfferConstraints;

use crate::leadership::views::soft_state::{AgentSoftState, OfferSoftState, SoftState};
use crate::security::visible::Visible;

/// One soft state with the indexes its readers need.
pub(crate) struct View<'a> {
    /// What it is a view of.
    pub(crate) state: &'a SoftState,
    /// Whose view it is. What they may not see is left out, but sums stay whole, as in Mesos.
    pub(crate) rights: Rights,
    executors: BTreeMap<&'a FrameworkId, Vec<&'a Executor>>,
    offers: BTreeMap<&'a FrameworkId, Vec<(&'a OfferId, &'a OfferSoftState)>>,
    offered_of_agents: BTreeMap<&'a AgentId, Resources>,
}

/// A framework with its connection and what it holds.
pub(crate) struct FrameworkView<'a> {
    /// The framework.
    pub(crate) framework: &'a Framework,
    /// Its scheduler is subscribed.
    pub(crate) connected: bool,
    /// It gets offers: its scheduler is subscribed and has not aborted.
    pub(crate) active: bool,
    /// The address of its last scheduler, if that was a v0 driver.
    pub(crate) pid: Option<&'a str>,
    /// The offer constraints of its subscription with this leadership.
    pub(crate) offer_constraints: Option<&'a OfferConstraints>,
    /// Known, but not subscribed with this leadership.
    pub(crate) recovered: bool,
    /// When it was removed, for completed ones.
    pub(crate) removed_at: Option<Timestamp>,
    /// What is offered to it.
    pub(crate) offered: Resources,
    /// Its executors on all agents, hidden ones included: see [`View::shows`].
    pub(crate) executors: &'a [&'a Executor],
    /// Its outstanding offers.
    pub(crate) offers: &'a [(&'a OfferId, &'a OfferSoftState)],
}

/// An agent that registered or reregistered with this leadership.
pub(crate) struct AgentView<'a> {
    /// As the registry has it.
    pub(crate) agent: &'a Agent,
    /// Its connection.
    pub(crate) soft: &'a AgentSoftState,
    /// It is offered: connected, and in use.
    pub(crate) is_active: bool,
    /// Why an operator does not want it used, if so.
    pub(crate) deactivation: Option<&'a Deactivation>,
    /// What of it is offered to frameworks.
    pub(crate) offered: Option<&'a Resources>,
    /// When it last came back, to this leadership or an earlier one.
    pub(crate) reregistered_at: Option<Timestamp>,
    /// Whose view it is.
    pub(crate) rights: &'a Rights,
}

impl<'a> View<'a> {
    /// Builds the indexes: one pass over agents, executors and offers.
    pub(crate) fn new(state: &'a SoftState) -> View<'a> {
        let mut executors: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for executor in state.registry.agents().flat_map(|agent| agent.executors.values()) {
            executors.entry(&executor.framework_id).or_default().push(&**executor);
        }
        let mut offers: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let mut offered_of_agents: BTreeMap<_, Resources> = BTreeMap::new();
        for (id, offer) in &state.offers {
            offers.entry(&offer.framework_id).or_default().push((id, offer));
            offered_of_agents
                .entry(&offer.agent_id)
                .or_default()
                .add(&offer.resources);
        }
        View {
            state,
            rights: Rights::default(),
            executors,
            offers,
            offered_of_agents,
        }
    }

    /// The same for a caller who may not see everything.
    pub(crate) fn seen_by(state: &'a SoftState, rights: &Rights) -> View<'a> {
        View {
            rights: rights.clone(),
            ..View::new(state)
        }
    }

    /// The tasks of one framework.
    pub(crate) fn tasks_of<'v>(&'v self, framework: &'v Framework) -> TasksOf<'v> {
        TasksOf {
            seen: Some((framework, &self.rights)),
            ..TasksOf::new(self.state, &framework.id)
        }
    }

    /// The tasks of all frameworks, then those of all completed ones.
    pub(crate) fn tasks(&self) -> impl Iterator<Item = TasksOf<'_>> {
        let registry = &self.state.registry;
        let completed = registry.completed_frameworks().map(|completed| &completed.framework);
        let all = registry.frameworks().map(|framework| &**framework).chain(completed);
        all.filter(|framework| self.rights.sees_framework(framework))
            .map(|framework| self.tasks_of(framework))
    }

    /// Whether this executor is shown.
    pub(crate) fn shows(&self, executor: &Executor) -> bool {
        let framework = || self.state.registry.framework(&executor.framework_id);
        (self.rights.allows_all(Action::ViewFrameworks) && self.rights.allows_all(Action::ViewExecutors))
            || framework().is_some_and(|framework| self.rights.sees_executor(framework, executor))
    }

    /// Agents of this leadership, in id order.
    pub(crate) fn agents(&self) -> impl Iterator<Item = AgentView<'_>> {
        let agents = prefetched(self.state.registry.agents(), |agent| {
            (
                ends(agent.id.as_str()),
                ends(agent.hostname()),
                ends(&*agent.version),
                entries(&agent.total),
                entries(&agent.used),
            )
        });
        agents.filter_map(|agent| {
            let soft = self.state.agents.get(&agent.id)?;
            // An agent that comes back unchanged leaves no trace in the registry.
            let came_back = agent.registered_at < Timestamp(self.state.elected_at);
            let here = came_back.then_some(Timestamp(soft.registered_at));
            let deactivation = self.state.registry.deactivation(&agent.id).map(|it| &**it);
            Some(AgentView {
                agent,
                soft,
                is_active: soft.connected && deactivation.is_none(),
                deactivation,
                offered: self.offered_of_agents.get(&agent.id),
                reregistered_at: agent.reregistered_at.max(here),
                rights: &self.rights,
            })
        })
    }

    /// Agents in the registry that have not come back to this leadership yet, in id order.
    pub(crate) fn recovered_agents(&self) -> impl Iterator<Item = &'a Agent> {
        let state = self.state;
        // Both are in the order of their ids.
        let mut back = state.agents.keys().peekable();
        let missing = state.registry.agent_ids().filter(move |id| {
            while back.next_if(|other| other < id).is_some() {}
            back.next_if_eq(id).is_none()
        });
        missing.filter_map(|id| state.registry.agent(id)).map(|agent| &**agent)
    }

    /// Frameworks that were not removed, in id order.
    pub(crate) fn frameworks(&self) -> impl Iterator<Item = FrameworkView<'_>> {
        self.state
            .registry
            .frameworks()
            .filter(|framework| self.rights.sees_framework(framework))
            .map(|framework| self.framework(framework))
    }

    /// Removed frameworks, oldest first.
    pub(crate) fn completed_frameworks(&self) -> impl Iterator<Item = FrameworkView<'_>> {
        self.state
            .registry
            .completed_frameworks()
            .filter(|completed| self.rights.sees_framework(&completed.framework))
            .map(|completed| completed_framework(completed))
    }

    /// One framework, whether the caller may see it or not.
    pub(crate) fn framework<'v>(&'v self, framework: &'v Framework) -> FrameworkView<'v> {
        let soft = self.state.frameworks.get(&framework.id);
        let executors = self.executors.get(&framework.id).map_or(&[][..], Vec::as_slice);
        let offers = self.offers.get(&framework.id).map_or(&[][..], Vec::as_slice);
        FrameworkView {
            framework,
            connected: soft.is_some_and(|soft| soft.connected),
            active: soft.is_some_and(|soft| soft.active),
            pid: soft.and_then(|soft| soft.pid.as_deref()),
            recovered: framework.recovered || soft.is_none_or(|soft| soft.subscribed_at.is_none()),
            removed_at: None,
            offer_constraints: soft.and_then(|soft| soft.offer_constraints.as_ref()),
            offered: offers.iter().map(|(_, offer)| &offer.resources).sum(),
            executors,
            offers,
        }
    }

    /// What the framework's executors and the tasks that have not ended use. Costs a walk over the tasks.
    pub(crate) fn used_by(&self, framework: &FrameworkView<'_>) -> Resources {
        let mut used = Usage::of_executors(framework);
        let tasks = self.state.registry.tasks_of_framework(&framework.framework.id);
        prefetched(tasks, |task| (task.state, task.resources.is_empty())).for_each(|task| used.count(task));
        used.0
    }
}

/// What a framework uses, while its tasks are being walked.
pub(crate) struct Usage(pub(crate) Resources);

impl Usage {
    pub(crate) fn of_executors(framework: &FrameworkView<'_>) -> Usage {
        Usage(framework.executors.iter().map(|executor| &executor.resources).sum())
    }

    pub(crate) fn count(&mut self, task: &Task) {
        if !task.is_terminal() {
            self.0.add(&task.resources);
        }
    }
}

fn completed_framework(completed: &CompletedFramework) -> FrameworkView<'_> {
    FrameworkView {
        framework: &completed.framework,
        connected: false,
        active: false,
        pid: None,
        recovered: false,
        offer_constraints: None,
        removed_at: Some(completed.removed_at),
        offered: Resources::new(),
        executors: &[],
        offers: &[],
    }
}

/// The tasks of one framework, by where they stand.
#[derive(Clone, Copy)]
pub(crate) struct TasksOf<'a> {
    state: &'a SoftState,
    pub(crate) framework_id: &'a FrameworkId,
    /// `None`: all of them.
    seen: Option<(&'a Framework, &'a Rights)>,
}

impl<'a> TasksOf<'a> {
    pub(crate) fn new(state: &'a SoftState, framework_id: &'a FrameworkId) -> TasksOf<'a> {
        TasksOf {
            state,
            framework_id,
            seen: None,
        }
    }

    /// Whether the reader may see it.
    pub(crate) fn shows(self, task: &Task) -> bool {
        self.seen
            .is_none_or(|(framework, rights)| rights.sees_task(framework, task))
    }

    /// On agents; ended ones until they are acknowledged.
    pub(crate) fn live(self) -> impl Iterator<Item = &'a Task> {
        self.state
            .registry
            .tasks_of_framework(self.framework_id)
            .map(|task| &**task)
            .filter(move |task| self.shows(task))
    }

    /// On unreachable agents, oldest first.
    pub(crate) fn unreachable(self) -> impl Iterator<Item = &'a Task> {
        let history = self.state.registry.history(self.framework_id);
        history
            .into_iter()
            .flat_map(|history| history.unreachable())
            .map(|task| &**task)
            .filter(move |task| self.shows(task))
    }

    /// Ended and acknowledged, oldest first.
    pub(crate) fn completed(self) -> impl Iterator<Item = &'a Task> {
        let history = self.state.registry.history(self.framework_id);
        history
            .into_iter()
            .flat_map(|history| history.completed())
            .map(|task| &**task)
            .filter(move |task| self.shows(task))
    }

    /// All of them.
    pub(crate) fn all(self) -> impl Iterator<Item = &'a Task> {
        self.live().chain(self.unreachable()).chain(self.completed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::tests::cluster::soft_state;

    #[test]
    fn an_agent_admitted_before_this_leadership_came_back_to_it() {
        let mut state = soft_state();
        let reregistered = |state: &SoftState| View::new(state).agents().next().unwrap().reregistered_at;
        assert_eq!(reregistered(&state), None);
        state.elected_at += 1_000_000_000;
        for agent in state.agents.values_mut() {
            agent.registered_at = state.elected_at + 5;
        }
        assert_eq!(reregistered(&state), Some(Timestamp(state.elected_at + 5)));
    }

    #[test]
    fn a_framework_that_has_not_subscribed_here_is_recovered() {
        let mut state = soft_state();
        state.frameworks.clear();
        let view = View::new(&state);
        let framework = view.frameworks().next().unwrap();
        assert!(framework.recovered && !framework.connected && !framework.active);
        assert_eq!(view.used_by(&framework).scalar("cpus"), 1_100);
    }
}
