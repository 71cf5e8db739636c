//! The state against a small model of master, executor and API server, which checks the invariants at every action.

mod recovery;
mod rollout;
mod sharing;

use proptest::prelude::*;
use proto::ext::resource::{allocated, scalar};
use proto::v1::master::response::{GetAgents, get_agents};
use proto::v1::scheduler::event;
use proto::v1::{AgentInfo, Attribute, Offer, OfferId, agent_info, task_status, value};
use tokio::sync::oneshot;

use super::*;
use crate::kubelet_mode::framework::config::MemoryAccounting;
use crate::kubelet_mode::framework::pod::PodName;
use crate::kubelet_mode::framework::resources::PodResources;
use crate::kubelet_mode::node::NodePrograms;
use crate::kubelet_mode::node::protocol::{Order, encode};

const AGENT: &str = "S1";
const NODE: &str = "n1";
const EXECUTOR: &str = "node.1-unlimited";
const POD: Size = Size {
    millicores: 1000,
    megabytes: 100,
};
/// So many of them fit.
const ROOM: usize = 3;
const TOTAL: Size = Size {
    millicores: ROOM as u64 * POD.millicores,
    megabytes: ROOM as u64 * POD.megabytes,
};

#[derive(Clone, Debug)]
enum Step {
    Create,
    /// kube-scheduler asks to bind every pod that has no node.
    Schedule,
    Delete(usize),
    Offer,
    /// One of the actions that are under way arrives, or is lost.
    Deliver(usize),
    Lose(usize),
    Wait(u64),
    MasterDies,
    FrameworkDies,
}

struct World {
    state: State,
    now: Instant,
    counter: u64,
    pods: BTreeMap<String, Facts>,
    /// Of pods.
    tasks: BTreeSet<String>,
    offer: Option<OfferId>,
    is_suppressed: bool,
    under_way: Vec<Action>,
    /// What another framework uses, and whether it takes all that is not offered to this one.
    rival: Size,
    is_rival_greedy: bool,
    is_managed: bool,
    /// By uid.
    removed: BTreeMap<String, Removal>,
}

fn resources(size: Size) -> PodResources {
    PodResources {
        requests: size.demand(),
        limit_megabytes: f64::INFINITY,
        capped_megabytes: size.demand().mem,
    }
}

fn size_of_tasks<'a>(ids: impl IntoIterator<Item = &'a String>) -> Size {
    let size = |id: &String| match Purpose::parse(id) {
        Some(Purpose::Pod { size, .. }) => size,
        _ => Size::default(),
    };
    ids.into_iter().map(size).fold(Size::default(), Size::plus)
}

fn state(nonce: u64, now: Instant) -> State {
    let config = KubeletsConfig {
        extender_port: 0,
        attributes: Vec::new(),
        bootstrap_kubeconfig: "bootstrap".into(),
        executor: "mesoraft".to_owned(),
        programs: NodePrograms {
            kubelet: "kubelet".to_owned(),
            kube_proxy: None,
            runtime_socket: "socket".into(),
        },
        cluster_dns: Vec::new(),
        kubelet_config: None,
        kube_proxy_flags: Vec::new(),
        container_megabytes: 64,
        drain_timeout: Duration::from_secs(60),
        memory_accounting: MemoryAccounting::default(),
        is_managed: false,
        programs_url: None,
        kubelet_flags: Vec::new(),
    };
    State::new(config, vec!["*".to_owned()], nonce << 32, now)
}

impl World {
    fn new() -> Self {
        let now = Instant::now();
        let mut world = World {
            state: state(0, now),
            now,
            counter: 0,
            pods: BTreeMap::new(),
            tasks: BTreeSet::new(),
            offer: None,
            is_suppressed: false,
            under_way: Vec::new(),
            rival: Size::default(),
            is_rival_greedy: false,
            is_managed: false,
            removed: BTreeMap::new(),
        };
        world.take(&Step::FrameworkDies);
        world.deliver_all();
        world
    }

