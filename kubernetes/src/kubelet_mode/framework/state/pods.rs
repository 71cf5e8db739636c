//! What follows when pods and tasks differ: a task without a pod is released, a pod without a task gets one or goes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::v1::TaskState;

use super::nodes::WARN_INTERVAL;
use super::{Action, NodeFacts, RETRY, Removal, State, Task};
use crate::kubelet_mode::framework::pod::Facts;
use crate::kubelet_mode::framework::tasks::{Purpose, SHUTDOWN_GRACE, Size};
use crate::kubelet_mode::node::protocol::Order;

/// How long a task is kept for a pod without a node: longer than a Binding can be on its way.
const UNBOUND_PATIENCE: Duration = Duration::from_secs(20);
/// How long a pod that came past the scheduler, or whose machine has rebooted, waits for its task.
const UNCOVERED_PATIENCE: Duration = Duration::from_secs(30);

/// A drain kills the tasks of pods and that of their node, which may be heard of so much later.
const DRAIN_NOTICE: Duration = Duration::from_secs(15);

/// Agents by what is on their nodes.
#[derive(Default)]
pub(super) struct Occupancy {
    /// With pods that a new kubelet would start again without a task.
    pub(super) used: BTreeSet<String>,
    /// Leaving, with pods that can move elsewhere.
    pub(super) inhabited: BTreeSet<String>,
}

impl State {
    pub(super) fn audit_pods(&mut self) -> Occupancy {
        let mut occupancy = Occupancy::default();
        let pods = std::mem::take(&mut self.pods);
        let (uncovered, oversized) = (std::mem::take(&mut self.uncovered), std::mem::take(&mut self.oversized));
        for (uid, pod) in pods
            .iter()
            .filter(|(_, pod)| !pod.is_purged && (!pod.is_over || pod.is_deleted))
        {
            let is_ours = |node: &&String| matches!(self.stored_nodes.get(*node), Some(NodeFacts::Ours { .. }));
            let Some(node) = pod.node.as_ref().filter(is_ours) else {
                continue;
            };
            if !pod.is_over {
                self.expect_task(pod);
            }
            let agent = self.agent_ids.get(node).cloned().unwrap_or_default();
            let is_running = |(_, task): (&String, &Task)| task.state == TaskState::TaskRunning;
            // No kubelet starts a deleted pod.
            if pod.has_run() && !pod.is_deleted && !self.live_tasks(uid, &agent).any(is_running) {
                occupancy.used.insert(agent.clone());
            }
            if !pod.is_daemon && self.is_leaving(&agent) {
                occupancy.inhabited.insert(agent.clone());
            }
            let mut removal = self.removal(pod, &agent);
            if removal.is_none()
                && !pod.is_deleted
                && (self.is_started(&agent) == Some(true) || self.is_stranded(pod, &agent))
            {
                let (size, covered) = (Size::of(&self.wish(pod, &agent).amounts), self.covered(pod, &agent));
                if covered.is_none_or(|covered| size.beyond(covered) != Size::default()) {
                    let since = *self
                        .uncovered
                        .entry(uid.clone())
                        .or_insert(*uncovered.get(uid).unwrap_or(&self.now));
                    removal = self.without_offer(pod, &agent, self.now - since);
                } else if covered != Some(size)
                    && self.live_tasks(uid, &agent).all(is_running)
                    && self.exact_task(pod).is_none()
                {
                    self.oversized
                        .insert(uid.clone(), *oversized.get(uid).unwrap_or(&self.now));
                }
            }
            if let Some((how, why)) = removal.filter(|(how, _)| *how == Removal::Purge || !pod.is_deleted)
                && self.pauses.allow("remove", uid, self.now + RETRY)
            {
                self.actions.push(Action::Remove {
                    pod: pod.id.clone(),
                    how,
                    why,
                });
            }
        }
        if self
            .uncovered
            .values()
            .chain(self.oversized.values())
            .any(|since| *since == self.now)
        {
            self.offers.clear_filters();
        }
        self.pods = pods;
        occupancy
    }

    /// A task that a pod names and the master has not is asked for. Silence is no proof: its agent may not be back yet.
    fn expect_task(&mut self, pod: &Facts) {
        if let Some((id, agent)) = &pod.bound_with
            && !self.tasks_of(&pod.id.uid).any(|(known, _)| known == id)
            && let Some(Purpose::Pod { uid, size }) = Purpose::parse(id)
            && uid == pod.id.uid
        {
            self.tasks
                .entry(uid)
                .or_default()
                .insert(id.clone(), Task::new(agent, size, self.now));
        }
    }

