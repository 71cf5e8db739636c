//! Watches the disk: removes old sandboxes as it fills, measures containers, and outlasts a full disk.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use recurring::Recurring;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{Actor, SWEEP_INTERVAL};
use crate::book::DiskQuota;
use crate::disk::{self, Reserve, Space};
use crate::store::layout::{SANDBOX_LEVELS, file_name};
use crate::store::{Changes, Layout, StoreError, remove_with_empty_parents};
use crate::supervisor::fetch::cache::Cache;
use crate::{AgentError, TaskSettings, beneath};

/// Keeps a flag of 0 from making a busy loop.
const INTERVAL_MIN: Duration = Duration::from_millis(10);

const FULL_DISK_RETRY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct DiskWatch {
    pub(super) next_check: Instant,
    /// At most one round is in flight.
    pub(super) measurements: JoinSet<Vec<(DiskQuota, u64)>>,
    cache: Cache,
    reserve: Reserve,
    started: Instant,
    last_pruned: Instant,
    last_measured: Instant,
    had_headroom: bool,
    errors: Recurring,
}

impl DiskWatch {
    pub(super) fn new(settings: &TaskSettings, work_dir: &Path) -> Self {
        let now = Instant::now();
        let watch = DiskWatch {
            next_check: now,
            measurements: JoinSet::new(),
            cache: Cache::new(settings, work_dir),
            reserve: Reserve::beside(&Layout::new(work_dir.to_owned()).notify()),
            started: now,
            last_pruned: now,
            last_measured: now,
            had_headroom: false,
            errors: Recurring::default(),
        };
        watch.clear_cache();
        watch
    }

    /// An unreadable cache is bypassed, and was reported at startup.
    pub(super) fn cache_bytes(&self) -> u64 {
        self.cache.used_bytes().unwrap_or(0)
    }

    fn clear_cache(&self) {
        if let Err(error) = self.cache.shrink_to(0) {
            tracing::warn!(%error, "cannot empty the fetcher cache");
        }
    }
}

impl Actor {
    pub(super) fn check_disk(&mut self, now: Instant) {
        let settings = &self.book.options.tasks;
        let interval = settings.container_disk_watch_interval;
        self.disk.next_check = now
            + interval
                .min(settings.disk_watch_interval)
                .clamp(INTERVAL_MIN, SWEEP_INTERVAL);
        let measures = settings.measure_container_disk || settings.enforce_container_disk_quota;
        if measures && self.disk.measurements.is_empty() && now - self.disk.last_measured >= interval {
            self.disk.measurements.spawn(measure(self.book.disk_quotas()));
        }
        if let Err(error) = self.keep_headroom(now)
            && self.disk.errors.is_due(now)
        {
            tracing::warn!(%error, "cannot manage the free space of the work directory");
        }
    }

    pub(super) fn disk_measured(&mut self, usage: Vec<(DiskQuota, u64)>) {
        self.disk.last_measured = Instant::now();
        self.book.disk_measured(usage);
    }

    fn keep_headroom(&mut self, now: Instant) -> io::Result<()> {
        let space = Space::of(&self.config.work_dir)?;
        let settings = &self.book.options.tasks;
        let slack = match space.is_exhausted {
            true => 0.0,
            false => (1.0 - settings.gc_disk_headroom - space.usage).max(0.0),
        };
        // The disk could be full before the next interval.
        let lost_headroom = std::mem::replace(&mut self.disk.had_headroom, slack > 0.0) && slack <= 0.0;
        if lost_headroom || space.is_exhausted || now - self.disk.last_pruned >= settings.disk_watch_interval {
            self.disk.last_pruned = now;
            let delay = self.config.gc_delay;
            let age = Duration::try_from_secs_f64(delay.as_secs_f64() * slack).unwrap_or(delay);
            let count = self.book.prune_sandboxes(age);
            if count > 0 {
                tracing::info!(count, disk_usage = space.usage, max_age = ?age, "removing old sandboxes");
            }
            if now - self.disk.started >= age {
                self.remove_former_agents()?;
            }
        }
        if space.is_exhausted {
            self.disk.clear_cache();
        }
        self.disk.reserve.refill(space)
    }

    /// Sandboxes of earlier agent ids have no records, so their age counts from this agent's start.
    fn remove_former_agents(&self) -> io::Result<()> {
        let agents = self.config.work_dir.join("slaves");
        let Some(own) = self.book.agent_id().filter(|_| agents.exists()).map(file_name) else {
            return Ok(());
        };
        for entry in std::fs::read_dir(agents)? {
            let path = entry?.path();
            // An Apache Mesos agent may have left persistent volumes mounted in its sandboxes.
            if path.ends_with(&own) || has_mounts(&path)? {
                continue;
            }
            tokio::task::spawn_blocking(move || {
                if let Err(error) = beneath::remove(&path) {
                    tracing::warn!(%error, path = %path.display(), "cannot remove the sandboxes of a former agent");
                }
            });
        }
        Ok(())
    }

    /// Runs a step of the store, drawing on the reserve if the disk is full.
    pub(super) fn persist(&mut self, step: fn(&mut Changes) -> Result<(), StoreError>) -> Result<(), StoreError> {
        loop {
            match step(self.book.changes()) {
                Err(error) if error.is_disk_full() && self.disk.reserve.release() => {}
                result => return result,
            }
        }
    }

    /// [`Actor::settle`], waiting for space if the reserve is used up. No input is processed meanwhile.
    pub(super) async fn settle_when_possible(&mut self) -> Result<(), AgentError> {
        let mut has_logged = false;
        loop {
            let error = match self.settle() {
                Err(AgentError::Store(error)) if error.is_disk_full() => error,
                result => return result,
            };
            if !std::mem::replace(&mut has_logged, true) {
                let error: &dyn std::error::Error = &error;
                tracing::error!(
                    error,
                    "the disk is full: tasks keep running, and the agent waits for free space"
                );
                self.disk.clear_cache();
                let mut sandboxes = self.book.completed_sandboxes();
                sandboxes.extend(self.unsettled.sandbox_removals());
                tokio::task::spawn_blocking(move || remove_sandboxes(&sandboxes));
            }
            tokio::time::sleep(FULL_DISK_RETRY).await;
        }
    }
}

fn has_mounts(directory: &Path) -> io::Result<bool> {
    let table = std::fs::read("/proc/self/mounts")?;
    let name = directory.file_name().unwrap_or_default();
    Ok(String::from_utf8_lossy(&table).contains(&format!("/{}/", name.display())))
}

fn remove_sandboxes(sandboxes: &[PathBuf]) {
    for path in sandboxes {
        if let Err(error) = remove_with_empty_parents(path, SANDBOX_LEVELS) {
            let error: &dyn std::error::Error = &error;
            tracing::warn!(error, "cannot remove a sandbox");
        }
    }
}

/// One at a time, to limit the load on the disk.
async fn measure(quotas: Vec<DiskQuota>) -> Vec<(DiskQuota, u64)> {
    let mut usage = Vec::new();
    for quota in quotas {
        match disk::usage(&quota.directories).await {
            Ok(bytes) => usage.push((quota, bytes)),
            Err(error) => tracing::warn!(%error, "cannot run 'du' to measure a container's disk usage"),
        }
    }
    usage
}
