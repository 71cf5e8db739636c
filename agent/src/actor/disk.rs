//! Watches the disk: removes old sandboxes and then old output as it fills, measures containers, and outlasts a full disk.

use std::io;
use std::time::Duration;

use metrics::Sample;
use seams::Recurring;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{Actor, SWEEP_INTERVAL};
use crate::AgentError;
use crate::book::{DiskQuota, Effect};
use crate::disk::{self, FULL_DISK_RETRY};
use crate::store::{Changes, Files, StoreError};

/// Keeps a flag of 0 from making a busy loop.
const INTERVAL_MIN: Duration = Duration::from_millis(10);

const DESCRIPTOR_RETRY: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct DiskWatch {
    pub(super) next_check: Instant,
    /// At most one round is in flight.
    pub(super) measurements: JoinSet<Vec<(DiskQuota, u64)>>,
    started: Instant,
    last_pruned: Instant,
    last_measured: Instant,
    had_headroom: bool,
    /// At the last check.
    available_bytes: u64,
    /// While it is, the leader does not offer this agent.
    pub(super) is_full: bool,
    errors: Recurring,
}

impl DiskWatch {
    pub(super) fn new(now: Instant) -> Self {
        DiskWatch {
            next_check: now,
            measurements: JoinSet::new(),
            started: now,
            last_pruned: now,
            last_measured: now,
            had_headroom: false,
            available_bytes: 0,
            is_full: false,
            errors: Recurring::default(),
        }
    }
}

impl Actor {
    pub(super) fn check_disk(&mut self, now: Instant) {
        let settings = &self.config.tasks;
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
        let space = self.host.space()?;
        self.set_disk_full(space.is_exhausted || (self.disk.is_full && !space.has_recovered()));
        let settings = &self.config.tasks;
        let before = std::mem::replace(&mut self.disk.available_bytes, space.available_bytes);
        let excess = space.output_to_discard(settings.gc_disk_headroom, before.saturating_sub(space.available_bytes));
        let slack = match space.is_exhausted {
            true => 0.0,
            false => (1.0 - settings.gc_disk_headroom - space.usage).max(0.0),
        };
        // The disk could be full before the next interval.
        let had_headroom = std::mem::replace(&mut self.disk.had_headroom, slack > 0.0);
        let lost_headroom = had_headroom && slack <= 0.0;
        if lost_headroom || space.is_exhausted || now - self.disk.last_pruned >= settings.disk_watch_interval {
            self.disk.last_pruned = now;
            let delay = self.config.gc_delay;
            let age = Duration::try_from_secs_f64(delay.as_secs_f64() * slack).unwrap_or(delay);
            let count = self.book.prune_sandboxes(age);
            if count > 0 {
                tracing::info!(count, disk_usage = space.usage, max_age = ?age, "removing old sandboxes");
            }
            // Sandboxes of earlier agent ids have no records, so their age counts from this agent's start.
            if let Some(id) = self.book.agent_id().filter(|_| now - self.disk.started >= age) {
                self.host.remove_former_agents(id)?;
            }
        }
        if space.is_exhausted {
            self.host.clear_cache();
        }
        // The removal of old sandboxes has had one round to suffice. A busy agent always has some more.
        if let Some(excess) = excess
            && !had_headroom
            && (!self.book.is_removing_sandboxes() || space.is_exhausted)
        {
            self.host.discard_output(self.book.live_sandboxes(), excess);
        }
        self.host.refill_reserve(space)
    }

    fn set_disk_full(&mut self, is_full: bool) {
        if std::mem::replace(&mut self.disk.is_full, is_full) == is_full {
            return;
        }
        match is_full {
            true => tracing::error!("the disk is full: asking the leader not to offer this agent"),
            false => tracing::info!("the disk has space again"),
        }
        self.send_condition();
    }

    pub(super) fn disk_samples(&self) -> [Sample; 2] {
        [
            Sample::gauge("slave/disk_full", u8::from(self.disk.is_full).into()),
            Sample::counter("slave/output_discarded_bytes", self.host.discarded_output_bytes()),
        ]
    }

    /// Runs a step of the store, drawing on the reserve if the disk is full.
    pub(super) fn persist(
        &mut self,
        step: fn(&mut Changes, &dyn Files) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        loop {
            match step(self.book.changes(), self.host.files()) {
                Err(error) if error.is_disk_full() && self.host.release_reserve(error.unwritten_file()) => {}
                result => return result,
            }
        }
    }

    /// [`Actor::settle`], waiting for file descriptors, or for space if the reserve is used up. No input is processed meanwhile.
    pub(super) async fn settle_when_possible(&mut self) -> Result<(), AgentError> {
        let (mut has_logged, mut lacks_descriptors, mut shortage) = (false, false, Recurring::default());
        loop {
            // A restart frees descriptors, but no space, so only the wait for space counts as progress.
            if !lacks_descriptors {
                self.progress.renew();
            }
            let error = match self.settle() {
                Err(AgentError::Store(error)) if error.is_disk_full() => error,
                Err(AgentError::Store(error)) if error.is_out_of_descriptors() => {
                    lacks_descriptors = true;
                    self.check_outage();
                    if shortage.is_due(Instant::now()) {
                        tracing::error!(error = error.with_source(), "the agent waits for file descriptors");
                    }
                    tokio::time::sleep(DESCRIPTOR_RETRY).await;
                    continue;
                }
                result => return result,
            };
            self.set_disk_full(true);
            if std::mem::replace(&mut has_logged, true) {
                let headroom = self.config.tasks.gc_disk_headroom;
                if let Some(excess) = self.host.space().ok().and_then(|it| it.output_to_discard(headroom, 0)) {
                    // Any space lets the agent continue.
                    self.host.discard_output(self.book.live_sandboxes(), 0..=*excess.end());
                }
            } else {
                let error: &dyn std::error::Error = &error;
                tracing::error!(
                    error,
                    "the disk is full: tasks keep running, and the agent waits for free space"
                );
                self.host.clear_cache();
                let mut sandboxes = self.book.completed_sandboxes();
                sandboxes.extend(self.unsettled.iter().filter_map(|effect| match effect {
                    Effect::RemoveSandbox { path } => Some(path.clone()),
                    _ => None,
                }));
                self.host.remove_sandboxes(sandboxes, Box::new(drop));
            }
            tokio::time::sleep(FULL_DISK_RETRY).await;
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
