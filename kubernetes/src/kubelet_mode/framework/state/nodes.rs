//! Which agents become nodes, how they join and leave, and what their Nodes say.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use kubernetes_api::{NodesConfig, ProgramExit};
use proto::v1::task_status::Reason;
use proto::v1::{TaskState, TaskStatus, Unavailability};

use super::pods::Occupancy;
use super::rollout::{Programs, UPGRADING};
use super::{Action, Node, RETRY, SETTLE, State, Task};
use crate::agents::Agent;
use crate::kubelet_mode::framework::pod::Facts;
use crate::kubelet_mode::framework::tasks::{self, Destination, Purpose, Size, UNLIMITED};
use crate::kubelet_mode::node::protocol::{Assignment, NODE_MEGABYTES, NODE_MILLICORES, NodeSettings, Order, Report};
use crate::pod::demand::{Demand, Wish};

/// Shortest time between two executors of one agent.
const RELAUNCH: Duration = Duration::from_secs(10);
/// How long a node that leaves waits for its address to be withdrawn, and for the grace period after that.
const LINGER_MAX: Duration = NodesConfig::WITHDRAWAL_GRACE.saturating_mul(2);
/// How often the same warning is logged.
pub(super) const WARN_INTERVAL: Duration = Duration::from_secs(600);
const LABEL_BYTES_MAX: usize = 63;
const NODE_SIZE: Size = Size {
    millicores: NODE_MILLICORES,
    megabytes: NODE_MEGABYTES,
};
const READY: &str = "Ready";
const NO_NETWORK: &str = "NoPodNetwork";
const NO_EXECUTOR: &str = "NoExecutor";
const UNFIT: &str = "MachineUnfit";

/// A Node of the API server.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum NodeFacts {
    /// Somebody else runs its kubelet.
    Foreign,
    Ours {
        agent: String,
        labels: BTreeMap<String, String>,
        standing: Standing,
        /// `None` if it has never had a kubelet.
        is_kubelet_ready: Option<bool>,
    },
}

/// Whether a node takes pods: its condition `MesosReady`.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Standing {
    pub(crate) reason: String,
    pub(crate) message: String,
    pub(crate) exit: Option<ProgramExit>,
}

impl Standing {
    fn new(reason: &str, message: impl Into<String>) -> Self {
        Standing {
            reason: reason.to_owned(),
            message: message.into(),
            exit: None,
        }
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.reason == READY
    }

    /// Whether somebody has to mend the machine.
    pub(crate) fn is_trouble(&self) -> bool {
        self.reason == UNFIT || self.reason == NO_NETWORK
    }

    /// Whether it takes any pod.
    pub(super) fn is_usable(&self) -> bool {
        self.is_ready() || self.reason == NO_NETWORK
    }

    pub(super) fn admits(&self, pod: &Facts) -> bool {
        self.is_ready() || (self.is_usable() && pod.has_host_network)
    }
}

impl State {
    pub(super) fn node_updated(&mut self, agent: &str, status: &TaskStatus) {
        let id = &status.task_id.value;
        let task = Task {
            state: status.state(),
            is_confirmed: true,
            ..Task::new(agent, NODE_SIZE, self.now)
        };
        match self.nodes.get_mut(agent).filter(|node| node.id == *id) {
            Some(node) if task.is_over() => {
                let mut why = format!(
                    "the node's executor has terminated ({} {})",
                    task.state.as_str_name(),
                    status.message()
                );
                let never_ran = node.task.state == TaskState::TaskStaging && task.state == TaskState::TaskFailed;
                if never_ran && status.reason() != Reason::ContainerLaunchFailed {
                    why = format!(
                        "{why}: is '{}' installed on the machine? See --executor",
                        self.config.executor
                    );
                }
                tracing::warn!(agent_id = agent, "{why}");
                self.endings.insert(agent.to_owned(), why);
                self.nodes.remove(agent);
                // Their own updates follow, but the next executor must not be launched without them.
                let tasks = self.tasks.values_mut().flat_map(BTreeMap::values_mut);
                for task in tasks.filter(|task| task.agent == agent && task.state == TaskState::TaskRunning) {
                    task.state = TaskState::TaskUnknown;
                }
            }
            Some(node) => (node.task.state, node.task.is_confirmed) = (task.state, true),
            None if task.is_over() => {}
            None => drop(
                self.nodes
                    .entry(agent.to_owned())
                    .or_insert(Node::new(id.clone(), task, None)),
            ),
        }
    }

