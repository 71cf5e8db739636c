//! What frameworks are answered that ask about tasks.

use proto::v1;
use proto::v1::TaskState::{
    TaskFinished, TaskGone, TaskGoneByOperator, TaskLost, TaskRunning, TaskStaging, TaskUnknown, TaskUnreachable,
};
use proto::v1::framework_info::capability::Type::PartitionAware;

use super::super::{Awaited, reconcile_explicit, reconcile_implicit, reregistration};
use super::{cluster, empty_report};
use crate::command::{AnnounceLeader, ImportState, MarkAgentGone, MarkAgentUnreachable};
use crate::encoded::Encoded;
use crate::fixture::{Fixture, MASTER_PID, agent_facts, status};
use crate::ids::{AgentId, FrameworkId};
use crate::machine::Outcome;
use crate::outcome::Rejection;
use crate::registry::Registry;
use crate::registry::tests::restoration::restored;
use crate::timestamp::Timestamp;

fn explicit(fixture: &Fixture, framework: &FrameworkId, task: &str, agent: Option<&str>) -> v1::TaskStatus {
    let agent = agent.map(AgentId::from);
    let answer = reconcile_explicit(
        &fixture.registry,
        framework,
        &task.into(),
        agent.as_ref(),
        Awaited::Nobody,
    );
    answer.unwrap()
}

#[test]
fn a_task_whose_end_is_held_by_an_unreachable_agent_stays_unreachable() {
    let (mut fixture, framework, agent) = cluster();
    fixture.launch(&framework, &agent, "held");
    let mut running = status(&framework, &agent, "held", TaskRunning, 1);
    let mut update = running.update.decode().unwrap();
    update.latest_state = Some(TaskFinished as i32);
    running.update = Encoded::new(&update);
    fixture.apply(running);
    fixture.launch(&framework, &agent, "told");
    fixture.status(&framework, &agent, "told", TaskFinished, 2);
    fixture.acknowledge(&framework, &agent, "told", 2);
    fixture.apply(MarkAgentUnreachable {
        agent_id: agent,
        since: Timestamp(5),
    });
    let states = ["held", "told"].map(|task| explicit(&fixture, &framework, task, None).state());
    assert_eq!(states, [TaskUnreachable, TaskUnknown]);
}

#[test]
fn every_live_task_is_answered_at_once() {
    let (mut fixture, framework, agent) = cluster();
    fixture.launch(&framework, &agent, "a");
    fixture.launch(&framework, &agent, "b");
    fixture.status(&framework, &agent, "b", TaskRunning, 1);
    let asked = fixture.registry.tasks_of_framework(&framework);
    let answers: Vec<_> = asked
        .filter_map(|task| reconcile_implicit(&fixture.registry, &framework, &task.id))
        .collect();
    let states: Vec<_> = answers
        .iter()
        .map(|status| (status.task_id.value.as_str(), status.state()))
        .collect();
    assert_eq!(states, [("a", TaskStaging), ("b", TaskRunning)]);
    assert!(
        answers
            .iter()
            .all(|status| status.uuid.is_none() && status.agent_id == Some(agent.to_proto()))
    );
    let one = explicit(&fixture, &framework, "b", Some("wrong"));
    assert_eq!(
        (one.state(), one.message()),
        (TaskRunning, "Reconciliation: Latest task state")
    );
}

#[test]
fn a_task_nobody_knows_is_answered_by_where_its_agent_is() {
    let (mut fixture, framework, admitted) = cluster();
    let legacy = fixture.framework(&[]);
    let (lost, gone) = (fixture.agent(1), fixture.agent(2));
    fixture.apply(MarkAgentUnreachable {
        agent_id: lost.clone(),
        since: Timestamp(5),
    });
    fixture.apply(MarkAgentGone { agent_id: gone.clone() });
    for (agent, state) in [
        (Some(admitted.as_str()), TaskGone),
        (Some(lost.as_str()), TaskUnreachable),
        (Some(gone.as_str()), TaskGoneByOperator),
        (Some("nobody"), TaskUnknown),
        (None, TaskUnknown),
    ] {
        assert_eq!(explicit(&fixture, &framework, "t", agent).state(), state);
        assert_eq!(explicit(&fixture, &legacy, "t", agent).state(), TaskLost);
    }
    let answer = explicit(&fixture, &framework, "t", Some(lost.as_str()));
    assert_eq!(answer.unreachable_time.unwrap().nanoseconds, 5000);
}

