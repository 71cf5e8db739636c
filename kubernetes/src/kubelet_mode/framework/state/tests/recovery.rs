//! A managed cluster of three agents through seeded sequences of what the manager's operations and disasters mean for the
//! framework: new versions and generations, restarts, restored masters, power cuts, missing agents and full ones.

use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use proto::v1::TaskInfo;

use super::rollout::config;
use super::*;
use crate::kubelet_mode::node::protocol::{Assignment, NODE_MEGABYTES, NODE_MILLICORES};

const NAMES: [&str; 3] = ["a", "b", "c"];
const NODE_SIZE: Size = Size {
    millicores: NODE_MILLICORES,
    megabytes: NODE_MEGABYTES,
};
const CAPACITY: Size = Size {
    millicores: 8000,
    megabytes: 4096,
};

#[derive(Clone, Copy, Debug)]
enum Change {
    Upgrade,
    /// An update or a rotation.
    NewGeneration,
    /// Any operation on the control plane, or a lost member.
    FrameworkRestarts,
    MastersRestored,
    PowerCut,
    /// Or returns. The first agent stays, and has room.
    AgentVanishes(usize),
    AgentFills(usize),
}

/// Each is injected at the state's boundary.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Bug {
    AsksAboutInventedAgent,
    StopsWithoutReoffer,
    StartsWithFirstVersion,
}

#[derive(Default)]
struct Machine {
    is_off: bool,
    /// Another framework takes all that is free and not on offer.
    is_contested: bool,
    taken: Size,
    offers: BTreeMap<String, Size>,
    executor: Option<(String, Report)>,
    tasks: BTreeSet<String>,
    minor: u32,
    is_downgraded: bool,
}

impl Machine {
    fn own(&self) -> Size {
        size_of_tasks(&self.tasks).plus(self.executor.as_ref().map_or(Size::default(), |_| NODE_SIZE))
    }

    fn free(&self) -> Size {
        CAPACITY.beyond(
            self.offers
                .values()
                .copied()
                .fold(self.own().plus(self.taken), Size::plus),
        )
    }

    fn ids(&self) -> Vec<String> {
        self.tasks
            .iter()
            .chain(self.executor.iter().map(|(id, _)| id))
            .cloned()
            .collect()
    }

    fn has_joined(&self) -> bool {
        self.executor.as_ref().is_some_and(|(_, report)| report.has_joined)
    }
}

fn amounts(size: Size) -> Vec<proto::v1::Resource> {
    size.demand()
        .amounts()
        .map(|(name, amount)| allocated(scalar(name, amount), "*"))
        .collect()
}

struct Site {
    state: State,
    bug: Option<Bug>,
    counter: u64,
    inputs: Vec<Input>,
    machines: BTreeMap<String, Machine>,
    nodes: BTreeMap<String, NodeFacts>,
    pods: BTreeMap<String, Facts>,
    replicas: usize,
    /// The minor version and the generation in the manager's ConfigMap.
    wanted: (u32, u64),
    is_restored: bool,
    is_suppressed: bool,
}

impl Site {
    fn new(bug: Option<Bug>) -> Site {
        let mut site = Site {
            state: state(0, Instant::now()),
            bug,
            counter: 0,
            inputs: Vec::new(),
            machines: NAMES.map(|name| (name.to_owned(), Machine::default())).into(),
            nodes: BTreeMap::new(),
            pods: BTreeMap::new(),
            replicas: 3,
            wanted: (1, 0),
            is_restored: false,
            is_suppressed: false,
        };
        site.change(Change::FrameworkRestarts);
        assert!(site.reaches(60, Site::runs_all_pods));
        site
    }

    fn machine(&mut self, agent: &str) -> &mut Machine {
        self.machines.get_mut(agent).unwrap()
    }

    fn event(&mut self, fill: impl FnOnce(&mut Event)) {
        let mut event = Box::default();
        fill(&mut event);
        self.inputs.push(Input::Mesos(event));
    }

    fn update(&mut self, agent: &str, id: &str, state: TaskState) {
        let status = TaskStatus {
            task_id: id.into(),
            agent_id: Some(agent.into()),
            state: state.into(),
            ..TaskStatus::default()
        };
        self.event(|event| event.update = Some(event::Update { status }));
    }

    /// Masters say nothing about an agent that they await, and restored ones await any.
    fn answer(&mut self, agent: &str, id: &str) {
        match self.machines.get(agent) {
            Some(machine) if machine.is_off => {}
            None if self.is_restored => {}
            Some(machine) if machine.ids().iter().any(|it| it == id) => self.update(agent, id, TaskState::TaskRunning),
            Some(_) => self.update(agent, id, TaskState::TaskGone),
            None => self.update(agent, id, TaskState::TaskUnknown),
        }
    }

