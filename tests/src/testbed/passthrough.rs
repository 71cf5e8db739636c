//! The file system of a [disk](super::disk): every call but a sync goes to the folder below the mount.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, DirEntryExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use fuser::{
    FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, LockOwner, Mode, OpenFlags, Owner,
    RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyStatfs, ReplyWrite,
    Request, SecurityContext, SetAttr, WriteFlags,
};
use nix::fcntl::{self, renameat2};
use nix::sys::statvfs::fstatvfs;

use super::disk::Syncs;

/// How long the kernel may cache names and attributes. Every change goes through it.
const TTL: Duration = Duration::from_secs(60);

/// Replies with the error of a call, or evaluates to its value.
macro_rules! or_fail {
    ($reply:ident, $call:expr) => {
        match $call {
            Ok(value) => value,
            Err(error) => return $reply.error(io::Error::from(error).into()),
        }
    };
}

pub(super) struct Passthrough {
    /// Every file that the kernel knows, open, so that renaming and removing it need no bookkeeping; and the count of its lookups.
    known: Mutex<HashMap<INodeNo, (Arc<File>, u64)>>,
    syncs: Arc<Syncs>,
}

impl Passthrough {
    /// To be called before the folder is hidden by the mount.
    pub(super) fn new(folder: &Path, syncs: Arc<Syncs>) -> io::Result<Self> {
        let root = (INodeNo::ROOT, (Arc::new(File::open(folder)?), 1));
        let known = Mutex::new(HashMap::from([root]));
        Ok(Passthrough { known, syncs })
    }

    fn known(&self) -> MutexGuard<'_, HashMap<INodeNo, (Arc<File>, u64)>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn file(&self, node: INodeNo) -> io::Result<Arc<File>> {
        let file = self.known().get(&node).map(|(file, _)| Arc::clone(file));
        file.ok_or_else(|| nix::Error::ESTALE.into())
    }

    /// A path that leads below the mount.
    fn path(&self, node: INodeNo) -> io::Result<PathBuf> {
        Ok(format!("/proc/self/fd/{}", self.file(node)?.as_raw_fd()).into())
    }

    fn look_up(&self, path: &Path) -> io::Result<FileAttr> {
        let file = OpenOptions::new().read(true).write(!path.is_dir()).open(path)?;
        let node = INodeNo(file.metadata()?.ino());
        self.known().entry(node).or_insert((Arc::new(file), 0)).1 += 1;
        self.attributes(node)
    }

    fn attributes(&self, node: INodeNo) -> io::Result<FileAttr> {
        let metadata = self.file(node)?.metadata()?;
        let modified = metadata.modified()?;
        Ok(FileAttr {
            ino: node,
            size: metadata.len(),
            blocks: metadata.blocks(),
            atime: modified,
            mtime: modified,
            ctime: modified,
            crtime: modified,
            kind: FileType::from_std(metadata.file_type()).ok_or(nix::Error::EINVAL)?,
            perm: (metadata.mode() & 0o7777) as u16,
            nlink: metadata.nlink() as u32,
            uid: metadata.uid(),
            gid: metadata.gid(),
            rdev: 0,
            blksize: metadata.blksize() as u32,
            flags: 0,
        })
    }
}

impl Filesystem for Passthrough {
    fn fsync(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.syncs.begin(reply);
    }

    fn fsyncdir(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.syncs.begin(reply);
    }

    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let path = or_fail!(reply, self.path(parent)).join(name);
        let found = or_fail!(reply, self.look_up(&path));
        reply.entry(&TTL, &found, Generation(0));
    }

    fn forget(&self, _: &Request, node: INodeNo, count: u64) {
        let mut known = self.known();
        if let Some((_, lookups)) = known.get_mut(&node) {
            *lookups = lookups.saturating_sub(count);
            if *lookups == 0 {
                known.remove(&node);
            }
        }
    }

    fn getattr(&self, _: &Request, node: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        let attributes = or_fail!(reply, self.attributes(node));
        reply.attr(&TTL, &attributes);
    }

    fn setattr(
        &self,
        request: &Request,
        node: INodeNo,
        changes: SetAttr,
        handle: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        let file = or_fail!(reply, self.file(node));
        if let Some(mode) = changes.mode {
            or_fail!(reply, file.set_permissions(Permissions::from_mode(mode.bits().into())));
        }
        if let Some(size) = changes.size {
            or_fail!(reply, file.set_len(size));
        }
        self.getattr(request, node, handle, reply);
    }

    fn mkdir(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let path = or_fail!(reply, self.path(parent)).join(name);
        or_fail!(reply, fs::DirBuilder::new().mode(mode.bits().into()).create(path));
        self.lookup(request, parent, name, reply);
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        _: fuser::OpenFlags,
        _: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let path = or_fail!(reply, self.path(parent)).join(name);
        or_fail!(
            reply,
            File::options()
                .write(true)
                .create_new(true)
                .mode(mode.bits().into())
                .open(&path)
        );
        let created = or_fail!(reply, self.look_up(&path));
        reply.created(&TTL, &created, Generation(0), FileHandle(0), FopenFlags::empty());
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        or_fail!(reply, self.path(parent).and_then(|at| fs::remove_file(at.join(name))));
        reply.ok();
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        or_fail!(reply, self.path(parent).and_then(|at| fs::remove_dir(at.join(name))));
        reply.ok();
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        let from = or_fail!(reply, self.file(parent));
        let to = or_fail!(reply, self.file(new_parent));
        let flags = fcntl::RenameFlags::from_bits_retain(flags.bits());
        or_fail!(reply, renameat2(from, name, to, new_name, flags));
        reply.ok();
    }

    fn read(
        &self,
        _: &Request,
        node: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let mut data = vec![0; size as usize];
        let bytes = or_fail!(reply, self.file(node).and_then(|file| file.read_at(&mut data, offset)));
        reply.data(&data[..bytes]);
    }

    fn write(
        &self,
        _: &Request,
        node: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let bytes = or_fail!(reply, self.file(node).and_then(|file| file.write_at(data, offset)));
        reply.written(bytes as u32);
    }

    fn readdir(&self, _: &Request, node: INodeNo, _: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        let entries = or_fail!(reply, self.path(node).and_then(fs::read_dir));
        for (next, entry) in (1..).zip(entries).skip(offset as usize) {
            let entry = or_fail!(reply, entry);
            let kind = FileType::from_std(or_fail!(reply, entry.file_type())).unwrap_or(FileType::RegularFile);
            if reply.add(INodeNo(entry.ino()), next, kind, entry.file_name()) {
                break;
            }
        }
        reply.ok();
    }

    fn statfs(&self, _: &Request, node: INodeNo, reply: ReplyStatfs) {
        let file = or_fail!(reply, self.file(node));
        let disk = or_fail!(reply, fstatvfs(file));
        reply.statfs(
            disk.blocks(),
            disk.blocks_free(),
            disk.blocks_available(),
            disk.files(),
            disk.files_free(),
            disk.block_size() as u32,
            disk.name_max() as u32,
            disk.fragment_size() as u32,
        );
    }
}
