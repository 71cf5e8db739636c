//! The answers to kube-scheduler. `filter` promises nothing; `bind` is the one point at which a pod and resources meet.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::v1::{TaskState, TaskStatus};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::offers::Place;
use super::{Action, NodeFacts, RETRY, State};
use crate::kubelet_mode::framework::pod::{Facts, PodName};
use crate::placement::pool::{Missing, Pool};
use crate::placement::short;

/// How long after a revival `filter` waits for the offers of all nodes. kube-scheduler does nothing else meanwhile.
const COLLECT: Duration = Duration::from_millis(150);
/// How long `bind` waits for an offer, and in all. The second is below the `httpTimeout` of the manual's scheduler.yaml.
const OFFER_PATIENCE: Duration = Duration::from_secs(4);
const BIND_PATIENCE: Duration = Duration::from_secs(15);
/// A pod that kube-scheduler does not bring up for so long, although it could, waits for something else than offers. Its longest
/// back-off is 10 s.
const FORGET: Duration = Duration::from_secs(20);
const NUDGE_INTERVAL: Duration = Duration::from_millis(500);
const NO_MASTER: &str = "no Mesos master is reachable";

/// For each node, why the pod cannot go there, if it cannot.
pub(crate) type Verdicts = BTreeMap<String, Result<(), String>>;
pub(crate) type BindReply = oneshot::Sender<Result<(), String>>;

pub(crate) struct Filter {
    pub(crate) pod: Facts,
    pub(crate) nodes: BTreeSet<String>,
    pub(crate) reply: oneshot::Sender<Verdicts>,
}

pub(crate) struct Bind {
    pub(crate) pod: PodName,
    pub(crate) node: String,
    pub(crate) reply: BindReply,
}

/// A pod that kube-scheduler has asked about, until it is bound.
pub(super) struct Waiting {
    pub(super) pod: Facts,
    nodes: BTreeSet<String>,
    pub(super) is_refused: bool,
    /// Whether it was told that its quota is used up.
    is_over_quota: bool,
    /// Since when it is kube-scheduler's turn.
    expected_since: Option<Instant>,
    asked_at: Instant,
    /// How often kube-scheduler has come back for an offer, and the pod is still waiting.
    pub(super) misses: u32,
}

#[derive(Default)]
pub(super) struct Placements {
    /// By uid.
    pub(super) waiting: BTreeMap<String, Waiting>,
    filters: Vec<Filter>,
    /// With their time of arrival.
    pub(super) binds: Vec<(Bind, Instant)>,
    /// kube-scheduler may have put pods aside that are not known here.
    pub(super) owes_nudge: bool,
    nudges: usize,
}

impl State {
    pub(super) fn filter(&mut self, filter: Filter) {
        let misses = self.placements.waiting.get(&filter.pod.id.uid).map_or(0, |before| {
            before
                .misses
                .saturating_add((before.is_refused && before.expected_since.is_some()).into())
        });
        let waiting = Waiting {
            misses,
            pod: filter.pod.clone(),
            nodes: filter.nodes.clone(),
            is_refused: false,
            is_over_quota: false,
            expected_since: Some(self.now),
            asked_at: self.now,
        };
        // What kube-scheduler was woken for may have been declined during the pod's back-off.
        let before = self.placements.waiting.insert(filter.pod.id.uid.clone(), waiting);
        if before.is_none_or(|before| before.expected_since.is_some()) {
            self.offers.clear_filters();
        }
        self.placements.filters.push(filter);
    }

    pub(super) fn answer_filters(&mut self) {
        for filter in std::mem::take(&mut self.placements.filters) {
            let (pod, claimed) = (&filter.pod, self.claimed_rooms());
            let verdicts = filter
                .nodes
                .iter()
                .map(|node| (node.clone(), self.verdict(pod, node, &claimed)));
            let verdicts: Verdicts = verdicts.collect();
            let is_over_quota = self.over_quota(pod).is_some();
            if let Some(waiting) = self.placements.waiting.get_mut(&pod.id.uid) {
                let is_collecting = self
                    .offers
                    .revived_at
                    .is_some_and(|at| self.now < at.min(waiting.asked_at) + COLLECT);
                if is_collecting && verdicts.values().any(Result::is_err) {
                    self.placements.filters.push(filter);
                    continue;
                }
                (waiting.is_refused, waiting.is_over_quota) = (verdicts.values().all(Result::is_err), is_over_quota);
                waiting.expected_since.take_if(|_| waiting.is_refused);
            }
            // kube-scheduler asks again if it has given up waiting.
            filter.reply.send(verdicts).ok();
        }
    }