#[test]
fn tasks_of_agents_that_were_taken_over_are_not_called_lost_before_those_are_back() {
    let mut fixture = Fixture {
        registry: Registry::default(),
        index: 0,
    };
    let (awaited, facts) = (AgentId::from("old-S7"), agent_facts(7));
    let import = ImportState {
        quotas: Vec::new(),
        weights: Vec::new(),
        agents: vec![(awaited.clone(), facts.clone())],
    };
    assert_eq!(fixture.apply(import.clone()).outcome, Outcome::StateImported);
    assert_eq!(
        fixture.apply(import.clone()).outcome,
        Outcome::StateImported,
        "a leader begins anew"
    );
    let mut led = Fixture::new();
    let refused = Outcome::Rejected(Rejection::TooLateToImport);
    assert_eq!(led.apply(import).outcome, refused);
    fixture.apply(AnnounceLeader {
        node_id: 1,
        term: 1,
        master: Encoded::new(&v1::MasterInfo::default()),
        cluster_id: "new".to_owned(),
    });
    let framework = fixture.framework(&[PartitionAware]);
    let ask = |registry: &Registry, agent: Option<&AgentId>| {
        let awaited = match registry.awaits_agents() {
            true => Awaited::Known,
            false => Awaited::Nobody,
        };
        reconcile_explicit(registry, &framework, &"t".into(), agent, awaited).map(|status| status.state())
    };
    assert_eq!(ask(&fixture.registry, Some(&awaited)), None);
    assert_eq!(ask(&fixture.registry, None), None);
    assert_eq!(ask(&fixture.registry, Some(&"old-S8".into())), Some(TaskUnknown));

    // It comes back under its id with what runs on it.
    let pid = facts.pid.to_string();
    let mut report = empty_report(&awaited);
    report.slave = v1::AgentInfo {
        id: Some(awaited.to_proto()),
        ..facts.info.decode().unwrap()
    };
    let decision = reregistration(&fixture.registry, &report, &pid, MASTER_PID, false);
    assert_eq!(decision.refuse, None);
    fixture.apply(decision.command.unwrap());
    assert_eq!(ask(&fixture.registry, Some(&awaited)), Some(TaskGone));
    assert_eq!(ask(&fixture.registry, None), Some(TaskUnknown));
}

#[test]
fn nothing_is_said_of_tasks_that_only_a_snapshot_knows_nor_of_agents_that_it_may_lack() {
    let (mut former, framework, agent) = cluster();
    former.launch(&framework, &agent, "t");
    former.status(&framework, &agent, "t", TaskRunning, 1);
    let mut fixture = restored(&former);
    let ask = |registry: &Registry, task: &str, agent: &str, awaited| {
        let agent = AgentId::from(agent);
        reconcile_explicit(registry, &framework, &task.into(), Some(&agent), awaited).map(|status| status.state())
    };
    let known = agent.as_str();
    assert_eq!(reconcile_implicit(&fixture.registry, &framework, &"t".into()), None);
    assert_eq!(ask(&fixture.registry, "t", known, Awaited::Known), None);
    assert_eq!(ask(&fixture.registry, "younger", known, Awaited::Known), None);
    assert_eq!(ask(&fixture.registry, "t", "c-S9", Awaited::Anybody), None);
    assert_eq!(ask(&fixture.registry, "younger", "c-S9", Awaited::Anybody), None);
    assert_eq!(
        ask(&fixture.registry, "younger", "c-S9", Awaited::Known),
        Some(TaskUnknown)
    );

    // It comes back from another address, without a task that the snapshot has, and nothing is launched again.
    let report = empty_report(&agent);
    let decision = reregistration(&fixture.registry, &report, "slave(1)@10.9.9.9:5051", MASTER_PID, false);
    assert_eq!((&decision.refuse, &decision.resend), (&None, &Vec::new()));
    fixture.apply(decision.command.unwrap());
    assert_eq!(ask(&fixture.registry, "t", known, Awaited::Known), Some(TaskGone));
}
