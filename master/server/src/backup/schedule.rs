//! Scheduled backups: the file of `mesoraft snapshot save`, written and verified by this master.

use std::fs::{self, DirBuilder, File};
use std::io::{self, BufReader, BufWriter, Seek, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use master_core::Registry;
use metrics::Sample;
use seams::{Seams, stalls};

use super::snapshot_file::{self, Head, current_snapshot, inspect_snapshot};
use crate::actor::Context;
use crate::config::ConfigError;

const EXTENSION: &str = ".snapshot";
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// The same while there is no quorum, as at the start of a cluster.
const QUORUM_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Twice what the log needs, with which the backups may share a disk.
const FREE_BYTES_MIN: u64 = 128 << 20;
const STALLED: &str = "writing to --backup_dir";
const CONFINED: &str = "; if systemd confines the master, repeat `mesoraft init` or `mesoraft join` on its machine";
const WRITE_TIME_MAX: Duration = Duration::from_secs(60);
const BUFFER_BYTES: usize = 1 << 20;

/// Where and how often a master writes backups.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BackupSettings {
    /// `--backup_dir`.
    pub directory: PathBuf,
    /// `--backup_interval`.
    pub interval: Duration,
    /// `--backups_kept`.
    pub kept: usize,
}

impl BackupSettings {
    /// Hourly backups for a day.
    pub fn new(directory: PathBuf) -> Self {
        BackupSettings {
            directory,
            interval: Duration::from_secs(3600),
            kept: 24,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Backups {
    settings: BackupSettings,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// When the newest backup was taken, or else when this master started, in microseconds since the Unix epoch.
    newest: u64,
    failures: u64,
    /// Why the last attempt failed.
    error: Option<String>,
}

impl Backups {
    pub(crate) fn new(settings: BackupSettings, seams: &Seams) -> Result<Arc<Backups>, ConfigError> {
        if settings.kept == 0 {
            return Err(ConfigError::new("backups_kept", "must be at least 1"));
        }
        if settings.interval < Duration::from_secs(1) {
            return Err(ConfigError::new("backup_interval", "must be at least 1secs"));
        }
        let state = Mutex::new(State {
            newest: seams.clock.now_micros(),
            failures: 0,
            error: None,
        });
        Ok(Arc::new(Backups { settings, state }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn samples(&self, seams: &Seams) -> [Sample; 3] {
        let state = self.state();
        let age = seams.clock.now_micros().saturating_sub(state.newest);
        [
            Sample::gauge("backup/age_secs", age as f64 / 1e6),
            Sample::gauge("backup/interval_secs", self.settings.interval.as_secs_f64()),
            Sample::counter("backup/failures", state.failures),
        ]
    }

    pub(crate) fn warning(&self) -> Option<String> {
        Some(format!("the last backup failed: {}", self.state().error.as_ref()?))
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(self: Arc<Self>, context: Arc<Context>) {
        loop {
            // `init` stores the authority and then its identities after the first election. A restore needs both.
            let is_complete =
                |it: &(Head, Registry)| !context.config.has_identity || it.1.enrollment().identities().len() > 0;
            let Some((head, registry)) = current_snapshot(&context).await.ok().filter(is_complete) else {
                tokio::time::sleep(QUORUM_RETRY_INTERVAL).await;
                continue;
            };
            // The backups of another cluster are never deleted: they may be all that is left of it.
            let cluster = registry.cluster().id.as_deref().unwrap_or_default();
            let prefix = format!("mesoraft-{cluster:.8}-node{}-", head.origin.node_id);
            let this = self.clone();
            let saving = context
                .seams
                .blocking
                .run(move || this.save_if_due(&prefix, &head, &registry));
            let pause = match saving.await.flatten() {
                Ok(pause) => {
                    self.state().error = None;
                    pause
                }
                Err(error) => {
                    let is_confined = error.kind() == io::ErrorKind::ReadOnlyFilesystem;
                    let advice = if is_confined { CONFINED } else { "" };
                    let error = format!("{}: {error}{advice}", self.settings.directory.display());
                    tracing::error!(error, "cannot write a backup");
                    let mut state = self.state();
                    (state.failures, state.error) = (state.failures + 1, Some(error));
                    RETRY_INTERVAL.min(self.settings.interval)
                }
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// Returns the time until the next one. The schedule follows the files, so restarts neither delay nor add any.
    fn save_if_due(&self, prefix: &str, head: &Head, registry: &Registry) -> io::Result<Duration> {
        let BackupSettings {
            directory, interval, ..
        } = &self.settings;
        let listing = stalls::wait(STALLED);
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let mut files = list(directory, prefix)?;
        drop(listing);
        let _writing = stalls::long_wait(STALLED, WRITE_TIME_MAX);
        let now = UNIX_EPOCH + Duration::from_micros(head.origin.taken_at);
        if let Some(newest) = files.last()
            && let Ok(age) = now.duration_since(newest.metadata()?.modified()?)
        {
            self.state().newest = head.origin.taken_at.saturating_sub(age.as_micros() as u64);
            if age < *interval {
                return Ok(*interval - age);
            }
        }
        let time = pages::text::date(head.origin.taken_at)
            .replace(" UTC", "Z")
            .replace(' ', "T");
        let path = directory.join(format!("{prefix}{}{EXTENSION}", time.replace(':', "")));
        let part = directory.join(format!(".{prefix}part"));
        loop {
            let saved = write_verified(&part, head, registry).and_then(|file| {
                file.set_modified(now)?;
                fs::rename(&part, &path)
            });
            let Err(error) = saved else { break };
            let written = part.metadata().map_or(0, |file| file.len());
            // It may not have been created, and the next attempt replaces it.
            fs::remove_file(&part).ok();
            if error.kind() != io::ErrorKind::StorageFull || !make_room(&mut files, written)? {
                return Err(error);
            }
        }
        File::open(directory)?.sync_all()?;
        self.state().newest = head.origin.taken_at;
        tracing::info!(path = %path.display(), index = head.origin.index, "wrote a backup");
        files.retain(|file| *file != path);
        let surplus = (files.len() + 1).saturating_sub(self.settings.kept);
        files.iter().take(surplus).try_for_each(fs::remove_file)?;
        Ok(*interval)
    }
}

/// Deletes the oldest of `files` after a backup has failed with `written` bytes. Returns false instead if even all but the
/// newest would not make room, as when something else has filled the disk. The newest is verified first, and always stays.
fn make_room(files: &mut Vec<PathBuf>, written: u64) -> io::Result<bool> {
    let Some((newest, older @ [_, ..])) = files.split_last() else {
        return Ok(false);
    };
    let kept = File::open(newest)?;
    let sizes = older.iter().map(|path| Ok(path.metadata()?.blocks() * 512));
    let attainable = available_bytes(&kept)?.saturating_add(sizes.sum::<io::Result<u64>>()?);
    if attainable < FREE_BYTES_MIN + kept.metadata()?.len().max(written) {
        return Ok(false);
    }
    verify(&kept).map_err(|error| io::Error::other(format!("the disk is full, and {}: {error}", newest.display())))?;
    let oldest = files.remove(0);
    tracing::warn!(path = %oldest.display(), "deleting a backup early: the disk cannot hold --backups_kept");
    fs::remove_file(oldest).map(|()| true)
}

fn available_bytes(file: &File) -> io::Result<u64> {
    let disk = nix::sys::statvfs::fstatvfs(file)?;
    Ok(match disk.blocks() {
        0 => u64::MAX,
        _ => disk.blocks_available().saturating_mul(disk.fragment_size()),
    })
}

/// Oldest first.
fn list(directory: &Path, prefix: &str) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name();
        if name
            .to_str()
            .is_some_and(|name| name.starts_with(prefix) && name.ends_with(EXTENSION))
        {
            files.push(directory.join(name));
        }
    }
    files.sort();
    Ok(files)
}

fn write_verified(path: &Path, head: &Head, registry: &Registry) -> io::Result<File> {
    let mut options = File::options();
    let mut file = options
        .read(true)
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)?;
    let mut out = BufWriter::with_capacity(BUFFER_BYTES, SparingWriter(&file));
    snapshot_file::write(head, registry, &mut out).and_then(|()| out.flush())?;
    drop(out);
    file.sync_all()?;
    file.rewind()?;
    verify(&file)?;
    Ok(file)
}

fn verify(file: &File) -> io::Result<()> {
    let verified = inspect_snapshot(&mut BufReader::with_capacity(BUFFER_BYTES, file)).map(drop);
    verified.map_err(|error| io::Error::other(format!("the file failed its verification: {error}")))
}

/// Fails before the disk is full.
struct SparingWriter<'a>(&'a File);

impl Write for SparingWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if available_bytes(self.0)? < FREE_BYTES_MIN + bytes.len() as u64 {
            let text = format!("less than {} MiB would be free", FREE_BYTES_MIN >> 20);
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