    /// Executors report by themselves, so this also finds those whose tasks the master has not named: one on an agent that was away
    /// during reconciliation, and a second one that was launched there for that reason.
    pub(super) fn reported(&mut self, agent: String, executor: String, report: Report) {
        match self.nodes.get_mut(&agent) {
            Some(node) if node.id == executor => node.report = Some(report),
            Some(_) if !report.is_started => self.actions.push(Action::Tell {
                agent,
                executor,
                order: Order::Stop,
            }),
            _ => {
                let task = Task::new(&agent, NODE_SIZE, self.now);
                self.nodes.insert(agent, Node::new(executor, task, Some(report)));
                self.reconcile_all();
            }
        }
    }

    pub(super) fn tell(&mut self, agent: &str, order: Order) {
        if let Some(node) = self.nodes.get(agent) {
            self.actions.push(Action::Tell {
                agent: agent.to_owned(),
                executor: node.id.clone(),
                order,
            });
        }
    }

    /// Whether a downtime lasts, or is so near that pods have to leave.
    fn is_imminent(&self, downtime: &Unavailability) -> bool {
        let nanos = |count: i64| Duration::from_nanos(count.max(0).cast_unsigned());
        let start = SystemTime::UNIX_EPOCH + nanos(downtime.start.nanoseconds);
        let is_past = downtime
            .duration
            .is_some_and(|length| start + nanos(length.nanoseconds) < self.wall);
        start <= self.wall + self.config.drain_timeout && !is_past
    }

    fn is_due_for_maintenance(&self, agent: &str) -> bool {
        self.inverse_offers
            .get(agent)
            .is_some_and(|offer| self.is_imminent(&offer.unavailability))
    }

    pub(super) fn is_leaving(&self, agent: &str) -> bool {
        let is_ending = |node: &Node| node.task.state == TaskState::TaskKilling || node.task.is_released;
        self.nodes.get(agent).is_some_and(is_ending)
            || self.is_due_for_maintenance(agent)
            || self.replacement_of(agent).is_some()
    }

    /// Whether an agent without an executor gets a new one.
    pub(super) fn will_return(&self, agent: &str) -> bool {
        !self.is_leaving(agent)
            && self
                .agents
                .get(agent)
                .is_some_and(|agent| !agent.is_draining && self.is_chosen(agent))
    }

    pub(super) fn is_usable(&self, agent: &str) -> bool {
        self.agents
            .get(agent)
            .is_some_and(|agent| self.standing(&agent.host.node).is_usable())
    }

    /// Whether other tasks leave no room for the agent's missing node.
    pub(super) fn is_crowded_out(&self, agent: &Agent) -> bool {
        let is_full = NODE_SIZE.beyond(Size::of(&agent.free)) != Size::default();
        // The list of agents may still include the tasks of a node that has just stopped.
        is_full && !self.nodes.contains_key(&agent.id) && !self.handovers.contains_key(&agent.id)
    }

    pub(super) fn is_chosen(&self, agent: &Agent) -> bool {
        self.config
            .attributes
            .iter()
            .all(|(name, value)| agent.labels.get(name) == Some(value))
    }

