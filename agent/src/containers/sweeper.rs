//! The agent's thread that removes abandoned containers and namespaces, and unused images.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError, SyncSender};
use std::time::{Duration, Instant};

use planted::Bug;

use super::containerd::messages::Containers;
use super::containerd::{CONTAINERS, Client};
use super::lease::Lease;
use super::{entries, images, ipc, lifecycle, network};
use crate::store::Layout;
use crate::{TaskSettings, storage};

const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// A failed step is retried after a quarter of the time for which it has been failing, up to this.
const BACKOFF_MAX: Duration = Duration::from_mins(1);

/// The thread ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Sweeper {
    _stop: SyncSender<()>,
}

impl Sweeper {
    pub(crate) fn start(
        layout: Layout,
        settings: super::settings::ContainerSettings,
        tasks: TaskSettings,
        gc_delay: Duration,
    ) -> Sweeper {
        let state = layout.containers();
        let (_stop, stopped) = mpsc::sync_channel(0);
        std::thread::spawn(move || {
            let client = settings.containerd.as_deref().map(Client::new);
            let mut retries = Retries::default();
            let mut collected: Option<Instant> = None;
            let mut tidied: Option<Instant> = None;
            loop {
                let is_due = collected.is_none_or(|at| at.elapsed() >= settings.image_gc.interval());
                retries.sweep(&state.join(lifecycle::LEASES), |lease| {
                    lifecycle::remove(client.as_ref(), lease)
                });
                retries.sweep(&state.join(network::LEASES), network::remove);
                retries.sweep(&state.join(ipc::LEASES), ipc::remove);
                // It may be installed or started later.
                let is_there = settings.containerd.as_ref().is_some_and(|socket| socket.exists());
                if let Some(client) = client.as_ref().filter(|_| is_there) {
                    retries.attempt(&state, || {
                        if is_due || images::gc::is_urgent(client, &state, &settings)? {
                            restore_leases(client, &state)?;
                            collected = images::gc::collect(client, &state, &settings, gc_delay)?.then(Instant::now);
                        }
                        Ok(())
                    });
                }
                if tidied.is_none_or(|at| at.elapsed() >= tasks.disk_watch_interval) {
                    tidied = Some(Instant::now());
                    retries.attempt(layout.work_dir(), || {
                        let collected = storage::collect(&layout, gc_delay, tasks.gc_disk_headroom);
                        collected.map_err(|error| error.to_string())
                    });
                }
                if stopped.recv_timeout(SWEEP_INTERVAL) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
            }
        });
        Sweeper { _stop }
    }
}

/// Leases are not synced, so a power failure can leave a container without one.
fn restore_leases(client: &Client, state: &Path) -> Result<(), String> {
    let Containers { containers } = client.call(CONTAINERS, "List", ())?;
    for container in containers {
        if container
            .labels
            .get(lifecycle::OWNER_LABEL)
            .is_some_and(|owner| Path::new(owner) == state)
        {
            let directory = state.join(lifecycle::LEASES).join(container.id);
            std::fs::create_dir_all(&directory).map_err(super::cannot("create", &directory))?;
        }
    }
    Ok(())
}

/// The first failure and the next attempt of each step that is failing.
#[derive(Default)]
struct Retries(HashMap<PathBuf, (Instant, Instant)>);

impl Retries {
    fn attempt(&mut self, path: &Path, step: impl FnOnce() -> Result<(), String>) {
        if self.0.get(path).is_some_and(|(_, next)| *next > Instant::now()) {
            return;
        }
        let former = self.0.remove(path);
        let Err(error) = step() else { return };
        if former.is_none() {
            tracing::warn!(error, path = %path.display(), "cannot clean up after containers; retrying");
        }
        let first = former.map_or_else(Instant::now, |(first, _)| first);
        self.0.insert(
            path.to_owned(),
            (first, Instant::now() + (first.elapsed() / 4).min(BACKOFF_MAX)),
        );
    }

    fn sweep(&mut self, leases: &Path, remove: impl Fn(&Lease) -> Result<(), String>) {
        if Bug::AgentContainerLeft.is_injected() {
            return;
        }
        let mut directories = Vec::new();
        self.attempt(leases, || entries(leases).map(|found| directories = found));
        for directory in directories {
            self.attempt(&directory, || {
                if let Some(lease) = Lease::open(&directory)?
                    && lease.release(&remove)?
                {
                    tracing::info!(path = %directory.display(), "cleaned up after a container");
                }
                Ok(())
            });
        }
    }
}
