//! The sources of a container's mounts.
//!
//! runc takes paths, and a task could replace one in its sandbox with a link before runc uses it. So such sources are
//! opened by [`beneath`] and mounted in a staging tmpfs, which also holds the secrets. It is unmounted once runc has
//! made its own mounts.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use rustix::fs::{XattrFlags, getxattr, setxattr};

use super::containerd::messages;
use super::images::ImageConfig;
use super::oci::Mount;
use super::{cannot, namespace, snapshot};
use crate::beneath::{self, Leaf, Links, path_of};
use crate::spec::container::ContainerSpec;
use crate::spec::{ProcessSpec, Tenant, Volume, VolumeSource};
use crate::storage;
use crate::user::Identity;

/// The extended attribute with the principal of a named volume, and the kernel's limit for its value.
const OWNER: &str = "trusted.mesoraft.principal";
const OWNER_BYTES_MAX: usize = 64 << 10;

pub(super) struct Volumes<'a> {
    pub(super) spec: &'a ProcessSpec,
    pub(super) container: &'a ContainerSpec,
    /// The container's user.
    pub(super) owner: Identity,
    pub(super) staging: &'a Path,
    /// The container's root file system, and an empty directory at which it can be mounted.
    pub(super) snapshot: (&'a [messages::Mount], &'a Path),
    /// A private directory that is removed when the container ends. It may not exist yet.
    pub(super) layer: &'a Path,
}