    pub(super) fn standing(&self, name: &str) -> Standing {
        let Some(agent) = self.agent_ids.get(name).and_then(|id| self.agents.get(id)) else {
            return Standing::new("AgentGone", "the Mesos agent is unreachable or gone");
        };
        if let Some(replacement) = self.replacement_of(&agent.id) {
            return Standing::new(UPGRADING, &replacement.progress);
        }
        if agent.is_draining || self.is_leaving(&agent.id) {
            return Standing::new("Draining", "the Mesos agent is drained, or due for maintenance");
        }
        let Some(report) = self.nodes.get(&agent.id).and_then(|node| node.report.as_ref()) else {
            let message = match self.endings.get(&agent.id) {
                _ if !self.is_chosen(agent) => "the Mesos agent lacks the framework's --attributes".to_owned(),
                Some(why) => why.clone(),
                None if self.nodes.contains_key(&agent.id) => "the node's executor has not reported yet".to_owned(),
                None if matches!(self.programs, Programs::Unknown) => {
                    "the manager has not named the node's programs".to_owned()
                }
                None => format!(
                    "waiting for Mesos to offer {} cpus and {NODE_MEGABYTES} mem for the kubelet to the role '{}'",
                    NODE_SIZE.demand().cpus,
                    self.default_role()
                ),
            };
            return Standing::new(NO_EXECUTOR, message);
        };
        match &report.network_problem {
            _ if !report.problems.is_empty() => Standing {
                exit: report.exit.clone(),
                ..Standing::new(UNFIT, report.problems.join("; "))
            },
            _ if !report.has_joined => Standing::new(
                "Joining",
                "the kubelet is starting, or waiting for its certificate (kubectl get csr)",
            ),
            Some(problem) => Standing::new(NO_NETWORK, problem),
            None => Standing::new(READY, "the node accepts pods as Mesos offers resources"),
        }
    }

    pub(super) fn audit_nodes(&mut self, occupancy: &Occupancy) {
        let (agents, before) = (Arc::clone(&self.agents), std::mem::take(&mut self.vacant));
        let ours = self
            .stored_nodes
            .iter()
            .filter(|(_, facts)| **facts != NodeFacts::Foreign);
        let mut names: BTreeSet<String> = ours.map(|(name, _)| name.clone()).collect();
        self.capped.clear();
        for agent in agents.iter() {
            let (id, name) = (&agent.id, &agent.host.node);
            if self.nodes.contains_key(id) {
                self.configure(agent);
                self.guide(agent, occupancy);
            } else if !self.is_chosen(agent) {
                continue;
            } else if self.stored_nodes.get(name) == Some(&NodeFacts::Foreign) || self.agent_ids.get(name) != Some(id) {
                if self.pauses.allow("warn", id, self.now + WARN_INTERVAL) {
                    tracing::warn!(
                        agent_id = id,
                        node = name,
                        "no Node is created for the agent: another kubelet or agent has this name"
                    );
                }
                continue;
            } else if self.is_due_for_maintenance(id) {
                self.actions.extend(
                    self.inverse_offers
                        .remove(id)
                        .map(|offer| Action::AcceptInverseOffer(offer.id)),
                );
            } else if agent.is_active && !self.pauses.has("executor", id) && !matches!(self.programs, Programs::Unknown)
            {
                self.vacant.insert(id.clone());
            }
            names.insert(name.clone());
        }
        if !self.vacant.is_subset(&before) {
            self.offers.clear_filters();
        }
        for name in names {
            self.publish(name);
        }
    }

    /// Brings the settings of a running executor up to date.
    fn configure(&mut self, agent: &Agent) {
        let (id, next) = (&agent.id, self.now + RETRY);
        let Some(node) = self.nodes.get(id).filter(|_| !self.is_leaving(id)) else {
            return;
        };
        let Some(Report {
            bursts: Some(bursts),
            ports,
            ..
        }) = &node.report
        else {
            return;
        };
        let (executor, bursts, knows_ports) = (node.id.clone(), *bursts, *ports == agent.ports);
        let burst =
            self.should_burst(id) && (executor.ends_with(UNLIMITED) || self.lift_limit(agent, &node.burst_key()));
        if bursts != burst && self.pauses.allow("burst", &executor, next) {
            self.tell(id, Order::Burst(burst));
        }
        if !knows_ports && self.pauses.allow("ports", &executor, next) {
            self.tell(id, Order::Ports(agent.ports.clone()));
        }
    }

