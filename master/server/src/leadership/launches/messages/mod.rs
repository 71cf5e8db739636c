//! RunTaskMessage and RunTaskGroupMessage in the only shapes that unmodified agents survive.
//!
//! An agent of Mesos ends, and with it the log of its tasks, when a task has both a command and an executor or neither, when
//! a resource is allocated to nobody, and when versions of resources are sent but not all. Nothing else in this master can
//! make a [`Launch`], and nothing but a `Launch` is sent.

mod as_stored;

use libprocess::Upid;
use master_core::registry::Provider;
use master_core::resources::downgrade_resource;
use master_core::{Decoded, Timestamp};
use proto::internal::{ResourceVersionUuid, RunTaskGroupMessage, RunTaskMessage};
use proto::v1::{ExecutorInfo, FrameworkInfo, Resource, ResourceProviderId, TaskGroupInfo, TaskInfo};

use crate::leadership::handlers::Messenger;
use crate::leadership::operations::uuid;

/// What an agent is to start.
#[derive(Debug, PartialEq)]
pub(crate) struct Launch(Message);

#[derive(Debug, PartialEq)]
enum Message {
    Task(Box<RunTaskMessage>),
    /// The same, encoded.
    EncodedTask(Vec<u8>),
    Group(Box<RunTaskGroupMessage>),
}

/// What every launch of one batch has in common.
#[derive(Clone, Debug)]
pub(crate) struct Circumstances {
    pub(crate) framework: Decoded<FrameworkInfo>,
    /// Where executors may write to the framework.
    pub(crate) pid: String,
    /// Version of the agent's own resources.
    pub(crate) version: Option<[u8; 16]>,
    pub(crate) providers: Vec<Provider>,
    /// Whether the agent starts the executor, or has it.
    pub(crate) launch_executor: bool,
    /// Whether the agent knows the format of resources with refined reservations (RESERVATION_REFINEMENT).
    pub(crate) knows_refinement: bool,
    /// When the registry took the launch: tells a task from an earlier one of the same id. Only for agents that look at it.
    pub(crate) launched_at: Option<Timestamp>,
}

impl Launch {
    /// A task by itself. Errors: why the agent would not survive it.
    pub(crate) fn task(of: &Circumstances, mut task: TaskInfo) -> Result<Launch, String> {
        if task.command.is_some() == task.executor.is_some() {
            return Err(format!(
                "task '{}' must have a command or an executor, not both",
                task.task_id.value
            ));
        }
        let versions = of.checked(&resources([&task], task.executor.as_ref()))?;
        of.write_for_agent(resources_of(&mut task))?;
        Ok(Launch(Message::Task(Box::new(RunTaskMessage {
            framework_id: None,
            framework: FrameworkInfo::clone(&of.framework),
            task,
            pid: Some(of.pid.clone()),
            resource_version_uuids: versions,
            launch_executor: Some(of.launch_executor),
            launched_at: of.launched_at.map(|at| at.0),
        }))))
    }

    /// Tasks that start together. Errors: why the agent would not survive it.
    pub(crate) fn group(
        of: &Circumstances,
        mut executor: ExecutorInfo,
        mut tasks: Vec<TaskInfo>,
    ) -> Result<Launch, String> {
        let versions = of.checked(&resources(&tasks, Some(&executor)))?;
        of.write_for_agent(
            executor
                .resources
                .iter_mut()
                .chain(tasks.iter_mut().flat_map(resources_of)),
        )?;
        Ok(Launch(Message::Group(Box::new(RunTaskGroupMessage {
            framework: FrameworkInfo::clone(&of.framework),
            executor,
            task_group: TaskGroupInfo { tasks },
            resource_version_uuids: versions,
            launch_executor: Some(of.launch_executor),
            launched_at: of.launched_at.map(|at| at.0),
        }))))
    }
}

impl Circumstances {
    /// Checks what holds for every launch; returns the versions to send with it.
    fn checked(&self, used: &[&Resource]) -> Result<Vec<ResourceVersionUuid>, String> {
        if !self.names_framework() {
            return Err(format!("framework '{}' has no id", self.framework.name));
        }
        let has_role = |resource: &Resource| {
            resource
                .allocation_info
                .as_ref()
                .is_some_and(|info| info.role.is_some())
        };
        if let Some(unallocated) = used.iter().find(|resource| !has_role(resource)) {
            return Err(format!("its resource '{}' is allocated to no role", unallocated.name));
        }
        let has_version = |id: &ResourceProviderId| self.providers.iter().any(|it| it.id == id.value);
        if !used.iter().filter_map(|it| it.provider_id.as_ref()).all(has_version) {
            // Without any list the agent checks none, and fails the task if it cannot publish the resource.
            return Ok(Vec::new());
        }
        Ok(self.versions())
    }

