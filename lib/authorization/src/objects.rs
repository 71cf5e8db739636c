//! The users, roles and principals that tasks, executors and operations are judged by.

use proto::v1::offer::{Operation, operation};
use proto::v1::resource::ReservationInfo;
use proto::v1::resource::disk_info::source::Type as Disk;
use proto::v1::{ExecutorInfo, FrameworkInfo, Resource, TaskInfo};

use crate::Action;

/// The user that an executor, its containers and its sandbox belong to.
pub fn executor_user<'a>(executor: &'a ExecutorInfo, framework: &'a FrameworkInfo) -> &'a str {
    let own = executor.command.as_ref().and_then(|command| command.user.as_deref());
    own.unwrap_or(&framework.user)
}

/// The users that a launch of `task` in `executor` starts processes as, its checks included; the task's first.
///
/// Mesos asks about the first alone, so that a task group of an allowed user can bring an executor that runs as root.
pub fn launch_users<'a>(
    task: &'a TaskInfo,
    executor: Option<&'a ExecutorInfo>,
    framework: &'a FrameworkInfo,
) -> impl Iterator<Item = &'a str> {
    let of_executor = executor
        .filter(|executor| executor.command.is_some())
        .map(|executor| executor_user(executor, framework));
    let of_task = task.command.as_ref().and_then(|command| command.user.as_deref());
    let of_checks = [
        task.health_check.as_ref().and_then(|check| check.command.as_ref()),
        task.check
            .as_ref()
            .and_then(|check| Some(&check.command.as_ref()?.command)),
    ];
    std::iter::once(of_task.or(of_executor).unwrap_or(&framework.user))
        .chain(of_executor)
        .chain(of_checks.into_iter().filter_map(|command| command?.user.as_deref()))
        .map(process_user)
}

/// The name that a new process is judged by. Agents also take users by number (`0`, `0:0`), and without a name a process keeps
/// the user of its agent: neither must lead around a rule against `root`.
pub fn process_user(user: &str) -> &str {
    let number = user.split_once(':').map_or(user, |(number, _group)| number);
    if user.is_empty() || number == "root" || number.parse() == Ok(0_u32) {
        "root"
    } else {
        user
    }
}

/// One right that an operation needs.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Demand<'a> {
    /// What is done.
    pub action: Action,
    /// The role, or the principal whose reservation or volume it is.
    pub object: Option<&'a str>,
    /// The resource that asks for it.
    pub resource: Option<&'a Resource>,
}

/// As Mesos words it in the status of a refused operation.
impl std::fmt::Display for Demand<'_> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let entry = self.action.entry().to_uppercase();
        let name = match self.action {
            Action::ReserveResources | Action::UnreserveResources => &entry,
            _ => entry.trim_end_matches('S'),
        };
        let (Some(object), Some(resource)) = (self.object, self.resource) else {
            return write!(formatter, "perform action {name} on ANY object");
        };
        write!(
            formatter,
            r#"perform action {name} on object {{"value":{},"resource":{}}}"#,
            serde_json::Value::from(object),
            String::from_utf8_lossy(&proto::json::to_vec(resource))
        )
    }
}