    fn offer(&mut self, agent: &str, size: Size) {
        self.counter += 1;
        let (id, machine) = (self.counter.to_string(), self.machine(agent));
        machine.offers.insert(id.clone(), size);
        let offers = vec![Offer {
            id: id.into(),
            agent_id: agent.into(),
            executor_ids: machine.executor.iter().map(|(id, _)| id.as_str().into()).collect(),
            resources: amounts(size),
            ..Offer::default()
        }];
        self.event(|event| event.offers = Some(event::Offers { offers }));
    }

    fn end_node(&mut self, agent: &str, state: TaskState) {
        for id in self.machine(agent).ids() {
            self.update(agent, &id, state);
        }
        let machine = self.machine(agent);
        (machine.executor, machine.tasks) = Default::default();
    }

    fn change(&mut self, change: Change) {
        match change {
            Change::Upgrade => self.wanted.0 += 1,
            Change::NewGeneration => self.wanted.1 += 1,
            Change::AgentFills(index) => self.machine(NAMES[index]).is_contested = true,
            Change::AgentVanishes(index) => {
                let machine = self.machine(NAMES[index]);
                machine.is_off ^= true;
                if !machine.is_off {
                    self.end_node(NAMES[index], TaskState::TaskGone);
                }
            }
            Change::MastersRestored => self.is_restored = true,
            Change::PowerCut => NAMES.iter().for_each(|name| self.end_node(name, TaskState::TaskGone)),
            Change::FrameworkRestarts => {}
        }
        let (restarts, mut minor) = (
            matches!(change, Change::PowerCut | Change::FrameworkRestarts),
            self.wanted.0,
        );
        if restarts {
            self.counter += 1;
            (self.state, self.inputs) = (state(self.counter, self.state.now), Vec::new());
            self.state.config.is_managed = true;
            minor = if self.bug == Some(Bug::StartsWithFirstVersion) {
                1
            } else {
                minor
            };
        }
        self.inputs.push(Input::Managed(config(minor), self.wanted.1));
        if restarts || matches!(change, Change::MastersRestored) {
            self.machines.values_mut().for_each(|it| it.offers.clear());
            self.inputs.extend([Input::Disconnected, Input::Subscribed]);
        }
    }

    fn obey(&mut self, agent: &str, executor: &str, order: Order) {
        let machine = self.machine(agent);
        let Some((_, report)) = machine
            .executor
            .as_mut()
            .filter(|(id, _)| id == executor && !machine.is_off)
        else {
            return;
        };
        match order {
            Order::Join(_) => (report.is_started, report.has_joined) = (true, true),
            Order::Stop => self.end_node(agent, TaskState::TaskKilled),
            Order::Release(ids) => {
                machine.tasks.retain(|id| !ids.contains(id));
                ids.iter()
                    .for_each(|id| self.update(agent, id, TaskState::TaskFinished));
            }
            _ => {}
        }
    }

    fn launch(&mut self, offers: &[OfferId], tasks: &[TaskInfo]) {
        let agent = &tasks[0].agent_id.value;
        let machine = self.machine(agent);
        let valid = offers.iter().filter_map(|id| machine.offers.remove(&id.value)).count();
        for task in tasks.iter().filter(|_| valid == offers.len() && !machine.is_off) {
            let id = task.task_id.value.clone();
            match serde_json::from_slice(task.data.as_ref().unwrap()).unwrap() {
                Assignment::Node(settings) if machine.executor.is_none() => {
                    let minor = settings.managed.as_ref().unwrap().release.version.minor;
                    machine.is_downgraded |= std::mem::replace(&mut machine.minor, minor) > minor;
                    machine.executor = Some((
                        id,
                        Report {
                            managed: settings.managed,
                            ..Report::default()
                        },
                    ));
                }
                Assignment::Pod(_) if machine.executor.is_some() => drop(machine.tasks.insert(id)),
                _ => {}
            }
        }
        assert_eq!(machine.own().plus(machine.taken).beyond(CAPACITY), Size::default());
        tasks.iter().for_each(|task| self.answer(agent, &task.task_id.value));
    }