    fn names_framework(&self) -> bool {
        self.framework.id.as_ref().is_some_and(|id| !id.value.is_empty())
    }

    /// All of them, or none.
    fn versions(&self) -> Vec<ResourceVersionUuid> {
        let Some(own) = &self.version else { return Vec::new() };
        let providers = self.providers.iter().map(|it| (Some(it.id.clone()), &it.version));
        let version = |(provider, version): (Option<String>, _)| ResourceVersionUuid {
            resource_provider_id: provider.map(|value| ResourceProviderId { value }),
            uuid: uuid(version),
        };
        std::iter::once((None, own)).chain(providers).map(version).collect()
    }

    /// Puts resources into a format that the agent knows. Errors: there is none.
    fn write_for_agent<'a>(&self, mut resources: impl Iterator<Item = &'a mut Resource>) -> Result<(), String> {
        if self.knows_refinement {
            return Ok(());
        }
        resources.try_for_each(downgrade_resource).map_err(|error| error.0)
    }
}

/// Everything that a task says of resources.
fn resources_of(task: &mut TaskInfo) -> impl Iterator<Item = &mut Resource> {
    let executor = task.executor.iter_mut().flat_map(|executor| &mut executor.resources);
    task.resources.iter_mut().chain(executor)
}

fn resources<'a>(
    tasks: impl IntoIterator<Item = &'a TaskInfo>,
    executor: Option<&'a ExecutorInfo>,
) -> Vec<&'a Resource> {
    let of_tasks = tasks.into_iter().flat_map(|task| &task.resources);
    of_tasks
        .chain(executor.into_iter().flat_map(|executor| &executor.resources))
        .collect()
}

impl Messenger<'_> {
    pub(crate) fn send_launch(&self, pid: &Upid, launch: Launch) {
        match launch.0 {
            Message::Task(message) => self.send_to_pid(pid, &*message),
            Message::EncodedTask(body) => self.send_encoded::<RunTaskMessage>(self.names.known_to(pid), pid, body),
            Message::Group(message) => self.send_to_pid(pid, &*message),
        }
    }
}

#[cfg(test)]
mod tests {
    use master_core::Encoded;
    use prost::Message as _;
    use proto::ext::resource::scalar;
    use proto::v1::resource::{ReservationInfo, reservation_info};
    use proto::v1::{CommandInfo, ExecutorId, FrameworkId, ResourceProviderId, TaskId};

    use super::*;

    fn circumstances() -> Circumstances {
        Circumstances {
            framework: Decoded::new(FrameworkInfo {
                id: Some(FrameworkId { value: "f".to_owned() }),
                ..FrameworkInfo::default()
            }),
            pid: "@0.0.0.0:0".to_owned(),
            version: Some([7; 16]),
            providers: Vec::new(),
            launch_executor: true,
            knows_refinement: true,
            launched_at: Some(Timestamp(1)),
        }
    }

    fn allocated(name: &str) -> Resource {
        proto::ext::resource::allocated(scalar(name, 1.0), "*")
    }

    fn task() -> TaskInfo {
        TaskInfo {
            task_id: TaskId { value: "t".to_owned() },
            command: Some(CommandInfo::default()),
            resources: vec![allocated("cpus")],
            ..TaskInfo::default()
        }
    }

    fn executor() -> ExecutorInfo {
        ExecutorInfo {
            executor_id: ExecutorId { value: "e".to_owned() },
            resources: vec![allocated("cpus")],
            ..ExecutorInfo::default()
        }
    }

    fn versions(launch: &Launch) -> usize {
        match &launch.0 {
            Message::Task(message) => message.resource_version_uuids.len(),
            Message::EncodedTask(_) => panic!("not decoded"),
            Message::Group(message) => message.resource_version_uuids.len(),
        }
    }

    #[test]
    fn a_task_has_a_command_or_an_executor() {
        let both = TaskInfo {
            executor: Some(executor()),
            ..task()
        };
        let neither = TaskInfo {
            command: None,
            ..task()
        };
        for task in [both, neither] {
            let refused = Launch::task(&circumstances(), task).unwrap_err();
            assert_eq!(refused, "task 't' must have a command or an executor, not both");
        }
        let custom = TaskInfo {
            command: None,
            executor: Some(executor()),
            ..task()
        };
        for task in [task(), custom] {
            assert_eq!(versions(&Launch::task(&circumstances(), task).unwrap()), 1);
        }
    }

