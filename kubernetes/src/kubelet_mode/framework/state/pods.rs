//! What follows when pods and tasks differ: a task without a pod is released, a pod without a task gets one or goes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::v1::TaskState;

use super::{Action, NodeFacts, RETRY, Removal, State, Task};
use crate::kubelet_mode::framework::pod::Facts;
use crate::kubelet_mode::framework::tasks::{Purpose, SHUTDOWN_GRACE, Size};
use crate::kubelet_mode::node::protocol::Order;

/// How long a task is kept for a pod without a node: longer than a Binding can be on its way.
const UNBOUND_PATIENCE: Duration = Duration::from_secs(20);
/// How long a pod that came past the scheduler, or has grown, waits for its task.
const UNCOVERED_PATIENCE: Duration = Duration::from_secs(30);

/// A drain kills the tasks of pods and that of their node, which may be heard of so much later.
const DRAIN_NOTICE: Duration = Duration::from_secs(15);

/// Agents by what is on their nodes.
#[derive(Default)]
pub(super) struct Occupancy {
    /// With pods that have run, or have had a task. A new kubelet would start them again.
    pub(super) used: BTreeSet<String>,
    /// With pods that can move elsewhere.
    pub(super) inhabited: BTreeSet<String>,
}

impl State {
    pub(super) fn audit_pods(&mut self) -> Occupancy {
        let mut occupancy = Occupancy::default();
        let (pods, before) = (std::mem::take(&mut self.pods), std::mem::take(&mut self.uncovered));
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
            // No kubelet starts a deleted pod.
            if (pod.is_started || pod.bound_with.is_some()) && !pod.is_deleted {
                occupancy.used.insert(agent.clone());
            }
            if !pod.is_daemon {
                occupancy.inhabited.insert(agent.clone());
            }
            let mut removal = self.removal(pod, &agent);
            let is_running = self.is_started(&agent) == Some(true) && self.agents.get(&agent).is_some();
            if removal.is_none() && is_running && !pod.is_deleted && self.shortfall(pod, &agent).is_some() {
                let since = before.get(uid).copied().unwrap_or_else(|| {
                    self.offers.clear_filters();
                    self.now
                });
                self.uncovered.insert(uid.clone(), since);
                if self.now >= since + UNCOVERED_PATIENCE && pod.static_uid.is_none() {
                    let why = self.over_quota(pod).unwrap_or_else(|| {
                        "Mesos has not offered the pod's requested resources on its node".to_owned()
                    });
                    removal = Some((Removal::Delete, why));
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
        Some(self.nodes.get(agent)?.report.as_ref()?.is_started)
    }

    fn removal(&self, pod: &Facts, agent: &str) -> Option<(Removal, String)> {
        if pod.is_over {
            let why = "it has ended, and no kubelet is left to confirm its deletion";
            return (!self.nodes.contains_key(agent)).then(|| (Removal::Purge, why.to_owned()));
        }
        let is_killed_alone =
            |task: &Task| task.state == TaskState::TaskKilling && self.now >= task.used_at + DRAIN_NOTICE;
        let own = pod
            .bound_with
            .as_ref()
            .and_then(|(id, _)| self.tasks.get(&pod.id.uid)?.get(id));
        if let Some(task) = own.filter(|task| task.is_dead()) {
            // The machine may be alive, and then its pods serve until the executor has ended them.
            let may_run = self.now < task.used_at + SHUTDOWN_GRACE && self.is_started(agent) != Some(false);
            if task.state == TaskState::TaskGoneByOperator && may_run {
                return (!pod.is_daemon).then(|| (Removal::Evict, "its Mesos agent was marked gone".to_owned()));
            }
            // A task finishes only when it was released, and then its kubelet lives to confirm.
            let how = if task.state == TaskState::TaskFinished {
                Removal::Delete
            } else {
                Removal::Purge
            };
            return Some((how, format!("its Mesos task has ended: {}", task.state.as_str_name())));
        }
        // A task that the master still has on this agent may belong to an executor that is not known yet.
        let has_run = own.map_or(pod.is_started, |task| task.is_over() || task.agent != agent);
        let (how, why) = if self.is_started(agent) == Some(false) && has_run {
            (Removal::Purge, "it ended with an earlier executor of its node")
        } else if own.is_some_and(Task::is_over) {
            (Removal::Delete, "Mesos no longer knows its task")
        } else if self.is_leaving(agent) {
            return (!pod.is_daemon).then(|| (Removal::Evict, "Mesos is reclaiming the machine".to_owned()));
        } else if self.tasks_of(&pod.id.uid).any(|(_, task)| is_killed_alone(task)) {
            (Removal::Evict, "Mesos is killing its task")
        } else {
            return None;
        };
        Some((how, why.to_owned()))
    }

    pub(super) fn audit_tasks(&mut self) {
        let mut released: BTreeMap<String, Vec<String>> = BTreeMap::new();
        let next = self.now + RETRY;
        for (uid, tasks) in &mut self.tasks {
            let pod = self.pods.get(uid).filter(|pod| !pod.is_over);
            let bound_with = pod.and_then(|pod| pod.bound_with.as_ref());
            // The end of the task that a pod names is remembered until the pod is gone.
            tasks.retain(|id, task| !task.is_over() || bound_with.is_some_and(|(own, _)| own == id));
            let own = bound_with
                .and_then(|(id, _)| tasks.get(id))
                .filter(|task| !task.is_over());
            let is_covered = own
                .zip(pod)
                .is_some_and(|(task, pod)| Size::of(&pod.demand) == task.size);
            for (id, task) in tasks.iter_mut().filter(|(_, task)| !task.is_over()) {
                match pod.map(|pod| (pod, pod.node.as_ref())) {
                    None => task.is_released = true,
                    Some((_, Some(_))) if bound_with.is_some_and(|(own, _)| own == id) => {}
                    Some((_, Some(node))) => {
                        let is_elsewhere = self
                            .agents
                            .get(&task.agent)
                            .is_some_and(|agent| agent.host.node != *node);
                        task.is_released |= is_covered || is_elsewhere;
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
                if task.is_released && self.pauses.allow("release", id, next) {
                    released.entry(task.agent.clone()).or_default().push(id.clone());
                }
            }
        }
        self.tasks.retain(|_, tasks| !tasks.is_empty());
        for (agent, ids) in released {
            self.tell(&agent, Order::Release(ids));
        }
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
