//! What is committed between the report of an agent and the answer it gets.

use proto::internal::ReregisterSlaveMessage;
use proto::v1::OperationState;
use proto::v1::TaskState::{TaskLost, TaskRunning};
use proto::v1::agent_info::Capability;
use proto::v1::offer::Operation;
use proto::v1::task_status::Reason;

use super::{cluster, decide, empty_report, full_report, reconciled};
use crate::command::{
    AdmitAgent, AgentFacts, ApplyOperation, FrameworkRemoval, KillTask, LoseTasks, RemoveFramework,
    UpdateOperationStatus,
};
use crate::encoded::Encoded;
use crate::fixture::{
    Fixture, MASTER_PID, agent_facts, create, dynamic, launch, operation_status, reserve, task_with_executor,
    understanding, uuid_of, volume,
};
use crate::ids::AgentId;
use crate::machine::Outcome;
use crate::resources::Resources;

/// Admits an agent that says of itself what `change` makes of the usual facts.
fn admitted(fixture: &mut Fixture, change: impl FnOnce(&mut AgentFacts)) -> AgentId {
    let mut facts = agent_facts(0);
    change(&mut facts);
    match fixture.apply(AdmitAgent { facts, replaces: None }).outcome {
        Outcome::AgentAdmitted { agent_id } => agent_id,
        other => panic!("not admitted: {other:?}"),
    }
}

#[test]
fn a_launch_and_its_kill_that_were_committed_behind_the_report_are_sent_in_this_order() {
    let mut fixture = Fixture::new();
    let framework = fixture.framework(&[]);
    let agent = admitted(&mut fixture, |facts| facts.deduplicates_launches = true);
    let with_executor = |id: &str| vec![task_with_executor(&framework, &agent, id, "e")];
    fixture.apply(launch(&framework, &agent, with_executor("early")));
    let report = ReregisterSlaveMessage {
        deduplicates_launches: Some(true),
        ..empty_report(&agent)
    };
    let mut decision = decide(&fixture, &report, MASTER_PID);
    // Accepted while the agent was connected. What is sent now goes to a process that has ended.
    fixture.apply(launch(&framework, &agent, with_executor("late")));
    fixture.apply(KillTask {
        framework_id: framework.clone(),
        task_id: "late".into(),
        kill_policy: None,
    });
    fixture.apply(decision.command.clone().unwrap());
    decision.bring_up_to_date(&fixture.registry, &agent);
    let sent: Vec<_> = decision
        .resend
        .iter()
        .map(|launch| (launch.tasks[0].id.as_str(), launch.launch_executor))
        .collect();
    assert_eq!(sent, [("early", true), ("late", false)]);
    assert_eq!(decision.kill_again.len(), 1, "kills go out behind the launches");
}

#[test]
fn a_framework_that_was_removed_behind_the_report_is_shut_down() {
    let (mut fixture, framework, agent) = cluster();
    fixture.launch(&framework, &agent, "t");
    let mut decision = decide(&fixture, &full_report(&fixture, &agent), MASTER_PID);
    fixture.apply(RemoveFramework {
        framework_id: framework.clone(),
        reason: FrameworkRemoval::Teardown,
    });
    decision.bring_up_to_date(&fixture.registry, &agent);
    assert_eq!(
        (decision.shutdown_frameworks, decision.framework_updates),
        (vec![framework], vec![])
    );
}

#[test]
fn an_agent_that_does_not_deduplicate_is_asked_for_a_launch_committed_behind_its_report() {
    let (mut fixture, framework, agent) = cluster();
    let mut changed = empty_report(&agent);
    changed.version = Some("1.12.0".to_owned());
    let mut decision = decide(&fixture, &changed, MASTER_PID);
    fixture.launch(&framework, &agent, "before");
    fixture.apply(decision.command.clone().unwrap());
    // This one goes out on the new connection.
    fixture.launch(&framework, &agent, "behind");
    decision.bring_up_to_date(&fixture.registry, &agent);
    assert!(decision.resend.is_empty());
    assert_eq!(reconciled(&decision), ["before"]);
}

