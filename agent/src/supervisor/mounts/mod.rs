//! The files a process sees where its container asks for volumes: a mount namespace of its own.
//!
//! Nothing on the host changes. A mount point that the host does not have is put into a copy of its directory that only
//! this process sees ([`mirror`]); in its own sandbox, and in volumes it may write to, it is made. An agent that is not root
//! does the same in a user namespace, where the kernel lets it. Must be called in a process without further threads, which
//! then becomes the process it is for ([`super::launcher`]), or by root in a thread that then starts it. Tasks and images control the paths to mount points, so these
//! are resolved by [`beneath`] ([`places`]).

mod image;
mod kernel;
mod mirror;
mod places;
mod private;
mod table;

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};

use nix::fcntl::OFlag;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use nix::unistd::{getegid, geteuid};

use self::places::{Missing, Mounted};
pub(crate) use self::private::{change_volumes, probe};
use super::images;
use super::init::Init;
use crate::beneath::{self, Leaf, Links, path_of};
use crate::spec::{RootSpec, Setup, Volume, VolumeSource};
use crate::user::Identity;

/// No source, type or data of a mount.
pub(super) const NONE: Option<&str> = None;

/// Most bytes that a process may write into directories that only it sees: they are in memory.
const SCRATCH_BYTES_MAX: usize = 64 << 20;

/// What a view is made of.
#[derive(Debug)]
pub(super) struct Plan<'a> {
    /// An empty directory that nobody else uses; it stays empty on the host.
    pub(super) scratch: &'a Path,
    /// Where relative paths of the container begin.
    pub(super) sandbox: &'a Path,
    /// The files of an image, instead of the host's.
    pub(super) root: Option<&'a RootSpec>,
    /// What else it has of its own.
    pub(super) setup: &'a Setup,
    /// Volumes and, for secrets, their content.
    pub(super) volumes: Vec<(&'a Volume, Vec<u8>)>,
    /// The caller is outside the PID namespace, which has no process yet.
    pub(super) needs_init: bool,
    /// Who gets what is made; nobody else than the caller when absent.
    pub(super) owner: Option<&'a Identity>,
}

/// Moves the calling process into a mount namespace of its own with these volumes.
///
/// Errors: a sentence that names the volume and says what the host does not allow, or does not have.
pub(super) fn enter_own(mut plan: Plan<'_>) -> Result<Option<Init>, String> {
    separate()?;
    // What is mounted below another volume comes after it, in whatever order they are named.
    let depth = |volume: &Volume| plan.sandbox.join(&volume.container_path).components().count();
    plan.volumes.sort_by_key(|(volume, _)| depth(volume));
    let mut view = View::new(&plan)?;
    let proc = view.scratch.join("proc");
    let start_init = || {
        fs::create_dir(&proc).map_err(|error| format!("cannot create {}: {error}", proc.display()))?;
        Init::start_shell(Some(&proc))
    };
    let init = plan.needs_init.then(start_init).transpose()?;
    let failed = |volume: &Volume, error: String| {
        format!(
            "cannot mount the volume at '{}': {error}",
            volume.container_path.display()
        )
    };
    // All of them before the first one covers anything.
    let mut sources = Vec::new();
    for (number, (volume, content)) in plan.volumes.iter().enumerate() {
        sources.push(
            view.source(number, volume, content)
                .map_err(|error| failed(volume, error))?,
        );
    }
    if let Some(root) = plan.root {
        view.enter_image(root)?;
    } else if let Some(privacy) = &plan.setup.privacy {
        view.hide(privacy)?;
    }
    if plan.setup.has_private_ipc {
        let (shm, size) = (
            Path::new("/dev/shm"),
            plan.setup.shm_bytes.map(|bytes| format!(",size={bytes}")),
        );
        kernel::mount_new(
            "tmpfs",
            shm,
            MsFlags::MS_NODEV,
            &format!("mode=1777{}", size.unwrap_or_default()),
        )?;
        view.note_device(shm)?;
    }
    for ((volume, _), source) in plan.volumes.iter().zip(&sources) {
        view.add(volume, source).map_err(|error| failed(volume, error))?;
    }
    if let Some(root) = plan.root {
        // Images name directories that they do not have.
        view.place(&root.directory, Leaf::Directory)?;
    }
    // Last, because handles are used through the former one.
    if init.is_some() {
        move_mount(&proc, Path::new("/proc"))?;
    } else if plan.setup.has_private_pids {
        kernel::mount_new("proc", Path::new("/proc"), MsFlags::MS_NODEV | MsFlags::MS_NOEXEC, "")?;
    }
    view.finish().map(|()| init)
}

