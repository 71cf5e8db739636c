//! The registry that every input meets: two frameworks, two agents, tasks in several states, a reservation.

use std::sync::LazyLock;

use master_core::fixture::{Fixture, agent_facts, dynamic, reserve, understanding, uuid_of};
use master_core::ids::{AgentId, FrameworkId};
use master_core::machine::CommandKind;
use master_core::{Encoded, Position, Registry, Timestamp, command};
use proto::v1::TaskState;
use proto::v1::framework_info::capability::Type::PartitionAware;

/// Captured inputs name these, see `corpus/README.md`.
pub(crate) const FRAMEWORK: &str = "c-0000";
pub(crate) const AGENT: &str = "c-S0";
/// Where the agent is.
pub(crate) const PID: &str = "slave(1)@10.0.1.1:5051";

static WORLD: LazyLock<Registry> = LazyLock::new(|| {
    let mut fixture = Fixture::new();
    let framework = fixture.framework(&[PartitionAware]);
    fixture.framework(&[]);
    let agent = fixture.agent(0);
    fixture.apply(command::AdmitAgent {
        facts: understanding(1),
        replaces: None,
    });
    for (number, task) in ["running", "ended", "staging"].into_iter().enumerate() {
        fixture.launch(&framework, &agent, task);
        let state = [TaskState::TaskRunning, TaskState::TaskFinished][number.min(1)];
        if task != "staging" {
            fixture.status(&framework, &agent, task, state, 1 + number as u8);
        }
    }
    fixture.apply(command::ApplyOperation {
        agent_id: AgentId::from("c-S1"),
        framework_id: Some(framework.clone()),
        operation: Encoded::new(&reserve(vec![dynamic("disk", 100.0, "web")], false)),
        uuid: uuid_of(9),
    });
    assert_eq!((framework, agent), (FrameworkId::from(FRAMEWORK), AgentId::from(AGENT)));
    assert_eq!(&*agent_facts(0).pid, PID);
    fixture.registry
});

/// A command with something in it.
pub(crate) fn command() -> master_core::machine::Command {
    let admit = command::AdmitAgent {
        facts: understanding(7),
        replaces: Some(AgentId::from(AGENT)),
    };
    master_core::machine::Command::new(Timestamp(1_000_000), admit)
}

/// A clone, which costs next to nothing.
pub(crate) fn registry() -> Registry {
    WORLD.clone()
}

/// Applies what the leader would propose, and checks everything.
pub(crate) fn apply(registry: &mut Registry, kind: impl Into<CommandKind>) {
    let command = master_core::machine::Command::new(Timestamp(1_000_000_000), kind);
    // As every replica reads it.
    let command = master_core::machine::Command::decode(&command.encode()).expect("a command survives the log");
    drop(registry.apply_command(Position { term: 1, index: 100 }, &command));
    check(registry);
}

/// Panics: an invariant does not hold.
pub(crate) fn check(registry: &Registry) {
    if let Err(broken) = registry.check_invariants() {
        panic!("{broken}");
    }
}
