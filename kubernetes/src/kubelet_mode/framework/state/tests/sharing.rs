//! A node with 300 MB beside another framework.

use kube::core::Selector;

use super::*;

fn memory(megabytes: u64) -> Size {
    Size {
        millicores: 10,
        megabytes,
    }
}

fn pod(uid: &str, megabytes: u64, priority: i32) -> Facts {
    Facts {
        id: PodName {
            uid: uid.to_owned(),
            ..PodName::default()
        },
        labels: [("app".to_owned(), uid.to_owned())].into(),
        resources: resources(memory(megabytes)),
        priority,
        may_preempt: true,
        ..Facts::default()
    }
}

impl World {
    /// Runs these pods, and gives the other framework so much.
    fn shared(pods: &[Facts], rival_megabytes: u64) -> World {
        let mut world = World::new();
        pods.iter().for_each(|pod| world.store(pod.clone()));
        world.rival = memory(rival_megabytes);
        world.schedule();
        assert!(world.pods.values().all(|pod| pod.node.is_some()));
        world
    }

    fn pass(&mut self, seconds: usize) {
        self.repeat(&[Step::Offer, Step::Wait(1)], seconds);
    }

    fn schedule(&mut self) {
        self.repeat(&[Step::Schedule, Step::Offer, Step::Wait(1)], 12);
    }

    fn delete(&mut self, uid: &str) {
        self.take(&Step::Delete(self.pods.keys().position(|it| it == uid).unwrap()));
    }

    fn megabytes(&self, uid: &str) -> u64 {
        size_of_tasks(self.tasks.iter().filter(|id| id.starts_with(&format!("pod.{uid}.")))).megabytes
    }

    fn resize(&mut self, uid: &str, megabytes: u64) {
        self.store(Facts {
            resources: resources(memory(megabytes)),
            ..self.pods[uid].clone()
        });
        self.pass(60);
    }

    /// The pod passes kube-scheduler's own filters. Returns who is evicted for it.
    fn victims_of(&mut self, pod: Facts) -> Vec<&str> {
        self.store(pod.clone());
        let filter = Filter {
            pod,
            nodes: vec![NODE.to_owned()],
            reply: oneshot::channel().0,
        };
        self.feed(vec![Input::Filter(Box::new(filter))]);
        self.pass(15);
        self.removed.keys().map(String::as_str).collect()
    }

    fn approves(&mut self, pod: Facts, victim: &str) -> bool {
        self.store(pod.clone());
        let ((reply, mut nodes), victims) = (oneshot::channel(), [(NODE.to_owned(), vec![victim.to_owned()])].into());
        self.feed(vec![Input::Preempt(Box::new(Preempt { pod, victims, reply }))]);
        self.deliver_all();
        self.offer_and_wait(Duration::from_millis(200));
        !nodes.try_recv().unwrap().is_empty()
    }

    fn offer_and_wait(&mut self, time: Duration) {
        self.make_offer();
        self.now += time;
        self.feed(Vec::new());
    }
}

#[test]
fn only_the_necessary_victims_of_the_lowest_priority_are_evicted() {
    let world = || World::shared(&[pod("a", 60, 1), pod("b", 60, 2), pod("c", 60, 9)], 90);
    assert!(world().victims_of(pod("fits", 30, 5)).is_empty());
    assert_eq!(world().victims_of(pod("new", 90, 5)), ["a"]);
    assert_eq!(world().victims_of(pod("new", 150, 5)), ["a", "b"]);
    assert!(world().victims_of(pod("hopeless", 151, 5)).is_empty());
    assert!(
        world()
            .victims_of(Facts {
                may_preempt: false,
                ..pod("polite", 90, 5)
            })
            .is_empty()
    );

    let mut world = world();
    let selector = Selector::from_iter([("app", "a")]);
    world.feed(vec![Input::Budgets(vec![Budget {
        name: "budget".to_owned(),
        namespace: String::new(),
        selector,
        allowed: 0,
    }])]);
    assert_eq!(world.victims_of(pod("new", 90, 5)), ["b"]);
}

