//! Directories and files, on a real disk or a simulated one. All calls block.

use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};

use super::durable::{self, with_descriptor};
use super::log_store::memory::{Inode, Mount};

/// The log below the data directory.
pub(crate) const LOG: &str = "log";
/// The snapshots below the data directory.
pub(crate) const SNAPSHOTS: &str = "snapshots";
/// Space that must be free before a write begins: room for what sled writes behind our back and for one snapshot frame.
const FREE_BYTES_MIN: u64 = 64 << 20;
const BLOCK_BYTES: u64 = 4096;

/// A directory, which need not exist yet.
#[derive(Clone, Debug)]
pub(crate) struct Directory {
    path: PathBuf,
    /// `None` on a real disk.
    mount: Option<Mount>,
}

impl From<&Path> for Directory {
    fn from(path: &Path) -> Self {
        Directory {
            path: path.to_owned(),
            mount: None,
        }
    }
}

impl From<Mount> for Directory {
    fn from(mount: Mount) -> Self {
        Directory {
            path: PathBuf::new(),
            mount: Some(mount),
        }
    }
}

impl std::fmt::Display for Directory {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let prefix = if self.mount.is_some() { "(memory)/" } else { "" };
        write!(formatter, "{prefix}{}", self.path.display())
    }
}

/// File systems report a bad block or checksum with one of these codes.
pub(crate) fn is_bad_block(error: &io::Error) -> bool {
    use nix::libc::{EBADMSG, EIO, EUCLEAN};
    matches!(error.raw_os_error(), Some(EIO | EBADMSG | EUCLEAN))
}

/// `None` if the file or directory does not exist.
pub(crate) fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

impl Directory {
    pub(crate) fn child(&self, name: &str) -> Directory {
        Directory {
            path: self.path.join(name),
            mount: self.mount.clone(),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn mount(&self) -> Option<&Mount> {
        self.mount.as_ref()
    }

    /// Runs blocking work on another thread. On a simulated disk it runs on this one, after the time that it takes, so that a
    /// simulation stays repeatable.
    pub(crate) async fn unblock<T, E>(
        &self,
        work: impl FnOnce(&Directory) -> Result<T, E> + Send + 'static,
    ) -> Result<T, E>
    where
        T: Send + 'static,
        E: From<io::Error> + Send + 'static,
    {
        if let Some(mount) = &self.mount {
            mount.pause().await;
            return work(self);
        }
        let directory = self.clone();
        tokio::task::spawn_blocking(move || work(&directory))
            .await
            .map_err(io::Error::other)?
    }

    /// Creates this directory durably, unless it exists.
    pub(crate) fn ensure(&self) -> io::Result<()> {
        match &self.mount {
            None => durable::create_directory(&self.path),
            Some(mount) => mount.create_directory(&self.path),
        }
    }

    /// Empty if the directory does not exist.
    pub(crate) fn names(&self) -> io::Result<Vec<String>> {
        if let Some(mount) = &self.mount {
            return Ok(mount.names(&self.path));
        }
        let entries = if_present(with_descriptor(|| fs::read_dir(&self.path)))?
            .into_iter()
            .flatten();
        entries
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect()
    }

    pub(crate) fn has(&self, name: &str) -> io::Result<bool> {
        Ok(self.names()?.iter().any(|present| present == name))
    }

    /// The device and inode of a real file, if it exists.
    pub(crate) fn identity(&self, name: &str) -> io::Result<Option<(u64, u64)>> {
        match &self.mount {
            None => if_present(fs::metadata(self.path.join(name)).map(|file| (file.dev(), file.ino()))),
            Some(_) => Ok(None),
        }
    }

    /// For reading.
    pub(crate) fn open(&self, name: &str) -> io::Result<File> {
        let path = self.path.join(name);
        match &self.mount {
            None => Ok(File::Real(Arc::new(with_descriptor(|| fs::File::open(&path))?))),
            Some(mount) => Ok(File::Memory(mount.clone(), mount.open(&path)?)),
        }
    }

    /// For reading and writing; an existing file keeps its content.
    pub(crate) fn open_or_create(&self, name: &str) -> io::Result<File> {
        let path = self.path.join(name);
        let open = || {
            fs::File::options()
                .read(true)
                .write(true)
                .create(true)
                .truncate(false)
                .open(&path)
        };
        match &self.mount {
            None => Ok(File::Real(Arc::new(with_descriptor(open)?))),
            Some(mount) => Ok(File::Memory(mount.clone(), mount.open_or_create(&path)?)),
        }
    }

    /// `None` if there is no such file.
    pub(crate) fn read(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        if_present(self.open(name).and_then(|file| file.read_all()))
    }

    /// Creates a file, and makes its content and name durable.
    pub(crate) fn write_durably(&self, name: &str, content: &[u8]) -> io::Result<()> {
        let file = self.open_or_create(name)?;
        file.write_at(0, content)?;
        file.sync()?;
        self.sync()
    }

    /// The same for a file that may exist. A crash leaves the old content or the new.
    pub(crate) fn replace_durably(&self, name: &str, content: &[u8]) -> io::Result<()> {
        let partial = format!("{name}.new");
        self.ensure()?;
        self.remove(&partial)?;
        self.write_durably(&partial, content)?;
        self.rename(&partial, self, name)?;
        self.sync()
    }

    /// Moves a file or directory on the same disk.
    pub(crate) fn rename(&self, name: &str, target: &Directory, new_name: &str) -> io::Result<()> {
        let (from, to) = (self.path.join(name), target.path.join(new_name));
        match &self.mount {
            None => fs::rename(from, to),
            Some(mount) => mount.rename(from, to),
        }
    }

    /// Removes a file, or a directory with its content, if it exists.
    pub(crate) fn remove(&self, name: &str) -> io::Result<()> {
        let path = self.path.join(name);
        let removed = match &self.mount {
            None if path.is_dir() => fs::remove_dir_all(path),
            None => fs::remove_file(path),
            Some(mount) => mount.remove(path),
        };
        if_present(removed).map(drop)
    }

    /// Makes the names durable.
    pub(crate) fn sync(&self) -> io::Result<()> {
        match &self.mount {
            None => durable::sync_directory(&self.path),
            Some(mount) => mount.sync_names(),
        }
    }

    /// Makes the names and the files durable.
    pub(crate) fn sync_everything(&self) -> io::Result<()> {
        if self.mount.is_none() {
            return durable::sync_everything(&self.path);
        }
        self.names()?.iter().try_for_each(|name| self.open(name)?.sync())?;
        self.sync()
    }

    pub(crate) fn has_space(&self) -> io::Result<bool> {
        if let Some(mount) = &self.mount {
            return Ok(!mount.is_full());
        }
        let stat = nix::sys::statvfs::statvfs(&self.path)?;
        // File systems without a fixed number of inodes report none at all.
        let has_inodes = stat.files() == 0 || stat.files_available() > 0;
        Ok(has_inodes && stat.blocks_available() as u64 * stat.fragment_size() as u64 >= FREE_BYTES_MIN)
    }
}

/// An open file, which stays readable when it is removed. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) enum File {
    Real(Arc<fs::File>),
    Memory(Mount, Inode),
}

impl File {
    pub(crate) fn is_real(&self) -> bool {
        matches!(self, File::Real(_))
    }

