//! The active manager's backups of all clusters, in `DIRECTORY/UID/NAME-nNUMBER-TIME.backup`.
//!
//! The number orders them whatever the clock has done. When a cluster takes access away, an extra backup is written at once. It
//! displaces no scheduled one, and the next backup replaces it.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::jiff::Timestamp;
use kubernetes_api::Backups;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::operations::{FREE_BYTES_MIN, free_bytes};
use crate::record::Record;
use crate::state::Operation;
use crate::{Service, backup};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_SECONDS: u64 = 60;
const EXTRA: &str = "-extra";
const EXTENSION: &str = "backup";
/// Of a file that is not complete or not verified yet.
const PARTIAL: &str = "partial";

/// The schedule of a [`Service`]'s backups.
#[derive(Clone, Debug)]
pub struct BackupSchedule {
    /// Gets a subdirectory for each cluster.
    pub directory: PathBuf,
    /// The time between two backups of a cluster.
    pub interval: Duration,
    /// The number of backups that are kept of each cluster.
    pub kept: usize,
}

impl BackupSchedule {
    /// Errors: nothing would be kept, or there would be no pause.
    pub fn new(directory: PathBuf, interval: Duration, kept: usize) -> Result<BackupSchedule> {
        ensure!(kept > 0, "--backups_kept: expected at least 1");
        ensure!(interval.as_secs() > 0, "--backup_interval: expected at least 1secs");
        Ok(BackupSchedule {
            directory,
            interval,
            kept,
        })
    }
}

/// By the cluster's uid: its backups, the time of the next attempt, and its [`Record::access`] at the last one.
#[derive(Default)]
pub(crate) struct BackupStates(Mutex<BTreeMap<String, (Backups, u64, String)>>);

impl BackupStates {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, (Backups, u64, String)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn of(&self, uid: &str) -> Option<Backups> {
        self.lock().get(uid).map(|(backups, ..)| backups.clone())
    }
}

fn describe_failure(directory: &Path, error: &anyhow::Error) -> String {
    let advice = match error.downcast_ref().map(std::io::Error::kind) {
        Some(std::io::ErrorKind::ReadOnlyFilesystem) => {
            "; if systemd confines the manager, repeat `mesoraft init` or `mesoraft join` on its machine"
        }
        _ => "",
    };
    format!("{}: {error:#}{advice}", directory.display())
}

/// The number in the name of a backup; 0 up to release 0.7.0.
fn number_of(path: &Path) -> u64 {
    let name = path.file_stem().unwrap_or_default().to_string_lossy();
    let word = name
        .trim_end_matches(EXTRA)
        .rsplit('-')
        .nth(1)
        .filter(|it| it.len() == 13);
    word.and_then(|it| it.strip_prefix('n')?.parse().ok()).unwrap_or(0)
}

fn is_extra(path: &Path) -> bool {
    path.with_extension("").to_string_lossy().ends_with(EXTRA)
}

/// The files with this extension and their times, the oldest first. The times that a clock that was ahead has written are
/// corrected, so that `ls -t` agrees.
fn list(directory: &Path, extension: &str) -> Result<Vec<(u64, PathBuf)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|it| it == extension) {
            let modified = path.metadata()?.modified()?.duration_since(std::time::UNIX_EPOCH)?;
            files.push((modified.as_secs(), path));
        }
    }
    files.sort_by_key(|(modified, path)| (number_of(path), *modified, path.clone()));
    let mut limit = crate::now();
    for (modified, path) in files.iter_mut().rev() {
        if *modified > limit {
            *modified = limit.saturating_sub(1);
            let time = std::time::UNIX_EPOCH + Duration::from_secs(*modified);
            if let Err(error) = File::open(&path).and_then(|it| it.set_modified(time)) {
                tracing::warn!(%error, path = %path.display(), "cannot correct the time of a backup");
                // It would seem recent for ever.
                *modified = 0;
                continue;
            }
        }
        limit = *modified;
    }
    Ok(files)
}