    fn feed(&mut self, inputs: Vec<Input>) {
        self.under_way
            .extend(self.state.step(inputs, self.now, SystemTime::UNIX_EPOCH));
    }

    fn event(&mut self, fill: impl FnOnce(&mut Event)) {
        let mut event = Box::default();
        fill(&mut event);
        self.feed(vec![Input::Mesos(event)]);
    }

    fn update(&mut self, id: &str, state: TaskState) {
        let status = TaskStatus {
            task_id: id.into(),
            agent_id: Some(AGENT.into()),
            state: state.into(),
            ..TaskStatus::default()
        };
        self.event(|event| event.update = Some(event::Update { status }));
    }

    fn store(&mut self, pod: Facts) {
        self.pods.insert(pod.id.uid.clone(), pod.clone());
        self.feed(vec![Input::Pod(Box::new(pod))]);
    }

    fn take(&mut self, step: &Step) {
        self.counter += 1;
        match *step {
            Step::Create => {
                let id = PodName {
                    uid: self.counter.to_string(),
                    ..PodName::default()
                };
                self.store(Facts {
                    id,
                    resources: resources(POD),
                    ..Facts::default()
                });
            }
            Step::Schedule => {
                let bind = |pod: &Facts| {
                    Input::Bind(Bind {
                        pod: pod.id.clone(),
                        node: NODE.to_owned(),
                        reply: oneshot::channel().0,
                    })
                };
                self.feed(self.pods.values().filter(|pod| pod.node.is_none()).map(bind).collect());
            }
            Step::Delete(index) => {
                if let Some(uid) = self.pods.keys().nth(index).cloned() {
                    self.pods.remove(&uid);
                    self.feed(vec![Input::PodGone(uid)]);
                }
            }
            Step::Offer => self.make_offer(),
            Step::Deliver(index) | Step::Lose(index) if index >= self.under_way.len() => {}
            Step::Deliver(index) => {
                // Wants keep their order.
                let first_want = self
                    .under_way
                    .iter()
                    .position(|action| matches!(action, Action::Want(_)));
                let action = self.under_way.remove(first_want.unwrap_or(index).min(index));
                self.deliver(action);
            }
            Step::Lose(index) => match self.under_way.remove(index) {
                Action::Launch(offers, _) | Action::Decline(offers) => self.feed(vec![Input::CallFailed(offers)]),
                Action::Want(_) => self.feed(vec![Input::CallFailed(Vec::new())]),
                _ => {}
            },
            Step::Wait(seconds) => {
                // Requests time out.
                self.deliver_all();
                self.now += Duration::from_secs(seconds);
                self.feed(Vec::new());
            }
            Step::MasterDies => {
                (self.offer, self.is_suppressed) = (None, false);
                self.feed(vec![Input::Disconnected, Input::Subscribed]);
            }
            Step::FrameworkDies => self.restart(),
        }
    }

    /// What the dead process has sent may still arrive.
    fn restart(&mut self) {
        self.state = state(self.counter, self.now);
        self.state.config.is_managed = self.is_managed;
        let agent_info = AgentInfo {
            id: Some(AGENT.into()),
            hostname: NODE.to_owned(),
            ..AgentInfo::default()
        };
        let agents = vec![get_agents::Agent {
            capabilities: vec![agent_info::Capability {
                r#type: Some(agent_info::capability::Type::TaskResourceLimits.into()),
            }],
            agent_info,
            active: true,
            ..Default::default()
        }];
        let node = NodeFacts::Ours {
            agent: AGENT.to_owned(),
            labels: BTreeMap::new(),
            standing: Standing::default(),
            is_kubelet_ready: Some(true),
        };
        self.feed(vec![
            Input::Agents(Arc::new(Agents::of(
                &GetAgents {
                    agents,
                    ..GetAgents::default()
                },
                &[],
            ))),
            Input::Cluster([(NODE.to_owned(), node)].into(), [(String::new(), None)].into()),
            Input::Pods(self.pods.clone()),
        ]);
        self.take(&Step::MasterDies);
    }