    /// Whether the agent's executor has started its kubelet; `None` if there is none, or it has not said.
    fn is_started(&self, agent: &str) -> Option<bool> {
        Some(self.report(agent)?.is_started)
    }

    /// Whether the pod has certainly stopped with an earlier executor, and has no new task yet.
    fn is_stranded(&self, pod: &Facts, agent: &str) -> bool {
        let tasks = || self.tasks_of(&pod.id.uid).map(|(_, task)| task);
        match self.is_started(agent) {
            Some(is_started) => !is_started && pod.has_run() && self.covered(pod, agent).is_none(),
            // After a takeover the executor may only be slow to report, and the pod be between two tasks.
            None => {
                let is_lost = |task: &Task| task.state != TaskState::TaskFinished && task.is_dead();
                let has_no_executor = self.agents.get(agent).is_some() && !self.nodes.contains_key(agent);
                tasks().all(Task::is_over)
                    && tasks().any(|task| is_lost(task) || (has_no_executor && task.agent == agent))
            }
        }
    }

    /// A pod that Mesos has once admitted is never stopped for lack of an offer.
    fn without_offer(&mut self, pod: &Facts, agent: &str, waited: Duration) -> Option<(Removal, String)> {
        let missing = self.shortfall(pod, agent).filter(|_| waited >= RETRY)?;
        let why = self.shortage(pod, &missing);
        let how = if self.is_stranded(pod, agent) {
            Removal::Purge
        } else if pod.bound_with.is_none() && pod.static_uid.is_none() && self.covered(pod, agent).is_none() {
            Removal::Delete
        } else {
            if self.pauses.allow("defer", &pod.id.uid, self.now + WARN_INTERVAL) {
                self.actions.push(Action::Defer {
                    pod: pod.id.clone(),
                    why,
                });
            }
            return None;
        };
        (waited >= UNCOVERED_PATIENCE).then_some((how, why))
    }

    fn removal(&self, pod: &Facts, agent: &str) -> Option<(Removal, String)> {
        if pod.is_over {
            let why = "it has ended, and no kubelet is left to confirm its deletion";
            return (!self.nodes.contains_key(agent)).then(|| (Removal::Purge, why.to_owned()));
        }
        let tasks = || self.tasks_of(&pod.id.uid).map(|(_, task)| task);
        // Not a task on an agent that the machine was before, or that the pod never went to.
        let counts = |task: &&Task| task.agent == agent || tasks().all(Task::is_over);
        if let Some(task) = tasks().filter(|task| task.is_revoked).find(counts) {
            // The machine may be alive, and then its pods serve until the executor has ended them.
            let may_run = self.now < task.used_at + SHUTDOWN_GRACE && self.is_started(agent) != Some(false);
            if task.state == TaskState::TaskGoneByOperator && may_run {
                return (!pod.is_daemon).then(|| (Removal::Evict, "its Mesos agent was marked gone".to_owned()));
            }
            let has_kubelet = self.is_started(agent) == Some(true);
            let how = if has_kubelet { Removal::Delete } else { Removal::Purge };
            return Some((how, format!("its Mesos task has ended: {}", task.state.as_str_name())));
        }
        let killed_at = tasks()
            .filter(|task| task.state == TaskState::TaskKilling)
            .map(|task| task.used_at)
            .min();
        let is_killed_for = |time| killed_at.is_some_and(|at| self.now >= at + time);
        // An executor of 0.2.0 ends the whole node shortly before the timeout.
        let margin = (SHUTDOWN_GRACE + Duration::from_secs(pod.grace_seconds)).min(self.config.drain_timeout * 2 / 3);
        let (how, why) = if self.is_stranded(pod, agent) && (pod.is_deleted || !self.will_return(agent)) {
            (Removal::Purge, "it ended with an earlier executor of its node")
        } else if self.is_leaving(agent) {
            let why = match self.replacement_of(agent) {
                Some(_) => "its node is being upgraded",
                None => "Mesos is reclaiming the machine",
            };
            return (!pod.is_daemon).then(|| (Removal::Evict, why.to_owned()));
        } else if is_killed_for(DRAIN_NOTICE.max(self.config.drain_timeout - margin)) {
            (
                Removal::Delete,
                "Mesos is killing its task, and --drain_timeout is about to expire",
            )
        } else if is_killed_for(DRAIN_NOTICE) {
            (Removal::Evict, "Mesos is killing its task")
        } else {
            return None;
        };
        Some((how, why.to_owned()))
    }