#[test]
fn a_preemptor_gets_its_room_although_victims_are_slow_and_the_master_dies() {
    let mut world = World::shared(&[pod("a", 100, 0), pod("b", 100, 0)], 50);
    assert_eq!(world.victims_of(pod("new", 250, 5)), ["a", "b"]);
    world.is_rival_greedy = true;
    world.delete("a");
    world.take(&Step::MasterDies);
    world.pass(120);
    world.delete("b");
    world.schedule();
    assert_eq!((world.megabytes("new"), world.tasks.len()), (250, 1));
}

#[test]
fn the_schedulers_victims_are_evicted_only_once_that_helps() {
    assert!(World::shared(&[pod("a", 150, 0)], 100).approves(pod("new", 200, 5), "a"));
    let mut world = World::shared(&[pod("a", 150, 0)], 101);
    assert!(!world.approves(pod("new", 200, 5), "a"));
    world.pass(60);
    assert!(world.removed.is_empty());
    world.rival = Size::default();
    world.pass(15);
    assert_eq!(world.removed["a"], Removal::Preempt);
}

#[test]
fn a_successor_gets_the_room_of_its_predecessor_and_otherwise_it_is_returned() {
    let daemon = |uid| Facts {
        workload: Some("net".to_owned()),
        ..pod(uid, 100, 0)
    };
    let mut world = World::shared(&[daemon("old")], 200);
    world.is_rival_greedy = true;
    world.delete("old");
    world.take(&Step::MasterDies);
    world.pass(3);
    world.store(pod("another", 100, 0));
    world.store(daemon("new"));
    world.schedule();
    assert_eq!((world.megabytes("new"), world.megabytes("another")), (100, 0));
    world.delete("another");
    world.delete("new");
    world.pass(15);
    assert_eq!(world.rival.megabytes, 300);
}

#[test]
fn a_resize_waits_for_room_and_returns_what_it_frees() {
    let mut world = World::shared(&[pod("a", 100, 0)], 200);
    world.resize("a", 150);
    assert_eq!(world.megabytes("a"), 100);
    world.rival = Size::default();
    world.pass(5);
    assert_eq!(world.megabytes("a"), 150);
    world.resize("a", 120);
    assert_eq!(world.megabytes("a"), 120);
    world.is_rival_greedy = true;
    world.resize("a", 40);
    world.take(&Step::FrameworkDies);
    world.pass(60);
    assert_eq!((world.megabytes("a"), world.rival.megabytes), (40, 260));
    assert!(world.removed.is_empty());
}

#[test]
fn a_killed_task_removes_only_its_pod() {
    let mut world = World::shared(&[pod("a", 100, 0), pod("b", 100, 0)], 0);
    world.update(&world.tasks.first().unwrap().clone(), TaskState::TaskKilling);
    world.pass(18);
    assert_eq!(world.removed, [("a".to_owned(), Removal::Evict)].into());
    world.pass(10);
    assert_eq!(world.removed, [("a".to_owned(), Removal::Delete)].into());
}

#[test]
fn system_pods_start_and_are_replaced_beside_a_framework_that_takes_everything() {
    use crate::kubelet_mode::framework::state::spare::{SPARE, SYSTEM_PRIORITY};
    let spare = |world: &World| size_of_tasks(world.tasks.iter().filter(|id| id.starts_with("pod.spare-")));
    let mut world = World::new();
    world.is_managed = true;
    world.take(&Step::FrameworkDies);
    world.pass(5);
    assert_eq!(spare(&world), SPARE);
    world.is_rival_greedy = true;
    for step in [Step::MasterDies, Step::FrameworkDies] {
        world.take(&step);
        world.pass(60);
    }

    world.store(pod("ordinary", 50, SYSTEM_PRIORITY - 1));
    for uid in ["dns", "metrics"] {
        world.store(pod(uid, 100, SYSTEM_PRIORITY));
    }
    world.schedule();
    assert_eq!(
        ["ordinary", "dns", "metrics"].map(|uid| world.megabytes(uid)),
        [0, 100, 100]
    );
    for uid in ["ordinary", "dns", "metrics"] {
        world.delete(uid);
    }
    world.pass(60);
    assert_eq!(spare(&world), SPARE);
}
