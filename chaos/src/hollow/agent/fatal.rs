//! Which messages an Apache Mesos agent accepts, and on which it aborts: the table in `docs/internals/messages.md`.
//! Hollow agents have no resource providers, so for them every provider is an unknown one.
//!
//! Source: Mesos 1.11, `src/slave/slave.cpp` and `src/resource_provider/manager.cpp`.

use std::collections::BTreeSet;

use master_common::framework_roles;
use master_common::provider_of;
use master_common::resources::Resources;
use proto::internal::{
    ApplyOperationMessage, CheckpointResourcesMessage, ReconcileOperationsMessage, ResourceVersionUuid,
    StatusUpdateAcknowledgementMessage,
};
use proto::v1::offer::operation;
use proto::v1::{AgentInfo, ExecutorInfo, FrameworkInfo, TaskInfo, executor_info};

pub(super) type Check = Result<(), String>;

fn require(holds: bool, otherwise: &str) -> Check {
    holds.then_some(()).ok_or_else(|| otherwise.to_owned())
}

pub(super) fn is_accepted(message: &str, is_from_leader: bool, is_registered: bool) -> bool {
    match message.trim_end_matches("Message") {
        "ApplyOperation"
        | "AcknowledgeOperationStatus"
        | "ReconcileOperations"
        | "CheckpointResources"
        | "DrainSlave" => true,
        "FrameworkToExecutor" | "UpdateFramework" => is_registered,
        "ShutdownExecutor" | "ShutdownFramework" | "StatusUpdateAcknowledgement" => is_from_leader && is_registered,
        _ => is_from_leader,
    }
}

/// Panics: an Apache Mesos agent would have aborted. That is a defect of the master, which no run may survive.
pub(super) fn enforce(message: &str, check: Check) {
    if let Err(why) = check {
        tracing::error!(name = message, why, "an Apache Mesos agent would abort");
        panic!("an Apache Mesos agent would abort on this {message}: {why}");
    }
}

pub(super) fn task(framework: &FrameworkInfo, task: &TaskInfo, versions: &[ResourceVersionUuid]) -> Check {
    require(
        task.command.is_some() != task.executor.is_some(),
        "a task has both a command and an executor, or neither",
    )?;
    launch(framework, std::slice::from_ref(task), task.executor.as_ref(), versions)
}

pub(super) fn launch(
    framework: &FrameworkInfo,
    tasks: &[TaskInfo],
    executor: Option<&ExecutorInfo>,
    versions: &[ResourceVersionUuid],
) -> Check {
    let is_default = |it: &&ExecutorInfo| it.r#type() == executor_info::Type::Default;
    require(
        executor.filter(is_default).is_none_or(|it| it.command.is_none()),
        "the default executor has a command",
    )?;
    let versioned = BTreeSet::from_iter(
        versions
            .iter()
            .map(|it| it.resource_provider_id.as_ref().map(|id| &id.value)),
    );
    require(versioned.len() == versions.len(), "a resource version is listed twice")?;
    let of_executor = executor.into_iter().flat_map(|it| &it.resources);
    for resource in tasks.iter().flat_map(|task| &task.resources).chain(of_executor) {
        let has_role = resource.allocation_info.is_some() || framework_roles(framework).len() == 1;
        require(
            has_role,
            "a resource of a framework with several roles is not allocated",
        )?;
        let provider = resource.provider_id.as_ref().map(|id| &id.value);
        require(
            versions.is_empty() || versioned.contains(&provider),
            "a needed resource version is missing",
        )?;
    }
    Ok(())
}

pub(super) fn acknowledgement(message: &StatusUpdateAcknowledgementMessage) -> Check {
    let has_version = message.uuid.len() == 16 && (1..=5).contains(&(message.uuid[6] >> 4));
    require(has_version, "its uuid is not a UUID of a known version")
}

/// `fits` says whether the operation applies to the agent's resources.
pub(super) fn operation(message: &ApplyOperationMessage, fits: Check) -> Check {
    let info = &message.operation_info;
    let provider = provider_of(info).is_some() || message.resource_version_uuid.resource_provider_id.is_some();
    require(!provider, "it is for an unknown resource provider")?;
    let needs_provider = matches!(
        info.r#type(),
        operation::Type::CreateDisk | operation::Type::DestroyDisk
    );
    require(!needs_provider, "a disk operation has no resource provider")?;
    fits
}

pub(super) fn checkpoint(agent: &AgentInfo, message: &CheckpointResourcesMessage) -> Check {
    require(
        message.resources.iter().all(|it| it.provider_id.is_none()),
        "it has resources of a provider",
    )?;
    let total = Resources::agent_total(&agent.resources, &message.resources);
    total.map(drop).map_err(|error| error.to_string())
}

pub(super) fn reconciliation(message: &ReconcileOperationsMessage) -> Check {
    let are_named = message.framework_id.is_some() || message.operations.iter().all(|it| it.operation_uuid.is_some());
    require(are_named, "an operation has neither a uuid nor a framework")
}

#[cfg(test)]
mod tests {
    use proto::ext::resource::scalar;
    use proto::v1::{CommandInfo, ResourceProviderId};

    use super::*;

    #[test]
    fn a_launch_needs_one_way_to_run_and_the_version_of_each_provider() {
        let (framework, own) = (FrameworkInfo::default(), [ResourceVersionUuid::default()]);
        let mut info = TaskInfo {
            resources: vec![scalar("disk", 1.0)],
            ..TaskInfo::default()
        };
        assert!(task(&framework, &info, &own).unwrap_err().contains("or neither"));
        info.command = Some(CommandInfo::default());
        assert_eq!(task(&framework, &info, &own), Ok(()));
        info.resources[0].provider_id = Some(ResourceProviderId { value: "p".into() });
        assert!(
            task(&framework, &info, &own)
                .unwrap_err()
                .contains("version is missing")
        );
        assert_eq!(task(&framework, &info, &[]), Ok(()));
    }

    #[test]
    #[should_panic(expected = "would abort on this Acknowledgement: its uuid")]
    fn a_failed_check_ends_the_run() {
        enforce(
            "Acknowledgement",
            acknowledgement(&StatusUpdateAcknowledgementMessage::default()),
        );
    }
}