    fn perform(&mut self, action: Action) {
        match action {
            Action::Launch(offers, tasks) => self.launch(&offers, &tasks),
            Action::Decline(ids) => {
                for machine in self.machines.values_mut() {
                    machine.offers.retain(|id, _| !ids.contains(&id.as_str().into()));
                }
            }
            Action::Want(roles) => self.is_suppressed = roles.is_empty(),
            Action::Reconcile(tasks) => tasks.iter().for_each(|(id, agent)| self.answer(agent, id)),
            Action::ReconcileAll(mut agents) => {
                for agent in NAMES {
                    self.machine(agent).ids().iter().for_each(|id| self.answer(agent, id));
                }
                agents.retain(|it| self.bug != Some(Bug::AsksAboutInventedAgent) || it == LAST_QUESTION);
                agents.iter().for_each(|agent| self.answer(agent, LAST_QUESTION));
            }
            Action::Join { agent, executor } => self.obey(&agent, &executor, Order::Join(String::new())),
            Action::Tell { agent, executor, order } => self.obey(&agent, &executor, order),
            Action::Exchange {
                agent, executor, order, ..
            } => {
                let (before, is_lost) = (
                    self.machine(&agent).own(),
                    order == Order::Stop && self.bug == Some(Bug::StopsWithoutReoffer),
                );
                self.obey(&agent, &executor, order);
                let freed = before.beyond(self.machine(&agent).own());
                if freed != Size::default() && !is_lost {
                    self.offer(&agent, freed);
                }
            }
            Action::Bind { pod, node, with, .. } => {
                if let Some(pod) = self.pods.get_mut(&pod.uid).filter(|pod| pod.node.is_none()) {
                    (pod.node, pod.bound_with) = (Some(node), with);
                }
            }
            Action::Verify { pod, task } if self.pods.get(&pod.uid).is_none_or(|it| it.node.is_none()) => {
                self.inputs.push(Input::Unbound(task))
            }
            Action::Remove { pod, .. } => drop(self.pods.remove(&pod.uid)),
            Action::Publish {
                node,
                agent,
                labels,
                standing,
            } => {
                let is_kubelet_ready = Some(standing.is_ready());
                self.nodes.insert(
                    node,
                    NodeFacts::Ours {
                        agent,
                        labels,
                        standing,
                        is_kubelet_ready,
                    },
                );
            }
            _ => {}
        }
    }

    /// A Deployment's controller, and a scheduler that tries the nodes in turn.
    fn run_kubernetes(&mut self) {
        while self.pods.len() < self.replicas {
            self.counter += 1;
            let id = PodName {
                uid: self.counter.to_string(),
                ..PodName::default()
            };
            let pod = Facts {
                id,
                resources: resources(POD),
                workload: Some("web".to_owned()),
                ..Facts::default()
            };
            self.pods.insert(pod.id.uid.clone(), pod);
        }
        for pod in self.pods.values_mut().filter(|pod| pod.is_pending()) {
            if self.state.placements.binds.iter().all(|(bind, _)| bind.pod != pod.id) {
                let attempts = pod.labels.entry("attempts".to_owned()).or_default();
                attempts.push('.');
                let node = NAMES[(pod.id.uid.parse::<usize>().unwrap() + attempts.len()) % NAMES.len()].to_owned();
                self.inputs.push(Input::Bind(Bind {
                    pod: pod.id.clone(),
                    node,
                    reply: oneshot::channel().0,
                }));
            }
        }
    }

    /// One second.
    fn tick(&mut self) {
        self.run_kubernetes();
        let mut listed = GetAgents::default();
        for name in NAMES {
            let (is_suppressed, machine) = (self.is_suppressed, self.machine(name));
            if machine.is_off {
                continue;
            }
            if machine.is_contested {
                machine.taken = machine.taken.plus(machine.free());
            }
            listed.agents.push(get_agents::Agent {
                agent_info: AgentInfo {
                    id: Some(name.into()),
                    hostname: name.to_owned(),
                    ..AgentInfo::default()
                },
                active: true,
                total_resources: amounts(CAPACITY),
                allocated_resources: amounts(machine.own().plus(machine.taken)),
                ..Default::default()
            });
            let free = machine.free();
            if let Some((id, report)) = machine.executor.clone() {
                let message = event::Message {
                    agent_id: name.into(),
                    executor_id: id.into(),
                    data: encode(&report),
                };
                self.event(|event| event.message = Some(message));
            }
            if !is_suppressed && free != Size::default() {
                self.offer(name, free);
            }
        }
        let mut inputs = vec![
            Input::Agents(Arc::new(Agents::of(&listed, &[]))),
            Input::Cluster(self.nodes.clone(), [(String::new(), None)].into()),
            Input::Pods(self.pods.clone()),
        ];
        inputs.append(&mut self.inputs);
        for action in self
            .state
            .step(inputs, self.state.now + Duration::from_secs(1), self.state.wall)
        {
            self.perform(action);
        }
    }

