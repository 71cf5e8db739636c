//! The answers to kube-scheduler. `filter` promises nothing; `bind` is the one point at which a pod and resources meet.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use proto::v1::task_status::Reason;
use proto::v1::{TaskState, TaskStatus};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::launches::Claim;
use super::offers::Place;
use super::preemption::Victims;
use super::{Action, NodeFacts, RETRY, State};
use crate::kubelet_mode::framework::MemoryAccounting;
use crate::kubelet_mode::framework::pod::{Facts, PodName};
use crate::pod::demand::Wish;
use crate::pool::short;
use crate::pool::{Missing, Pool};

/// How long after a revival `filter` waits for the offers of all nodes. kube-scheduler does nothing else meanwhile.
const COLLECT: Duration = Duration::from_millis(150);
/// How long `bind` waits for an offer, and in all. The second is below the `httpTimeout` of the manual's scheduler.yaml.
const OFFER_PATIENCE: Duration = Duration::from_secs(4);
const BIND_PATIENCE: Duration = Duration::from_secs(15);
/// A pod that kube-scheduler does not bring up for so long, although it could, waits for something else than offers. Its longest
/// back-off is 10 s.
const FORGET: Duration = Duration::from_secs(20);
const NUDGE_INTERVAL: Duration = Duration::from_millis(500);
/// kube-scheduler's default `podMaxInUnschedulablePodsDuration`, after which it retries a pod by itself.
const SCHEDULER_RETRY: Duration = Duration::from_secs(300);
/// How long offers are kept after a placement, for the next pod of a burst.
const BUSY: Duration = Duration::from_millis(500);
/// How long a burst waits for a new master or new offers. Otherwise its whole queue would be refused and back off.
const INTERRUPTION: Duration = Duration::from_millis(1500);
/// How many fitting nodes kube-scheduler gets to score. It is the size of its own smallest sample.
const SAMPLE: usize = 100;
const NO_MASTER: &str = "no Mesos master is reachable";

/// Nodes on which the pod fits, or else the reason of each node.
pub(crate) type Verdicts = Result<Vec<String>, BTreeMap<String, String>>;
pub(crate) type BindReply = oneshot::Sender<Result<(), String>>;

pub(crate) struct Filter {
    pub(crate) pod: Facts,
    pub(crate) nodes: Vec<String>,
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
    /// Where it was refused.
    pub(super) nodes: Arc<BTreeSet<String>>,
    /// What kube-scheduler would evict on other nodes.
    pub(super) victims: Victims,
    /// Equal for pods that fit in the same places, such as the replicas of a Deployment.
    pub(super) shape: u64,
    pub(super) is_refused: bool,
    /// Whether it was told that its quota is used up.
    is_over_quota: bool,
    /// Since when it is kube-scheduler's turn.
    expected_since: Option<Instant>,
    asked_at: Instant,
    /// How often kube-scheduler has come back for an offer, and the pod is still waiting.
    pub(super) misses: u32,
}

impl Waiting {
    fn new(pod: &Facts, now: Instant) -> Self {
        Waiting {
            pod: pod.clone(),
            nodes: Arc::default(),
            victims: Victims::new(),
            shape: 0,
            is_refused: false,
            is_over_quota: false,
            expected_since: None,
            asked_at: now,
            misses: 0,
        }
    }

    fn compute_shape(&self) -> u64 {
        let (pod, mut hasher) = (&self.pod, DefaultHasher::new());
        let requests = pod.resources.requests;
        [
            requests.cpus,
            requests.mem,
            requests.disk,
            requests.gpus,
            pod.resources.capped_megabytes,
        ]
        .map(f64::to_bits)
        .hash(&mut hasher);
        (
            &pod.id.namespace,
            &pod.workload,
            pod.priority,
            &pod.host_ports,
            pod.has_host_network,
        )
            .hash(&mut hasher);
        (&self.nodes, &self.victims).hash(&mut hasher);
        hasher.finish()
    }
}

#[derive(Default)]
pub(super) struct Placements {
    /// By uid.
    pub(super) waiting: BTreeMap<String, Waiting>,
    /// With their time of arrival, as are the next.
    filters: Vec<(Filter, Instant)>,
    pub(super) binds: Vec<(Bind, Instant)>,
    /// Since when kube-scheduler may have put pods aside that are not known here.
    pub(super) untracked_since: Option<Instant>,
    nudged_at: Option<Instant>,
    nudges: usize,
    /// When a pod of each role last passed `filter`.
    placed_at: BTreeMap<String, Instant>,
    /// Where the next sample starts.
    sampled: usize,
    /// Shared by pods that were refused on the same nodes.
    last_refused: Arc<BTreeSet<String>>,
}