    /// An executor may use the sum of its tasks' limits, so one infinite limit lifts it. Returns whether such a task runs.
    fn lift_limit(&mut self, agent: &Agent, key: &str) -> bool {
        if let Some((_, task)) = self.live_tasks(key, &agent.id).next() {
            return task.state != TaskState::TaskStaging;
        }
        self.capped.insert(agent.id.clone());
        let place = (agent.id.clone(), self.default_role().to_owned());
        let wish = Wish {
            amounts: Demand {
                mem: 1.0,
                ..Demand::default()
            },
            ..Wish::default()
        };
        if !self.pauses.has("launch", key)
            && !self.exchanges.contains_key(&place)
            && let Some(mut task) = self.placeholder(key, format!("bursting on {}", agent.host.node), &place, &wish)
        {
            task.limits.extend([tasks::memory_limit(f64::INFINITY)]);
            self.accept(&place, vec![task]);
        }
        false
    }

    /// Tells an executor what to do next.
    fn guide(&mut self, agent: &Agent, occupancy: &Occupancy) {
        let (id, next) = (&agent.id, self.now + RETRY);
        let is_emptied = self.is_leaving(id) && !occupancy.inhabited.contains(id);
        let is_orphaned = self.report(id).is_some() && self.may_be_orphaned(agent);
        let is_published = matches!(self.stored_nodes.get(&agent.host.node), Some(NodeFacts::Ours { .. }));
        let is_going = self.is_leaving(id) && self.replacement_of(id).is_none();
        let Some(node) = self.nodes.get_mut(id) else { return };
        node.leaves_since = node.leaves_since.or(Some(self.now)).filter(|_| is_going);
        match &node.report {
            // The end of a drain tells the operator that the machine can be switched off.
            Some(report) if report.is_published && node.leaves_since.is_some_and(|at| self.now < at + LINGER_MAX) => {}
            _ if is_emptied || is_orphaned => {
                node.task.is_released = true;
                if self.pauses.allow("stop", &node.id, next) {
                    self.stop_node(agent);
                }
            }
            None if node.task.state != TaskState::TaskStaging && self.pauses.allow("report", &node.id, next) => {
                self.tell(id, Order::Report)
            }
            None => {}
            Some(report) => {
                self.endings.remove(id);
                let may_start = report.is_started || (is_published && !occupancy.used.contains(id));
                if !report.has_joined && may_start && self.pauses.allow("join", &node.id, next) {
                    self.actions.push(Action::Join {
                        agent: id.clone(),
                        executor: node.id.clone(),
                    });
                }
            }
        }
    }

    fn publish(&mut self, name: String) {
        let standing = self.standing(&name);
        let listed = self.agent_ids.get(&name).and_then(|id| self.agents.get(id));
        let node = listed.and_then(|agent| self.nodes.get(&agent.id));
        let generation = listed.and_then(|agent| self.generation_at(&agent.id));
        let generation = generation.map(|it| (NodesConfig::GENERATION_LABEL.to_owned(), it.to_string()));
        let (agent, mut labels) = match (self.stored_nodes.get(&name), listed) {
            // After a takeover, what is stored stands until the executor has answered.
            (Some(NodeFacts::Ours { standing: stored, .. }), _)
                if stored.reason != NO_EXECUTOR && node.is_some_and(|node| node.report.is_none()) =>
            {
                return;
            }
            (
                Some(NodeFacts::Ours {
                    agent,
                    labels,
                    standing: stored,
                    ..
                }),
                listed,
            ) => {
                let has_labels = |listed: &Agent| {
                    let mut wanted = listed
                        .labels
                        .iter()
                        .chain(generation.iter().map(|(key, value)| (key, value)));
                    wanted.all(|(key, value)| labels.get(key) == Some(value))
                };
                if *stored == standing && listed.is_none_or(|listed| listed.id == *agent && has_labels(listed)) {
                    return;
                }
                listed.map_or((agent.clone(), BTreeMap::new()), |listed| {
                    (listed.id.clone(), listed.labels.clone())
                })
            }
            (_, Some(listed)) if self.may_be_orphaned(listed) => return,
            (_, Some(listed)) => (listed.id.clone(), listed.labels.clone()),
            (_, None) => return,
        };
        labels.extend(generation);
        // Ahead of the kubelet, so that CoreDNS's replicas do not all go to the first node that joins.
        if !matches!(self.programs, Programs::Installed) && name.len() <= LABEL_BYTES_MAX {
            labels
                .entry("kubernetes.io/hostname".to_owned())
                .or_insert(name.clone());
        }
        if self
            .pauses
            .allow("publish", &format!("{name} {}", standing.reason), self.now + RETRY)
        {
            self.actions.push(Action::Publish {
                node: name,
                agent,
                labels,
                standing,
            });
        }
    }

