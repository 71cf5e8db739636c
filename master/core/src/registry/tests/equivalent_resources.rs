//! A volume counts as used wherever its task mounts it, from the cluster version that introduces this.

use proto::v1::{Resource, TaskState};

use super::operations::admitted;
use super::restoration::{back, task};
use crate::command::AgentFacts;
use crate::encoded::Encoded;
use crate::fixture::{Fixture, launch, raise_version, scalar, task_info, task_with_executor, understanding, volume};
use crate::ids::{AgentId, FrameworkId};
use crate::registry::operation::encoded_resources;
use crate::resources::Resources;
use crate::version::EQUIVALENT_RESOURCES;

fn facts() -> AgentFacts {
    let mut facts = understanding(0);
    let mut info = facts.info.decode().unwrap();
    info.resources.push(scalar("disk", 64.0));
    facts.info = Encoded::new(&info);
    facts.checkpointed_resources = encoded_resources(&Resources::from_proto(&[volume(64.0, "v")]).unwrap());
    facts
}

fn cluster(version: u32) -> (Fixture, FrameworkId, AgentId) {
    let mut fixture = Fixture::new();
    fixture.apply(raise_version(version));
    let (framework, agent) = (fixture.framework(&[]), admitted(&mut fixture, facts()));
    (fixture, framework, agent)
}

fn mounted_at(path: &str) -> Resource {
    let mut resource = volume(64.0, "v");
    resource.disk.as_mut().unwrap().volume.as_mut().unwrap().container_path = path.into();
    resource
}

fn is_free(fixture: &Fixture, agent: &AgentId) -> bool {
    !fixture.registry.agent(agent).unwrap().free().checkpointed().is_empty()
}

#[test]
fn a_volume_serves_one_launch_under_any_path_and_older_logs_keep_their_result() {
    for (version, launched) in [(EQUIVALENT_RESOURCES.since - 1, 0), (EQUIVALENT_RESOURCES.since, 1)] {
        for first in [0, 1] {
            let (mut fixture, framework, agent) = cluster(version);
            let mut tasks = vec![
                task_info(&agent, "a", 0.1),
                task_with_executor(&framework, &agent, "b", "e"),
            ];
            tasks[0].resources.push(mounted_at("a"));
            tasks[1].executor.as_mut().unwrap().resources.push(mounted_at("b"));
            tasks.swap(0, first);
            fixture.apply(launch(&framework, &agent, tasks));
            assert_eq!(fixture.registry.tasks().count(), launched);
            assert_eq!(is_free(&fixture, &agent), launched == 0);
        }
    }
}

#[test]
fn a_reported_task_holds_its_volume_whether_it_came_before_or_after_the_upgrade() {
    for version in [EQUIVALENT_RESOURCES.since - 1, EQUIVALENT_RESOURCES.since] {
        let (mut fixture, framework, agent) = cluster(version);
        let mut reported = task(&framework, &agent, "t", TaskState::TaskRunning);
        reported.resources.push(mounted_at("other"));
        back(&mut fixture, &agent, facts(), vec![reported]);
        assert_eq!(is_free(&fixture, &agent), version < EQUIVALENT_RESOURCES.since);
        fixture.apply(raise_version(EQUIVALENT_RESOURCES.since + 1));
        assert!(!is_free(&fixture, &agent));
        fixture.status(&framework, &agent, "t", TaskState::TaskFinished, 1);
        assert!(is_free(&fixture, &agent));
    }
}
