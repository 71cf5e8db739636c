//! Rules for the resources of tasks and executors, beyond each single one being valid.

use super::operation::{check_disks_and_reservations, persistence, reservation_role};
use crate::resources::{Descriptions, Resources, Value, thousandths_from_f64};
use proto::v1;
use std::collections::BTreeMap;

/// Checks the resources of a task, as `written` and as `parsed`.
pub(super) fn task_resources(written: &[v1::Resource], parsed: &Resources) -> Result<(), String> {
    if written.is_empty() {
        return Err("Task uses no resources".into());
    }
    usable(written).map_err(|why| format!("Task uses invalid resources: {why}"))?;
    one_role(parsed).map_err(|why| format!("Invalid task resources: {why}"))?;
    unique_volumes(written).map_err(|why| format!("Task uses duplicate persistence ID: {why}"))?;
    not_mixed(parsed).map_err(|why| format!("Task mixes revocable and non-revocable resources: {why}"))
}

/// Takes executor resources from the wire; none is fine.
pub(super) fn executor_resources(resources: &[v1::Resource]) -> Result<Resources, String> {
    let parsed = Resources::from_proto(resources).map_err(|error| error.0)?;
    usable(resources).map_err(|why| format!("Executor uses invalid resources: {why}"))?;
    one_role(&parsed).map_err(|why| format!("Invalid executor resources: {why}"))?;
    unique_volumes(resources).map_err(|why| format!("Executor uses duplicate persistence ID: {why}"))?;
    not_mixed(&parsed).map_err(|why| format!("Executor mixes revocable and non-revocable resources: {why}"))?;
    Ok(parsed)
}

/// Rules for every list of resources in a launch or an operation.
pub(super) fn usable(resources: &[v1::Resource]) -> Result<(), String> {
    let gpus = resources.iter().filter(|resource| resource.name == "gpus");
    if gpus.map(thousandths).fold(0, i64::saturating_add) % crate::resources::THOUSANDTHS_PER_UNIT != 0 {
        return Err("Invalid 'gpus' resource: The 'gpus' resource must be an unsigned integer".into());
    }
    check_disks_and_reservations(resources)
}

fn thousandths(resource: &v1::Resource) -> i64 {
    resource
        .scalar
        .as_ref()
        .map_or(0, |scalar| thousandths_from_f64(scalar.value))
}

/// All of it must be allocated to one role.
pub(super) fn one_role(resources: &Resources) -> Result<(), String> {
    let roles = || resources.iter().filter_map(|entry| entry.kind().allocation_role());
    if let Some(first) = roles().min()
        && let Some(second) = roles().filter(|role| *role != first).min()
    {
        return Err(format!(
            "The resources have multiple allocation roles ('{first}' and '{second}') but only one allocation role is allowed"
        ));
    }
    Ok(())
}

/// Only a shared volume may be listed twice. Checks the list as written, because parsing adds up repeated entries.
pub(super) fn unique_volumes<'a>(written: impl IntoIterator<Item = &'a v1::Resource>) -> Result<(), String> {
    let mut seen = BTreeMap::new();
    for resource in written {
        let Some(persistence) = persistence(resource).filter(|_| thousandths(resource) > 0) else {
            continue;
        };
        let shared_size = resource.shared.is_some().then(|| thousandths(resource));
        if let Some(former) = seen.insert((reservation_role(resource), &persistence.id), shared_size)
            && (former.is_none() || former != shared_size)
        {
            return Err(format!("Persistence ID '{}' is not unique", persistence.id));
        }
    }
    Ok(())
}

/// Whether each disk is available by itself: two halves of a MOUNT disk add up to it, but cannot be had.
pub(super) fn disks_fit<'a>(
    written: impl Iterator<Item = &'a v1::Resource>,
    available: &Resources,
    descriptions: &Descriptions<'_>,
) -> bool {
    written.filter(|resource| resource.disk.is_some()).all(|disk| {
        let disk = Resources::from_proto(std::slice::from_ref(disk));
        disk.is_ok_and(|disk| available.contains(&descriptions.translate(&disk).unwrap_or(disk)))
    })
}

/// One name must not be both revocable and not.
pub(super) fn not_mixed(resources: &Resources) -> Result<(), String> {
    // Entries of one name are next to each other.
    for (one, next) in resources.iter().zip(resources.iter().skip(1)) {
        let name = one.kind().name();
        if one.kind().is_revocable() != next.kind().is_revocable() && name == next.kind().name() {
            return Err(format!(
                "Cannot use both revocable and non-revocable '{name}' at the same time"
            ));
        }
    }
    Ok(())
}

/// True when both hold the same port, or the same item of a set.
pub(super) fn overlap(a: &Resources, b: &Resources) -> bool {
    a.iter().any(|mine| match (mine.value(), b.value_like(mine)) {
        (Value::Ranges(mine), Some(Value::Ranges(other))) => mine.overlaps(other),
        (Value::Set(mine), Some(Value::Set(other))) => !mine.is_disjoint(other),
        _ => false,
    })
}

/// The list as JSON, as Mesos puts it into refusals.
pub(super) fn json(resources: &[v1::Resource]) -> String {
    let items = resources.iter().map(|resource| proto::json::to_vec(resource));
    let texts: Vec<String> = items.map(|item| String::from_utf8_lossy(&item).into_owned()).collect();
    format!("[{}]", texts.join(","))
}
