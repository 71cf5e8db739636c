//! Files named after their SHA-256. A file appears by an atomic rename, so writers need no lock.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result};
use tempfile::NamedTempFile;
use tokio::task::spawn_blocking;

use super::layout::is_sha256;

/// Covers the time from a download to the record that refers to it, and a cluster that is deleted and created again.
pub(super) const RETENTION: Duration = Duration::from_secs(24 * 3600);

pub(super) struct Cache {
    dir: PathBuf,
    /// For unfinished files; emptied at each start.
    pub(super) scratch: PathBuf,
    entries: Mutex<BTreeMap<String, Entry>>,
}

#[derive(Default)]
struct Entry {
    /// The file's size and modification time when its content was last verified.
    verified: Option<(u64, SystemTime)>,
    unused_since: Option<Instant>,
}

impl Cache {
    pub(super) fn open(dir: &Path) -> io::Result<Cache> {
        let scratch = dir.join("partial");
        if scratch.exists() {
            fs::remove_dir_all(&scratch)?;
        }
        fs::create_dir_all(&scratch)?;
        Ok(Cache {
            dir: dir.to_owned(),
            scratch,
            entries: Mutex::default(),
        })
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<String, Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn path(&self, hash: &str) -> io::Result<PathBuf> {
        is_sha256(hash)
            .then(|| self.dir.join(hash))
            .ok_or_else(|| ErrorKind::NotFound.into())
    }

    fn stamp(&self, hash: &str) -> io::Result<(u64, SystemTime)> {
        let metadata = self.path(hash)?.metadata()?;
        Ok((metadata.len(), metadata.modified()?))
    }

    /// A damaged file counts as missing. It is read once after a start, and after each change.
    pub(super) async fn contains(&self, hash: &str) -> Result<bool> {
        let verified = self.entries().get_mut(hash).and_then(|entry| {
            entry.unused_since = None;
            entry.verified
        });
        let stamp = match self.stamp(hash) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
            stamp => Some(stamp.with_context(|| format!("cannot read {}", self.dir.display()))?),
        };
        let is_intact = verified == stamp || sha256(&self.path(hash)?).await? == hash;
        if is_intact {
            self.entries().entry(hash.to_owned()).or_default().verified = stamp;
        }
        Ok(is_intact)
    }

    /// `file` has this hash, and is on the same file system.
    pub(super) async fn insert(&self, hash: &str, file: NamedTempFile) -> Result<()> {
        self.entries().remove(hash);
        persist(file, &self.path(hash)?).await?;
        self.entries().entry(hash.to_owned()).or_default().verified = Some(self.stamp(hash)?);
        Ok(())
    }

    pub(super) fn retain(&self, used: &BTreeSet<String>, now: Instant) -> io::Result<()> {
        let mut entries = self.entries();
        for file in fs::read_dir(&self.dir)? {
            let hash = file?.file_name().to_string_lossy().into_owned();
            let Ok(path) = self.path(&hash) else { continue };
            let unused_since = &mut entries.entry(hash.clone()).or_default().unused_since;
            if used.contains(&hash) {
                *unused_since = None;
            } else if now - *unused_since.get_or_insert(now) >= RETENTION {
                fs::remove_file(path)?;
                entries.remove(&hash);
            }
        }
        Ok(())
    }
}

pub(super) async fn sha256(path: &Path) -> Result<String> {
    let owned = path.to_owned();
    let hashed = spawn_blocking(move || kubernetes::supervision::sha256(&owned));
    hashed.await?.with_context(|| format!("cannot read {}", path.display()))
}

/// Renames `file` durably.
pub(super) async fn persist(file: NamedTempFile, path: &Path) -> Result<()> {
    let owned = path.to_owned();
    let renamed = spawn_blocking(move || {
        file.as_file().sync_all()?;
        file.persist(&owned)?;
        File::open(owned.with_file_name("."))?.sync_all()
    });
    renamed
        .await?
        .with_context(|| format!("cannot write {}", path.display()))
}
