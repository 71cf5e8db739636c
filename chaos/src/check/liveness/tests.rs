//! Each situation of the rule: a pause just within its bound holds, and one just beyond is found.

use std::time::Duration;

use super::periods::{ADAPTATION, BUSY_MACHINE, DETECTION, PROBING};
use super::*;
use crate::check::Finding;
use crate::check::fixture::{Story, violated};
use crate::conditions::Conditions;
use crate::fault::FaultKind;
use crate::history::{FaultRecord, Micros, Operation, Phase, Record};

const MS: Micros = 1_000;
/// The bound with round trips of 2 ms and syncs of 4 ms.
const NEAR: Micros = DETECTION + PROBING + 40 * MS;

fn slow(round_trip: u64, sync: u64) -> Conditions {
    Conditions::slow(Duration::from_millis(round_trip), Duration::from_millis(sync))
}

fn cut(links: &[(&str, &str)]) -> Conditions {
    Conditions::cut(links.iter().map(|(from, to)| ((*from).to_owned(), (*to).to_owned())))
}

#[derive(Clone)]
struct Scene {
    story: Story,
    faults: Vec<FaultRecord>,
}

impl Scene {
    fn of(mut story: Story) -> Scene {
        story.phase(Phase::Faults);
        let faults = Vec::new();
        Scene { story, faults }
    }

    fn new(masters: usize) -> Scene {
        Scene::of(Story::on(slow(2, 4).append_to("")).with_masters(masters))
    }

    /// The probe writes until the cluster must have adapted.
    fn settle(mut self) -> Scene {
        for _ in 0..=ADAPTATION / (100 * MS) {
            self.story.now += 100 * MS;
            self.write(probe::CLIENT);
        }
        self
    }

    fn write(&mut self, client: &str) {
        let (object, value) = ("weight/a".to_owned(), self.story.now.to_string());
        let call = self.story.begin(client, Operation::Write { object, value });
        self.story.ok(call, "");
    }

    fn begin(mut self, kind: FaultKind, targets: &[&str], conditions: Option<Conditions>) -> Scene {
        let fault = FaultRecord {
            at: self.story.now,
            number: self.faults.len() as u64,
            kind,
            targets: targets.iter().map(|target| (*target).to_owned()).collect(),
            detail: conditions.map_or(String::new(), |conditions| conditions.append_to("")),
            ended: false,
        };
        self.story.record(Record::Fault(fault.clone()));
        self.faults.push(fault);
        self
    }

    fn end(mut self, number: usize) -> Scene {
        self.story.record(Record::Fault(FaultRecord {
            at: self.story.now,
            ended: true,
            ..self.faults[number].clone()
        }));
        self
    }

    fn after_pause(&self, pause: Micros) -> Finding {
        let mut scene = self.clone();
        scene.story.now += pause;
        scene.write(probe::CLIENT);
        scene.story.phase(Phase::End);
        scene.story.judge(&RULE)
    }

    #[track_caller]
    fn allows(&self, bound: Micros) {
        let within = self.after_pause(bound - MS);
        assert!(matches!(within, Finding::Held { .. }), "{within:?}");
        assert_eq!(violated(&self.after_pause(bound + MS)).len(), 1);
    }

    #[track_caller]
    fn requires_nothing(&self) {
        let finding = self.after_pause(100 * ADAPTATION);
        assert!(!matches!(finding, Finding::Violated { .. }), "{finding:?}");
    }
}

#[test]
fn a_silent_leader_is_replaced_within_the_bound_of_the_steady_conditions() {
    let near = Scene::new(3).settle();
    near.allows(NEAR);
    near.begin(FaultKind::Pause, &["a"], None).allows(NEAR);
    let far = Some(slow(300, 500).everywhere(true));
    let far = Scene::new(3).begin(FaultKind::Delay, &[], far).settle();
    far.begin(FaultKind::Kill, &["a"], None).allows(NEAR + 5_500 * MS);
}

#[test]
fn other_changes_and_failures_soon_after_a_change_get_time_to_adapt() {
    let paused = Scene::new(5).begin(FaultKind::Pause, &["a"], None);
    paused.allows(ADAPTATION + NEAR);
    paused.settle().end(0).allows(ADAPTATION + NEAR);
    let first = Scene::new(5).settle().begin(FaultKind::Kill, &["a"], None);
    first.begin(FaultKind::Kill, &["b"], None).allows(ADAPTATION + NEAR);
    // Neither agents nor wall clocks are a reason.
    let steady = Scene::new(3).settle().begin(FaultKind::AgentKill, &["x"], None);
    steady.begin(FaultKind::ClockJump, &["a"], None).allows(NEAR);
}

#[test]
fn a_limping_or_hung_master_counts_only_when_the_majority_needs_it() {
    for conditions in [slow(0, 500), Conditions::hung()] {
        let limping = Scene::new(3)
            .settle()
            .begin(FaultKind::DiskSlow, &["a"], Some(conditions));
        limping.allows(ADAPTATION + NEAR);
        limping.settle().allows(NEAR);
    }
    let alone = Scene::new(3).begin(FaultKind::Kill, &["b"], None);
    let needed = alone.clone().begin(FaultKind::DiskSlow, &["a"], Some(slow(0, 500)));
    needed.settle().allows(NEAR + 2_500 * MS);
    alone
        .begin(FaultKind::DiskSlow, &["a"], Some(Conditions::hung()))
        .requires_nothing();
}

