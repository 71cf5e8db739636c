//! Removes from an operation what Mesos never looks at, so that it neither fails validation nor reaches the log.

use std::collections::BTreeSet;

use prost::Message;
use proto::v1::offer::Operation;
use proto::v1::offer::operation::Type;
use proto::v1::{ExecutorInfo, Resource, TaskInfo};

use crate::resources::{check_resource, same_reservation, upgrade_resource};

/// Keeps only the part that the operation's type names, and drops entries that add nothing. The resources of launches
/// get the current format, unless they are invalid.
pub fn normalize(operation: &mut Operation) {
    let written = std::mem::take(operation);
    match written.r#type() {
        Type::Launch => operation.launch = written.launch,
        Type::LaunchGroup => operation.launch_group = written.launch_group,
        Type::Reserve => operation.reserve = written.reserve,
        Type::Unreserve => operation.unreserve = written.unreserve,
        Type::Create => operation.create = written.create,
        Type::Destroy => operation.destroy = written.destroy,
        Type::GrowVolume => operation.grow_volume = written.grow_volume,
        Type::ShrinkVolume => operation.shrink_volume = written.shrink_volume,
        Type::CreateDisk => operation.create_disk = written.create_disk,
        Type::DestroyDisk => operation.destroy_disk = written.destroy_disk,
        Type::Unknown => {}
    }
    (operation.r#type, operation.id) = (written.r#type, written.id);
    operation
        .reserve
        .iter_mut()
        .for_each(|it| drop_redundant(&mut it.resources));
    operation
        .unreserve
        .iter_mut()
        .for_each(|it| drop_redundant(&mut it.resources));
    super::operation_resources(operation)
        .into_iter()
        .for_each(align_formats);
    operation
        .launch
        .iter_mut()
        .flat_map(|it| &mut it.task_infos)
        .for_each(upgrade_task);
    if let Some(group) = &mut operation.launch_group {
        upgrade_executor(&mut group.executor);
        group.task_group.tasks.iter_mut().for_each(upgrade_task);
    }
}

fn drop_redundant(resources: &mut Vec<Resource>) {
    let is_zero = |it: &Resource| it.scalar.is_some_and(|scalar| scalar.value == 0.0) && check_resource(it).is_ok();
    if !resources.iter().all(is_zero) {
        resources.retain(|it| !is_zero(it));
    }
    // Ranges and sets add up to their union.
    let mut seen = BTreeSet::new();
    resources.retain(|it| it.scalar.is_some() || seen.insert(it.encode_to_vec()));
}

/// A reservation in both formats may differ in the order of its labels, and in fields that are absent or empty.
fn align_formats(resource: &mut Resource) {
    if let (Some(old), [new]) = (&mut resource.reservation, &resource.reservations[..])
        && same_reservation(old, new)
    {
        (old.principal, old.labels) = (new.principal.clone(), new.labels.clone());
    }
}

fn upgrade(resource: &mut Resource) {
    align_formats(resource);
    #[allow(deprecated)]
    let has_old_format = resource.role.is_some() || resource.reservation.is_some();
    if has_old_format && check_resource(resource).is_ok() {
        upgrade_resource(resource);
    }
}

fn upgrade_task(task: &mut TaskInfo) {
    task.resources.iter_mut().for_each(upgrade);
    task.executor.iter_mut().for_each(upgrade_executor);
}

fn upgrade_executor(executor: &mut ExecutorInfo) {
    executor.resources.iter_mut().for_each(upgrade);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equivalent_forms_become_the_same() {
        let parse = |it: String| -> Operation { proto::json::from_slice(it.as_bytes(), "Operation").unwrap() };
        let reserved = r#""name":"cpus","type":"SCALAR","reservations":[{"type":"DYNAMIC","role":"a"}]"#;
        let cpus = |value, more| format!(r#"{{{reserved},"scalar":{{"value":{value}}}{more}}}"#);
        let reserve = |list: &str| format!(r#"{{"type":"RESERVE","reserve":{{"resources":[{list}]}}}}"#);
        let task = r#""name":"","task_id":{"value":"t"},"agent_id":{"value":"a"}"#;
        let launch =
            |list: &str| format!(r#"{{"type":"LAUNCH","launch":{{"task_infos":[{{{task},"resources":[{list}]}}]}}}}"#);
        let (zero, one, invalid) = (cpus(0, ""), cpus(1, ""), cpus(1, r#","role":"b""#));
        let both = cpus(1, r#","role":"a","reservation":{"labels":{},"principal":""}"#);
        for (written, expected) in [
            (reserve(&format!("{zero},{one}")), reserve(&one)),
            (reserve(&zero), reserve(&zero)),
            (
                r#"{"type":"LAUNCH","reserve":{}}"#.into(),
                r#"{"type":"LAUNCH"}"#.into(),
            ),
            (launch(&both), launch(&one)),
            (launch(&invalid), launch(&invalid)),
        ] {
            let mut operation = parse(written);
            normalize(&mut operation);
            assert_eq!(operation, parse(expected));
        }
    }
}
