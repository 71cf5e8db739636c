//! Everything the leading process knows and decides. No I/O and no clock: [`Input`]s come in, [`Action`]s go out.
//!
//! Nothing here has to survive. A successor learns tasks by reconciliation, pods and nodes from the API server, and the rest from
//! the executors. An action that fails is not reported: its reason is still there, and it is decided again.
//!
//! | file | decides |
//! | --- | --- |
//! | `offers.rs` | which offers are wanted, held, used and declined |
//! | `placement.rs` | the answers to kube-scheduler |
//! | `preemption.rs` | which pods make way for one of higher priority |
//! | `launches.rs` | which tasks pods need |
//! | `vacancies.rs` | how resources pass from one task to the next |
//! | `pods.rs` | what follows when pods and tasks differ |
//! | `nodes.rs` | joining and leaving, and what a Node says |
//! | `rollout.rs` | which node of a managed cluster is replaced next |
//! | `handover.rs` | how its pods' resources pass to the new node |
//! | `spare.rs` | the room that is kept for system pods |

mod handover;
mod launches;
mod messages;
mod nodes;
mod offers;
mod placement;
mod pods;
mod preemption;
mod rollout;
mod spare;
#[cfg(test)]
mod tests;
mod vacancies;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use proto::v1::scheduler::Event;
use proto::v1::task_status::Source;
use proto::v1::{InverseOffer, TaskState, TaskStatus};
use tokio::time::Instant;

pub(super) use self::messages::{Action, Input, Removal};
pub(super) use self::nodes::{NodeFacts, Standing};
pub(super) use self::placement::{Bind, BindReply, Filter};
pub(super) use self::preemption::{Budget, Preempt};
use self::rollout::{Programs, Replacement};
use super::KubeletsConfig;
use super::pod::Facts;
use super::tasks::{Purpose, Size};
use crate::agents::Agents;
use crate::kubelet_mode::node::protocol::Report;

/// How often all pods, tasks and nodes are compared.
const AUDIT_INTERVAL: Duration = Duration::from_millis(250);
/// Keeps audits to a small share of the time in a large cluster.
const AUDIT_INTERVAL_PER_POD: Duration = Duration::from_micros(50);
/// The updates of a node and its pods that end together arrive within this time.
const SETTLE: Duration = Duration::from_secs(1);
/// Pause before something is done again that has shown no effect.
const RETRY: Duration = Duration::from_secs(3);
/// A task that never existed. It is asked for behind all others, so its answer says that they are known.
pub(super) const LAST_QUESTION: &str = "end-of-reconciliation";
/// On how many agents it is asked for, in case the list of agents is outdated.
const LAST_QUESTION_AGENTS: usize = 3;

struct Task {
    agent: String,
    size: Size,
    state: TaskState,
    /// When it was launched, first heard of, last used for a Binding, killed, or given up.
    used_at: Instant,
    /// The current master has named its state.
    is_confirmed: bool,
    /// Its executor is told to end it, so no pod may be bound with it.
    is_released: bool,
    /// Another process has launched it, and may have released it.
    is_inherited: bool,
    /// It is known to hold all of its pod, including ports, disk and GPUs.
    is_whole: bool,
    /// Somebody has ended it on purpose, so its pod gets no other.
    is_revoked: bool,
}

impl Task {
    fn new(agent: &str, size: Size, now: Instant) -> Self {
        Task {
            agent: agent.to_owned(),
            size,
            state: TaskState::TaskStaging,
            used_at: now,
            is_confirmed: false,
            is_released: false,
            is_inherited: false,
            is_whole: false,
            is_revoked: false,
        }
    }

    fn is_over(&self) -> bool {
        self.is_dead() || self.state == TaskState::TaskUnknown
    }

    fn is_live_on(&self, agent: &str) -> bool {
        self.agent == agent && !self.is_over() && !self.is_released
    }

    /// Nothing of it runs, for certain or by an operator's word.
    fn is_dead(&self) -> bool {
        self.state.is_terminal() || self.state == TaskState::TaskGoneByOperator
    }

