//! Which tasks pods need, and their launch.

use std::collections::{BTreeMap, BTreeSet};

use proto::v1::TaskInfo;

use super::offers::Place;
use super::{State, Task};
use crate::kubelet_mode::framework::MemoryAccounting;
use crate::kubelet_mode::framework::pod::Facts;
use crate::kubelet_mode::framework::tasks::{self, Destination, Purpose, Size};
use crate::kubelet_mode::node::protocol::{Assignment, Report, Share};
use crate::pod::demand::{Demand, Wish};
use crate::pod::ports::Wanted;

/// A pod that needs a task at a place.
pub(super) struct Claim {
    pub(super) uid: String,
    pub(super) place: Place,
    pub(super) wish: Wish,
}

impl State {
    pub(super) fn should_burst(&self, agent: &str) -> bool {
        self.config.memory_accounting == MemoryAccounting::Requests
            && self.agents.get(agent).is_some_and(|agent| agent.host.knows_limits)
    }

    /// Whether pods there are sized by their requests. A node that has not started yet is expected to allow it.
    fn bursts(&self, agent: &str) -> bool {
        let allows = |report: &Report| report.bursts.is_some_and(|bursts| bursts || !report.is_started);
        self.should_burst(agent) && self.report(agent).is_none_or(allows)
    }

    /// What a whole pod takes at an agent. Ports and GPUs that the agent never offers are left to kube-scheduler.
    pub(super) fn wish(&self, pod: &Facts, agent: &str) -> Wish {
        let mut amounts = pod.resources.requests;
        if !self.bursts(agent) {
            amounts.mem = pod.resources.capped_megabytes;
        }
        if amounts.gpus > 0.0 && self.agents.get(agent).is_none_or(|agent| agent.total.gpus == 0.0) {
            amounts.gpus = 0.0;
        }
        let ranges = || self.agents.get(agent).into_iter().flat_map(|agent| &agent.ports);
        let is_offered = |port: &u16| ranges().any(|(first, last)| (*first..=*last).contains(&u64::from(*port)));
        let fixed = pod.host_ports.iter().copied().filter(is_offered).collect();
        Wish {
            amounts,
            ports: Wanted {
                fixed,
                ..Wanted::default()
            },
        }
    }

    /// The sum of the pod's tasks at an agent, if it has any.
    pub(super) fn covered(&self, pod: &Facts, agent: &str) -> Option<Size> {
        let tasks = self.live_tasks(&pod.id.uid, agent);
        let usable = tasks.filter(|(_, task)| pod.node.is_some() || task.is_usable());
        usable.map(|(_, task)| task.size).reduce(Size::plus)
    }

    /// What they do not cover.
    pub(super) fn shortfall(&self, pod: &Facts, agent: &str) -> Option<Wish> {
        let wish = self.wish(pod, agent);
        let Some(covered) = self.covered(pod, agent) else {
            return Some(wish);
        };
        let amounts = Size::of(&wish.amounts).beyond(covered).demand();
        (amounts != Demand::default()).then(|| Wish {
            amounts,
            ..Wish::default()
        })
    }

    /// Pods that have a node, or were chosen one. Those that already run come first.
    pub(super) fn claims(&self) -> Vec<Claim> {
        let exchanging = self
            .exchanges
            .iter()
            .map(|((agent, _), exchange)| (&exchange.uid, agent));
        let bound = self.uncovered.keys().chain(self.oversized.keys());
        let bound = bound.filter_map(|uid| Some((uid, self.pods.get(uid)?.node.as_ref()?)));
        let chosen = self
            .placements
            .binds
            .iter()
            .map(|(bind, _)| (&bind.pod.uid, &bind.node));
        let others = bound
            .chain(chosen)
            .filter_map(|(uid, node)| Some((uid, self.agent_ids.get(node)?)));
        let mut seen = BTreeSet::new();
        let claim = |(uid, agent): (&String, &String)| {
            let pod = self.pods.get(uid)?;
            let replacement = || self.oversized.contains_key(uid).then(|| self.wish(pod, agent));
            Some(Claim {
                wish: self.shortfall(pod, agent).or_else(replacement)?,
                uid: uid.clone(),
                place: (agent.clone(), self.role_of(pod).to_owned()),
            })
        };
        exchanging
            .chain(others)
            .filter(|(uid, _)| seen.insert(*uid))
            .filter_map(claim)
            .collect()
    }