    fn used(&self) -> Size {
        size_of_tasks(&self.tasks).plus(self.rival)
    }

    fn make_offer(&mut self) {
        let free = TOTAL.beyond(self.used());
        match self.offer {
            None if self.is_rival_greedy => self.rival = self.rival.plus(free),
            None if !self.is_suppressed => self.send_offer(free),
            _ => {}
        }
    }

    fn send_offer(&mut self, size: Size) {
        let offers = vec![Offer {
            id: self.offer.insert(self.counter.to_string().into()).clone(),
            agent_id: AGENT.into(),
            executor_ids: vec![EXECUTOR.into()],
            resources: size
                .demand()
                .amounts()
                .map(|(name, amount)| allocated(scalar(name, amount), "*"))
                .collect(),
            ..Offer::default()
        }];
        self.event(|event| event.offers = Some(event::Offers { offers }));
    }

    fn deliver_all(&mut self) {
        while !self.under_way.is_empty() {
            self.take(&Step::Deliver(0));
        }
    }

    fn answer(&mut self, id: &str) {
        let runs = id == EXECUTOR || self.tasks.contains(id);
        self.update(
            id,
            if runs {
                TaskState::TaskRunning
            } else {
                TaskState::TaskUnknown
            },
        );
    }

    fn deliver(&mut self, action: Action) {
        match action {
            Action::Launch(offers, tasks) => {
                if self.offer.take_if(|offer| offers.contains(offer)).is_some() {
                    self.tasks.extend(tasks.iter().map(|task| task.task_id.value.clone()));
                }
                assert_eq!(
                    self.used().beyond(TOTAL),
                    Size::default(),
                    "more was launched than offered"
                );
                tasks.iter().for_each(|task| self.answer(&task.task_id.value));
            }
            Action::Decline(offers) => drop(self.offer.take_if(|offer| offers.contains(offer))),
            Action::Want(roles) => self.is_suppressed = roles.is_empty(),
            Action::Reconcile(tasks) => tasks.iter().for_each(|(id, _)| self.answer(id)),
            Action::ReconcileAll(_) => self
                .tasks
                .clone()
                .iter()
                .map(String::as_str)
                .chain([EXECUTOR, LAST_QUESTION])
                .for_each(|id| self.answer(id)),
            Action::Tell {
                order: Order::Report, ..
            } => {
                let data = encode(&Report {
                    is_started: true,
                    has_joined: true,
                    bursts: Some(true),
                    ..Report::default()
                });
                self.event(|event| {
                    event.message = Some(event::Message {
                        agent_id: AGENT.into(),
                        executor_id: EXECUTOR.into(),
                        data,
                    })
                });
            }
            Action::Tell {
                order: Order::Release(ids) | Order::Shrink(ids),
                ..
            } => {
                self.tasks.retain(|id| !ids.contains(id));
                ids.iter().for_each(|id| self.update(id, TaskState::TaskFinished));
            }
            Action::Exchange {
                agent, executor, order, ..
            } => {
                let before = self.used();
                self.deliver(Action::Tell { agent, executor, order });
                self.send_offer(before.beyond(self.used()));
            }
            Action::Bind { pod, node, with, .. } => {
                if let Some(pod) = self.pods.get(&pod.uid).filter(|pod| pod.node.is_none()) {
                    self.store(Facts {
                        node: Some(node),
                        bound_with: with,
                        ..pod.clone()
                    });
                }
            }
            Action::Verify { pod, task } if self.pods.get(&pod.uid).is_none_or(|pod| pod.node.is_none()) => {
                self.feed(vec![Input::Unbound(task)])
            }
            Action::Remove { pod, how, .. } => {
                // Budgets forbid every eviction.
                self.store(Facts {
                    is_deleted: how != Removal::Evict,
                    ..self.pods[&pod.uid].clone()
                });
                self.removed.insert(pod.uid, how);
            }
            Action::Tell { .. } => panic!("a healthy node was stopped"),
            _ => {}
        }
        // A pod that was resized may have replaced its task.
        for pod in self
            .pods
            .values()
            .filter(|pod| pod.node.is_some() && pod.resources == resources(POD))
        {
            assert!(
                self.tasks.contains(&pod.bound_with.as_ref().unwrap().0),
                "a bound pod has no task"
            );
        }
    }

