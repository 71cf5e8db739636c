//! Facts that a wire message has in one of several places.

use proto::v1::offer::operation::Type;
use proto::v1::{self, Resource, framework_info, offer};

/// The first resource of an operation other than a launch. An Apache Mesos agent finds the provider by the same one.
pub fn first_resource(operation: &offer::Operation) -> Option<&Resource> {
    match operation.r#type() {
        Type::Reserve => operation.reserve.as_ref()?.resources.first(),
        Type::Unreserve => operation.unreserve.as_ref()?.resources.first(),
        Type::Create => operation.create.as_ref()?.volumes.first(),
        Type::Destroy => operation.destroy.as_ref()?.volumes.first(),
        Type::GrowVolume => Some(&operation.grow_volume.as_ref()?.volume),
        Type::ShrinkVolume => Some(&operation.shrink_volume.as_ref()?.volume),
        Type::CreateDisk => Some(&operation.create_disk.as_ref()?.source),
        Type::DestroyDisk => Some(&operation.destroy_disk.as_ref()?.source),
        Type::Launch | Type::LaunchGroup | Type::Unknown => None,
    }
}

/// The provider that carries an operation out; `None`: the agent itself.
pub fn provider_of(operation: &offer::Operation) -> Option<&str> {
    Some(&first_resource(operation)?.provider_id.as_ref()?.value)
}

/// The roles a framework is subscribed to: `roles` with MULTI_ROLE, otherwise `role`, which is `*` by default.
#[allow(deprecated)]
pub fn framework_roles(info: &v1::FrameworkInfo) -> Vec<&str> {
    let multi_role = framework_info::capability::Type::MultiRole;
    if info
        .capabilities
        .iter()
        .any(|capability| capability.r#type() == multi_role)
    {
        info.roles.iter().map(String::as_str).collect()
    } else {
        vec![info.role.as_deref().unwrap_or("*")]
    }
}
