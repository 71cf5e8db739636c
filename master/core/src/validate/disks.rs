//! CREATE_DISK and DESTROY_DISK, with the texts of Apache Mesos.

use proto::v1::Resource;
use proto::v1::offer::operation::{CreateDisk, DestroyDisk};
use proto::v1::resource::disk_info::{Source, source::Type};

use super::operation::persistence;
use super::task_resources::usable;

pub(super) fn check_create_disk(create: &CreateDisk) -> Result<(), String> {
    let source = provided_source(&create.source)?.filter(|source| source.r#type() == Type::Raw);
    let source = source.ok_or("'source' is not a RAW disk resource")?;
    if !matches!(create.target_type(), Type::Mount | Type::Block) {
        return Err("'target_type' is neither MOUNT or BLOCK".into());
    }
    match (&source.profile, &create.target_profile) {
        (Some(_), Some(_)) => Err("'target_profile' must not be set when 'source' has a profile".into()),
        (None, None) => Err("'target_profile' must be set when 'source' has no profile".into()),
        _ => Ok(()),
    }
}

pub(super) fn check_destroy_disk(destroy: &DestroyDisk) -> Result<(), String> {
    let source = provided_source(&destroy.source)?;
    let source = source.filter(|source| matches!(source.r#type(), Type::Mount | Type::Block | Type::Raw));
    let source = source.ok_or("'source' is neither a MOUNT, BLOCK or RAW disk resource")?;
    if source.id.is_none() {
        return Err("'source' is not backed by a CSI volume".into());
    }
    match persistence(&destroy.source) {
        Some(volume) => Err(format!(
            "A disk resource containing the persistent volume '{}' cannot be destroyed directly; destroy the volume first",
            volume.id
        )),
        None => Ok(()),
    }
}

fn provided_source(disk: &Resource) -> Result<Option<&Source>, String> {
    if disk.provider_id.is_none() {
        return Err("'source' is not managed by a resource provider".into());
    }
    usable(std::slice::from_ref(disk)).map_err(|why| format!("Invalid resource: {why}"))?;
    Ok(disk.disk.as_ref().and_then(|disk| disk.source.as_ref()))
}
