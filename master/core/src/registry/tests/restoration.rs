//! A new cluster begins with a snapshot: what comes back, what is left to the agents, and that nothing starts or ends by it.

use proto::v1::TaskState::{self, TaskDropped, TaskFinished, TaskRunning};
use proto::v1::framework_info::capability::Type::PartitionAware;
use proto::v1::{self, MasterInfo};

use super::forwarded;
use super::operations::admitted;
use crate::command::{
    AgentFacts, AnnounceLeader, ApplyOperation, DrainAgent, ImportState, KillTask, MarkAgentUnreachable,
    ReregisterAgent, RestoreState, ReturnsFrom, StartMaintenance, SubscribeFramework, UpdateMaintenanceSchedule,
};
use crate::encoded::Encoded;
use crate::event::Event;
use crate::fixture::{
    Fixture, agent_facts, dynamic, framework_info, launch, machine, raise_version, reserve, schedule, task_info,
    understanding, uuid_of,
};
use crate::ids::{AgentId, FrameworkId};
use crate::machine::{Applied, Outcome};
use crate::outcome::Rejection;
use crate::registry::{Position, Registry, Restoration, RestorationParts};
use crate::timestamp::Timestamp;
use crate::version::{EXACT_RESTORATION, UNIQUE_IDS};

/// The parts of a snapshot of `registry`, each with a few records.
fn parts(registry: &Registry) -> Vec<RestoreState> {
    let mut bytes = Vec::new();
    registry.write_in_frames_of(100, &mut bytes).unwrap();
    let taken = Restoration::new(Timestamp(5), Position { term: 3, index: 9 });
    let mut input = &bytes[..];
    let mut reader = RestorationParts::of_bytes(300, &mut input, taken).unwrap();
    let mut parts = Vec::new();
    while let Some(part) = reader.next_part().unwrap() {
        parts.push(part);
    }
    parts
}

/// A cluster named `d` that began with a snapshot of `former`.
pub(crate) fn restored(former: &Fixture) -> Fixture {
    let mut fixture = Fixture {
        registry: Registry::default(),
        index: former.index,
    };
    for part in parts(&former.registry) {
        assert_eq!(fixture.apply(part).outcome, Outcome::StateImported);
    }
    assert!(fixture.registry.is_restored());
    lead(&mut fixture);
    fixture
}

fn lead(fixture: &mut Fixture) {
    lead_as(fixture, "d");
}

fn lead_as(fixture: &mut Fixture, cluster_id: &str) {
    fixture.apply(AnnounceLeader {
        node_id: 1,
        term: 1,
        master: Encoded::new(&MasterInfo::default()),
        cluster_id: cluster_id.to_owned(),
    });
}

/// Many such tasks fit on an agent.
fn launch_small(fixture: &mut Fixture, framework: &FrameworkId, agent: &AgentId, id: &str) {
    fixture.apply(launch(framework, agent, vec![task_info(agent, id, 0.1)]));
}

/// An agent comes with these tasks; from an admitted one the whole report counts, too.
pub(super) fn back(fixture: &mut Fixture, agent: &AgentId, facts: AgentFacts, tasks: Vec<v1::Task>) -> Applied {
    fixture.apply(ReregisterAgent {
        agent_id: agent.clone(),
        returns_from: ReturnsFrom::Unknown,
        facts: Some(facts),
        frameworks: Vec::new(),
        tasks: tasks.iter().map(Encoded::new).collect(),
        executors: Vec::new(),
        executors_gone: Vec::new(),
        resent: Vec::new(),
        master_pid: "master@10.0.0.2:5050".into(),
    })
}

pub(super) fn task(framework: &FrameworkId, agent: &AgentId, id: &str, state: TaskState) -> v1::Task {
    let info = task_info(agent, id, 0.1);
    v1::Task {
        name: info.name,
        task_id: info.task_id,
        framework_id: framework.to_proto(),
        agent_id: agent.to_proto(),
        state: state.into(),
        resources: info.resources,
        ..v1::Task::default()
    }
}

