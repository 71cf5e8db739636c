//! What outlives tasks in a work directory: Docker's named volumes, and the images unpacked from `--image_dir`.
//!
//! An item is in use while the process spec of a live supervisor names it. A supervisor [`hold`]s a lock until its spec
//! does, so items can be removed safely whether or not the agent runs.

mod orphans;

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use sha2::{Digest, Sha256};

use crate::disk::{self, Space, if_present};
use crate::spec::{ProcessSpec, VolumeSource, is_supervised, names};
use crate::store::layout::SET_ASIDE;
use crate::store::{Files, Layout, LocalFiles};
pub use orphans::{agent_id, orphaned_volumes, volume_roots};

/// Begins the name of a volume that is being filled, which ends with the name of its process.
pub(crate) const UNFINISHED: &str = ".new-";
/// In the directory `meta`.
const LOCK: &str = "storage.lock";

/// The kind of an [`Item`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// An unpacked image, which is unpacked again when a task needs it.
    Image,
    /// A named volume, with the only copy of its data.
    Volume,
    /// A persistent volume of an earlier agent id. Only [`orphaned_volumes`] returns it, and it is never pruned.
    OrphanedVolume,
}

/// A volume or an image.
#[derive(Clone, Debug)]
pub struct Item {
    /// Which of them.
    pub kind: Kind,
    /// For an image, the name by which it was last used, or else its digest.
    pub name: String,
    /// Its directory.
    pub path: PathBuf,
    /// Whether a running task or executor has it.
    pub is_in_use: bool,
}

impl Item {
    /// Measures its disk space.
    pub async fn bytes(&self) -> io::Result<u64> {
        disk::usage(std::slice::from_ref(&self.path)).await
    }
}

/// The named volumes and images in an agent's work directory.
pub fn list(work_dir: &Path) -> io::Result<Vec<Item>> {
    let layout = layout_of(work_dir)?;
    items(&layout, &Usage::read(&layout)?)
}

/// Removes the items that are selected and not in use, and returns them. Waits for images that are being unpacked.
pub fn prune(work_dir: &Path, is_selected: impl Fn(&Item) -> bool) -> io::Result<Vec<Item>> {
    let layout = layout_of(work_dir)?;
    let lock = lock_file(&layout.notify())?;
    lock.lock()?;
    remove(&layout, lock, is_selected)
}

fn layout_of(work_dir: &Path) -> io::Result<Layout> {
    let layout = Layout::new(std::path::absolute(work_dir)?);
    match if_present(fs::read_dir(layout.meta()))? {
        Some(_) => Ok(layout),
        // The operator has deleted `meta` to get a new id.
        None if layout.persistent_volumes("").is_dir() => Ok(layout),
        None => Err(io::Error::other("it is not the work directory of an agent")),
    }
}

/// Removes the images that no task has started for `delay`, or all unused ones if the disk is short of its `headroom`.
pub(crate) fn collect(layout: &Layout, delay: Duration, headroom: f64) -> io::Result<()> {
    if !layout.images().exists() && !layout.named_volumes().exists() {
        return Ok(());
    }
    let is_short = Space::of(layout.work_dir())?.shortfall(headroom) > 0;
    let lock = lock_file(&layout.notify())?;
    match lock.try_lock() {
        Err(TryLockError::WouldBlock) => return Ok(()),
        locked => locked?,
    }
    let is_old = |image: &Item| last_start(layout, image).is_ok_and(|at| at.elapsed().unwrap_or_default() >= delay);
    for image in remove(layout, lock, |item| {
        item.kind == Kind::Image && (is_short || is_old(item))
    })? {
        tracing::info!(name = image.name, "removed an unused image");
    }
    Ok(())
}

/// Keeps the volumes and the image of a process from being removed until the result is dropped.
pub(crate) fn hold(spec: &ProcessSpec) -> Result<Option<File>, String> {
    if spec.image.is_none() && spec.volumes.is_empty() {
        return Ok(None);
    }
    let lock = lock_file(&spec.notify).and_then(|lock| lock.lock_shared().map(|()| lock));
    lock.map(Some).map_err(|error| format!("cannot lock {LOCK}: {error}"))
}

/// `notify` is the only path of the agent that every supervisor has.
fn lock_file(notify: &Path) -> io::Result<File> {
    File::options()
        .append(true)
        .create(true)
        .open(notify.with_file_name(LOCK))
}