/// Moves the calling process into a mount namespace without any files. Its working directory serves as a mount point.
pub(super) fn enter_empty() -> Result<(), String> {
    let scratch = std::env::current_dir().map_err(|error| format!("no working directory: {error}"))?;
    separate()?;
    mount_memory(&scratch, 1)?;
    nix::unistd::chdir(&scratch)
        .and_then(|()| nix::unistd::pivot_root(".", "."))
        .and_then(|()| umount2(".", MntFlags::MNT_DETACH))
        .map_err(|error| format!("cannot change the root: {error}"))
}

/// Moves the calling process into the mount namespace of another one, if it has another one.
pub(super) fn join(pid: i32) -> Result<(), String> {
    let open = |name: &str| {
        let path = format!("/proc/{pid}/ns/{name}");
        File::open(&path).map_err(|error| format!("cannot open {path}: {error}"))
    };
    let is_own = |file: &File, name: &str| {
        let own = fs::metadata(format!("/proc/self/ns/{name}")).map(|own| own.ino());
        matches!((own, file.metadata()), (Ok(own), Ok(other)) if own == other.ino())
    };
    // Both before the first change: afterwards the paths may mean something else.
    let (user, files) = (open("user")?, open("mnt")?);
    let enter = |file: File, name: &str, flag: CloneFlags| {
        if is_own(&file, name) {
            return Ok(());
        }
        setns(file, flag).map_err(|error| format!("cannot enter the {name} namespace of process {pid}: {error}"))
    };
    enter(user, "user", CloneFlags::CLONE_NEWUSER)?;
    enter(files, "mnt", CloneFlags::CLONE_NEWNS)
}

/// A mount namespace of its own. Whatever the host mounts later is seen in it; what is mounted in it is seen nowhere else.
fn separate() -> Result<(), String> {
    let refused = |error: nix::errno::Errno| format!("this agent may not mount volumes: {error}");
    let (user, group) = (geteuid(), getegid());
    if user.is_root() {
        unshare(CloneFlags::CLONE_NEWNS).map_err(refused)?;
    } else {
        unshare(CloneFlags::CLONE_NEWUSER | CloneFlags::CLONE_NEWNS)
            .map_err(|error| format!("{}, and is not root", refused(error)))?;
        for (name, text) in [
            ("setgroups", "deny".to_owned()),
            ("uid_map", format!("{user} {user} 1")),
            ("gid_map", format!("{group} {group} 1")),
        ] {
            fs::write(Path::new("/proc/self").join(name), text)
                .map_err(|error| format!("this agent is not root, and may not mount volumes: {name}: {error}"))?;
        }
    }
    mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_SLAVE, NONE).map_err(refused)
}

/// A namespace while volumes are put into it.
struct View<'a> {
    /// Without links.
    scratch: PathBuf,
    sandbox: PathBuf,
    /// The same without links.
    real_sandbox: PathBuf,
    owner: Option<&'a Identity>,
    /// Where the host's files are, if those of an image are in their place.
    former_root: Option<PathBuf>,
    /// Number for the next mount that is prepared.
    stages: u32,
    /// Devices of the directories that only this process sees: whatever is made there does not touch the host.
    own_devices: Vec<u64>,
    /// The sandbox and the volumes.
    mounted: Vec<Mounted>,
}

