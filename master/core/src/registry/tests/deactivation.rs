//! Agents that operators deactivate, drain and use again.

use proto::v1::TaskState::{TaskDropped, TaskGoneByOperator, TaskKilled, TaskLost, TaskRunning};
use proto::v1::framework_info::capability::Type::PartitionAware;
use proto::v1::task_status::Reason;

use super::agents::{reported, returns};
use super::forwarded;
use crate::command::{
    AdmitAgent, AgentRemoval, DeactivateAgent, DrainAgent, FrameworkRemoval, LoseTasks, MarkAgentGone,
    MarkAgentUnreachable, ReactivateAgent, RemoveAgent, RemoveFramework, ReregisterAgent, ReturnsFrom,
};
use crate::effect::Effect;
use crate::event::Event;
use crate::fixture::{Fixture, MASTER_PID, raise_version, understanding};
use crate::ids::{AgentId, FrameworkId};
use crate::machine::{Applied, Outcome};
use crate::outcome::Rejection;
use crate::registry::Drain;
use crate::timestamp::Timestamp;
use crate::version::RESUMED_DRAINS;

/// An agent that can be drained, with a running task `t` of a partition-aware framework.
fn busy() -> (Fixture, FrameworkId, AgentId) {
    let mut fixture = Fixture::new();
    let framework = fixture.framework(&[PartitionAware]);
    let admit = AdmitAgent {
        facts: understanding(0),
        replaces: None,
    };
    let Outcome::AgentAdmitted { agent_id } = fixture.apply(admit).outcome else {
        panic!("not admitted");
    };
    fixture.launch(&framework, &agent_id, "t");
    fixture.status(&framework, &agent_id, "t", TaskRunning, 1);
    (fixture, framework, agent_id)
}

fn drain(agent_id: &AgentId, mark_gone: bool) -> DrainAgent {
    DrainAgent {
        agent_id: agent_id.clone(),
        max_grace_period: Some(5),
        mark_gone,
    }
}

fn reactivate(fixture: &mut Fixture, agent_id: &AgentId) -> Outcome {
    let agent_id = agent_id.clone();
    fixture.apply(ReactivateAgent { agent_id }).outcome
}

/// How the events of a command show the agent's drain.
fn shown(applied: &Applied) -> Vec<Option<Drain>> {
    let shown = applied.events.iter().filter_map(|event| match event {
        Event::AgentAdded { deactivation, .. } => Some(deactivation.as_ref().and_then(|it| it.drain)),
        _ => None,
    });
    shown.collect()
}

fn is_done(fixture: &Fixture, agent_id: &AgentId) -> Option<bool> {
    fixture.registry.drain(agent_id).map(|drain| drain.is_done)
}

fn end(fixture: &mut Fixture, framework: &FrameworkId, agent: &AgentId) -> Applied {
    fixture.status(framework, agent, "t", TaskKilled, 2);
    fixture.acknowledge(framework, agent, "t", 2)
}

#[test]
fn an_agent_is_drained_with_the_entry_that_ends_the_last_thing_on_it() {
    let (mut fixture, framework, agent) = busy();
    let applied = fixture.apply(drain(&agent, false));
    let agent_id = agent.clone();
    assert_eq!(applied.effects, [Effect::AgentUseChanged { agent_id }]);
    assert_eq!(shown(&applied).len(), 1);
    assert_eq!(is_done(&fixture, &agent), Some(false));
    assert_eq!(
        reactivate(&mut fixture, &agent),
        Outcome::Rejected(Rejection::AgentDraining)
    );
    fixture.status(&framework, &agent, "t", TaskKilled, 2);
    assert_eq!(is_done(&fixture, &agent), Some(false), "the end is not acknowledged");
    let applied = fixture.acknowledge(&framework, &agent, "t", 2);
    assert!(shown(&applied)[0].unwrap().is_done);
    assert_eq!(is_done(&fixture, &agent), Some(true));

    assert!(matches!(
        reactivate(&mut fixture, &agent),
        Outcome::AgentUseChanged { .. }
    ));
    assert!(fixture.registry.deactivation(&agent).is_none());
    assert_eq!(
        reactivate(&mut fixture, &agent),
        Outcome::Rejected(Rejection::AgentNotDeactivated)
    );
    // Nothing is on it now.
    let applied = fixture.apply(drain(&agent, false));
    assert_eq!(shown(&applied).len(), 2);
    assert_eq!(is_done(&fixture, &agent), Some(true));
}

#[test]
fn an_agent_that_was_to_be_gone_is_gone_when_it_is_empty() {
    let (mut fixture, framework, agent) = busy();
    fixture.apply(drain(&agent, true));
    let applied = end(&mut fixture, &framework, &agent);
    let told = |effect: &Effect| matches!(effect, Effect::ShutdownAgent { .. } | Effect::AgentLost { .. });
    assert_eq!(applied.effects.iter().filter(|effect| told(effect)).count(), 2);
    assert!(fixture.registry.gone_agent(&agent).is_some());
    assert!(fixture.registry.deactivation(&agent).is_none());
}

