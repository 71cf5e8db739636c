//! Persistent volumes that an earlier agent id has left on disk. Nothing removes them but the operator.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use super::{Item, Kind, layout_of, name_of};
use crate::disk::if_present;
use crate::resources::disk_root;
use crate::store::layout::SET_ASIDE;
use crate::store::record::{self, AgentRecord, IdentityRecord};
use crate::store::{Files, Layout, LocalFiles};

/// The id under which the agent of this work directory has last registered.
pub fn agent_id(work_dir: &Path) -> io::Result<Option<String>> {
    let agent: AgentRecord = read(&Layout::new(work_dir.to_owned()).agent())?;
    Ok(agent.info.and_then(|it| it.id).map(|it| it.value))
}

/// The persistent volumes that the agent no longer offers, named `ROLE/ID`, on all disks that it has had.
pub fn orphaned_volumes(work_dir: &Path) -> io::Result<Vec<Item>> {
    let layout = layout_of(work_dir)?;
    let directories = volume_directories(&layout)?;
    // Read after the listing: a running agent records a volume before it creates the directory.
    let agent: AgentRecord = read(&layout.agent())?;
    let current = agent.checkpointed_resources.iter().filter_map(|it| layout.volume(it));
    let known = resolve(current.chain(agent.destroyed_volumes.iter().map(PathBuf::from)))?;
    let item = |path: &PathBuf| Item {
        kind: Kind::OrphanedVolume,
        name: format!("{}/{}", name_of(path.parent().unwrap_or(path)), name_of(path)),
        path: path.clone(),
        is_in_use: false,
    };
    Ok(resolve(directories)?.difference(&known).map(item).collect())
}

/// The directories with the persistent volumes, one for each further disk that the agent of this work directory has had.
pub fn volume_roots(work_dir: &Path) -> io::Result<Vec<PathBuf>> {
    roots_on_disks(&Layout::new(work_dir.to_owned()))
}

fn roots_on_disks(layout: &Layout) -> io::Result<Vec<PathBuf>> {
    let (agent, identity): (AgentRecord, IdentityRecord) = (read(&layout.agent())?, read(&layout.identity())?);
    let registered = agent.info.iter().flat_map(|info| &info.resources).filter_map(disk_root);
    let disks = BTreeSet::from_iter(registered.chain(identity.disks.iter().map(String::as_str)));
    Ok(disks.iter().map(|disk| layout.persistent_volumes(disk)).collect())
}

fn volume_directories(layout: &Layout) -> io::Result<Vec<PathBuf>> {
    let mut directories = roots_on_disks(layout)?;
    directories.push(layout.persistent_volumes(""));
    for _level in ["role", "id"] {
        let below = directories.iter().map(|directory| LocalFiles.list(directory));
        directories = below.collect::<io::Result<Vec<_>>>()?.concat();
        directories.retain(|path| path.is_dir() && !name_of(path).starts_with(SET_ASIDE));
    }
    Ok(directories)
}

/// A disk may have several names, and a volume that is in use must not be listed under one of them.
fn resolve(paths: impl IntoIterator<Item = PathBuf>) -> io::Result<BTreeSet<PathBuf>> {
    paths
        .into_iter()
        .filter_map(|path| if_present(path.canonicalize()).transpose())
        .collect()
}

fn read<R: prost::Message + Default>(path: &Path) -> io::Result<R> {
    Ok(record::read(&LocalFiles, path)
        .map_err(io::Error::other)?
        .unwrap_or_default())
}