impl Placements {
    /// Of each shape, the waiting pod with the most misses.
    pub(super) fn kinds(&self) -> Vec<&Waiting> {
        let mut kinds: Vec<&Waiting> = self.waiting.values().collect();
        kinds.sort_by_key(|waiting| (waiting.shape, std::cmp::Reverse(waiting.misses)));
        kinds.dedup_by_key(|waiting| waiting.shape);
        kinds
    }
}

impl State {
    pub(super) fn filter(&mut self, filter: Filter) {
        let before = self.placements.waiting.get(&filter.pod.id.uid);
        let misses = before.map_or(0, |before| {
            before
                .misses
                .saturating_add((before.is_refused && before.expected_since.is_some()).into())
        });
        // What kube-scheduler was woken for may have been declined during the pod's back-off.
        if before.is_none_or(|before| before.expected_since.is_some()) {
            self.offers.clear_filters();
        }
        let waiting = Waiting {
            misses,
            expected_since: Some(self.now),
            ..Waiting::new(&filter.pod, self.now)
        };
        self.placements.waiting.insert(filter.pod.id.uid.clone(), waiting);
        self.placements.filters.push((filter, self.now));
    }

    /// Notes a pod for which kube-scheduler proposes victims. It calls `filter` first only if some node has passed its own filters.
    pub(super) fn await_room(&mut self, pod: &Facts, victims: Victims) {
        let before = self.placements.waiting.remove(&pod.id.uid);
        let filtered = before.filter(|before| before.is_refused && self.now < before.asked_at + RETRY);
        let mut waiting = filtered.unwrap_or_else(|| {
            self.offers.clear_filters();
            Waiting::new(pod, self.now)
        });
        (waiting.victims, waiting.is_refused) = (victims, true);
        waiting.shape = waiting.compute_shape();
        self.placements.waiting.insert(pod.id.uid.clone(), waiting);
    }

    pub(super) fn bind(&mut self, bind: Bind) {
        // The offer may have expired since `filter`.
        self.offers.clear_filters();
        self.placements.binds.push((bind, self.now));
    }

    /// Whether the offers that a revival brings may still arrive in time for a question.
    pub(super) fn is_collecting(&self, asked_at: Instant) -> bool {
        self.offers
            .revived_at
            .is_some_and(|at| self.now < at.min(asked_at) + COLLECT)
    }

    /// Whether the role has just placed a pod, so that more are likely to follow.
    pub(super) fn is_busy(&self, role: &str) -> bool {
        self.placements
            .placed_at
            .get(role)
            .is_some_and(|at| self.now < *at + BUSY)
    }

    pub(super) fn answer_filters(&mut self) {
        for (filter, asked_at) in std::mem::take(&mut self.placements.filters) {
            let (pod, claimed) = (&filter.pod, self.claimed_rooms());
            let wanted = if pod.has_preferences {
                filter.nodes.len()
            } else {
                SAMPLE.min(filter.nodes.len())
            };
            let fitting = self.sample(&filter, wanted, &claimed);
            let role = self.role_of(pod).to_owned();
            let was_placing = self
                .placements
                .placed_at
                .get(&role)
                .is_some_and(|at| self.now < *at + INTERRUPTION);
            let is_interrupted =
                was_placing && (!self.is_reconciled || self.offers.received_at < self.offers.revived_at);
            if (fitting.len() < wanted && self.is_collecting(asked_at)) || (fitting.is_empty() && is_interrupted) {
                self.placements.filters.push((filter, asked_at));
                continue;
            }
            let (is_refused, is_over_quota) = (fitting.is_empty(), self.over_quota(pod).is_some());
            let (nodes, verdicts) = if is_refused {
                let reasons: BTreeMap<_, _> = filter
                    .nodes
                    .iter()
                    .map(|node| (node.clone(), self.refusal(pod, node, &claimed)))
                    .collect();
                if !reasons.keys().eq(self.placements.last_refused.iter()) {
                    self.placements.last_refused = Arc::new(reasons.keys().cloned().collect());
                }
                (Arc::clone(&self.placements.last_refused), Err(reasons))
            } else {
                self.placements.placed_at.insert(role, self.now);
                self.placements.sampled += SAMPLE + 1;
                (Arc::default(), Ok(fitting))
            };
            if let Some(waiting) = self.placements.waiting.get_mut(&pod.id.uid) {
                (waiting.is_refused, waiting.is_over_quota, waiting.nodes) = (is_refused, is_over_quota, nodes);
                waiting.expected_since.take_if(|_| is_refused);
                waiting.shape = waiting.compute_shape();
            }
            // kube-scheduler asks again if it has given up waiting.
            filter.reply.send(verdicts).ok();
        }
    }