    /// One ACCEPT for all claims of a place.
    pub(super) fn launch_pods(&mut self) {
        let (mut launches, mut unmet) = (BTreeMap::<Place, Vec<TaskInfo>>::new(), Vec::new());
        for claim in self.claims() {
            let agent = &claim.place.0;
            // An ACCEPT for another pod would return to the master what the exchange has collected.
            let is_blocked = self
                .exchanges
                .get(&claim.place)
                .is_some_and(|exchange| exchange.uid != claim.uid);
            if is_blocked
                || self.report(agent).is_none()
                || self.is_leaving(agent)
                || self.pauses.has("launch", &claim.uid)
            {
                continue;
            }
            match self.pod_task(&claim) {
                Some(task) => launches.entry(claim.place).or_default().push(task),
                None => unmet.push(claim),
            }
        }
        for (place, tasks) in launches {
            self.accept(&place, tasks);
        }
        for claim in unmet {
            self.exchange_for(claim);
        }
    }

    /// [`State::accept`] has to follow.
    pub(super) fn pod_task(&mut self, Claim { uid, place, wish }: &Claim) -> Option<TaskInfo> {
        let is_offered = |pod: &&Facts| self.offers.suffice(place, &self.with_spare(pod, place, wish.clone()));
        let pod = self.pods.get(uid).filter(is_offered)?;
        let is_whole = *wish == self.wish(pod, &place.0);
        let share = Share {
            pod: pod.static_uid.as_ref().unwrap_or(uid).clone(),
            megabytes: Size::of(&wish.amounts).megabytes,
            grace_seconds: pod.grace_seconds,
            priority: pod.priority,
        };
        let limit = (is_whole && self.bursts(&place.0)).then_some(pod.resources.limit_megabytes);
        let mut task = self.task(uid, pod.id.to_string(), place, wish, share)?;
        task.limits.extend(limit.map(tasks::memory_limit));
        self.tasks.get_mut(uid)?.get_mut(&task.task_id.value)?.is_whole = is_whole;
        self.oversized.remove(uid);
        self.exchanges.remove(place);
        Some(task)
    }

    /// A task without a pod, filed under `key` in place of a uid. [`State::accept`] has to follow.
    pub(super) fn placeholder(&mut self, key: &str, name: String, place: &Place, wish: &Wish) -> Option<TaskInfo> {
        let share = Share {
            pod: key.to_owned(),
            megabytes: Size::of(&wish.amounts).megabytes,
            grace_seconds: 0,
            priority: 0,
        };
        self.task(key, name, place, wish, share)
    }

    fn task(&mut self, uid: &str, name: String, place: &Place, wish: &Wish, share: Share) -> Option<TaskInfo> {
        let (agent, size) = (&place.0, Size::of(&wish.amounts));
        let id = self.new_id(&Purpose::Pod {
            uid: uid.to_owned(),
            size,
        });
        let node = self.nodes.get(agent)?;
        // Only the ACCEPT that launches the executor comes before its report.
        let command = node
            .report
            .as_ref()
            .map_or_else(|| tasks::command(&self.config.executor), |it| it.command.clone());
        let managed = node
            .report
            .as_ref()
            .map_or(self.managed(), |it| it.managed.as_ref())
            .cloned();
        let destination = Destination {
            agent,
            executor: &node.id,
            command: &command,
            managed: managed.as_ref(),
            drain_timeout: self.config.drain_timeout,
        };
        let task = destination.task(&id, name, self.offers.take(place, wish)?, &Assignment::Pod(share));
        self.tasks
            .entry(uid.to_owned())
            .or_default()
            .insert(id, Task::new(agent, size, self.now));
        Some(task)
    }
}