#[test]
fn operations_an_agent_has_missed_come_with_all_that_follow_and_give_the_list_of_the_registry() {
    let mut fixture = Fixture::new();
    let agent = admitted(&mut fixture, |facts| *facts = understanding(0));
    let operate = |fixture: &mut Fixture, operation: &Operation, uuid: u8| {
        let applied = fixture.apply(ApplyOperation {
            agent_id: agent.clone(),
            framework_id: None,
            operation: Encoded::new(operation),
            uuid: uuid_of(uuid),
        });
        assert!(
            matches!(applied.outcome, Outcome::OperationApplied { .. }),
            "{applied:?}"
        );
    };
    let reserved = || vec![dynamic("disk", 100.0, "web")];
    let volumes = || vec![volume(64.0, "v")];
    let (made, unmade) = (
        [reserve(reserved(), false), create(volumes(), false)],
        [create(volumes(), true), reserve(reserved(), true)],
    );
    // RESERVE and CREATE are lost on their way; DESTROY and UNRESERVE follow before the agent has reported, or behind it.
    for late in [0, 1, 2] {
        operate(&mut fixture, &made[0], 1);
        operate(&mut fixture, &made[1], 2);
        let capabilities = understanding(0).capabilities.into_iter();
        let mut report = empty_report(&agent);
        report.agent_capabilities = capabilities.map(|one| Capability { r#type: Some(one) }).collect();
        for (operation, uuid) in unmade.iter().zip(3..).take(2 - late) {
            operate(&mut fixture, operation, uuid);
        }
        let decision = decide(&fixture, &report, MASTER_PID);
        for (operation, uuid) in unmade.iter().zip(3..).skip(2 - late) {
            operate(&mut fixture, operation, uuid);
        }
        if let Some(command) = decision.command.clone() {
            fixture.apply(command);
        }
        let sent = decision.operations_to_send(&fixture.registry, &agent);
        let uuids: Vec<_> = sent.iter().map(|operation| operation.uuid).collect();
        assert_eq!(uuids, [1, 2, 3, 4].map(uuid_of), "{late} behind the report");
        let mut list = Resources::agent_total(&report.slave.resources, &[]).unwrap();
        for operation in &sent {
            list.convert(&operation.conversions()).unwrap();
        }
        assert_eq!(list, fixture.registry.agent(&agent).unwrap().total);
        for uuid in 1..=4 {
            fixture.apply(UpdateOperationStatus {
                agent_id: agent.clone(),
                update: Encoded::new(&operation_status(
                    &agent,
                    uuid,
                    OperationState::OperationFinished,
                    Some(uuid),
                )),
            });
        }
        assert_eq!(fixture.registry.operations().count(), 0);
    }
}

#[test]
fn a_task_the_master_had_given_up_is_killed_when_it_comes_back_if_that_was_asked_for() {
    let (mut fixture, framework, agent) = cluster();
    fixture.launch(&framework, &agent, "t");
    fixture.status(&framework, &agent, "t", TaskRunning, 1);
    let report = full_report(&fixture, &agent);
    fixture.apply(KillTask {
        framework_id: framework.clone(),
        task_id: "t".into(),
        kill_policy: None,
    });
    fixture.apply(LoseTasks {
        agent_id: agent.clone(),
        tasks: vec![(framework.clone(), "t".into())],
        executors: Vec::new(),
        state: TaskLost,
        reason: Reason::AgentDisconnected,
        message: "Slave disconnected".to_owned(),
    });
    let mut decision = decide(&fixture, &report, MASTER_PID);
    fixture.apply(decision.command.clone().unwrap());
    decision.bring_up_to_date(&fixture.registry, &agent);
    assert_eq!(decision.kill_again.len(), 1);
}