    /// Up to `wanted` nodes on which the pod fits, starting somewhere else each time.
    fn sample(
        &self,
        Filter { pod, nodes, .. }: &Filter,
        wanted: usize,
        claimed: &BTreeMap<Place, Pool>,
    ) -> Vec<String> {
        let (last, first) = nodes.split_at(self.placements.sampled % nodes.len().max(1));
        let fitting = first.iter().chain(last).filter(|node| self.fits(pod, node, claimed));
        fitting.take(wanted).cloned().collect()
    }

    /// What is left at places where pods wait for their launch.
    fn claimed_rooms(&self) -> BTreeMap<Place, Pool> {
        let mut left = BTreeMap::new();
        for Claim { place, wish, .. } in self.claims() {
            if let Some(room) = self.offers.rooms.get(&place) {
                left.entry(place).or_insert_with(|| room.pool.clone()).place(&wish, 0);
            }
        }
        left
    }

    pub(super) fn over_quota(&self, pod: &Facts) -> Option<String> {
        let mut amounts = pod.resources.requests;
        if self.config.memory_accounting == MemoryAccounting::Limits {
            amounts.mem = pod.resources.capped_megabytes;
        }
        self.agents.over_quota(self.role_of(pod), &amounts)
    }

    /// The agent that has to give resources for a pod on this node; `None` for a node that is not on Mesos.
    pub(super) fn agent_for(&self, pod: &Facts, node: &str) -> Result<Option<&String>, String> {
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

    /// What the pod still lacks at an agent.
    fn missing(&self, pod: &Facts, agent: &str, claimed: &BTreeMap<Place, Pool>) -> Option<Missing> {
        let rest = self.beyond_inheritance(pod, agent, self.shortfall(pod, agent)?);
        let place = (agent.to_owned(), self.role_of(pod).to_owned());
        if self
            .exchanges
            .get(&place)
            .is_some_and(|exchange| exchange.uid == pod.id.uid)
        {
            return None;
        }
        let pool = claimed
            .get(&place)
            .or_else(|| Some(&self.offers.rooms.get(&place)?.pool));
        pool.unwrap_or(&Pool::default())
            .lacks(&self.with_spare(pod, &place, rest))
    }

    fn fits(&self, pod: &Facts, node: &str, claimed: &BTreeMap<Place, Pool>) -> bool {
        self.agent_for(pod, node)
            .is_ok_and(|agent| agent.is_none_or(|agent| self.missing(pod, agent, claimed).is_none()))
    }

    /// Reasons leave out what differs between nodes: kube-scheduler counts equal ones.
    fn refusal(&self, pod: &Facts, node: &str, claimed: &BTreeMap<Place, Pool>) -> String {
        let agent = match self.agent_for(pod, node) {
            Ok(agent) => agent.map_or("", String::as_str),
            Err(reason) => return reason,
        };
        match self.missing(pod, agent, claimed) {
            Some(Missing::Port(port)) => {
                format!("Mesos has not offered port {port} to the role '{}'", self.role_of(pod))
            }
            _ => self.shortage(pod, &self.wish(pod, agent)),
        }
    }

    /// Why the pod does not get these amounts.
    pub(super) fn shortage(&self, pod: &Facts, wish: &Wish) -> String {
        let role = self.role_of(pod);
        self.agents.over_quota(role, &wish.amounts).unwrap_or_else(|| {
            let amounts: Vec<_> = wish
                .amounts
                .amounts()
                .map(|(name, amount)| format!("{} {name}", short(amount)))
                .collect();
            format!("Mesos has not offered {} to the role '{role}'", amounts.join(" and "))
        })
    }

    /// Whether a waiting pod could use what is offered.
    pub(super) fn could_use(
        &self,
        Waiting {
            pod, nodes, is_refused, ..
        }: &Waiting,
        (agent, role): &Place,
        pool: &Pool,
    ) -> bool {
        let is_candidate = |node: &String| (!is_refused || nodes.contains(node)) && self.standing(node).admits(pod);
        self.role_of(pod) == role
            && pool
                .lacks(&self.beyond_inheritance(pod, agent, self.wish(pod, agent)))
                .is_none()
            && self
                .agents
                .get(agent)
                .is_some_and(|agent| is_candidate(&agent.host.node))
    }

    /// Wakes kube-scheduler when a refused pod would get another answer. By itself it would ask again after five minutes.
    pub(super) fn nudge(&mut self) {
        let mut waiting = std::mem::take(&mut self.placements.waiting);
        waiting.retain(|uid, waiting| {
            let is_pending = self
                .pods
                .get(uid)
                .map_or(self.now < waiting.asked_at + FORGET, |pod| pod.node.is_none());
            let is_overdue = waiting.expected_since.is_some_and(|since| self.now >= since + FORGET);
            if is_pending && is_overdue {
                self.placements.untracked_since = Some(self.now);
            }
            is_pending && !is_overdue
        });
        let claimed = self.claimed_rooms();
        let offering = self
            .offers
            .rooms
            .keys()
            .map(|(agent, _)| agent)
            .chain(self.vacancies.keys())
            .filter_map(|agent| self.agents.get(agent));
        let foreign = self
            .stored_nodes
            .iter()
            .filter(|(_, facts)| **facts == NodeFacts::Foreign);
        let open: BTreeSet<&String> = offering
            .map(|agent| &agent.host.node)
            .chain(foreign.map(|(name, _)| name))
            .collect();
        let (preemptors, mut by_shape) = (self.preemptors(), BTreeMap::new());
        let mut is_due = false;
        for waiting in waiting.values_mut().filter(|waiting| waiting.is_refused) {
            let fits = |node: &&String| waiting.nodes.contains(*node) && self.fits(&waiting.pod, node, &claimed);
            let fits = match preemptors.contains(&waiting.pod.id.uid) {
                true => open.iter().any(fits),
                false => *by_shape.entry(waiting.shape).or_insert_with(|| open.iter().any(fits)),
            };
            // A nudge wakes only pods that `filter` has refused.
            let has_new_reason =
                !waiting.nodes.is_empty() && waiting.is_over_quota != self.over_quota(&waiting.pod).is_some();
            if fits || has_new_reason {
                waiting.expected_since.get_or_insert(self.now);
            }
            // Also when the room is gone again: a pod that kube-scheduler has not heard of would be forgotten here.
            is_due |= waiting.expected_since.is_some();
        }
        self.placements.waiting = waiting;
        is_due |= self.is_reminder_due();
        // kube-scheduler passes over events of a node whose taints keep the pod away, so the nodes take turns.
        let ours = self
            .stored_nodes
            .keys()
            .filter(|name| is_due && self.standing(name).is_usable());
        let ours: Vec<&String> = ours.collect();
        if !ours.is_empty() && self.pauses.allow("nudge", "", self.now + NUDGE_INTERVAL) {
            self.placements.nudged_at = Some(self.now);
            self.placements.nudges += 1;
            self.actions
                .push(Action::Nudge(ours[self.placements.nudges % ours.len()].clone()));
        }
    }

    /// Whether to nudge for pods that a former process has refused, or that this one has forgotten. A nudge can fail, or go to a node
    /// that the pod does not tolerate, so it is repeated. The backoff is for pods that are pending for other reasons.
    fn is_reminder_due(&self) -> bool {
        let placements = &self.placements;
        let Some(since) = placements.untracked_since else {
            return false;
        };
        let Some(last) = placements.nudged_at.filter(|at| *at >= since) else {
            return true;
        };
        let is_untracked = |pod: &Facts| pod.is_pending() && !placements.waiting.contains_key(&pod.id.uid);
        (last + (last - since) / 4..since + SCHEDULER_RETRY).contains(&self.now) && self.pods.values().any(is_untracked)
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
        // The launch never reached the agent, so it is retried with the next offer while the bind waits.
        if let (TaskState::TaskUnknown, _)
        | (TaskState::TaskGone | TaskState::TaskDropped, Reason::Reconciliation | Reason::InvalidOffers) =
            (status.state(), status.reason())
        {
            return;
        }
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