/// Moves items aside under the lock, and deletes their contents without it.
fn remove(layout: &Layout, lock: File, is_selected: impl Fn(&Item) -> bool) -> io::Result<Vec<Item>> {
    let (usage, roots) = (Usage::read(layout)?, layout.images().join(ROOTS));
    let mut removed = items(layout, &usage)?;
    removed.retain(|item| !item.is_in_use && is_selected(item));
    let mut abandoned = LocalFiles.list(&layout.named_volumes())?;
    abandoned.retain(|path| {
        name_of(path)
            .strip_prefix(UNFINISHED)
            .is_some_and(|id| !usage.processes.contains(id))
    });
    for path in removed.iter().map(|item| &item.path).chain(&abandoned) {
        fs::rename(
            path,
            path.with_file_name(format!("{SET_ASIDE}{}", uuid::Uuid::new_v4())),
        )?;
    }
    if removed.iter().any(|item| item.kind == Kind::Image) {
        // A power loss must not leave a part of an image under its name.
        File::open(&roots)?.sync_all()?;
        forget_removed_images(layout)?;
    }
    drop(lock);
    remove_set_aside(&roots)?;
    remove_set_aside(&layout.named_volumes())?;
    Ok(removed)
}

fn forget_removed_images(layout: &Layout) -> io::Result<()> {
    let store = layout.images();
    for record in LocalFiles.list(&store.join(NAMES))? {
        if !store.join(ROOTS).join(name_of(&record)).exists() {
            fs::remove_file(record)?;
        }
    }
    for record in LocalFiles.list(&store.join(ARCHIVES))? {
        if !root_of(&store, &fs::read(&record)?).exists() {
            fs::remove_file(record)?;
        }
    }
    Ok(())
}

/// Deletes what has been moved aside in a directory, also by a process that died before it was done.
pub(crate) fn remove_set_aside(directory: &Path) -> io::Result<()> {
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    let _turn = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let paths = LocalFiles.list(directory)?;
    let mut set_aside = paths.iter().filter(|path| name_of(path).starts_with(SET_ASIDE));
    set_aside.try_for_each(|path| crate::beneath::remove(path))
}

fn name_of(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn name_record(layout: &Layout, root: &Path) -> PathBuf {
    layout.images().join(NAMES).join(name_of(root))
}

/// An image that release 0.3.0 has unpacked has no record.
fn last_start(layout: &Layout, image: &Item) -> io::Result<SystemTime> {
    let record = name_record(layout, &image.path).metadata();
    record
        .or_else(|_| image.path.parent().unwrap_or(&image.path).metadata())?
        .modified()
}

fn items(layout: &Layout, usage: &Usage) -> io::Result<Vec<Item>> {
    let mut items = Vec::new();
    for (kind, directory) in [
        (Kind::Image, layout.images().join(ROOTS)),
        (Kind::Volume, layout.named_volumes()),
    ] {
        let mut paths = LocalFiles.list(&directory)?;
        paths.retain(|path| !name_of(path).starts_with('.'));
        paths.sort();
        for path in paths {
            let recorded = match kind {
                Kind::Image => if_present(fs::read_to_string(name_record(layout, &path)))?,
                Kind::Volume | Kind::OrphanedVolume => None,
            };
            let real = path.canonicalize()?;
            items.push(Item {
                kind,
                name: recorded.unwrap_or_else(|| name_of(&path)),
                is_in_use: usage.paths.iter().any(|used| used.starts_with(&real)),
                path,
            });
        }
    }
    Ok(items)
}

/// What the live supervisors have.
#[derive(Default)]
struct Usage {
    processes: BTreeSet<String>,
    /// Without links, because the work directory may have several names.
    paths: BTreeSet<PathBuf>,
}

impl Usage {
    fn read(layout: &Layout) -> io::Result<Usage> {
        let (mut usage, mut directories) = (Usage::default(), LocalFiles.list(&layout.frameworks())?);
        for level in ["executors", "processes"] {
            let below = directories
                .iter()
                .map(|directory| LocalFiles.list(&directory.join(level)));
            directories = below.collect::<io::Result<Vec<_>>>()?.concat();
        }
        for directory in directories.iter().filter(|directory| is_supervised(directory)) {
            let Some(text) = if_present(fs::read(directory.join(names::SPEC)))? else {
                continue;
            };
            let spec: ProcessSpec = serde_json::from_slice(&text)?;
            let volumes = spec.volumes.into_iter().filter_map(|volume| match volume.source {
                VolumeSource::Host { path } => Some(path),
                _ => None,
            });
            // A volume that is being created has no real path yet.
            let real = |path: PathBuf| {
                path.canonicalize()
                    .ok()
                    .or_else(|| Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?)))
            };
            usage
                .paths
                .extend(volumes.chain(spec.root.map(|root| root.lower)).filter_map(real));
            usage.processes.insert(spec.container_id);
        }
        Ok(usage)
    }
}

/// The store's directory of unpacked images. Those of 0.2.0 are beside it, and are not reused: they were never synced.
pub(crate) const ROOTS: &str = "roots";

/// The store's directory with a file for each of these, which has its name and is modified at each use.
pub(crate) const NAMES: &str = "names";

/// The store's directory with the configuration of each archive that has been unpacked.
pub(crate) const ARCHIVES: &str = "archives";

pub(crate) fn root_of(store: &Path, configuration: &[u8]) -> PathBuf {
    store.join(ROOTS).join(hex::encode(Sha256::digest(configuration)))
}