    /// Whether a pod may be bound with it, once it runs.
    fn is_usable(&self) -> bool {
        !self.is_released && !self.is_inherited && matches!(self.state, TaskState::TaskStaging | TaskState::TaskRunning)
    }
}

/// The executor of an agent.
struct Node {
    /// Of executor and task.
    id: String,
    task: Task,
    report: Option<Report>,
    /// Since when it is leaving for longer than a replacement.
    leaves_since: Option<Instant>,
}

impl Node {
    fn new(id: String, task: Task, report: Option<Report>) -> Self {
        Node {
            id,
            task,
            report,
            leaves_since: None,
        }
    }

    /// Files the task that lifts the executor's memory limit, if the node's own task does not.
    fn burst_key(&self) -> String {
        self.id.replace("node.", "burst-")
    }
}

/// What may not be done again yet, by a word for it and its object.
#[derive(Default)]
struct Pauses(BTreeMap<(&'static str, String), Instant>);

impl Pauses {
    fn has(&self, what: &'static str, object: &str) -> bool {
        self.0.contains_key(&(what, object.to_owned()))
    }

    /// Whether it may be done now; if so, it may not be again before `next`.
    fn allow(&mut self, what: &'static str, object: &str, next: Instant) -> bool {
        !self.has(what, object) && self.0.insert((what, object.to_owned()), next).is_none()
    }
}

pub(super) struct State {
    config: KubeletsConfig,
    programs: Programs,
    replacement: Option<Replacement>,
    /// The first is that of nodes, and of namespaces that name none.
    roles: Vec<String>,
    now: Instant,
    wall: SystemTime,
    nonce: u64,
    is_subscribed: bool,
    /// Subscribed, and all tasks are known. They stay known through a master's failover, so placements resume at once.
    is_reconciled: bool,
    knows_tasks: bool,
    /// The current master has listed them.
    is_confirmed: bool,
    agents: Arc<Agents>,
    /// Ids of agents by the names of their nodes.
    agent_ids: HashMap<String, String>,
    stored_nodes: BTreeMap<String, NodeFacts>,
    namespace_roles: BTreeMap<String, Option<String>>,
    /// By uid.
    pods: BTreeMap<String, Facts>,
    /// By the pod's uid, then by id.
    tasks: BTreeMap<String, BTreeMap<String, Task>>,
    /// By agent, as are the next two.
    nodes: BTreeMap<String, Node>,
    /// Why the last executor ended.
    endings: BTreeMap<String, String>,
    inverse_offers: BTreeMap<String, InverseOffer>,
    /// Agents that should be nodes and are not.
    vacant: BTreeSet<String>,
    /// Pods on a node whose tasks do not cover them, by uid, and since when.
    uncovered: BTreeMap<String, Instant>,
    /// The same for pods whose tasks are too large.
    oversized: BTreeMap<String, Instant>,
    /// Agents whose nodes need the task of [`Node::burst_key`].
    capped: BTreeSet<String>,
    /// Agents whose nodes lack part of their room for system pods.
    short_of_spare: BTreeSet<String>,
    vacancies: vacancies::Vacancies,
    exchanges: BTreeMap<offers::Place, vacancies::Exchange>,
    /// By agent.
    handovers: BTreeMap<String, handover::Handover>,
    preemptions: preemption::Preemptions,
    offers: offers::Offers,
    placements: placement::Placements,
    pauses: Pauses,
    audited_at: Option<Instant>,
    actions: Vec<Action>,
}

impl State {
    /// `nonce` is random: task ids count on from it.
    pub(super) fn new(options: KubeletsConfig, roles: Vec<String>, nonce: u64, now: Instant) -> Self {
        State {
            programs: if options.is_managed {
                Programs::Unknown
            } else {
                Programs::Installed
            },
            config: options,
            replacement: None,
            roles,
            now,
            wall: SystemTime::UNIX_EPOCH,
            nonce,
            is_subscribed: false,
            is_reconciled: false,
            knows_tasks: false,
            is_confirmed: false,
            agents: Arc::default(),
            agent_ids: HashMap::new(),
            stored_nodes: BTreeMap::new(),
            namespace_roles: BTreeMap::new(),
            pods: BTreeMap::new(),
            tasks: BTreeMap::new(),
            nodes: BTreeMap::new(),
            endings: BTreeMap::new(),
            inverse_offers: BTreeMap::new(),
            vacant: BTreeSet::new(),
            uncovered: BTreeMap::new(),
            oversized: BTreeMap::new(),
            capped: BTreeSet::new(),
            short_of_spare: BTreeSet::new(),
            vacancies: BTreeMap::new(),
            exchanges: BTreeMap::new(),
            handovers: BTreeMap::new(),
            preemptions: preemption::Preemptions::default(),
            offers: offers::Offers::default(),
            placements: placement::Placements::default(),
            pauses: Pauses::default(),
            audited_at: None,
            actions: Vec::new(),
        }
    }

    /// Takes in what has happened, and says what to do. Pods, Nodes and agents have to be known before [`Input::Subscribed`].
    pub(super) fn step(&mut self, inputs: Vec<Input>, now: Instant, wall: SystemTime) -> Vec<Action> {
        (self.now, self.wall) = (now, wall);
        for input in inputs {
            self.take(input);
        }
        let interval = AUDIT_INTERVAL + AUDIT_INTERVAL_PER_POD * self.pods.len() as u32;
        if self.is_subscribed && self.audited_at.is_none_or(|at| now >= at + interval) {
            self.audited_at = Some(now);
            self.pauses.0.retain(|_, until| *until > now);
            self.ask();
            if self.is_reconciled {
                self.audit_rollout();
                let occupancy = self.audit_pods();
                self.audit_vacancies();
                self.audit_handovers();
                self.audit_spares();
                self.audit_tasks();
                self.audit_nodes(&occupancy);
                self.nudge();
                self.preempt();
                self.decline();
            }
        }
        if self.is_reconciled {
            self.launch_nodes();
            self.launch_pods();
            self.launch_spares();
            self.want();
        }
        self.answer_binds();
        self.answer_filters();
        self.answer_preemptions();
        std::mem::take(&mut self.actions)
    }

    /// How many pods wait for offers, for their task, and have one.
    pub(super) fn counts(&self) -> [(&'static str, usize); 3] {
        let with = |state| {
            self.tasks
                .values()
                .filter(|tasks| tasks.values().any(|task| task.state == state))
                .count()
        };
        [
            (
                "waiting",
                self.placements
                    .waiting
                    .values()
                    .filter(|waiting| waiting.is_refused)
                    .count(),
            ),
            ("launching", with(TaskState::TaskStaging)),
            ("running", with(TaskState::TaskRunning)),
        ]
    }

    fn take(&mut self, input: Input) {
        match input {
            Input::Subscribed => self.connection(true),
            Input::Disconnected => self.connection(false),
            Input::Mesos(event) => self.event(*event),
            Input::Agents(agents) => {
                self.agent_ids = agents
                    .active_last()
                    .map(|agent| (agent.host.node.clone(), agent.id.clone()))
                    .collect();
                self.endings.retain(|agent, _| agents.get(agent).is_some());
                self.agents = agents;
            }
            Input::Pods(pods) => {
                for former in std::mem::replace(&mut self.pods, pods).into_values() {
                    self.vacate_if_ended(former);
                }
            }
            Input::Pod(pod) => {
                if !pod.is_pending() {
                    self.placements.waiting.remove(&pod.id.uid);
                }
                if let Some(former) = self.pods.insert(pod.id.uid.clone(), *pod) {
                    self.vacate_if_ended(former);
                }
            }
            Input::PodGone(uid) => {
                if let Some(former) = self.pods.remove(&uid) {
                    self.vacate_if_ended(former);
                }
                self.placements.waiting.remove(&uid);
            }
            Input::Cluster(nodes, roles) => (self.stored_nodes, self.namespace_roles) = (nodes, roles),
            Input::Managed(config, generation) => self.programs = Programs::Managed(config, generation),
            Input::Filter(filter) => self.filter(*filter),
            Input::Budgets(budgets) => self.preemptions.budgets = budgets,
            Input::Preempt(question) => self.propose_victims(*question),
            Input::Bind(bind) => self.bind(bind),
            Input::Unbound(task) => self.unbound(&task),
            Input::CallFailed(offers) => self.offers.call_failed(offers),
        }
    }

    fn connection(&mut self, is_subscribed: bool) {
        (self.is_subscribed, self.is_confirmed, self.audited_at) = (is_subscribed, false, None);
        self.is_reconciled = is_subscribed && self.knows_tasks;
        self.placements.untracked_since = Some(self.now);
        self.offers = offers::Offers::default();
        self.pauses = Pauses::default();
        if self.knows_tasks {
            // The first offers must not queue behind the status of every task.
            self.pauses.allow("reconcile all", "", self.now + RETRY);
        }
        if self.is_reconciled {
            self.reconcile_launches();
        }
        self.inverse_offers.clear();
        // Nobody is evicted for time in which no offer could come.
        self.uncovered.clear();
        self.oversized.clear();
        self.preemptions.planned.clear();
        let of_pods = self.tasks.values_mut().flat_map(BTreeMap::values_mut);
        for task in of_pods.chain(self.nodes.values_mut().map(|node| &mut node.task)) {
            task.is_confirmed = false;
        }
    }

    /// Their ACCEPT may have been lost with the former master, and kube-scheduler is waiting for them.
    fn reconcile_launches(&mut self) {
        let tasks = self.tasks.values().flatten();
        let staging = tasks.filter(|(_, task)| task.state == TaskState::TaskStaging);
        let staging: Vec<_> = staging.map(|(id, task)| (id.clone(), task.agent.clone())).collect();
        if !staging.is_empty() {
            self.actions.push(Action::Reconcile(staging));
        }
    }

    fn event(&mut self, event: Event) {
        for offer in event.offers.into_iter().flat_map(|offers| offers.offers) {
            self.offers.add(offer, self.now);
        }
        for offer in event
            .inverse_offers
            .into_iter()
            .flat_map(|offers| offers.inverse_offers)
        {
            self.inverse_offers
                .extend(offer.agent_id.clone().map(|agent| (agent.value, offer)));
        }
        if let Some(rescind) = event.rescind {
            self.offers.rescind(&rescind.offer_id);
        } else if let Some(rescind) = event.rescind_inverse_offer {
            self.inverse_offers
                .retain(|_, offer| offer.id != rescind.inverse_offer_id);
        } else if let Some(message) = event.message {
            match serde_json::from_slice(&message.data) {
                Ok(report) if self.is_reconciled => {
                    self.reported(message.agent_id.value, message.executor_id.value, report)
                }
                Ok(_) => {}
                Err(error) => {
                    tracing::warn!(agent_id = message.agent_id.value, %error, "cannot decode a node's report")
                }
            }
        } else if let Some(update) = event.update {
            self.update(&update.status);
            if update.status.uuid.is_some() {
                self.actions.push(Action::Acknowledge(Box::new(update.status)));
            }
        }
    }

    fn update(&mut self, status: &TaskStatus) {
        let (id, now) = (&status.task_id.value, self.now);
        let agent = status.agent_id.as_ref().map_or("", |agent| &agent.value);
        match Purpose::parse(id) {
            Some(Purpose::Node) => self.node_updated(agent, status),
            Some(Purpose::Pod { uid, size }) => {
                self.inherit_vacancy(&uid, agent, size);
                let tasks = self.tasks.entry(uid.clone()).or_default();
                let task = tasks.entry(id.clone()).or_insert_with(|| Task {
                    is_inherited: true,
                    ..Task::new(agent, size, now)
                });
                let was_over = task.is_over();
                let was_staging = task.state == TaskState::TaskStaging;
                let is_taken = matches!(status.state(), TaskState::TaskKilling | TaskState::TaskGoneByOperator);
                if is_taken && task.state != status.state() {
                    task.used_at = now;
                }
                if !task.is_dead() {
                    task.is_revoked = !task.is_released
                        && match status.state() {
                            TaskState::TaskGoneByOperator => true,
                            TaskState::TaskKilled if status.source() == Source::Executor => true,
                            state => state.is_terminal() && task.state == TaskState::TaskKilling,
                        };
                    (task.state, task.is_confirmed) = (status.state(), true);
                }
                if was_staging && task.is_over() {
                    self.launch_failed(&uid, status);
                } else if task.is_over() && !was_over && !task.is_released {
                    // Its executor may have ended too.
                    self.pauses.allow("launch", &uid, now + SETTLE);
                }
            }
            None if id == LAST_QUESTION && !self.is_confirmed => {
                (self.is_reconciled, self.knows_tasks, self.is_confirmed) = (true, true, true);
                self.audited_at = None;
            }
            None => {}
        }
    }

    /// Asks for tasks that the master has said nothing about, or that may have got lost on their way.
    fn ask(&mut self) {
        let next = self.now + RETRY;
        if !self.is_confirmed {
            if self.pauses.allow("reconcile all", "", next) {
                self.reconcile_all();
            }
            return;
        }
        let tasks = self
            .tasks
            .values()
            .flatten()
            .chain(self.nodes.values().map(|node| (&node.id, &node.task)));
        let open = tasks.filter(|(_, task)| {
            let is_open =
                !task.is_confirmed || matches!(task.state, TaskState::TaskStaging | TaskState::TaskUnreachable);
            is_open && !task.is_over() && self.now >= task.used_at + RETRY
        });
        let open: Vec<_> = open.map(|(id, task)| (id.clone(), task.agent.clone())).collect();
        if !open.is_empty() && self.pauses.allow("reconcile", "", next) {
            self.actions.push(Action::Reconcile(open));
        }
    }

    /// A master answers at once for a registered agent. For one that never existed, which covers a fleet without active
    /// agents, restored masters answer only after `--agent_reregister_timeout`.
    fn reconcile_all(&mut self) {
        let active = self.agents.iter().filter(|it| it.is_active).take(LAST_QUESTION_AGENTS);
        let agents = active.map(|it| it.id.clone()).chain([LAST_QUESTION.to_owned()]);
        self.actions.push(Action::ReconcileAll(agents.collect()));
    }

    fn new_id(&mut self, purpose: &Purpose) -> String {
        self.nonce = self.nonce.wrapping_add(1);
        purpose.id(self.nonce)
    }

    fn default_role(&self) -> &str {
        self.roles.first().map_or("*", String::as_str)
    }

    pub(super) fn knows_namespace(&self, pod: &Facts) -> bool {
        self.namespace_roles.contains_key(&pod.id.namespace)
    }

    fn role_of(&self, pod: &Facts) -> &str {
        self.namespace_roles
            .get(&pod.id.namespace)
            .and_then(Option::as_deref)
            .unwrap_or(self.default_role())
    }

    fn report(&self, agent: &str) -> Option<&Report> {
        self.nodes.get(agent)?.report.as_ref()
    }

    /// Whether the executor knows `Order::Shrink`.
    fn can_shrink(&self, agent: &str) -> bool {
        self.report(agent).is_some_and(|report| report.bursts.is_some())
    }

    fn live_pod(&self, uid: &str) -> Option<&Facts> {
        self.pods.get(uid).filter(|pod| !pod.is_over)
    }

    fn live_tasks<'a>(&'a self, uid: &str, agent: &'a str) -> impl Iterator<Item = (&'a String, &'a Task)> + use<'a> {
        self.tasks_of(uid).filter(move |(_, task)| task.is_live_on(agent))
    }

    fn tasks_of(&self, uid: &str) -> impl Iterator<Item = (&String, &Task)> + use<'_> {
        self.tasks.get(uid).into_iter().flatten()
    }
}
