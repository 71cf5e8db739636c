//! The fetcher cache: one file per principal, user and URI, shared by supervisors without the agent's help.
//!
//! A download goes to `KEY.part`, which is locked, and is renamed to `KEY` when it is complete. Readers hold the file
//! open, so an entry can be evicted at any time. Nothing is synced, because a starting agent empties the cache.

use std::fs::{self, File, Metadata, TryLockError};
use std::io::{self, Seek};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use nix::libc::{O_DIRECTORY, O_NOFOLLOW};
use sha2::{Digest, Sha256};

use crate::TaskSettings;
use crate::beneath::path_of;
use crate::disk::{Space, if_present};
use crate::spec::Cache;

const PARTIAL: &str = "part";
const LOCK_POLL: Duration = Duration::from_millis(20);

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Cache(#[from] io::Error),
    #[error("{0}")]
    Fetch(String),
}

impl Cache {
    pub(crate) fn new(settings: &TaskSettings, work_dir: &Path) -> Self {
        let directory = match &settings.fetcher_cache_dir {
            // The flag may name a directory that holds other files, or that several agents use.
            Some(shared) => shared.join(format!(
                "mesoraft-{:08x}",
                crc32fast::hash(work_dir.as_os_str().as_bytes())
            )),
            None => work_dir.join("fetcher_cache"),
        };
        let bytes_max = settings.fetcher_cache_size;
        Cache { directory, bytes_max }
    }

    /// The content of a URI, which `download` writes on a miss. `None` means that the caller has to bypass the cache.
    ///
    /// Errors: those of `download`, and of `keep_waiting`, which is polled while another task downloads the URI.
    pub(super) fn get(
        &self,
        owner: &str,
        uri: &str,
        download: impl FnOnce(&File) -> Result<(), String>,
        keep_waiting: impl Fn() -> Result<(), String>,
    ) -> Result<Option<File>, String> {
        if self.bytes_max == 0 {
            return Ok(None);
        }
        let key = hex::encode(Sha256::digest(format!("{owner}\0{uri}")));
        match self.get_entry(&key, download, keep_waiting) {
            Ok(entry) => Ok(entry),
            Err(Error::Fetch(error)) => Err(error),
            Err(Error::Cache(error)) => {
                complain!("bypassing the fetcher cache {}: {error}", self.directory.display());
                Ok(None)
            }
        }
    }