fn told(applied: &Applied) -> Vec<(String, TaskState)> {
    let updates = forwarded(applied).into_iter();
    updates
        .map(|update| (update.status.task_id.value.clone(), update.status.state()))
        .collect()
}

#[test]
fn everything_comes_back_but_what_was_under_way() {
    let mut former = Fixture::new();
    let framework = former.framework(&[PartitionAware]);
    let agents: Vec<AgentId> = (0..3)
        .map(|number| admitted(&mut former, understanding(number)))
        .collect();
    for id in ["running", "killed", "launching"] {
        launch_small(&mut former, &framework, &agents[0], id);
    }
    former.status(&framework, &agents[0], "running", TaskRunning, 1);
    former.status(&framework, &agents[0], "killed", TaskRunning, 2);
    former.apply(KillTask {
        framework_id: framework.clone(),
        task_id: "killed".into(),
        kill_policy: None,
    });
    former.apply(ApplyOperation {
        agent_id: agents[1].clone(),
        framework_id: None,
        operation: Encoded::new(&reserve(vec![dynamic("cpus", 1.0, "web")], false)),
        uuid: uuid_of(9),
    });
    former.apply(DrainAgent {
        agent_id: agents[1].clone(),
        max_grace_period: None,
        mark_gone: true,
    });
    former.apply(MarkAgentUnreachable {
        agent_id: agents[2].clone(),
        since: Timestamp(1),
    });
    former.apply(UpdateMaintenanceSchedule {
        schedule: Encoded::new(&schedule(&[&["host9"]])),
    });
    former.apply(StartMaintenance {
        machines: vec![Encoded::new(&machine("host9"))],
    });

    let mut fixture = restored(&former);
    let registry = &fixture.registry;
    assert!(registry.frameworks().eq(former.registry.frameworks()));
    assert_eq!(
        registry.tasks().collect::<Vec<_>>(),
        former.registry.tasks().collect::<Vec<_>>()
    );
    assert!(registry.agents().map(|agent| &agent.id).eq(&agents[..2]));
    assert!(registry.unreachable_agent(&agents[2]).is_some());
    assert_eq!(registry.operations_of_agent(&agents[1]).count(), 0);
    assert!(registry.deactivation(&agents[1]).is_some() && registry.drain(&agents[1]).is_none());
    assert!(registry.machines().all(|machine| !machine.is_down));
    let restoration = registry.restoration().unwrap();
    assert_eq!((restoration.cluster_id.as_deref(), restoration.index), (Some("c"), 9));

    // No id is given twice, whatever the former cluster has given since.
    assert_eq!(fixture.framework(&[]).as_str(), "d-0001");
    assert_eq!(fixture.agent(7).as_str(), "d-S3");
}

#[test]
fn a_leader_that_begins_anew_takes_everything_over_once() {
    let mut former = Fixture::new();
    let framework = former.framework(&[]);
    let agent = former.agent(0);
    for number in 0..20 {
        launch_small(&mut former, &framework, &agent, &format!("t{number}"));
    }
    let parts = parts(&former.registry);
    assert!(parts.len() > 4, "{} parts", parts.len());
    let mut fixture = Fixture {
        registry: Registry::default(),
        index: 0,
    };
    for part in &parts[..3] {
        fixture.apply(part.clone());
    }
    assert!(!fixture.registry.is_restored());
    fixture.apply(parts[0].clone());
    // What the former leader had still proposed.
    let refused = Outcome::Rejected(Rejection::OtherPartExpected { part: 3, expected: 1 });
    assert_eq!(fixture.apply(parts[3].clone()).outcome, refused);
    for part in &parts[1..] {
        assert_eq!(fixture.apply(part.clone()).outcome, Outcome::StateImported);
    }
    assert!(fixture.registry.is_restored());
    assert_eq!(fixture.registry.tasks().count(), 20);
    lead(&mut fixture);
    let too_late = Outcome::Rejected(Rejection::TooLateToImport);
    assert_eq!(fixture.apply(parts[0].clone()).outcome, too_late);
}