impl<'a> View<'a> {
    fn new(plan: &Plan<'a>) -> Result<Self, String> {
        let real = |path: &Path| {
            path.canonicalize()
                .map_err(|error| format!("cannot open {}: {error}", path.display()))
        };
        let mut view = View {
            scratch: real(plan.scratch)?,
            real_sandbox: real(plan.sandbox)?,
            sandbox: plan.sandbox.to_path_buf(),
            owner: plan.owner,
            former_root: None,
            stages: 0,
            own_devices: Vec::new(),
            mounted: Vec::new(),
        };
        // First of all: everything else goes into the new root.
        let is_missing = |path: &Path| {
            let mut parts = path.components();
            let first = (parts.next() == Some(Component::RootDir)).then(|| parts.next());
            first
                .flatten()
                .is_some_and(|first| Path::new("/").join(first).symlink_metadata().is_err())
        };
        let mut paths = plan.volumes.iter().map(|(volume, _)| &volume.container_path);
        if plan.root.is_none() && paths.any(|path| is_missing(path)) {
            mirror::replace_root(plan.scratch)?;
            view.note_device(Path::new("/"))?;
        }
        let secrets: usize = plan.volumes.iter().map(|(_, content)| content.len()).sum();
        mount_memory(plan.scratch, SCRATCH_BYTES_MAX + secrets)?;
        view.note_device(plan.scratch)?;
        let sandbox = Mounted::new(view.real_sandbox.clone(), &open_path(plan.sandbox)?, Missing::Make)?;
        view.mounted.push(sandbox);
        Ok(view)
    }

    fn note_device(&mut self, path: &Path) -> Result<(), String> {
        let found = fs::metadata(path).map_err(|error| format!("cannot stat {}: {error}", path.display()))?;
        self.own_devices.push(found.dev());
        Ok(())
    }

    /// Puts the files of an image in the place of the host's.
    fn enter_image(&mut self, root: &RootSpec) -> Result<(), String> {
        let sandbox = open_path(&self.sandbox)?;
        let network = image::NETWORK_FILES
            .map(Path::new)
            .into_iter()
            .filter(|path| path.exists());
        let network = network
            .map(|path| Ok((path, open_path(path)?)))
            .collect::<Result<Vec<_>, String>>()?;
        let former = image::enter(root, &self.scratch.join("root"))?;
        self.scratch = former.join(self.scratch.strip_prefix("/").unwrap_or(&self.scratch));
        self.former_root = Some(former);
        self.note_device(Path::new("/"))?;
        self.note_device(Path::new("/dev"))?;
        self.mounted.clear();
        self.real_sandbox = self.mount(Path::new(images::SANDBOX), &sandbox, false)?;
        let sandbox = Mounted::new(self.real_sandbox.clone(), &sandbox, Missing::Make)?;
        self.mounted.push(sandbox);
        self.sandbox = images::SANDBOX.into();
        for (path, file) in &network {
            self.mount(path, file, true)?;
        }
        Ok(())
    }

    /// What is needed only until all volumes are mounted.
    fn hidden(&self) -> &Path {
        self.former_root.as_ref().unwrap_or(&self.scratch)
    }

    /// Hides everything that was needed to get here; what is mounted from it stays where it is.
    fn finish(self) -> Result<(), String> {
        let hidden = self.hidden();
        umount2(hidden, MntFlags::MNT_DETACH).map_err(|error| format!("cannot hide {}: {error}", hidden.display()))?;
        match &self.former_root {
            Some(former) => {
                fs::remove_dir(former).map_err(|error| format!("cannot remove {}: {error}", former.display()))
            }
            None => Ok(()),
        }
    }

    /// Shows what is open at a path of the container; answers the real path.
    fn mount(&mut self, container_path: &Path, source: &OwnedFd, is_read_only: bool) -> Result<PathBuf, String> {
        let kind = beneath::kind(source).map_err(|error| error.to_string())?;
        let leaf = if kind == nix::libc::S_IFDIR {
            Leaf::Directory
        } else {
            Leaf::File
        };
        // Put together where only this process can reach it, then moved into its place.
        let stage = self.scratch.join(format!("stage-{}", self.stages));
        self.stages += 1;
        let made = if leaf == Leaf::Directory {
            fs::create_dir(&stage)
        } else {
            File::create_new(&stage).map(|_| ())
        };
        made.map_err(|error| format!("cannot create {}: {error}", stage.display()))?;
        bind(&path_of(source), &stage)?;
        if is_read_only {
            table::make_read_only(&stage)?;
        }
        let (place, path) = self.mount_point(container_path, leaf)?;
        move_mount(&stage, &path_of(&place))?;
        Ok(path)
    }