/// The rights that an operation needs; its resources must be in the format with `reservations`. There are none for launches,
/// which are judged task by task, and for what is no valid operation whoever asks.
pub fn operation_demands(operation: &Operation) -> Vec<Demand<'_>> {
    use operation::Type;
    let on_one = |action, resource| each(action, std::slice::from_ref(resource));
    let demands = match operation.r#type() {
        Type::Reserve => operation.reserve.as_ref().map(reserving),
        Type::Unreserve => (operation.unreserve.as_ref()).map(|it| each(Action::UnreserveResources, &it.resources)),
        Type::Create => (operation.create.as_ref()).map(|it| each(Action::CreateVolumes, &it.volumes)),
        Type::Destroy => (operation.destroy.as_ref()).map(|it| each(Action::DestroyVolumes, &it.volumes)),
        Type::GrowVolume => (operation.grow_volume.as_ref()).map(|it| on_one(Action::ResizeVolumes, &it.volume)),
        Type::ShrinkVolume => (operation.shrink_volume.as_ref()).map(|it| on_one(Action::ResizeVolumes, &it.volume)),
        Type::CreateDisk => operation.create_disk.as_ref().and_then(|it| match it.target_type() {
            Disk::Mount => Some(on_one(Action::CreateMountDisks, &it.source)),
            Disk::Block => Some(on_one(Action::CreateBlockDisks, &it.source)),
            Disk::Raw | Disk::Path | Disk::Unknown => None,
        }),
        Type::DestroyDisk => {
            operation
                .destroy_disk
                .as_ref()
                .and_then(|it| match it.source.disk.as_ref()?.source.as_ref()?.r#type() {
                    Disk::Mount => Some(on_one(Action::DestroyMountDisks, &it.source)),
                    Disk::Block => Some(on_one(Action::DestroyBlockDisks, &it.source)),
                    Disk::Raw => Some(on_one(Action::DestroyRawDisks, &it.source)),
                    Disk::Path | Disk::Unknown => None,
                })
        }
        Type::Launch | Type::LaunchGroup | Type::Unknown => None,
    };
    demands.unwrap_or_default()
}

/// A demand for each resource; one without an object if there are none.
fn each<'a>(action: Action, resources: &'a [Resource]) -> Vec<Demand<'a>> {
    let object = |resource: &'a Resource| match action {
        Action::UnreserveResources => resource.reservations.last()?.principal.as_deref(),
        Action::DestroyVolumes => Some(resource.disk.as_ref()?.persistence.as_ref()?.principal()),
        _ => Some(reservation_role(resource)),
    };
    let demand = |resource: Option<&'a Resource>| Demand {
        action,
        object: resource.and_then(object),
        resource,
    };
    match resources {
        [] => vec![demand(None)],
        _ => resources.iter().map(Some).map(demand).collect(),
    }
}

/// With a `source`, reservations are taken away down to those that both sides share, and the others are put on top.
fn reserving<'a>(reserve: &'a operation::Reserve) -> Vec<Demand<'a>> {
    let Some(first) = reserve.source.first() else {
        return each(Action::ReserveResources, &reserve.resources);
    };
    let shared_with_first = |other: &Resource| {
        let pairs = first.reservations.iter().zip(&other.reservations);
        pairs.take_while(|(a, b)| a == b).count()
    };
    let all = reserve.source.iter().chain(&reserve.resources);
    let kept = all.map(shared_with_first).min().unwrap_or(0);
    let changed = |action, resources: &'a [Resource], object: fn(&ReservationInfo) -> Option<&str>| {
        resources.iter().flat_map(move |resource| {
            resource.reservations[kept..].iter().map(move |reservation| Demand {
                action,
                object: object(reservation),
                resource: Some(resource),
            })
        })
    };
    let demands: Vec<_> = changed(Action::UnreserveResources, &reserve.source, |it| {
        it.principal.as_deref()
    })
    .chain(changed(Action::ReserveResources, &reserve.resources, |it| {
        it.role.as_deref()
    }))
    .collect();
    if demands.is_empty() {
        // It changes nothing, but offers are rescinded for it.
        return each(Action::ReserveResources, &reserve.resources);
    }
    demands
}

/// The role of the innermost reservation, in either format; `*` without one.
pub(crate) fn reservation_role(resource: &Resource) -> &str {
    let innermost = resource.reservations.last().map(ReservationInfo::role);
    innermost.or(old_role(resource)).unwrap_or("*")
}

/// The reservation in the format that agents still register with.
#[allow(deprecated)]
pub(crate) fn old_role(resource: &Resource) -> Option<&str> {
    resource.role.as_deref().filter(|role| *role != "*")
}