    fn get_entry(
        &self,
        key: &str,
        download: impl FnOnce(&File) -> Result<(), String>,
        keep_waiting: impl Fn() -> Result<(), String>,
    ) -> Result<Option<File>, Error> {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.directory)?;
        let directory = self.open()?;
        let complete = path_of(&directory).join(key);
        if let Some(entry) = hit(&complete)? {
            return Ok(Some(entry));
        }
        let partial = complete.with_extension(PARTIAL);
        let mut options = File::options();
        let mut file = options
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&partial)?;
        while !try_lock(&file)? {
            keep_waiting().map_err(Error::Fetch)?;
            std::thread::sleep(LOCK_POLL);
        }
        if !is_at(&file, &partial)? {
            // If that download failed or was too large, all waiters fetch in parallel instead of one by one.
            return Ok(hit(&complete)?);
        }
        if let Some(entry) = hit(&complete)? {
            fs::remove_file(&partial)?;
            return Ok(Some(entry));
        }
        // A crashed download may have left content.
        file.set_len(0)?;
        if let Err(error) = download(&file) {
            let is_full = Space::of(&self.directory)?.is_exhausted;
            fs::remove_file(&partial)?;
            return Err(if is_full {
                io::Error::other(error).into()
            } else {
                Error::Fetch(error)
            });
        }
        if file.metadata()?.len() > self.bytes_max {
            fs::remove_file(&partial)?;
        } else {
            file.set_modified(SystemTime::now())?;
            fs::rename(&partial, &complete)?;
            self.shrink_to(self.bytes_max)?;
        }
        file.unlock()?;
        file.rewind()?;
        Ok(Some(file))
    }

    /// The parent may be writable for everybody, like `/tmp`.
    fn open(&self) -> io::Result<File> {
        let directory = File::options()
            .read(true)
            .custom_flags(O_DIRECTORY | O_NOFOLLOW)
            .open(&self.directory)?;
        let metadata = directory.metadata()?;
        if metadata.uid() != nix::unistd::geteuid().as_raw() || metadata.mode() & 0o077 != 0 {
            return Err(io::Error::other("other users have access to it"));
        }
        Ok(directory)
    }

    pub(crate) fn used_bytes(&self) -> io::Result<u64> {
        let Some(directory) = if_present(self.open())? else {
            return Ok(0);
        };
        Ok(entries(&directory)?.iter().map(|(_, metadata)| metadata.len()).sum())
    }

    /// Evicts the least recently used entries, and removes abandoned downloads.
    pub(crate) fn shrink_to(&self, bytes_max: u64) -> io::Result<()> {
        let Some(directory) = if_present(self.open())? else {
            return Ok(());
        };
        let mut entries = entries(&directory)?;
        entries.sort_by_key(|(_, metadata)| (metadata.mtime(), metadata.mtime_nsec()));
        let mut total = 0;
        for (path, metadata) in entries.iter().rev() {
            if path.extension().is_none() {
                // An empty file counts too, so that a limit of 0 evicts it.
                total += metadata.len().max(1);
                if total > bytes_max {
                    if_present(fs::remove_file(path))?;
                }
            } else if metadata.len() > 0
                && let Some(file) = if_present(File::open(path))?
                && try_lock(&file)?
                && is_at(&file, path)?
            {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}

/// Opens an entry and marks it as recently used.
fn hit(path: &Path) -> io::Result<Option<File>> {
    if_present(File::open(path).and_then(|file| file.set_modified(SystemTime::now()).map(|()| file)))
}

fn entries(directory: &File) -> io::Result<Vec<(PathBuf, Metadata)>> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(path_of(directory))? {
        let entry = entry?;
        entries.extend(if_present(entry.metadata())?.map(|metadata| (entry.path(), metadata)));
    }
    Ok(entries)
}

fn try_lock(file: &File) -> io::Result<bool> {
    match file.try_lock() {
        Ok(()) => Ok(true),
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

fn is_at(file: &File, path: &Path) -> io::Result<bool> {
    Ok(if_present(path.metadata())?.map(|found| found.ino()) == Some(file.metadata()?.ino()))
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn cache(parent: &Path) -> Cache {
        Cache {
            directory: parent.join("cache"),
            bytes_max: 10,
        }
    }

    /// The content that a task gets while the source has `content`.
    fn get(cache: &Cache, user: &str, uri: &str, content: &str) -> String {
        let download = |mut file: &File| file.write_all(content.as_bytes()).map_err(|error| error.to_string());
        io::read_to_string(cache.get(user, uri, download, || Ok(())).unwrap().unwrap()).unwrap()
    }

    #[test]
    fn entries_are_per_user_and_the_least_recently_used_is_evicted() {
        let parent = tempfile::tempdir().unwrap();
        let cache = cache(parent.path());
        assert_eq!(get(&cache, "ann", "a", "1111"), "1111");
        assert_eq!(get(&cache, "bob", "a", "2222"), "2222");
        assert_eq!(get(&cache, "ann", "a", "new"), "1111");
        assert_eq!(get(&cache, "ann", "b", "3333"), "3333");
        assert_eq!(
            get(&cache, "ann", "c", "larger than the cache"),
            "larger than the cache"
        );
        assert_eq!(cache.used_bytes().unwrap(), 8);
        assert_eq!(get(&cache, "ann", "a", "new"), "1111");
        assert_eq!(get(&cache, "bob", "a", "new"), "new");
    }

    #[test]
    fn failed_and_crashed_downloads_are_never_served() {
        let parent = tempfile::tempdir().unwrap();
        let cache = cache(parent.path());
        let mut partial = PathBuf::new();
        let truncated = |mut file: &File| {
            file.write_all(b"half").unwrap();
            partial = fs::read_link(path_of(file)).unwrap();
            Err("reset".to_owned())
        };
        assert_eq!(cache.get("", "a", truncated, || Ok(())).unwrap_err(), "reset");
        assert_eq!(cache.used_bytes().unwrap(), 0);
        fs::write(&partial, "crashed").unwrap();
        assert_eq!(get(&cache, "", "a", "all"), "all");
        fs::write(&partial, "crashed").unwrap();
        cache.shrink_to(0).unwrap();
        assert_eq!(cache.used_bytes().unwrap(), 0);
    }

    #[test]
    fn an_unusable_directory_is_bypassed() {
        let parent = tempfile::tempdir().unwrap();
        let cache = cache(parent.path());
        std::os::unix::fs::symlink(parent.path(), &cache.directory).unwrap();
        assert!(cache.get("", "a", |_| Ok(()), || Ok(())).unwrap().is_none());
    }
}
