//! Attaches persistent volumes to sandboxes. None of this follows a name that a task controls.

use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt, chown, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::beneath::{self, Leaf, Links, path_of};
use crate::book::VolumeLinks;
use crate::processes::let_others_pass;
use crate::spec::{Phase, Privacy, ProcessSpec, ProcessStatus, names};
use crate::store::StoreError;
use crate::supervisor::mounts;
use crate::user::Identity;

/// An executor can subscribe before its supervisor has synced the status that has its process id.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
const STATUS_POLL: Duration = Duration::from_millis(2);

pub(crate) const REMEDY: &str = "mount its disk, or destroy the volume";

/// Errors: it is missing. It is not created again, because a task would take an empty directory for its data.
pub(crate) fn require(volume: &Path) -> Result<(), String> {
    let found = volume.metadata().map(drop);
    found.map_err(|error| {
        format!(
            "cannot open the persistent volume {}: {error}; {REMEDY}",
            volume.display()
        )
    })
}

/// The link at `name`, as a path that lasts as long as the handle of its directory.
fn within(directory: &OwnedFd, name: &str) -> PathBuf {
    path_of(directory).join(Path::new(name).file_name().unwrap_or_default())
}

fn parent_of(name: &str) -> &Path {
    Path::new(name).parent().unwrap_or(Path::new(""))
}

/// The directory of the link at `name`, if that leads to `volume`.
fn find(sandbox: &Path, name: &str, volume: &Path) -> Option<OwnedFd> {
    let directory = beneath::resolve(sandbox, parent_of(name), Links::Never)
        .ok()?
        .existing()
        .ok()?
        .handle;
    (within(&directory, name).read_link().ok()? == volume).then_some(directory)
}

pub(crate) fn is_linked(sandbox: &Path, name: &str, volume: &Path) -> bool {
    find(sandbox, name, volume).is_some()
}

/// Directories that are missing above the link are given to `owner`.
pub(crate) fn link(sandbox: &Path, name: &str, volume: &Path, owner: Option<&Identity>) -> Result<(), String> {
    if is_linked(sandbox, name, volume) {
        return Ok(());
    }
    let linked = beneath::make(sandbox, parent_of(name), Leaf::Directory, owner)
        .and_then(|directory| symlink(volume, within(&directory, name)).map_err(|error| error.to_string()));
    linked.map_err(|error| format!("cannot link a volume at '{name}': {error}"))
}

/// Lets the volumes of a running executor follow its tasks.
pub(crate) fn update(links: &VolumeLinks, work_dir: &Path) -> Result<(), String> {
    let failed = |action: &str, path: &Path, error| format!("cannot {action} {}: {error}", path.display());
    for (name, volume) in &links.stale {
        if let Some(directory) = find(&links.sandbox, name, volume) {
            std::fs::remove_file(within(&directory, name)).map_err(|error| failed("unlink", volume, error))?;
        }
    }
    let isolated = isolated_process(&links.process)?;
    for (name, volume) in &links.wanted {
        require(volume)?;
        let sandbox = links
            .sandbox
            .metadata()
            .map_err(|error| failed("stat", &links.sandbox, error))?;
        let (uid, gid) = (sandbox.uid(), sandbox.gid());
        if isolated.is_none() {
            let_others_pass(volume, work_dir).map_err(StoreError::with_source)?;
        }
        if uid != 0 && !links.in_use.contains(volume) {
            chown(volume, Some(uid), Some(gid)).map_err(|error| failed("chown", volume, error))?;
        }
        link(&links.sandbox, name, volume, Some(&Identity { uid, gid }))?;
    }
    let Some((pid, privacy)) = isolated else { return Ok(()) };
    let [shown, mut hidden] =
        [&links.wanted, &links.stale].map(|it| Vec::from_iter(it.iter().map(|(_, volume)| &**volume)));
    hidden.retain(|volume| !links.kept.iter().any(|it| it == volume));
    mounts::change_volumes(pid, &privacy, &shown, &hidden)
}

/// The id of a running process that sees only its own volumes among the host's files.
fn isolated_process(directory: &Path) -> Result<Option<(i32, Privacy)>, String> {
    let text = std::fs::read(directory.join(names::SPEC)).map_err(|error| error.to_string());
    let spec: Result<ProcessSpec, _> =
        text.and_then(|it| serde_json::from_slice(&it).map_err(|error| error.to_string()));
    let spec = spec.map_err(|error| format!("cannot read the executor's process spec: {error}"))?;
    let Some(privacy) = spec
        .setup
        .privacy
        .filter(|_| spec.root.is_none() && spec.container.is_none())
    else {
        return Ok(None);
    };
    let began = Instant::now();
    while began.elapsed() < STATUS_TIMEOUT {
        if let Some(status) = ProcessStatus::read(directory)? {
            let is_running =
                |pid: &i32| status.phase == Phase::Running && crate::spec::start_ticks(*pid) == status.start_ticks;
            return Ok(status.pid.filter(is_running).map(|pid| (pid, privacy)));
        }
        std::thread::sleep(STATUS_POLL);
    }
    Err("the executor's supervisor has not reported its process".to_owned())
}
