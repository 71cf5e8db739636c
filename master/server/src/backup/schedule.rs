//! Scheduled backups: the file of `mesoraft snapshot save`, written and verified by this master.
//!
//! A name has the log index before the time, so that the last one is the latest state whatever the clock has done. When access
//! is taken away, an extra backup is written at once. It displaces no scheduled one, and the next backup replaces it.

use std::fs::{self, DirBuilder, File};
use std::io::{self, BufReader, BufWriter, Seek, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use master_core::Registry;
use metrics::Sample;
use seams::{Seams, stalls};
use tokio::time::{Instant, sleep, timeout};

use super::snapshot_file::{self, SnapshotHead, current_snapshot, inspect_snapshot, read_head};
use crate::SecretsKeys;
use crate::actor::Context;
use crate::config::{ConfigError, MasterConfig};

const EXTENSION: &str = ".snapshot";
const EXTRA: &str = "-extra.snapshot";
/// Between two looks at who has access.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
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
    keys: SecretsKeys,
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
    /// Returns `None` if this master writes no backups.
    pub(crate) fn configured(config: &MasterConfig, seams: &Seams) -> Result<Option<Arc<Backups>>, ConfigError> {
        let new = |settings| Backups::new(settings, config.secrets_keys.clone(), seams);
        config.backups.clone().map(new).transpose()
    }

    fn new(settings: BackupSettings, keys: SecretsKeys, seams: &Seams) -> Result<Arc<Backups>, ConfigError> {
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
        Ok(Arc::new(Backups { settings, keys, state }))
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
            let is_complete = |it: &(SnapshotHead, Registry)| {
                !context.config.has_identity || it.1.enrollment().identities().len() > 0
            };
            let Some((head, registry)) = current_snapshot(&context).await.ok().filter(is_complete) else {
                sleep(QUORUM_RETRY_INTERVAL).await;
                continue;
            };
            // The backups of another cluster are never deleted: they may be all that is left of it.
            let cluster = registry.cluster().id.as_deref().unwrap_or_default();
            let prefix = format!("mesoraft-{cluster:.8}-node{}-", head.node_id);
            let (this, access_digest, began) = (self.clone(), head.access_digest, Instant::now());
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
            // A flood of revocations leaves the disk idle most of the time.
            let rest = 4 * began.elapsed();
            let withdrawal = async {
                sleep(rest).await;
                while {
                    sleep(POLL_INTERVAL).await;
                    context.published.load().registry.enrollment().access_digest() == access_digest
                } {}
            };
            timeout(pause, withdrawal).await.unwrap_or_default();
        }
    }

    /// Returns the time until the next one. The schedule follows the files, so restarts neither delay nor add any.
    fn save_if_due(&self, prefix: &str, head: &SnapshotHead, registry: &Registry) -> io::Result<Duration> {
        let BackupSettings {
            directory, interval, ..
        } = &self.settings;
        let listing = stalls::wait(STALLED);
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let mut files = list(directory, prefix)?;
        drop(listing);
        let _writing = stalls::long_wait(STALLED, WRITE_TIME_MAX);
        let now = UNIX_EPOCH + Duration::from_micros(head.taken_at);
        if let Err(error) = correct_times(&files, now) {
            tracing::warn!(%error, "cannot correct the times of backups that lie in the future");
        }
        let age = |file: &PathBuf| now.duration_since(file.metadata().ok()?.modified().ok()?).ok();
        let youngest = files.iter().filter(|it| !is_extra(it)).filter_map(age).min();
        let time_left = youngest
            .and_then(|age| interval.checked_sub(age))
            .filter(|it| !it.is_zero());
        if let Some((newest, age)) = files.last().and_then(|it| Some((it, age(it)?))) {
            self.state().newest = head.taken_at.saturating_sub(age.as_micros() as u64);
            // One that cannot be read has no use either.
            let stored = File::open(newest).ok().and_then(|mut it| read_head(&mut it).ok());
            let is_current = stored.is_some_and(|it| it.0.access_digest == head.access_digest);
            if let Some(time_left) = time_left.filter(|_| is_current) {
                return Ok(time_left);
            }
        }
        let time = pages::text::date(head.taken_at).replace(" UTC", "Z").replace(' ', "T");
        let (index, ending) = (head.index, time_left.map_or(EXTENSION, |_| EXTRA));
        // With the letter, it sorts after the names of releases up to 0.7.0, which begin with the year.
        let path = directory.join(format!("{prefix}i{index:012}-{}{ending}", time.replace(':', "")));
        let part = directory.join(format!(".{prefix}part"));
        loop {
            let saved = write_verified(&part, head, registry, &self.keys).and_then(|file| {
                file.set_modified(now)?;
                fs::rename(&part, &path)
            });
            let Err(error) = saved else { break };
            let written = part.metadata().map_or(0, |file| file.len());
            // It may not have been created, and the next attempt replaces it.
            fs::remove_file(&part).ok();
            if error.kind() != io::ErrorKind::StorageFull || !make_room(&mut files, written, &self.keys)? {
                return Err(error);
            }
        }
        File::open(directory)?.sync_all()?;
        self.state().newest = head.taken_at;
        tracing::info!(path = %path.display(), index = head.index, "wrote a backup");
        files.retain(|file| *file != path);
        let (extra, scheduled): (Vec<_>, Vec<_>) = files.into_iter().partition(|it| is_extra(it));
        let surplus = (scheduled.len() + usize::from(time_left.is_none())).saturating_sub(self.settings.kept);
        scheduled
            .iter()
            .take(surplus)
            .chain(&extra)
            .try_for_each(fs::remove_file)?;
        Ok(time_left.unwrap_or(*interval))
    }
}