    fn repeat(&mut self, steps: &[Step], times: usize) {
        (0..times).flat_map(|_| steps).for_each(|step| self.take(step));
    }
}

#[test]
fn only_agents_with_the_attributes_and_without_another_kubelet_become_nodes() {
    let agent = |(name, pool): (&str, &str)| {
        let attribute = Attribute {
            name: "pool".to_owned(),
            r#type: value::Type::Text.into(),
            text: Some(value::Text { value: pool.to_owned() }),
            ..Attribute::default()
        };
        let agent_info = AgentInfo {
            id: Some(name.into()),
            hostname: name.to_owned(),
            attributes: vec![attribute],
            ..AgentInfo::default()
        };
        get_agents::Agent {
            agent_info,
            active: true,
            ..Default::default()
        }
    };
    let agents = [("chosen", "web"), ("other", "batch"), ("taken", "web")]
        .map(agent)
        .to_vec();
    let mut world = World::new();
    world.state.config.attributes = vec![("pool".to_owned(), "web".to_owned())];
    world.feed(vec![
        Input::Agents(Arc::new(Agents::of(
            &GetAgents {
                agents,
                ..GetAgents::default()
            },
            &[],
        ))),
        Input::Cluster([("taken".to_owned(), NodeFacts::Foreign)].into(), BTreeMap::new()),
    ]);
    world.take(&Step::Wait(1));
    assert_eq!(world.state.vacant, ["chosen".to_owned()].into());
}

/// kube-scheduler asks about the only pod.
fn ask(world: &mut World) {
    world.feed(vec![Input::Filter(Box::new(Filter {
        pod: world.pods.values().next().unwrap().clone(),
        nodes: [NODE.to_owned()].into(),
        reply: oneshot::channel().0,
    }))]);
}

#[test]
fn a_refused_pod_is_not_forgotten_when_its_offer_goes_before_the_scheduler_comes() {
    let mut world = World::new();
    world.repeat(&[Step::Create, Step::Wait(4), Step::Wait(1)], 1);
    ask(&mut world);
    world.repeat(&[Step::Wait(1), Step::Offer], 1);
    world.repeat(&[Step::Wait(1)], 6);
    assert!(world.offer.is_none(), "it is still held");
    assert!(world.under_way.iter().any(|action| matches!(action, Action::Nudge(_))));
    world.deliver_all();
    ask(&mut world);
    assert!(matches!(&world.under_way[..], [Action::Want(roles)] if !roles.is_empty()));
}

#[test]
fn nudges_are_repeated_with_backoff_while_a_pending_pod_is_not_tracked() {
    let nudges_within = |world: &mut World, seconds| {
        let is_nudged = |_: &u32| {
            world.take(&Step::Wait(1));
            world.under_way.iter().any(|action| matches!(action, Action::Nudge(_)))
        };
        (0..seconds).filter(is_nudged).count()
    };
    // The process that refused the pod is gone, or kube-scheduler does not come for its offer.
    for cause in [Step::FrameworkDies, Step::Offer] {
        let mut world = World::new();
        assert!(nudges_within(&mut world, 400) <= 1, "no pod is pending");
        world.take(&Step::Create);
        ask(&mut world);
        world.repeat(&[Step::Wait(1), cause], 1);
        nudges_within(&mut world, 40);
        assert!((5..20).contains(&nudges_within(&mut world, 300)));
        assert_eq!(nudges_within(&mut world, 100), 0);
    }
}