impl Volumes<'_> {
    /// `secrets` has an entry for each volume of the spec.
    pub(super) fn prepare(&self, image: &ImageConfig, secrets: &[Vec<u8>]) -> Result<Vec<Mount>, String> {
        self.hand_over_sandbox()?;
        let own = &self.spec.volumes;
        // The `VOLUME`s of an image are part of the writable layer, if there is one.
        let declared = image.volumes.keys().map(|path| Path::new("/").join(path));
        let declared = declared.filter(|path| {
            let is_covered = self.container.tmpfs.contains_key(path) || own.iter().any(|it| it.container_path == *path);
            self.container.confinement.is_read_only && !is_covered
        });
        if !own.is_empty() {
            namespace::mount_tmpfs(self.staging, "mode=700")?;
        }
        let sandbox = &self.container.sandbox_directory;
        let mut mounts = vec![Mount::bind(&self.spec.sandbox, sandbox, false)];
        let failed = |path: &Path, error| format!("cannot mount the volume at '{}': {error}", path.display());
        for (index, path) in declared.enumerate() {
            let source = self
                .anonymous(&path, own.len() + index)
                .map_err(|error| failed(&path, error))?;
            mounts.push(Mount::bind(&source, path, false));
        }
        for (index, (volume, secret)) in own.iter().zip(secrets).enumerate() {
            let source = match self.container.anonymous_volumes.contains(&volume.container_path) {
                true => self
                    .anonymous(&volume.container_path, index)
                    .map(|source| (source, false)),
                false => self.source(volume, secret, self.staging.join(index.to_string())),
            };
            let (source, is_read_only) = source.map_err(|error| failed(&volume.container_path, error))?;
            mounts.push(Mount::bind(
                &source,
                sandbox.join(&volume.container_path),
                volume.is_read_only || is_read_only,
            ));
        }
        Ok(mounts)
    }

    /// The image's user has to be able to write to the sandbox and to persistent volumes.
    fn hand_over_sandbox(&self) -> Result<(), String> {
        let persistent = self
            .spec
            .links
            .iter()
            .map(|(_, target)| target)
            .filter(|target| self.spec.may_take_over(target));
        let mut paths = persistent.chain([&self.spec.sandbox]).filter(|_| self.owner.uid != 0);
        paths.try_for_each(|path| self.hand_over(path))
    }

    fn hand_over(&self, path: &Path) -> Result<(), String> {
        chown(path, Some(self.owner.uid), Some(self.owner.gid)).map_err(cannot("chown", path))
    }

    fn is_read_only(&self, persistent: &Path) -> bool {
        self.spec
            .volumes
            .iter()
            .any(|volume| volume.is_read_only && volume.container_path == persistent)
    }

    /// The path for runc, and whether it is in a read-only persistent volume.
    fn source(&self, volume: &Volume, secret: &[u8], stage: PathBuf) -> Result<(PathBuf, bool), String> {
        match &volume.source {
            VolumeSource::Host { path } => {
                if path.parent() == Some(&self.container.named_volumes) {
                    if path.symlink_metadata().is_err() {
                        self.create_named(path, &volume.container_path)?;
                    }
                    self.claim(path)?;
                }
                Ok((self.host_path(path)?, false))
            }
            VolumeSource::Secret { mode, .. } => {
                fs::write(&stage, secret)
                    .and_then(|()| fs::set_permissions(&stage, Permissions::from_mode(*mode)))
                    .map_err(cannot("write", &stage))?;
                self.hand_over(&stage)?;
                Ok((stage, false))
            }
            VolumeSource::Directory { root, path, is_open } => {
                // Marathon mounts a persistent volume by its name in the sandbox, which is a link.
                let mut links = self.spec.links.iter().filter(|_| *root == self.spec.sandbox);
                let persistent = links.find_map(|(name, target)| Some((target, path.strip_prefix(name).ok()?)));
                let (root, path) = persistent.unwrap_or((root, path));
                self.stage(
                    root,
                    path,
                    if *is_open { Leaf::OpenDirectory } else { Leaf::Directory },
                    &stage,
                )?;
                Ok((stage, self.is_read_only(root)))
            }
        }
    }

    /// A named volume belongs to the first principal that uses it. Root in a container cannot change a trusted attribute.
    fn claim(&self, volume: &Path) -> Result<(), String> {
        let Tenant {
            principal,
            is_isolated: true,
            ..
        } = &self.spec.setup.tenant
        else {
            return Ok(());
        };
        match setxattr(volume, OWNER, principal.as_bytes(), XattrFlags::CREATE) {
            Err(rustix::io::Errno::EXIST) => {}
            claimed => return claimed.map_err(cannot("record the owner of", volume)),
        }
        let mut owner = vec![0; OWNER_BYTES_MAX];
        let length = getxattr(volume, OWNER, &mut owner[..]).map_err(cannot("read the owner of", volume))?;
        (owner[..length] == *principal.as_bytes()).then_some(()).ok_or_else(|| {
            format!(
                "it belongs to another principal; choose another name, or release it with `setfattr -x {OWNER} {}`",
                volume.display()
            )
        })
    }

    fn anonymous(&self, mount_point: &Path, index: usize) -> Result<PathBuf, String> {
        create_private(self.layer)?;
        let directory = self.layer.join(format!("volume-{index}"));
        self.fill(&directory, mount_point).map(|()| directory)
    }

    /// The volume appears only when it is complete, even across a power loss.
    fn create_named(&self, path: &Path, mount_point: &Path) -> Result<(), String> {
        let named = &self.container.named_volumes;
        create_private(named)?;
        let new = named.join(format!("{}{}", storage::UNFINISHED, self.spec.container_id));
        let created = self.fill(&new, mount_point).and_then(|()| {
            let synced = File::open(&new).and_then(|directory| match fs::read_dir(&new)?.next().is_some() {
                true => Ok(nix::unistd::syncfs(directory)?),
                false => Ok(()),
            });
            synced.map_err(cannot("sync", &new))?;
            match renameat2(AT_FDCWD, &new, AT_FDCWD, path, RenameFlags::RENAME_NOREPLACE) {
                // Another container was faster.
                Err(Errno::EEXIST) => Ok(()),
                renamed => renamed.map_err(cannot("create", path)),
            }
        });
        created.and(beneath::remove(&new).map_err(cannot("remove", &new)))
    }

    /// Creates the directory of a new volume with what the image has at its mount point, as Docker does.
    fn fill(&self, directory: &Path, mount_point: &Path) -> Result<(), String> {
        let (mounts, scratch) = self.snapshot;
        let is_wanted = !self.container.empty_volumes.iter().any(|empty| empty == mount_point);
        if is_wanted && mount_point.is_absolute() && snapshot::copy_directory(mounts, scratch, mount_point, directory)?
        {
            return Ok(());
        }
        fs::create_dir(directory).map_err(cannot("create", directory))?;
        self.hand_over(directory)
    }

    fn stage(&self, root: &Path, path: &Path, leaf: Leaf, stage: &Path) -> Result<(), String> {
        let found = beneath::resolve(root, path, Links::Never).map_err(cannot("open", path))?;
        let handle = if found.exists() && found.is_file() && !found.is_foreign_hard_link() {
            File::create(stage).map_err(cannot("create", stage))?;
            found.handle
        } else {
            fs::create_dir(stage).map_err(cannot("create", stage))?;
            beneath::make(root, path, leaf, Some(&self.owner))?
        };
        namespace::bind(&path_of(&handle), stage)
    }

    fn host_path(&self, path: &Path) -> Result<PathBuf, String> {
        let named = &self.container.named_volumes;
        let owner = path.starts_with(named).then_some(&self.owner);
        if owner.is_some() {
            create_private(named)?;
        }
        let found = beneath::resolve(Path::new("/"), path, Links::Owned).map_err(cannot("open", path))?;
        if found.exists() {
            return Ok(found.path);
        }
        // Only Docker creates it.
        if !self.container.is_docker {
            return Err(format!("this agent's host has no '{}'", path.display()));
        }
        beneath::make_in(found.handle, &found.missing, Leaf::Directory, owner)?;
        Ok(found.path.join(found.missing))
    }
}

fn create_private(directory: &Path) -> Result<(), String> {
    fs::create_dir_all(directory)
        .and_then(|()| fs::set_permissions(directory, Permissions::from_mode(0o700)))
        .map_err(cannot("create", directory))
}
