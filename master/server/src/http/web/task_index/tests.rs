//! Index and sums against a plain walk over the registry.

use master_core::Timestamp;
use master_core::command::{FrameworkRemoval, MarkAgentUnreachable, RemoveFramework};
use master_core::fixture::{Fixture, launch, task_info};
use proto::v1::framework_info::capability::Type::PartitionAware;

use super::*;
use crate::http::web::problem_tasks::Kind;
use crate::http::web::totals::{AgentTotals, TaskTotals};

const EVERYTHING: Window = Window {
    offset: 0,
    limit: usize::MAX,
};

fn afresh<T: Follow>(registry: &Registry) -> T {
    let mut derived = T::default();
    derived.follow(&Registry::default(), registry);
    derived
}

/// Oldest first.
fn walked<'a>(registry: &'a Registry, frameworks: &[FrameworkId]) -> Vec<&'a Arc<Task>> {
    let histories = frameworks.iter().filter_map(|id| registry.history(id));
    let former = histories.flat_map(|history| history.unreachable().chain(history.completed()));
    let mut tasks: Vec<_> = registry.tasks().chain(former).collect();
    tasks.sort_by_key(|task| task.launched_at);
    tasks
}

/// A search that finds every task takes the way that knows neither orders nor counts.
fn pages_are_those_of_a_pass_over_all(index: &TaskIndex, framework: &FrameworkId) {
    let filters = [
        (None, States::All),
        (Some(framework.as_str()), States::Active),
        (None, States::Only(TaskState::TaskFinished)),
    ];
    for order in [TaskOrder::Newest, TaskOrder::Oldest, TaskOrder::Name, TaskOrder::State] {
        for ((framework, states), offset) in filters.into_iter().zip([0, 3, 20]) {
            let page = |search: &str| {
                let filter = Filter {
                    search: Search(search.into()),
                    framework,
                    agent: None,
                    name: None,
                    states,
                };
                index.find(&filter, order, Window { offset, limit: 10 }, |_| true)
            };
            assert_eq!(page(""), page("t"), "{order:?} {states:?}");
        }
    }
}

#[test]
fn following_the_changes_gives_what_a_walk_gives() {
    let mut fixture = Fixture::new();
    let frameworks = [fixture.framework(&[PartitionAware]), fixture.framework(&[])];
    let agents: Vec<_> = (0..5).map(|number| fixture.agent(number)).collect();
    let (mut index, mut of_tasks, mut of_agents) =
        (TaskIndex::default(), TaskTotals::default(), AgentTotals::default());
    let (mut former, mut was_rebuilt) = (Registry::default(), false);
    for step in 0..1500_usize {
        // Each id goes through launch, running, finished and acknowledged, and is used again.
        let number = step * 37 % 150;
        let (framework, agent, id) = (&frameworks[number % 2], &agents[number % 5], format!("t{number}"));
        match (step, (step / 150 + number) % 4) {
            (1100, _) => fixture.apply(MarkAgentUnreachable {
                agent_id: agent.clone(),
                since: Timestamp(1),
            }),
            (1400, _) => fixture.apply(RemoveFramework {
                framework_id: framework.clone(),
                reason: FrameworkRemoval::Teardown,
            }),
            (_, 0) => fixture.apply(launch(framework, agent, vec![task_info(agent, &id, 0.01)])),
            (_, 1) => fixture.status(framework, agent, &id, TaskState::TaskRunning, (step / 150) as u8),
            (_, 2) if number % 3 == 0 => {
                fixture.status(framework, agent, &id, TaskState::TaskFailed, (step / 150 + 1) as u8)
            }
            (_, 2) => fixture.status(framework, agent, &id, TaskState::TaskFinished, (step / 150 + 1) as u8),
            _ => fixture.acknowledge(framework, agent, &id, (step / 150) as u8),
        };
        if step % 23 > 1 {
            continue;
        }
        let (present, rows) = (&fixture.registry, index.rows.len());
        index.follow(&former, present);
        of_tasks.follow(&former, present);
        of_agents.follow(&former, present);
        was_rebuilt |= index.rows.len() < rows;
        assert_eq!(
            index
                .find(&Filter::default(), TaskOrder::Oldest, EVERYTHING, |_| true)
                .1,
            walked(present, &frameworks)
        );
        pages_are_those_of_a_pass_over_all(&index, &frameworks[0]);
        assert_eq!((&of_tasks, &of_agents), (&afresh(present), &afresh(present)));
        former = present.clone();
    }
    assert!(was_rebuilt);
}

#[test]
fn filters_and_orders_combine() {
    let mut fixture = Fixture::new();
    let (one, other) = (fixture.framework(&[]), fixture.framework(&[]));
    let (here, there) = (fixture.agent(0), fixture.agent(1));
    for (framework, agent, id) in [(&one, &here, "Web-B"), (&one, &there, "web-a"), (&other, &here, "db")] {
        fixture.launch(framework, agent, id);
    }
    fixture.status(&other, &here, "db", TaskState::TaskFailed, 1);
    let index: TaskIndex = afresh(&fixture.registry);
    let all = Filter::default;
    for (filter, order, expected) in [
        (all(), TaskOrder::Newest, "db web-a Web-B"),
        (all(), TaskOrder::State, "web-a Web-B db"),
        (
            Filter {
                search: Search("b-b".into()),
                ..all()
            },
            TaskOrder::Name,
            "Web-B",
        ),
        (
            Filter {
                framework: Some(one.as_str()),
                ..all()
            },
            TaskOrder::Name,
            "web-a Web-B",
        ),
        (
            Filter {
                agent: Some(here.as_str()),
                states: States::Active,
                ..all()
            },
            TaskOrder::Name,
            "Web-B",
        ),
        (
            Filter {
                agent: Some("unknown"),
                ..all()
            },
            TaskOrder::Name,
            "",
        ),
        (
            Filter {
                states: States::Ended,
                ..all()
            },
            TaskOrder::Name,
            "db",
        ),
    ] {
        let found = index.find(&filter, order, EVERYTHING, |_| true).1;
        assert_eq!(
            found.iter().map(|task| task.id.as_str()).collect::<Vec<_>>().join(" "),
            expected,
            "{filter:?}"
        );
    }
    assert_eq!(
        index
            .find(&all(), TaskOrder::Name, EVERYTHING, |task| task.framework_id == other)
            .0,
        1
    );
}

#[test]
fn old_and_hidden_failures_are_not_problems() {
    let mut fixture = Fixture::new();
    let (framework, agent) = (fixture.framework(&[]), fixture.agent(0));
    for id in ["a", "b", "c", "d", "e", "f"] {
        fixture.launch(&framework, &agent, id);
        fixture.status(&framework, &agent, id, TaskState::TaskFailed, 1);
    }
    let problems = afresh::<TaskTotals>(&fixture.registry).problems;
    let (count, latest) = problems.find(Kind::Failed, 1, |_| true);
    assert_eq!(
        (count, latest.iter().map(|task| task.id.as_str()).collect()),
        (6, "fedcb".to_owned())
    );
    assert_eq!(problems.find(Kind::Failed, u64::MAX, |_| true), (0, Vec::new()));
    assert_eq!(problems.find(Kind::Failed, 1, |_| false), (0, Vec::new()));
}