    /// What is left at places where pods wait for their launch.
    fn claimed_rooms(&self) -> BTreeMap<Place, Pool> {
        let mut left = BTreeMap::new();
        for (_, place, wish) in self.claims() {
            if let Some(room) = self.offers.rooms.get(&place) {
                left.entry(place).or_insert_with(|| room.pool.clone()).place(&wish, 0);
            }
        }
        left
    }

    pub(super) fn over_quota(&self, pod: &Facts) -> Option<String> {
        self.agents.over_quota(self.role_of(pod), &pod.demand)
    }

    /// The agent that has to give resources for a pod on this node; `None` for a node that is not on Mesos.
    fn agent_for(&self, pod: &Facts, node: &str) -> Result<Option<&String>, String> {
        match self.stored_nodes.get(node) {
            None => return Err("the Mesos framework has not seen the node yet".to_owned()),
            Some(NodeFacts::Foreign) => return Ok(None),
            Some(NodeFacts::Ours { .. }) if !self.is_reconciled => return Err(NO_MASTER.to_owned()),
            Some(NodeFacts::Ours { .. }) => {}
        }
        if !self.knows_namespace(pod) {
            return Err("the Mesos framework has not seen the namespace yet".to_owned());
        }
        let role = self.role_of(pod);
        if !self.roles.iter().any(|known| known == role) {
            return Err(format!(
                "the namespace requests the Mesos role '{role}', which is not one of the framework's --roles"
            ));
        }
        let standing = self.standing(node);
        match standing.admits(pod) {
            true => Ok(self.agent_ids.get(node)),
            false => Err(standing.message),
        }
    }

    /// Reasons leave out what differs between nodes: kube-scheduler counts equal ones.
    fn verdict(&self, pod: &Facts, node: &str, claimed: &BTreeMap<Place, Pool>) -> Result<(), String> {
        let Some(agent) = self.agent_for(pod, node)? else {
            return Ok(());
        };
        let Some(wish) = self.shortfall(pod, agent) else {
            return Ok(());
        };
        let role = self.role_of(pod);
        let place = (agent.clone(), role.to_owned());
        let pool = claimed
            .get(&place)
            .or_else(|| Some(&self.offers.rooms.get(&place)?.pool));
        let what = match pool.map(|pool| pool.lacks(&wish)) {
            Some(None) => return Ok(()),
            Some(Some(Missing::Port(port))) => format!("port {port}"),
            _ => {
                let amounts = wish
                    .amounts
                    .amounts()
                    .map(|(name, amount)| format!("{} {name}", short(amount)));
                amounts.collect::<Vec<_>>().join(" and ")
            }
        };
        Err(self
            .over_quota(pod)
            .unwrap_or_else(|| format!("Mesos has not offered {what} to the role '{role}'")))
    }

    /// The waiting pods that could use what is offered.
    pub(super) fn awaiting(&self, (agent, role): &Place, pool: &Pool) -> impl Iterator<Item = &Waiting> {
        let node = self.agents.get(agent).map(|agent| &agent.host.node);
        let node = node.map(|node| (node, self.standing(node)));
        self.placements
            .waiting
            .values()
            .filter(move |Waiting { pod, nodes, .. }| {
                node.as_ref()
                    .is_some_and(|(node, standing)| nodes.contains(*node) && standing.admits(pod))
                    && self.role_of(pod) == role
                    && pool.lacks(&self.wish(pod, agent)).is_none()
            })
    }