    fn add(&mut self, volume: &Volume, source: &OwnedFd) -> Result<(), String> {
        let path = self.mount(&volume.container_path, source, volume.is_read_only)?;
        let missing = match (&volume.source, volume.is_read_only) {
            (_, true) => Missing::Mirror,
            (VolumeSource::Host { .. }, false) => Missing::Refuse,
            _ => Missing::Make,
        };
        self.mounted.push(Mounted::new(path, source, missing)?);
        Ok(())
    }

    /// Opens what a volume shows.
    fn source(&self, number: usize, volume: &Volume, content: &[u8]) -> Result<OwnedFd, String> {
        match &volume.source {
            VolumeSource::Host { path } => match beneath::resolve(Path::new("/"), path, Links::Owned) {
                Ok(found) if found.exists() => Ok(found.handle),
                Ok(_) => Err(format!("this agent's host has no '{}'", path.display())),
                Err(error) => Err(format!("cannot open '{}' of the host: {error}", path.display())),
            },
            VolumeSource::Directory { root, path, is_open } => {
                let leaf = if *is_open { Leaf::OpenDirectory } else { Leaf::Directory };
                beneath::make(root, path, leaf, self.owner)
            }
            VolumeSource::Secret { mode, .. } => {
                let path = self.scratch.join(format!("secret-{number}"));
                let written = OpenOptions::new()
                    .write(true)
                    .create_new(true)
                    .mode(0o400)
                    .open(&path)
                    .and_then(|mut file| {
                        file.write_all(content)?;
                        if let Some(owner) = self.owner {
                            std::os::unix::fs::fchown(&file, Some(owner.uid), Some(owner.gid))?;
                        }
                        // Whatever the mask of this process leaves of it.
                        file.set_permissions(fs::Permissions::from_mode(*mode))
                    });
                written.map_err(|error| format!("cannot keep a secret in memory: {error}"))?;
                open_path(&path)
            }
        }
    }
}

/// Opens a path of the agent's own without reading it; links are followed.
fn open_path(path: &Path) -> Result<OwnedFd, String> {
    let opened = nix::fcntl::open(path, OFlag::O_PATH | OFlag::O_CLOEXEC, nix::sys::stat::Mode::empty());
    opened.map_err(|error| format!("cannot open {}: {error}", path.display()))
}

/// Mounts an empty file system of at most so many bytes, in memory.
fn mount_memory(at: &Path, bytes: usize) -> Result<(), String> {
    let options = format!("mode=755,size={bytes}");
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    mount(Some("tmpfs"), at, Some("tmpfs"), flags, Some(options.as_str()))
        .map_err(|error| format!("cannot mount a tmpfs: {error}"))
}

/// Shows `source`, with what is mounted below it, at `target` too.
fn bind(source: &Path, target: &Path) -> Result<(), String> {
    mount(Some(source), target, NONE, MsFlags::MS_BIND | MsFlags::MS_REC, NONE)
        .map_err(|error| format!("cannot mount it: {error}"))
}

/// Moves a mount, with what is mounted below it.
fn move_mount(from: &Path, to: &Path) -> Result<(), String> {
    mount(Some(from), to, NONE, MsFlags::MS_MOVE, NONE)
        .map_err(|error| format!("cannot move it to its mount point: {error}"))
}

/// Gives a directory the mode and, where that is allowed, the owner of another one.
fn take_after(directory: &Path, model: &fs::Metadata) -> Result<(), String> {
    let result = fs::set_permissions(directory, fs::Permissions::from_mode(model.mode() & 0o7777));
    if geteuid().is_root() {
        std::os::unix::fs::chown(directory, Some(model.uid()), Some(model.gid()))
            .map_err(|error| format!("cannot change the owner of {}: {error}", directory.display()))?;
    }
    result.map_err(|error| format!("cannot change the mode of {}: {error}", directory.display()))
}
