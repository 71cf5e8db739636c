//! Machines that are scheduled, taken down and up again.

use proto::v1::TaskState::TaskLost;
use proto::v1::framework_info::capability::Type::PartitionAware;
use proto::v1::{DurationInfo, MachineId};

use super::forwarded_states;
use crate::command::{AdmitAgent, DrainAgent, StartMaintenance, StopMaintenance, UpdateMaintenanceSchedule};
use crate::decide::{Registration, registration};
use crate::effect::Effect;
use crate::encoded::Encoded;
use crate::event::Event;
use crate::fixture::{Fixture, agent_facts, machine, schedule};
use crate::ids::AgentId;
use crate::machine::{Applied, Outcome};

fn plan(windows: &[&[&str]]) -> UpdateMaintenanceSchedule {
    UpdateMaintenanceSchedule {
        schedule: Encoded::new(&schedule(windows)),
    }
}

fn start(machines: &[MachineId]) -> StartMaintenance {
    StartMaintenance {
        machines: machines.iter().map(Encoded::new).collect(),
    }
}

fn stop(machines: &[MachineId]) -> StopMaintenance {
    StopMaintenance {
        machines: machines.iter().map(Encoded::new).collect(),
    }
}

fn refusal(applied: Applied) -> String {
    match applied.outcome {
        Outcome::Rejected(rejection) => rejection.to_string(),
        other => panic!("{other:?}"),
    }
}

fn rescheduled(applied: &Applied) -> Vec<&AgentId> {
    let agents = applied.effects.iter().filter_map(|effect| match effect {
        Effect::AgentUnavailabilityChanged { agent_id } => Some(agent_id),
        _ => None,
    });
    agents.collect()
}

#[test]
fn only_agents_whose_time_changes_are_concerned_by_a_schedule() {
    let mut fixture = Fixture::new();
    let agents: Vec<AgentId> = (0..3).map(|number| fixture.agent(number)).collect();
    let applied = fixture.apply(plan(&[&["HOST0", "elsewhere"], &["host1"]]));
    assert_eq!(rescheduled(&applied), [&agents[0], &agents[1]]);
    assert_eq!(
        fixture.registry.schedule(),
        schedule(&[&["HOST0", "elsewhere"], &["host1"]]),
        "as it was written"
    );
    let drain = DrainAgent {
        agent_id: agents[0].clone(),
        max_grace_period: None,
        mark_gone: false,
    };
    assert_eq!(
        refusal(fixture.apply(drain)),
        format!(
            "Agent {} is part of a maintenance schedule under Machine {{\"hostname\":\"HOST0\"}}",
            agents[0]
        )
    );
    let applied = fixture.apply(plan(&[&["host0"], &["host2"]]));
    assert_eq!(rescheduled(&applied), [&agents[1], &agents[2]]);
    assert_eq!(rescheduled(&fixture.apply(plan(&[]))).len(), 2);
    assert!(fixture.registry.machines().next().is_none());
}

#[test]
fn a_machine_that_is_down_takes_its_agents_along_and_lets_none_in() {
    let mut fixture = Fixture::new();
    let framework = fixture.framework(&[PartitionAware]);
    let agent = fixture.agent(0);
    fixture.launch(&framework, &agent, "t");
    fixture.apply(plan(&[&["host0", "host1"]]));
    let applied = fixture.apply(start(&[machine("host0")]));
    assert_eq!(forwarded_states(&applied), [TaskLost]);
    assert!(matches!(&applied.effects[0], Effect::ShutdownAgent { message, .. }
        if message == "Operator initiated 'Machine DOWN'"));
    let removed = Event::AgentRemoved { agent_id: agent };
    assert!(applied.events.contains(&removed));

    let admit = || AdmitAgent {
        facts: agent_facts(0),
        replaces: None,
    };
    assert_eq!(refusal(fixture.apply(admit())), "Machine is `DOWN`");
    assert_eq!(
        registration(&fixture.registry, &agent_facts(0)),
        Registration::Refused("Machine is `DOWN`".to_owned())
    );
    fixture.agent(1);
    assert_eq!(
        refusal(fixture.apply(plan(&[&["host1"]]))),
        "Machine '{\"hostname\":\"host0\"}' is deactivated and cannot be removed from the schedule"
    );
    // Another time for it: it stays down.
    fixture.apply(plan(&[&["host1"], &["host0"]]));
    assert_eq!(refusal(fixture.apply(admit())), "Machine is `DOWN`");

    fixture.apply(stop(&[machine("host0")]));
    assert_eq!(fixture.registry.schedule(), schedule(&[&["host1"]]));
    fixture.agent(0);
}

#[test]
fn a_machine_is_known_by_host_name_or_address() {
    let mut fixture = Fixture::new();
    let agent = fixture.agent(0);
    let mut by_address = schedule(&[&["host0"]]);
    by_address.windows[0].machine_ids[0] = MachineId {
        hostname: None,
        ip: Some("10.0.1.1".to_owned()),
    };
    let both = MachineId {
        hostname: Some("host0".to_owned()),
        ip: Some("10.0.1.1".to_owned()),
    };
    let mut by_both = schedule(&[&["host0"]]);
    by_both.windows[0].machine_ids[0] = both;
    let mut other = by_both.clone();
    other.windows[0].machine_ids[0].ip = Some("10.0.1.2".to_owned());
    for (plan, is_there) in [(by_address, true), (other, false), (by_both, true)] {
        fixture.apply(UpdateMaintenanceSchedule {
            schedule: Encoded::new(&plan),
        });
        let agent = fixture.registry.agent(&agent).unwrap();
        assert_eq!(fixture.registry.machine_of(agent).is_some(), is_there, "{plan:?}");
    }
}

#[test]
fn what_makes_no_sense_is_refused_with_the_texts_of_mesos() {
    let mut fixture = Fixture::new();
    fixture.apply(plan(&[&["a"]]));
    let mut negative = schedule(&[&["a"]]);
    negative.windows[0].unavailability.duration = Some(DurationInfo { nanoseconds: -1 });
    let mut address = schedule(&[&["a"]]);
    address.windows[0].machine_ids[0].ip = Some("x".to_owned());
    for (schedule, text) in [
        (schedule(&[&[]]), "List of machines in the maintenance window is empty"),
        (schedule(&[&[""]]), "Both 'hostname' and 'ip' for a machine are empty"),
        (address, "Failed to parse IPv4: x"),
        (negative, "Unavailability 'duration' is negative"),
        (
            schedule(&[&["a"], &["A"]]),
            "Machine '{\"hostname\":\"A\"}' appears more than once in the schedule",
        ),
    ] {
        let schedule = Encoded::new(&schedule);
        assert_eq!(refusal(fixture.apply(UpdateMaintenanceSchedule { schedule })), text);
    }
    let a = || [machine("a")];
    assert_eq!(refusal(fixture.apply(start(&[]))), "List of machines is empty");
    assert_eq!(
        refusal(fixture.apply(start(&[machine("b")]))),
        "Machine '{\"hostname\":\"b\"}' is not part of a maintenance schedule"
    );
    assert_eq!(
        refusal(fixture.apply(stop(&a()))),
        "Machine '{\"hostname\":\"a\"}' is not in DOWN mode and cannot be brought up"
    );
    fixture.apply(start(&a()));
    assert_eq!(
        refusal(fixture.apply(start(&a()))),
        "Machine '{\"hostname\":\"a\"}' is not in DRAINING mode and cannot be brought down"
    );
}