#[test]
fn an_offer_that_always_comes_after_the_filter_is_held_until_the_scheduler_is_back() {
    let mut world = World::new();
    world.repeat(&[Step::Create, Step::Wait(4), Step::Wait(1)], 1);
    let mut is_held_after_back_off = || {
        ask(&mut world);
        world.repeat(&[Step::Wait(1), Step::Offer], 1);
        world.repeat(&[Step::Wait(1)], 10);
        world.offer.is_some()
    };
    assert_eq!([(); 3].map(|()| is_held_after_back_off()), [false, false, true]);
}

#[test]
fn a_launch_that_is_lost_in_a_failover_is_retried_without_delay() {
    let mut world = World::new();
    world.repeat(&[Step::Create, Step::Wait(4), Step::Wait(1), Step::Schedule], 1);
    world.repeat(&[Step::Wait(0), Step::Offer], 1);
    assert!(matches!(world.under_way[..], [Action::Launch(..)]));
    world.repeat(&[Step::Lose(0), Step::MasterDies], 1);
    let Action::Reconcile(tasks) = world.under_way.remove(0) else {
        panic!("the launch is not reconciled")
    };
    // As a master answers for an agent that it knows.
    let status = TaskStatus {
        task_id: tasks[0].0.as_str().into(),
        state: TaskState::TaskGone.into(),
        reason: Some(task_status::Reason::Reconciliation.into()),
        ..TaskStatus::default()
    };
    world.event(|event| event.update = Some(event::Update { status }));
    world.repeat(&[Step::Wait(0), Step::Offer, Step::Wait(0)], 1);
    assert!(world.pods.values().all(|pod| pod.node.is_some()));
}

#[test]
fn a_node_stays_ready_until_its_agent_reregisters_or_is_removed() {
    let mut world = World::new();
    world.repeat(&[Step::Wait(4), Step::Wait(1)], 1);
    let info = AgentInfo {
        id: Some(AGENT.into()),
        ..AgentInfo::default()
    };
    for (recovered_agents, is_ready) in [(vec![info.clone()], true), (vec![info], true), (Vec::new(), false)] {
        let listed = GetAgents {
            recovered_agents,
            agents: Vec::new(),
        };
        let agents = Agents::of(&listed, &[]).with_recovered(&world.state.agents);
        world.feed(vec![Input::Agents(Arc::new(agents))]);
        assert_eq!(world.state.standing(NODE).is_ready(), is_ready);
    }
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        2 => Just(Step::Create),
        4 => Just(Step::Schedule),
        2 => (0..4_usize).prop_map(Step::Delete),
        4 => Just(Step::Offer),
        12 => (0..3_usize).prop_map(Step::Deliver),
        2 => (0..3_usize).prop_map(Step::Lose),
        3 => prop_oneof![Just(1), Just(4), Just(25)].prop_map(Step::Wait),
        1 => Just(Step::MasterDies),
        1 => Just(Step::FrameworkDies),
    ]
}

proptest! {
    #[test]
    fn whatever_dies_or_is_lost_bound_pods_have_tasks_and_nothing_else_is_kept(steps in prop::collection::vec(step(), 1..200)) {
        let mut world = World::new();
        world.repeat(&steps, 1);
        world.repeat(&[Step::Schedule, Step::Offer, Step::Wait(2)], 25);
        world.repeat(&[Step::Offer, Step::Wait(5)], 8);
        let bound = world.pods.values().filter(|pod| pod.node.is_some()).count();
        prop_assert_eq!(bound, world.pods.len().min(ROOM));
        prop_assert_eq!(world.tasks.len(), bound);
        prop_assert!(world.removed.is_empty(), "a pod was removed from a healthy node");
        prop_assert!(world.is_suppressed && world.offer.is_none());
    }
}