#[test]
fn a_restore_in_parts_is_dated_by_the_new_clock_although_the_former_one_was_ahead() {
    let mut former = Fixture::new();
    (0..4).for_each(|number| drop(former.agent(number)));
    let ahead = Timestamp(u64::MAX / 2);
    former.registry.cluster_mut().clock = ahead;
    assert!(parts(&former.registry).len() > 1);
    let registry = restored(&former).registry;
    assert!(registry.restoration().unwrap().restored_at < ahead);
    assert_eq!((registry.cluster().clock, registry.cluster().next_agent), (ahead, 4));
}

#[test]
fn an_interrupted_import_is_replaced_only_by_one_that_has_all_of_it() {
    let imported = |ids: &[&str]| {
        let mut fixture = Fixture {
            registry: Registry::default(),
            index: 0,
        };
        let agents = (0..)
            .zip(ids)
            .map(|(number, id)| (AgentId::from(*id), agent_facts(number)));
        let part = ImportState {
            quotas: Vec::new(),
            weights: Vec::new(),
            agents: agents.collect(),
        };
        assert_eq!(fixture.apply(part).outcome, Outcome::StateImported);
        fixture.registry
    };
    let part = imported(&["a"]);
    assert!(part.is_replaced_by(&imported(&["a", "b"])));
    assert!(!part.is_replaced_by(&imported(&["b"])));
    assert!(!part.is_replaced_by(&Registry::default()));
}

#[test]
fn the_first_report_of_an_agent_replaces_what_the_snapshot_says_of_it() {
    let mut former = Fixture::new();
    let framework = former.framework(&[PartitionAware]);
    let (agent, other) = (former.agent(0), former.agent(1));
    for (number, id) in ["stays", "acknowledged", "ended", "moved", "killed"]
        .into_iter()
        .enumerate()
    {
        launch_small(&mut former, &framework, &agent, id);
        former.status(&framework, &agent, id, TaskRunning, number as u8 + 1);
        if number == 0 {
            launch_small(&mut former, &framework, &other, "launching");
        }
    }
    former.apply(KillTask {
        framework_id: framework.clone(),
        task_id: "killed".into(),
        kill_policy: None,
    });
    let mut fixture = restored(&former);

    // The name of a task that the snapshot has on an agent that is not back was used again on another one.
    let reports = vec![task(&framework, &other, "moved", TaskRunning)];
    let applied = back(&mut fixture, &other, agent_facts(1), reports);
    let expected = [("launching", TaskDropped), ("moved", TaskRunning)].map(|(id, state)| (id.to_owned(), state));
    assert_eq!(told(&applied), expected);
    assert_eq!(
        fixture.registry.task(&framework, &"moved".into()).unwrap().agent_id,
        other
    );

    let reports = vec![
        task(&framework, &agent, "stays", TaskRunning),
        task(&framework, &agent, "ended", TaskFinished),
        task(&framework, &agent, "killed", TaskRunning),
        task(&framework, &agent, "younger", TaskRunning),
    ];
    let applied = back(&mut fixture, &agent, agent_facts(0), reports);
    // Whose end was acknowledged is not spoken of; of the other end the agent tells itself.
    let running: Vec<String> = told(&applied).into_iter().map(|(id, _)| id).collect();
    assert_eq!(running, ["stays", "killed", "younger"]);
    let registry = &fixture.registry;
    let live: Vec<&str> = registry.tasks_of_agent(&agent).map(|task| task.id.as_str()).collect();
    assert_eq!(live, ["ended", "killed", "stays", "younger"]);
    assert!(registry.task(&framework, &"killed".into()).unwrap().kill.is_some());
    assert!(registry.tasks().all(|task| task.launch.is_none()));
    let restoration = registry.restoration().unwrap();
    assert_eq!((restoration.younger_agents, restoration.younger_tasks), (0, 1));
}