    pub(super) fn launch_nodes(&mut self) {
        let agents = Arc::clone(&self.agents);
        for agent in self.vacant.clone().iter().filter_map(|id| agents.get(id)) {
            let place = (agent.id.clone(), self.default_role().to_owned());
            let Some(room) = self.offers.rooms.get(&place).filter(|room| !room.offers.is_empty()) else {
                continue;
            };
            // What this ACCEPT leaves goes to other frameworks, so it includes the pods that wait to run again.
            let mut claims = self.claims();
            claims.retain(|claim| claim.place == place);
            if !claims.is_empty()
                && self
                    .offers
                    .received_at
                    .is_some_and(|at| self.now < at.min(room.since + RETRY) + SETTLE)
            {
                continue;
            }
            claims.sort_by_key(|claim| Reverse(self.pods.get(&claim.uid).map(|pod| pod.priority)));
            let mut downtimes = room.offers.iter().filter_map(|offer| offer.unavailability.as_ref());
            let wish = Wish {
                amounts: NODE_SIZE.demand(),
                ..Wish::default()
            };
            if self.awaits_handover(&place, &wish) {
                continue;
            }
            if downtimes.any(|downtime| self.is_imminent(downtime)) {
                self.endings
                    .insert(agent.id.clone(), "the machine is due for maintenance".to_owned());
            } else if !self.nodes.contains_key(&agent.id)
                && let Some(resources) = self.offers.take(&place, &wish)
            {
                let bursts = self.should_burst(&agent.id);
                let (id, settings) = (
                    self.new_id(&Purpose::Node) + &tasks::node_suffix(self.wanted_generation(), bursts),
                    self.settings(agent),
                );
                let destination = Destination {
                    agent: &agent.id,
                    executor: &id,
                    command: &settings.command.clone(),
                    managed: self.managed(),
                    drain_timeout: self.config.drain_timeout,
                };
                let mut own = destination.task(
                    &id,
                    format!("node {}", settings.name),
                    resources,
                    &Assignment::Node(Box::new(settings)),
                );
                own.limits.extend(bursts.then(|| tasks::memory_limit(f64::INFINITY)));
                own.limits.extend(agent.host.knows_limits.then(tasks::unlimited_cpus));
                let task = Task::new(&agent.id, NODE_SIZE, self.now);
                self.nodes.insert(agent.id.clone(), Node::new(id, task, None));
                let of_pods = claims.iter().filter_map(|claim| self.pod_task(claim));
                let mut tasks: Vec<_> = [own].into_iter().chain(of_pods).collect();
                tasks.extend(self.finish_handover(&place));
                self.accept(&place, tasks);
            }
            self.vacant.remove(&agent.id);
            self.pauses.allow("executor", &agent.id, self.now + RELAUNCH);
        }
    }

    fn settings(&self, agent: &Agent) -> NodeSettings {
        let (config, size) = (&self.config, Size::of(&agent.total));
        NodeSettings {
            name: agent.host.node.clone(),
            ip: agent.host.ip.clone(),
            command: tasks::command(&config.executor),
            programs: config.programs.clone(),
            cluster_dns: config.cluster_dns.clone(),
            kubelet_config: config.kubelet_config.clone(),
            kubelet_flags: self.config.kubelet_flags.clone(),
            kube_proxy_flags: config.kube_proxy_flags.clone(),
            agent_millicores: size.millicores,
            agent_megabytes: size.megabytes,
            agent_ports: agent.ports.clone(),
            drain_seconds: config.drain_timeout.as_secs(),
            managed: self.managed().cloned(),
        }
    }
}
