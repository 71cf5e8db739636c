//! Removes images that this agent has pulled and no container uses. Those of an operator or a kubelet stay.

use std::collections::BTreeSet;
use std::fs::{self, TryLockError};
use std::path::Path;
use std::time::Duration;

use super::{GC_LOCK, PULLS, RECORDS, note_use, record, snapshotter_directory, status};
use crate::containers::containerd::messages::{Containers, ImageName, ImageRequest};
use crate::containers::containerd::{CONTAINERS, Client, IMAGES};
use crate::containers::settings::ContainerSettings;
use crate::containers::{cannot, entries, lease, read_or_empty};
use crate::spec::reference::Reference;

/// Removes those that have been unused for `delay`, and more, least recently used first, while the disk is short of its
/// headroom. Returns false if it has to be retried, because a container is being created.
pub(crate) fn collect(
    client: &Client,
    state: &Path,
    settings: &ContainerSettings,
    delay: Duration,
) -> Result<bool, String> {
    let lock = lease::lock_file(&state.join(GC_LOCK))?;
    match lock.try_lock() {
        Ok(()) => record_interrupted_pulls(client, state)?,
        Err(TryLockError::WouldBlock) => return Ok(false),
        Err(TryLockError::Error(error)) => return Err(cannot("lock", state)(error)),
    }
    let Containers { containers } = client.call(CONTAINERS, "List", ())?;
    let mut kept: BTreeSet<String> = containers.into_iter().map(|container| container.image).collect();
    for name in settings.image_gc.excluded() {
        for registry in [None, settings.docker_registry.as_deref()] {
            kept.insert(Reference::parse(name, registry)?.to_string());
        }
    }
    let mut records = Vec::new();
    for path in entries(&state.join(RECORDS))? {
        let used = path
            .metadata()
            .and_then(|file| file.modified())
            .map_err(cannot("stat", &path))?;
        records.push((used, path));
    }
    records.sort();
    let disk = snapshotter_directory(client)?;
    for (used, path) in records {
        let id = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if let Some(image) = status(client, &id)?.image {
            if image
                .repo_tags
                .iter()
                .chain(&image.repo_digests)
                .chain([&id])
                .any(|name| kept.contains(name))
            {
                note_use(state, &id)?;
                continue;
            }
            if used.elapsed().unwrap_or_default() < delay
                && free_share(Path::new(&disk))? >= settings.image_gc.image_disk_headroom
            {
                continue;
            }
            client.call::<()>(
                IMAGES,
                "RemoveImage",
                ImageRequest {
                    image: ImageName { name: id },
                    verbose: false,
                },
            )?;
            tracing::info!(id = image.id, tags = ?image.repo_tags, "removed an unused image");
        }
        fs::remove_file(&path).map_err(cannot("remove", &path))?;
    }
    Ok(true)
}

/// Whether a pull has begun since the last collection, or is still in progress, on a disk that is short of its headroom.
pub(crate) fn is_urgent(client: &Client, state: &Path, settings: &ContainerSettings) -> Result<bool, String> {
    Ok(!entries(&state.join(PULLS))?.is_empty()
        && free_share(Path::new(&snapshotter_directory(client)?))? < settings.image_gc.image_disk_headroom)
}

/// A pull may have completed after its supervisor was killed.
fn record_interrupted_pulls(client: &Client, state: &Path) -> Result<(), String> {
    for path in entries(&state.join(PULLS))? {
        let turn = lease::lock_file(&path)?;
        if turn.try_lock().is_err() {
            continue;
        }
        if let Ok(name) = Reference::parse(&read_or_empty(&path)?, None)
            && let Some(image) = status(client, &name.to_string())?.image
        {
            lease::lock_file(&record(state, &image.id))?;
        }
        fs::remove_file(&path).map_err(cannot("remove", &path))?;
    }
    Ok(())
}

fn free_share(path: &Path) -> Result<f64, String> {
    let disk = nix::sys::statvfs::statvfs(path).map_err(cannot("stat", path))?;
    Ok(disk.blocks_available() as f64 / disk.blocks().max(1) as f64)
}