    #[test]
    fn every_resource_is_allocated_to_a_role() {
        let refused = "its resource 'mem' is allocated to no role";
        let unallocated = TaskInfo {
            resources: vec![allocated("cpus"), scalar("mem", 1.0)],
            ..task()
        };
        let careless = ExecutorInfo {
            resources: vec![scalar("mem", 1.0)],
            ..executor()
        };
        let launches = [
            Launch::task(&circumstances(), unallocated.clone()),
            Launch::group(&circumstances(), executor(), vec![unallocated]),
            Launch::group(&circumstances(), careless, vec![task()]),
        ];
        for launch in launches {
            assert_eq!(launch.unwrap_err(), refused);
        }
    }

    #[test]
    fn versions_are_sent_for_everything_or_not_at_all() {
        let provided = TaskInfo {
            resources: vec![
                allocated("cpus"),
                Resource {
                    provider_id: Some(ResourceProviderId { value: "p".to_owned() }),
                    ..allocated("disk")
                },
            ],
            ..task()
        };
        assert_eq!(versions(&Launch::task(&circumstances(), provided).unwrap()), 0);
        let old_agent = Circumstances {
            version: None,
            ..circumstances()
        };
        assert_eq!(versions(&Launch::task(&old_agent, task()).unwrap()), 0);
    }

    #[test]
    #[allow(deprecated)]
    fn agents_that_do_not_know_refined_reservations_get_the_older_format() {
        let reservation = |role: &&str| ReservationInfo {
            r#type: Some(reservation_info::Type::Dynamic.into()),
            role: Some((*role).to_owned()),
            ..ReservationInfo::default()
        };
        let reserved = |roles: &[&str]| Resource {
            reservations: roles.iter().map(reservation).collect(),
            ..allocated("cpus")
        };
        let of = Circumstances {
            knows_refinement: false,
            ..circumstances()
        };
        let with = |roles: &[&str]| TaskInfo {
            resources: vec![reserved(roles), allocated("mem")],
            ..task()
        };
        let Launch(Message::Group(message)) = Launch::group(&of, executor(), vec![with(&["web"])]).unwrap() else {
            panic!("no group");
        };
        let sent = message
            .executor
            .resources
            .iter()
            .chain(&message.task_group.tasks[0].resources);
        let sent: Vec<_> = sent
            .map(|it| (it.role.as_deref(), it.reservation.is_some(), it.reservations.len()))
            .collect();
        assert_eq!(
            sent,
            [(Some("*"), false, 0), (Some("web"), true, 0), (Some("*"), false, 0)]
        );
        assert_eq!(
            Launch::task(&of, with(&["web", "web/a"])).unwrap_err(),
            "Cannot downgrade resources containing refined reservations"
        );
        assert!(Launch::task(&circumstances(), with(&["web", "web/a"])).is_ok());
    }

    #[test]
    fn a_framework_without_id_starts_nothing() {
        let nameless = Circumstances {
            framework: Decoded::new(FrameworkInfo {
                name: "nameless".to_owned(),
                ..FrameworkInfo::default()
            }),
            ..circumstances()
        };
        let refused = Launch::task(&nameless, task()).unwrap_err();
        assert_eq!(refused, "framework 'nameless' has no id");
        assert_eq!(Launch::as_stored(&nameless, &Encoded::new(&task())), None);
    }

    #[test]
    fn a_task_that_is_sent_as_stored_gives_the_same_bytes() {
        let long = TaskInfo {
            data: Some(vec![7; 30_000].into()),
            resources: vec![allocated("cpus"), allocated("mem")],
            ..task()
        };
        let older_agent = Circumstances {
            version: None,
            launched_at: None,
            launch_executor: false,
            ..circumstances()
        };
        for of in [circumstances(), older_agent] {
            for task in [task(), long.clone()] {
                let Ok(Launch(Message::Task(expected))) = Launch::task(&of, task.clone()) else {
                    panic!("no task");
                };
                let expected = Message::EncodedTask(expected.encode_to_vec());
                assert_eq!(Launch::as_stored(&of, &Encoded::new(&task)), Some(Launch(expected)));
            }
        }
    }

    #[test]
    fn what_needs_a_closer_look_is_not_sent_as_stored() {
        let changes: [fn(&mut TaskInfo); 6] = [
            |task| task.command = None,
            |task| task.executor = Some(executor()),
            |task| task.resources.push(scalar("mem", 1.0)),
            |task| task.resources[0].allocation_info = Some(Default::default()),
            |task| task.resources[0].provider_id = Some(ResourceProviderId { value: "p".to_owned() }),
            |task| task.data = Some("mesoraft-encrypted:key:value".into()),
        ];
        for (number, change) in changes.into_iter().enumerate() {
            let mut task = task();
            change(&mut task);
            assert_eq!(
                Launch::as_stored(&circumstances(), &Encoded::new(&task)),
                None,
                "{number}"
            );
        }
        let older_format = Circumstances {
            knows_refinement: false,
            ..circumstances()
        };
        assert_eq!(Launch::as_stored(&older_format, &Encoded::new(&task())), None);
    }
}
