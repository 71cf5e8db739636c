//! The active manager's backups of all clusters, in `DIRECTORY/UID/NAME-TIME.backup`.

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
const EXTENSION: &str = "backup";
/// Of a file that is not complete or not verified yet.
const PARTIAL: &str = "partial";

/// The schedule of a [`Service`]'s backups.
#[derive(Clone, Debug)]
#[non_exhaustive]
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

/// By the cluster's uid: its backups, and the time of the next attempt.
#[derive(Default)]
pub(crate) struct BackupStates(Mutex<BTreeMap<String, (Backups, u64)>>);

impl BackupStates {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, (Backups, u64)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn of(&self, uid: &str) -> Option<Backups> {
        self.lock().get(uid).map(|(backups, _)| backups.clone())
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

/// The files with this extension and their times, the oldest first.
fn list(directory: &Path, extension: &str) -> Result<Vec<(u64, PathBuf)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|it| it == extension) {
            let modified = path.metadata()?.modified()?.duration_since(std::time::UNIX_EPOCH)?;
            files.push((modified.as_secs(), path));
        }
    }
    files.sort();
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
                let (mut backups, due_at) = states.lock().entry(record.uid.clone()).or_insert((first, 0)).clone();
                let has_data = record.state.seed.is_some() && record.state.operation != Some(Operation::Delete);
                if !has_data || record.verification.is_some() || crate::now() < due_at {
                    continue;
                }
                let directory = schedule.directory.join(&record.uid);
                let saved = self.back_up_if_due(schedule, record, &directory, &mut backups).await;
                backups.error = saved.err().map(|error| describe_failure(&directory, &error));
                let due_at = match &backups.error {
                    None => backups.newest.unwrap_or_default() + interval,
                    Some(error) => {
                        tracing::error!(cluster = record.spec.name, error, "cannot write a backup");
                        crate::now() + RETRY_SECONDS.min(interval)
                    }
                };
                states.lock().insert(record.uid.clone(), (backups, due_at));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The schedule follows the files, so that restarts and failovers neither delay nor add any.
    async fn back_up_if_due(
        &self,
        schedule: &BackupSchedule,
        record: &Record,
        directory: &Path,
        backups: &mut Backups,
    ) -> Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let (mut earlier, now) = (list(directory, EXTENSION)?, crate::now());
        backups.newest = earlier.iter().map(|(at, _)| *at).rfind(|at| *at <= now);
        if backups.newest.is_some_and(|at| now < at + schedule.interval.as_secs()) {
            return Ok(());
        }
        for (_, abandoned) in list(directory, PARTIAL)? {
            fs::remove_file(abandoned)?;
        }
        let keys = self.backup_keys().await?;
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
        let path = directory.join(format!("{}-{time}.{EXTENSION}", record.spec.name));
        let parent = File::open(directory)?;
        let keep = move || {
            file.as_file().sync_all()?;
            backup::verify(file.reopen()?, &keys).context("the written file is not valid")?;
            file.persist_noclobber(path)?;
            anyhow::Ok(parent.sync_all()?)
        };
        spawn_blocking(keep).await??;
        backups.newest = Some(crate::now());
        let surplus = (earlier.len() + 1).saturating_sub(schedule.kept);
        let mut oldest = earlier.into_iter().take(surplus);
        oldest
            .try_for_each(|(_, path)| fs::remove_file(path))
            .context("cannot remove an old backup")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