#[test]
fn partial_partitions_require_progress_if_raft_can_elect_a_leader_in_them() {
    let partition = |masters, links: &[_]| Scene::new(masters).begin(FaultKind::PartitionRing, &[], Some(cut(links)));
    partition(3, &[("a", "c")]).settle().allows(NEAR);
    partition(3, &[("a", "c"), ("b", "a"), ("c", "b")]).requires_nothing();
    let one_follower = [("a", "c"), ("a", "d"), ("a", "e")];
    partition(5, &one_follower).allows(ADAPTATION + NEAR);
    let ring = [("a", "c"), ("a", "d"), ("b", "d"), ("b", "e"), ("c", "e")];
    partition(5, &ring).allows(ADAPTATION + NEAR);
    // In a chain of five both ends may have the most complete logs.
    partition(5, &[&ring[..], &[("a", "e")]].concat()).requires_nothing();
}

#[test]
fn the_majority_follows_the_membership() {
    let joining = Scene::new(3).begin(FaultKind::AddMember, &["d"], None).settle();
    joining.allows(ADAPTATION + NEAR);
    joining.clone().begin(FaultKind::Kill, &["a"], None).requires_nothing();
    let four = joining.end(0).begin(FaultKind::Kill, &["a"], None);
    four.allows(ADAPTATION + NEAR);
    four.clone().begin(FaultKind::Kill, &["b"], None).requires_nothing();
    let three = four.begin(FaultKind::RemoveMember, &["a"], None).end(2);
    three.begin(FaultKind::Kill, &["b"], None).allows(ADAPTATION + NEAR);
}

#[test]
fn erratic_links_and_explicit_timers_always_get_the_fallback() {
    let erratic = |everywhere| {
        let conditions = Conditions::erratic().everywhere(everywhere);
        Scene::new(3).begin(FaultKind::Loss, &["a"], Some(conditions))
    };
    erratic(false).settle().allows(ADAPTATION + NEAR);
    erratic(true).requires_nothing();
    let fixed = Scene::of(Story::on(slow(2, 4).fixed_timers(true).append_to(""))).settle();
    fixed.allows(ADAPTATION + NEAR);
    fixed
        .begin(FaultKind::Delay, &["a"], Some(slow(300, 0)))
        .requires_nothing();
}

#[test]
fn a_cluster_that_never_writes_is_found_and_other_calls_do_not_excuse_it() {
    let mut scene = Scene::new(3).begin(FaultKind::Delay, &[], Some(slow(30, 0).everywhere(true)));
    for _ in 0..200 {
        scene.story.now += 100 * MS;
        scene.write("a workload");
    }
    scene.story.phase(Phase::End);
    assert_eq!(violated(&scene.story.judge(&RULE)), [vec![3]]);
}

#[test]
fn real_processes_get_slack_and_histories_without_conditions_have_nothing_to_check() {
    let mut history = Scene::new(3).settle().story.history();
    if let Record::Run(run) = &mut history.records[0] {
        run.harness = "processes".to_owned();
    }
    let bound = periods(&Facts::of(&history))[0].bound;
    assert_eq!(bound.map(|bound| bound.pause), Ok(NEAR + BUSY_MACHINE));
    let earlier = Scene::of(Story::on("2 cores".to_owned()));
    assert_eq!(earlier.after_pause(100 * ADAPTATION), Finding::NothingToCheck);
    Scene::new(3).begin(FaultKind::Delay, &["a"], None).requires_nothing();
}

#[test]
fn writes_go_on_after_a_backup_with_a_paused_autopilot_and_when_only_agents_fail() {
    let during = |kind: FaultKind, targets: &[&str]| {
        let mut scene = Scene::new(3);
        scene.story.record(Record::Fault(FaultRecord {
            at: scene.story.now,
            number: 99,
            kind,
            targets: targets.iter().map(|it| (*it).to_owned()).collect(),
            detail: String::new(),
            ended: false,
        }));
        scene
    };
    during(FaultKind::Restore, &[]).settle().allows(NEAR);
    during(FaultKind::OneWay, &["agent-1"]).settle().allows(NEAR);
    during(FaultKind::OneWay, &["master-1"]).requires_nothing();
    let paused = during(FaultKind::PauseAutopilot, &[]);
    let limping = paused.clone().begin(FaultKind::DiskSlow, &["a"], Some(slow(0, 500)));
    limping.settle().allows(NEAR + 2_500 * MS);
    let hung = paused.begin(FaultKind::DiskSlow, &["a"], Some(Conditions::hung()));
    hung.requires_nothing();
}

#[test]
fn time_without_cpu_does_not_count_and_makes_a_late_write_inconclusive() {
    let mut scene = Scene::new(3).settle();
    let since = scene.story.now;
    scene.story.now += 1_000 * MS;
    let starved = crate::history::note::Note::Starved { since };
    scene.story.saw("harness", crate::history::Sight::Note(starved));
    assert!(matches!(scene.after_pause(NEAR - MS), Finding::Undecided { .. }));
    assert_eq!(violated(&scene.after_pause(NEAR + MS)).len(), 1);
}