    /// Wakes kube-scheduler when a refused pod would get another answer. By itself it would ask again after five minutes.
    pub(super) fn nudge(&mut self) {
        let mut waiting = std::mem::take(&mut self.placements.waiting);
        waiting.retain(|uid, waiting| {
            let is_pending = self
                .pods
                .get(uid)
                .map_or(self.now < waiting.asked_at + FORGET, |pod| pod.node.is_none());
            is_pending && waiting.expected_since.is_none_or(|since| self.now < since + FORGET)
        });
        let claimed = self.claimed_rooms();
        let offering = self.offers.rooms.keys().filter_map(|(agent, _)| self.agents.get(agent));
        let foreign = self
            .stored_nodes
            .iter()
            .filter(|(_, facts)| **facts == NodeFacts::Foreign);
        let open: BTreeSet<&String> = offering
            .map(|agent| &agent.host.node)
            .chain(foreign.map(|(name, _)| name))
            .collect();
        let mut is_due = self.placements.owes_nudge;
        for waiting in waiting.values_mut().filter(|waiting| waiting.is_refused) {
            let fits =
                |node: &&String| waiting.nodes.contains(*node) && self.verdict(&waiting.pod, node, &claimed).is_ok();
            if open.iter().any(fits) || waiting.is_over_quota != self.over_quota(&waiting.pod).is_some() {
                waiting.expected_since.get_or_insert(self.now);
            }
            // Also when the room is gone again: a pod that kube-scheduler has not heard of would be forgotten here.
            is_due |= waiting.expected_since.is_some();
        }
        self.placements.waiting = waiting;
        // kube-scheduler passes over events of a node whose taints keep the pod away, so the nodes take turns.
        let ours = self
            .stored_nodes
            .keys()
            .filter(|name| is_due && self.standing(name).is_usable());
        let ours: Vec<&String> = ours.collect();
        if !ours.is_empty() && self.pauses.allow("nudge", "", self.now + NUDGE_INTERVAL) {
            self.placements.owes_nudge = false;
            self.placements.nudges += 1;
            self.actions
                .push(Action::Nudge(ours[self.placements.nudges % ours.len()].clone()));
        }
    }

    pub(super) fn answer_binds(&mut self) {
        for (bind, since) in std::mem::take(&mut self.placements.binds) {
            match self.progress(&bind, self.now - since) {
                Ok(Progress::Waits) => self.placements.binds.push((bind, since)),
                Ok(Progress::Ready(with)) => {
                    let Bind { pod, node, reply } = bind;
                    if let Some(task) = with
                        .as_ref()
                        .and_then(|(id, _)| self.tasks.get_mut(&pod.uid)?.get_mut(id))
                    {
                        task.used_at = self.now;
                    }
                    self.actions.push(Action::Bind { pod, node, with, reply });
                }
                Err(reason) => drop(bind.reply.send(Err(reason))),
            }
        }
    }

    fn progress(&self, bind: &Bind, waited: Duration) -> Result<Progress, String> {
        let wait = |patience, reason: &str| {
            if waited < patience {
                Ok(Progress::Waits)
            } else {
                Err(reason.to_owned())
            }
        };
        let Some(pod) = self.pods.get(&bind.pod.uid) else {
            return wait(OFFER_PATIENCE, "the Mesos framework does not know the pod");
        };
        if pod.node.is_some() || pod.is_deleted {
            return Err("the pod is already bound, or was deleted".to_owned());
        }
        let agent = match self.agent_for(pod, &bind.node) {
            Ok(Some(agent)) => agent,
            Ok(None) => return Ok(Progress::Ready(None)),
            Err(reason) if !self.is_reconciled => return wait(OFFER_PATIENCE, &reason),
            Err(reason) => return Err(reason),
        };
        let mut tasks = self.tasks_of(&pod.id.uid);
        match tasks.find(|(_, task)| task.agent == *agent && task.is_usable()) {
            Some((id, task)) if task.state == TaskState::TaskRunning => {
                Ok(Progress::Ready(Some((id.clone(), agent.clone()))))
            }
            Some(_) => wait(BIND_PATIENCE, "the Mesos agent has not started the pod's task yet"),
            None => wait(OFFER_PATIENCE, "Mesos no longer offers enough resources on the node"),
        }
    }

    pub(super) fn launch_failed(&mut self, uid: &str, status: &TaskStatus) {
        let reason = format!(
            "Mesos did not start the pod's task: {} {}",
            status.state().as_str_name(),
            status.message()
        );
        self.pauses.allow("launch", uid, self.now + RETRY);
        for (bind, _) in self.placements.binds.extract_if(.., |(bind, _)| bind.pod.uid == uid) {
            tracing::info!(task_id = status.task_id.value, "{reason}");
            bind.reply.send(Err(reason.clone())).ok();
        }
    }
}

enum Progress {
    Waits,
    /// With this task and agent.
    Ready(Option<(String, String)>),
}