fn is_extra(file: &Path) -> bool {
    file.to_string_lossy().ends_with(EXTRA)
}

/// Dates the `files` that a clock that was ahead has written back, so that `ls -t` agrees with their order.
fn correct_times(files: &[PathBuf], mut limit: SystemTime) -> io::Result<()> {
    for file in files.iter().rev() {
        let modified = file.metadata()?.modified()?;
        if modified > limit {
            limit -= Duration::from_secs(1);
            File::open(file)?.set_modified(limit)?;
        }
        limit = limit.min(modified);
    }
    Ok(())
}

/// Deletes the oldest of `files` after a backup has failed with `written` bytes. Returns false instead if even all but the
/// newest would not make room, as when something else has filled the disk. The newest is verified first, and always stays.
fn make_room(files: &mut Vec<PathBuf>, written: u64, keys: &SecretsKeys) -> io::Result<bool> {
    let Some((newest, older @ [_, ..])) = files.split_last() else {
        return Ok(false);
    };
    let kept = File::open(newest)?;
    let sizes = older.iter().map(|path| Ok(path.metadata()?.blocks() * 512));
    let attainable = available_bytes(&kept)?.saturating_add(sizes.sum::<io::Result<u64>>()?);
    if attainable < FREE_BYTES_MIN + kept.metadata()?.len().max(written) {
        return Ok(false);
    }
    verify(&kept, keys)
        .map_err(|error| io::Error::other(format!("the disk is full, and {}: {error}", newest.display())))?;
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

fn write_verified(path: &Path, head: &SnapshotHead, registry: &Registry, keys: &SecretsKeys) -> io::Result<File> {
    let mut options = File::options();
    let mut file = options
        .read(true)
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)?;
    let mut out = BufWriter::with_capacity(BUFFER_BYTES, SparingWriter(&file));
    snapshot_file::write(head, registry, keys, &mut out).and_then(|()| out.flush())?;
    drop(out);
    file.sync_all()?;
    file.rewind()?;
    verify(&file, keys)?;
    Ok(file)
}

fn verify(file: &File, keys: &SecretsKeys) -> io::Result<()> {
    let verified = inspect_snapshot(&mut BufReader::with_capacity(BUFFER_BYTES, file), keys).map(drop);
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

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000_000;

    /// Takes a backup if it is due, and returns all names from the index on, by modification time.
    fn save(backups: &Backups, index: u64, hour: u64, access_digest: u64) -> Vec<String> {
        let mut head = SnapshotHead::default();
        (head.index, head.taken_at, head.access_digest) = (index, hour * HOUR, access_digest);
        backups.save_if_due("m-", &head, &Registry::default()).unwrap();
        let by_name = list(&backups.settings.directory, "m-").unwrap();
        assert!(by_name.is_sorted_by_key(|it| it.metadata().unwrap().modified().unwrap()));
        let describe = |file: &PathBuf| {
            let index = read_head(&mut File::open(file).unwrap()).unwrap().0.index;
            format!("{index}{}", if is_extra(file) { " extra" } else { "" })
        };
        by_name.iter().map(describe).collect()
    }

    fn backups(directory: &Path) -> Arc<Backups> {
        let settings = BackupSettings {
            kept: 2,
            ..BackupSettings::new(directory.to_owned())
        };
        Backups::new(settings, SecretsKeys::default(), &Seams::real()).unwrap()
    }

    #[test]
    fn the_last_backup_has_the_latest_state_after_the_clock_was_ahead() {
        let directory = tempfile::tempdir().unwrap();
        let backups = backups(directory.path());
        assert_eq!(save(&backups, 8, 9000, 0), ["8"]);
        assert_eq!(save(&backups, 9, 9001, 0), ["8", "9"]);
        assert_eq!(save(&backups, 10, 100, 0), ["8", "9"]);
        assert_eq!(save(&backups, 11, 101, 0), ["9", "11"]);
        assert_eq!(save(&backups, 12, 102, 0), ["11", "12"]);
    }

    #[test]
    fn a_loss_of_access_is_saved_at_once_and_displaces_no_scheduled_backup() {
        let directory = tempfile::tempdir().unwrap();
        let backups = backups(directory.path());
        save(&backups, 1, 1, 0);
        assert_eq!(save(&backups, 2, 2, 0), ["1", "2"]);
        assert_eq!(save(&backups, 3, 2, 0), ["1", "2"]);
        assert_eq!(save(&backups, 4, 2, 7), ["1", "2", "4 extra"]);
        assert_eq!(save(&backups, 5, 2, 8), ["1", "2", "5 extra"]);
        assert_eq!(save(&backups, 6, 3, 8), ["2", "6"]);
    }
}