#[test]
fn what_is_younger_than_the_snapshot_is_taken_up_and_counted() {
    let former = Fixture::new();
    let mut fixture = restored(&former);
    let framework = FrameworkId::from("c-0007");
    let mut info = framework_info(&[]);
    info.id = Some(framework.to_proto());
    fixture.apply(SubscribeFramework {
        info: Encoded::new(&info),
    });
    let agent = AgentId::from("c-S4");
    back(
        &mut fixture,
        &agent,
        agent_facts(4),
        vec![task(&framework, &agent, "t", TaskRunning)],
    );
    assert!(fixture.registry.task(&framework, &"t".into()).is_some());
    // Of this cluster, and of a third one.
    fixture.framework(&[]);
    back(&mut fixture, &AgentId::from("cc-S4"), agent_facts(5), Vec::new());
    let restoration = fixture.registry.restoration().unwrap();
    let younger = (
        restoration.younger_frameworks,
        restoration.younger_agents,
        restoration.younger_tasks,
    );
    assert_eq!(younger, (1, 1, 1));
}

#[test]
fn the_reservations_of_the_agent_count_whatever_the_snapshot_says() {
    for facts in [agent_facts(0), understanding(0)] {
        let mut former = Fixture::new();
        let agent = admitted(&mut former, facts.clone());
        former.apply(ApplyOperation {
            agent_id: agent.clone(),
            framework_id: None,
            operation: Encoded::new(&reserve(vec![dynamic("cpus", 1.0, "old")], false)),
            uuid: uuid_of(9),
        });
        let mut fixture = restored(&former);
        let reserved = Encoded::new(&proto::internal::CheckpointResourcesMessage {
            resources: vec![dynamic("cpus", 2.0, "new")],
        });
        let facts = AgentFacts {
            checkpointed_resources: reserved.clone(),
            ..facts
        };
        back(&mut fixture, &agent, facts, Vec::new());
        let known = fixture.registry.agent(&agent).unwrap();
        assert_eq!(known.checkpointed_resources, reserved);
    }
}

#[test]
fn a_damaged_part_changes_nothing() {
    let mut former = Fixture::new();
    former.agent(0);
    let mut fixture = Fixture {
        registry: Registry::default(),
        index: 0,
    };
    let mut part = parts(&former.registry).remove(0);
    part.records = part.records.slice(..part.records.len() - 1);
    let hash = fixture.registry.state_hash();
    let outcome = fixture.apply(part).outcome;
    assert!(
        matches!(outcome, Outcome::Rejected(Rejection::Malformed { .. })),
        "{outcome:?}"
    );
    assert!(fixture.registry.restoration().is_none());
    assert_ne!(hash, 0);
}

#[test]
fn a_task_that_ended_after_the_snapshot_is_not_listed_unless_an_older_log_is_replayed() {
    let mut former = Fixture::new();
    let (framework, agent) = (former.framework(&[PartitionAware]), former.agent(0));
    launch_small(&mut former, &framework, &agent, "t");
    former.status(&framework, &agent, "t", TaskRunning, 1);
    for (version, listed) in [
        (EXACT_RESTORATION.since - 1, Some(TaskState::TaskGone)),
        (EXACT_RESTORATION.since, None),
    ] {
        let mut fixture = restored(&former);
        fixture.apply(raise_version(version));
        let applied = back(&mut fixture, &agent, agent_facts(0), Vec::new());
        assert_eq!(told(&applied), []);
        let last = listed.unwrap_or(TaskState::TaskUnknown);
        let is_end = |event: &Event| matches!(event, Event::TaskUpdated { state, .. } if *state == last);
        assert!(applied.events.iter().any(is_end), "{:?}", applied.events);
        assert_eq!(fixture.registry.tasks().count(), 0);
        assert_eq!(
            fixture
                .registry
                .completed_task(&framework, &"t".into())
                .map(|task| task.state),
            listed
        );
    }
}

#[test]
fn the_restore_of_a_restore_names_all_its_ancestors() {
    let mut fixture = Fixture::new();
    let first = Vec::from_iter(fixture.registry.lineage());
    for id in ["second", "third"] {
        let parts = parts(&fixture.registry);
        fixture.registry = Registry::default();
        fixture.apply(raise_version(UNIQUE_IDS.since));
        parts.into_iter().for_each(|part| drop(fixture.apply(part)));
        lead_as(&mut fixture, id);
    }
    assert_eq!(
        Vec::from_iter(fixture.registry.lineage()),
        ["third", "second", &first[0]]
    );
}