    /// A running task that alone has the pod's size, and so makes its other tasks redundant.
    fn exact_task(&self, pod: &Facts) -> Option<&String> {
        let agent = self.agent_ids.get(pod.node.as_ref()?)?;
        self.report(agent)?;
        let size = Size::of(&self.wish(pod, agent).amounts);
        let is_exact = |(id, task): &(&String, &Task)| {
            task.state == TaskState::TaskRunning && task.size == size && (task.is_whole || pod.is_bound_with(id))
        };
        let exact = self.live_tasks(&pod.id.uid, agent).filter(is_exact).map(|(id, _)| id);
        exact.max_by_key(|id| pod.is_bound_with(id))
    }

    pub(super) fn audit_tasks(&mut self) {
        let several = self.tasks.iter().filter(|(_, tasks)| tasks.len() > 1);
        let exact = several.filter_map(|(uid, _)| Some((uid.clone(), self.exact_task(self.pods.get(uid)?)?.clone())));
        let exact: BTreeMap<String, String> = exact.collect();
        let exchanged: BTreeSet<String> = self.exchanges.values().flat_map(|it| it.tasks.clone()).collect();
        // By agent, and by whether the pod stays.
        let mut released: BTreeMap<(String, bool), Vec<String>> = BTreeMap::new();
        let (mut all, next) = (std::mem::take(&mut self.tasks), self.now + RETRY);
        for (uid, tasks) in &mut all {
            let pod = self.pods.get(uid).filter(|pod| !pod.is_over);
            // The end of a task is remembered while it says something about its pod.
            let has_none = tasks.values().all(Task::is_over);
            tasks.retain(|id, task| {
                let matters =
                    |pod: &Facts| pod.node.is_some() && (has_none || task.is_revoked || pod.is_bound_with(id));
                !task.is_over() || pod.is_some_and(matters)
            });
            for (id, task) in tasks.iter_mut().filter(|(_, task)| !task.is_over()) {
                let mut stays = false;
                match pod.map(|pod| (pod, pod.node.as_ref())) {
                    None => {
                        task.is_released |= task.state == TaskState::TaskKilling || !self.is_retained(uid, &task.agent)
                    }
                    Some((pod, Some(node))) => {
                        stays = pod.is_bound_with(id)
                            || self
                                .agents
                                .get(&task.agent)
                                .is_none_or(|agent| agent.host.node == *node);
                        task.is_released |= !stays || exact.get(uid).is_some_and(|exact| exact != id);
                    }
                    Some((pod, None)) => {
                        if self.now >= task.used_at + UNBOUND_PATIENCE && self.pauses.allow("verify", id, next) {
                            self.actions.push(Action::Verify {
                                pod: pod.id.clone(),
                                task: id.clone(),
                            });
                        }
                    }
                }
                if task.is_released && !exchanged.contains(id) && self.pauses.allow("release", id, next) {
                    released
                        .entry((task.agent.clone(), stays))
                        .or_default()
                        .push(id.clone());
                }
            }
        }
        all.retain(|_, tasks| !tasks.is_empty());
        self.tasks = all;
        for ((agent, stays), ids) in released {
            match stays && self.can_shrink(&agent) {
                true => self.tell(&agent, Order::Shrink(ids)),
                false => self.release(&agent, ids),
            }
        }
    }

    /// Whether tasks that have no pod are still needed.
    fn is_retained(&self, key: &str, agent: &str) -> bool {
        self.vacancies.get(agent).is_some_and(|here| here.contains_key(key))
            || self.nodes.get(agent).is_some_and(|node| node.burst_key() == key)
    }

    pub(super) fn unbound(&mut self, id: &str) {
        if let Some(Purpose::Pod { uid, .. }) = Purpose::parse(id)
            && let Some(task) = self.tasks.get_mut(&uid).and_then(|tasks| tasks.get_mut(id))
        {
            // Unless it was used for a Binding while the question was under way.
            task.is_released |= self.now >= task.used_at + UNBOUND_PATIENCE;
        }
    }
}