    pub(crate) fn len(&self) -> io::Result<u64> {
        match self {
            File::Real(file) => Ok(file.metadata()?.len()),
            File::Memory(_, inode) => Ok(inode.len() as u64),
        }
    }

    /// Fewer bytes than `length` only at the end of the file.
    pub(crate) fn read_at(&self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        match self {
            File::Real(file) => {
                let mut bytes = vec![0; length.min(self.len()?.saturating_sub(offset) as usize)];
                file.read_exact_at(&mut bytes, offset)?;
                Ok(bytes)
            }
            File::Memory(_, inode) => Ok(inode.read(offset as usize, length)),
        }
    }

    /// The same, with zeros in place of the blocks that the device cannot read. Checksums have to tell the rest.
    pub(crate) fn read_around_errors(&self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let error = match self.read_at(offset, length) {
            Err(error) if is_bad_block(&error) => error,
            read => return read,
        };
        tracing::warn!(%error, offset, "skipping the unreadable blocks of a file");
        let (end, mut bytes) = (self.len()?.min(offset.saturating_add(length as u64)), Vec::new());
        while let Some(at) = Some(offset + bytes.len() as u64).filter(|at| *at < end) {
            let length = (BLOCK_BYTES - at % BLOCK_BYTES).min(end - at) as usize;
            let filled = bytes.len() + length;
            match self.read_at(at, length) {
                Err(error) if is_bad_block(&error) => {}
                block => bytes.extend(block?),
            }
            bytes.resize(filled, 0);
        }
        Ok(bytes)
    }

    pub(crate) fn read_all(&self) -> io::Result<Vec<u8>> {
        self.read_at(0, usize::MAX)
    }

    pub(crate) fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        match self {
            File::Real(file) => file.write_all_at(bytes, offset),
            File::Memory(mount, inode) => mount.write(inode, offset as usize, bytes),
        }
    }

    pub(crate) fn set_len(&self, length: u64) -> io::Result<()> {
        match self {
            File::Real(file) => file.set_len(length),
            File::Memory(_, inode) => {
                inode.edit(|bytes| bytes.resize(length as usize, 0));
                Ok(())
            }
        }
    }

    /// Makes the content durable, but not the name.
    pub(crate) fn sync(&self) -> io::Result<()> {
        match self {
            File::Real(file) => file.sync_data(),
            File::Memory(mount, inode) => mount.sync(inode),
        }
    }

    /// Makes the next read go to the device instead of the page cache.
    pub(crate) fn evict(&self) -> io::Result<()> {
        match self {
            File::Real(file) => Ok(posix_fadvise(file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?),
            File::Memory(..) => Ok(()),
        }
    }
}