/// Deletes the oldest of `files` after a backup has failed with `written` bytes and left `free` ones. Returns false instead if
/// space was not the cause, or if even all but the newest would not make room. The newest always stays.
fn make_room(
    files: &mut Vec<(u64, PathBuf)>,
    free: u64,
    written: u64,
    verify: impl FnOnce(File) -> Result<()>,
) -> Result<bool> {
    let Some(((_, newest), older)) = files.split_last().filter(|_| free < FREE_BYTES_MIN) else {
        return Ok(false);
    };
    let reclaimable: Result<u64> = older.iter().map(|(_, path)| Ok(path.metadata()?.len())).sum();
    if free + reclaimable? < FREE_BYTES_MIN + newest.metadata()?.len().saturating_sub(written) {
        return Ok(false);
    }
    verify(File::open(newest)?).with_context(|| format!("the disk is full, and {} is not valid", newest.display()))?;
    let (_, oldest) = files.remove(0);
    tracing::warn!(path = %oldest.display(), "deleting a backup early: the disk cannot hold --backups_kept");
    fs::remove_file(oldest)?;
    Ok(true)
}

impl Service {
    /// Takes the backups that are due whenever this manager is active. Runs until it is dropped.
    pub async fn keep_backups(&self, schedule: &BackupSchedule) {
        let (states, interval) = (&self.shared.backups, schedule.interval.as_secs());
        loop {
            let records = match self.leadership() {
                Ok(leadership) => leadership.records().await,
                Err(_) => Vec::new(),
            };
            states.lock().retain(|uid, _| records.iter().any(|it| it.uid == *uid));
            for record in &records {
                let mut first = Backups::default();
                (first.interval_seconds, first.scheduled_since) = (interval, crate::now());
                let first = (first, 0, String::new());
                let (mut backups, due_at, access) = states.lock().entry(record.uid.clone()).or_insert(first).clone();
                let has_data = record.state.seed.is_some() && record.state.operation != Some(Operation::Delete);
                // The clock may have been set back since.
                let is_early = (due_at.saturating_sub(interval)..due_at).contains(&crate::now());
                if !has_data || record.verification.is_some() || (is_early && access == record.access()) {
                    continue;
                }
                let directory = schedule.directory.join(&record.uid);
                let saved = self.back_up_if_due(schedule, record, &directory, &mut backups).await;
                backups.error = saved.as_ref().err().map(|error| describe_failure(&directory, error));
                let due_at = saved.unwrap_or_else(|_| {
                    tracing::error!(
                        cluster = record.spec.name,
                        error = backups.error,
                        "cannot write a backup"
                    );
                    crate::now() + RETRY_SECONDS.min(interval)
                });
                states
                    .lock()
                    .insert(record.uid.clone(), (backups, due_at, record.access()));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns when the next one is due. The schedule follows the files, so that restarts and failovers neither delay nor add any.
    async fn back_up_if_due(
        &self,
        schedule: &BackupSchedule,
        record: &Record,
        directory: &Path,
        backups: &mut Backups,
    ) -> Result<u64> {
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let (mut earlier, now) = (list(directory, EXTENSION)?, crate::now());
        backups.newest = earlier.last().map(|(at, _)| *at);
        let scheduled = earlier.iter().rfind(|(_, path)| !is_extra(path));
        let due_at = scheduled
            .map(|(at, _)| at + schedule.interval.as_secs())
            .filter(|at| now < *at);
        let keys = self.backup_keys().await?;
        if let Some((due_at, (_, newest))) = due_at.zip(earlier.last())
            // One that cannot be opened has no use either.
            && let Ok(file) = File::open(newest)
            && backup::record_of(file, &keys).is_ok_and(|it| it.access() == record.access())
        {
            return Ok(due_at);
        }
        for (_, abandoned) in list(directory, PARTIAL)? {
            fs::remove_file(abandoned)?;
        }
        let file = loop {
            let file = tempfile::Builder::new()
                .suffix(&format!(".{PARTIAL}"))
                .tempfile_in(directory)?;
            // Keeps the space of a failed attempt occupied until it is measured.
            let attempt = file.reopen()?;
            let error = match self.write_backup(&record.spec.name, file, &keys).await {
                Ok(file) => break file,
                Err(error) => error,
            };
            let verify = |file| backup::verify(file, &keys).map(drop);
            if !make_room(&mut earlier, free_bytes(&attempt)?, attempt.metadata()?.len(), verify)? {
                return Err(error.into());
            }
        };
        let time = Timestamp::now().strftime("%Y%m%dT%H%M%SZ");
        // It follows the clock where it can, so that it also orders the backups of managers with directories of their own.
        let number = now.max(earlier.last().map_or(0, |(_, path)| number_of(path) + 1));
        let (name, extra) = (&record.spec.name, due_at.map_or("", |_| EXTRA));
        let path = directory.join(format!("{name}-n{number:012}-{time}{extra}.{EXTENSION}"));
        let parent = File::open(directory)?;
        let keep = move || {
            file.as_file().sync_all()?;
            backup::verify(file.reopen()?, &keys).context("the written file is not valid")?;
            file.persist_noclobber(path)?;
            anyhow::Ok(parent.sync_all()?)
        };
        spawn_blocking(keep).await??;
        backups.newest = Some(crate::now());
        let (extra, scheduled): (Vec<_>, Vec<_>) = earlier.into_iter().partition(|(_, path)| is_extra(path));
        let surplus = (scheduled.len() + usize::from(due_at.is_none())).saturating_sub(schedule.kept);
        for (_, path) in scheduled.iter().take(surplus).chain(&extra) {
            fs::remove_file(path).context("cannot remove an old backup")?;
        }
        Ok(due_at.unwrap_or(crate::now() + schedule.interval.as_secs()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_number_is_the_newest_backup_although_the_clock_was_ahead() -> Result<()> {
        let (directory, now) = (tempfile::tempdir()?, crate::now());
        let names = [
            ("a-n7-20990101T000000Z.backup", now + 9000),
            ("a-n7-n000000000009-20990101T010000Z.backup", now + 9999),
            ("a-n7-n000000000010-20270101T000000Z-extra.backup", now - 50),
        ];
        for (name, time) in names {
            File::create(directory.path().join(name))?
                .set_modified(std::time::UNIX_EPOCH + Duration::from_secs(time))?;
        }
        list(directory.path(), EXTENSION)?;
        let expected = [52, 51, 50]
            .into_iter()
            .zip(names)
            .map(|(age, it)| (now - age, directory.path().join(it.0)));
        assert_eq!(list(directory.path(), EXTENSION)?, Vec::from_iter(expected));
        Ok(())
    }

    #[test]
    fn a_full_disk_costs_the_oldest_backup_only_if_that_helps_and_the_newest_is_valid() -> Result<()> {
        let directory = tempfile::tempdir()?;
        for name in ["a.backup", "b.backup"] {
            fs::write(directory.path().join(name), [0; 100])?;
        }
        let (mut files, short) = (list(directory.path(), EXTENSION)?, FREE_BYTES_MIN - 10);
        assert!(!make_room(&mut files, FREE_BYTES_MIN, 50, |_| Ok(()))?);
        assert!(!make_room(&mut files, 0, 0, |_| Ok(()))?);
        assert!(make_room(&mut files, short, 50, |_| anyhow::bail!("damaged")).is_err());
        assert!(make_room(&mut files, short, 50, |_| Ok(()))?);
        assert!(!make_room(&mut files, short, 100, |_| Ok(()))?);
        assert!(list(directory.path(), EXTENSION)? == files && files[0].1.ends_with("b.backup"));
        Ok(())
    }
}