#[test]
fn a_drain_ends_with_its_framework_too() {
    let (mut fixture, framework, agent) = busy();
    fixture.apply(drain(&agent, false));
    fixture.apply(RemoveFramework {
        framework_id: framework,
        reason: FrameworkRemoval::Teardown,
    });
    assert_eq!(is_done(&fixture, &agent), Some(true));
}

#[test]
fn a_drain_resumes_when_its_agent_returns_with_a_lost_task() {
    for (version, resumes) in [(RESUMED_DRAINS.since - 1, false), (RESUMED_DRAINS.since, true)] {
        let (mut fixture, framework, agent) = busy();
        fixture.apply(raise_version(version));
        fixture.apply(drain(&agent, false));
        fixture.apply(LoseTasks {
            agent_id: agent.clone(),
            tasks: vec![(framework.clone(), "t".into())],
            executors: Vec::new(),
            state: TaskLost,
            reason: Reason::AgentDisconnected,
            message: String::new(),
        });
        assert_eq!(is_done(&fixture, &agent), Some(true));

        let task = reported(&framework, &agent, "t", TaskRunning);
        let applied = fixture.apply(returns(&agent, ReturnsFrom::Admitted, &[task]));
        assert_eq!(is_done(&fixture, &agent), Some(!resumes));
        assert_eq!(shown(&applied).len(), usize::from(resumes));
        end(&mut fixture, &framework, &agent);
        assert_eq!(is_done(&fixture, &agent), Some(true));
    }
}

#[test]
fn an_absence_ends_neither_a_drain_nor_a_deactivation() {
    let (mut fixture, framework, agent) = busy();
    fixture.apply(drain(&agent, false));
    fixture.apply(MarkAgentUnreachable {
        agent_id: agent.clone(),
        since: Timestamp(1),
    });
    assert_eq!(is_done(&fixture, &agent), Some(false));
    // It comes back without its task.
    let applied = fixture.apply(ReregisterAgent {
        agent_id: agent.clone(),
        returns_from: ReturnsFrom::Unreachable,
        facts: Some(understanding(0)),
        frameworks: Vec::new(),
        tasks: Vec::new(),
        executors: Vec::new(),
        executors_gone: Vec::new(),
        resent: Vec::new(),
        master_pid: MASTER_PID.into(),
    });
    let done: Vec<bool> = shown(&applied)
        .into_iter()
        .map(|drain| drain.unwrap().is_done)
        .collect();
    assert_eq!(done, [false, true]);
    fixture.apply(DeactivateAgent {
        agent_id: agent.clone(),
    });
    assert_eq!(is_done(&fixture, &agent), Some(true), "still drained");
    fixture.apply(RemoveAgent {
        agent_id: agent.clone(),
        reason: AgentRemoval::Unregistered,
    });
    assert!(fixture.registry.deactivation(&agent).is_none());
    assert!(fixture.registry.framework(&framework).is_some());
}

#[test]
fn nothing_is_launched_on_an_agent_out_of_use() {
    let (mut fixture, framework, agent) = busy();
    fixture.apply(DeactivateAgent {
        agent_id: agent.clone(),
    });
    let applied = fixture.launch(&framework, &agent, "late");
    let status = &forwarded(&applied)[0].status;
    assert_eq!((status.state(), status.reason()), (TaskDropped, Reason::InvalidOffers));
    fixture.apply(drain(&agent, false));
    let applied = fixture.launch(&framework, &agent, "later");
    let status = &forwarded(&applied)[0].status;
    assert_eq!((status.state(), status.reason()), (TaskDropped, Reason::AgentDraining));
    assert!(
        fixture.registry.task(&framework, &"t".into()).is_some(),
        "what runs goes on"
    );
}

#[test]
fn unknown_agents_and_old_ones_are_refused() {
    let mut fixture = Fixture::new();
    let old = fixture.agent(1);
    let nobody = AgentId::from("nobody");
    let refused = |applied: Applied| match applied.outcome {
        Outcome::Rejected(rejection) => rejection.to_string(),
        other => panic!("{other:?}"),
    };
    assert_eq!(refused(fixture.apply(drain(&nobody, false))), "Unknown agent");
    assert_eq!(
        refused(fixture.apply(DeactivateAgent { agent_id: nobody })),
        "Unknown agent"
    );
    assert_eq!(
        refused(fixture.apply(drain(&old, false))),
        format!("Agent {old} is not capable of draining")
    );
}

#[test]
fn only_partition_aware_frameworks_hear_of_the_operator() {
    let (mut fixture, _, agent) = busy();
    let legacy = fixture.framework(&[]);
    fixture.launch(&legacy, &agent, "u");
    let applied = fixture.apply(MarkAgentGone { agent_id: agent });
    let told: Vec<_> = forwarded(&applied)
        .iter()
        .map(|update| (update.status.state(), update.status.reason()))
        .collect();
    assert_eq!(
        told,
        [
            (TaskGoneByOperator, Reason::AgentRemovedByOperator),
            (TaskLost, Reason::AgentRemoved)
        ]
    );
}