    fn reaches(&mut self, seconds: u64, goal: impl Fn(&Site) -> bool) -> bool {
        (0..seconds).any(|_| {
            self.tick();
            goal(self)
        })
    }

    /// Except those of a missing agent.
    fn runs_all_pods(&self) -> bool {
        let runs = |pod: &Facts| {
            let (machine, prefix) = (
                pod.node.as_ref().map(|it| &self.machines[it]),
                format!("pod.{}.", pod.id.uid),
            );
            machine
                .is_some_and(|it| it.is_off || (it.has_joined() && it.tasks.iter().any(|id| id.starts_with(&prefix))))
        };
        self.pods.len() == self.replicas && self.pods.values().all(runs)
    }

    /// Also: no task is left without a pod, except the room for system pods.
    fn is_settled(&self) -> bool {
        let is_current = |(name, machine): (&String, &Machine)| {
            let pods = self.pods.values().filter(|pod| pod.node.as_ref() == Some(name));
            let has_node = machine.has_joined()
                && (machine.minor, self.state.generation_at(name)) == (self.wanted.0, Some(self.wanted.1));
            machine.is_off
                || (machine.tasks.iter().filter(|id| !id.starts_with("pod.spare-")).count() == pods.count()
                    && (has_node || (machine.is_contested && machine.executor.is_none())))
        };
        self.runs_all_pods() && self.machines.iter().all(is_current)
    }
}

fn run(changes: &[(Change, u64)], bug: Option<Bug>) -> Result<(), TestCaseError> {
    let mut site = Site::new(bug);
    for (change, seconds) in changes {
        site.change(*change);
        (0..*seconds).for_each(|_| site.tick());
    }
    prop_assert!(
        site.machines.values().all(|it| !it.is_downgraded),
        "a version went down"
    );
    site.replicas += 1;
    prop_assert!(site.reaches(120, Site::runs_all_pods), "a pod does not run");
    site.change(Change::NewGeneration);
    prop_assert!(site.reaches(400, Site::is_settled), "the rollout does not end");

    (0..NAMES.len()).for_each(|index| site.change(Change::AgentFills(index)));
    site.reaches(30, |site| {
        site.machines
            .values()
            .all(|it| it.offers.is_empty() && it.free() == Size::default())
    });
    site.change(Change::Upgrade);
    if changes.len().is_multiple_of(2) {
        // A rollback, before the first new node has joined.
        site.reaches(60, |site| site.machines.values().any(|it| it.minor == site.wanted.0));
        site.change(Change::FrameworkRestarts);
        site.change(Change::NewGeneration);
    }
    prop_assert!(site.reaches(400, Site::is_settled), "evicted pods do not return");
    let spare = site.machines["a"]
        .tasks
        .iter()
        .filter(|id| id.starts_with("pod.spare-"));
    prop_assert_eq!(size_of_tasks(spare), spare::SPARE, "the room for system pods is lost");
    Ok(())
}

fn search(bug: Option<Bug>) -> Result<(), String> {
    let change = prop_oneof![
        Just(Change::Upgrade),
        Just(Change::NewGeneration),
        Just(Change::FrameworkRestarts),
        Just(Change::MastersRestored),
        Just(Change::PowerCut),
        (1..3_usize).prop_map(Change::AgentVanishes),
        (1..3_usize).prop_map(Change::AgentFills),
    ];
    let cases = std::env::var("MESORAFT_SEEDS").map_or(60, |count| count.parse().unwrap());
    let config = Config {
        cases,
        max_shrink_iters: bug.map_or(1000, |_| 0),
        failure_persistence: None,
        ..Config::default()
    };
    let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::default()));
    let changes = prop::collection::vec((change, 0..20_u64), 0..10);
    runner
        .run(&changes, |changes| run(&changes, bug))
        .map_err(|error| error.to_string())
}

#[test]
fn after_any_recovery_a_new_pod_runs_no_version_is_lower_and_evicted_pods_return() {
    search(None).unwrap();
}

#[test]
fn each_check_of_the_recoveries_finds_an_injected_bug() {
    for (bug, symptom) in [
        (Bug::AsksAboutInventedAgent, "a pod does not run"),
        (Bug::StartsWithFirstVersion, "a version went down"),
        (Bug::StopsWithoutReoffer, "evicted pods do not return"),
    ] {
        let failure = search(Some(bug)).unwrap_err();
        assert!(failure.contains(symptom), "{bug:?}: {failure}");
    }
}
