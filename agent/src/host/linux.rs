//! The real machine: supervisors, cgroups and the work directory.

use std::collections::VecDeque;
use std::fs::{File, Permissions};
use std::io;
use std::ops::RangeInclusive;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use seams::RecurringBy;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::{Host, Removed};
use crate::book::{StartProcess, VolumeLinks};
use crate::cgroup::{self, Cgroup, Groups};
use crate::config::AgentConfig;
use crate::containers::monitor::Monitor;
use crate::containers::sweeper::Sweeper;
use crate::disk::Space;
use crate::output::discard::discard;
use crate::processes::{self, Change, Held, Listener, Supervisors};
use crate::reserve::Reserve;
use crate::resources::Capacity;
use crate::sessions::Sessions;
use crate::spec::{Cache, CgroupSpec, ProcessStatus, StatusError, is_supervised};
use crate::store::layout::{SANDBOX_LEVELS, file_name};
use crate::store::record::Fingerprint;
use crate::store::{Files, Layout, LocalFiles, StoreError, create_directories, remove_with_empty_parents};
use crate::supervisor::{mounts, shelter};
use crate::{beneath, persistent};

/// How long another agent may keep the work directory before the start fails, and how often it is tried.
const LOCK_PATIENCE: Duration = Duration::from_secs(5);
const LOCK_PAUSE: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(crate) struct Linux {
    config: Arc<AgentConfig>,
    layout: Layout,
    changed: mpsc::Sender<Change>,
    supervisors: Supervisors,
    /// One for each process that is prepared and not started, oldest first.
    held: VecDeque<Result<Held, String>>,
    cache: Cache,
    reserve: Reserve,
    containerd: Option<Monitor>,
    /// Locked while output is being discarded.
    discarding: Arc<tokio::sync::Mutex<RecurringBy<()>>>,
    discarded_bytes: Arc<AtomicU64>,
    /// Their threads end with this value.
    threads: Option<(Listener, Sweeper)>,
}

impl Linux {
    /// Takes over the work directory, for as long as the returned file is open. Changes of processes go to `changed`.
    pub(crate) async fn claim(
        config: Arc<AgentConfig>,
        changed: mpsc::Sender<Change>,
    ) -> Result<(Linux, File), StoreError> {
        let layout = Layout::new(config.work_dir.clone());
        create_directories(&layout.meta())?;
        // Work orders hold the environments of tasks.
        std::fs::set_permissions(layout.meta(), Permissions::from_mode(0o700))
            .map_err(StoreError::io("protect", &layout.meta()))?;
        let lock = lock(&layout).await?;
        Sessions::remove_stale(&layout);
        let host = Linux {
            supervisors: Supervisors::new(config.supervisor.clone(), config.work_dir.clone(), changed.clone()),
            held: VecDeque::new(),
            cache: Cache::new(&config.tasks, &config.work_dir),
            reserve: Reserve::beside(&layout.notify()),
            containerd: config.containers.containerd.clone().map(Monitor::start),
            discarding: Arc::default(),
            discarded_bytes: Arc::default(),
            threads: None,
            config,
            layout,
            changed,
        };
        Ok((host, lock))
    }
}

impl Host for Linux {
    fn files(&self) -> &dyn Files {
        &LocalFiles
    }

    /// Empty where the kernel has none, which then never changes.
    fn boot_id(&self) -> String {
        std::fs::read_to_string(&self.config.boot_id_file)
            .map(|text| text.trim().to_owned())
            .unwrap_or_default()
    }

    fn fingerprint(&self) -> Fingerprint {
        super::fingerprint::read(&self.layout.lock())
    }

    fn capacity(&self) -> Capacity {
        Capacity::detect(&self.config.work_dir)
    }

    fn samples(&self) -> Vec<metrics::Sample> {
        metrics::host::samples()
    }

    fn is_root(&self) -> bool {
        nix::unistd::geteuid().is_root()
    }

    fn attach(&mut self, port: u16) -> Result<Groups, StoreError> {
        let groups = cgroups(&self.config, port);
        let sweeper = Sweeper::start(
            self.layout.clone(),
            self.config.containers.clone(),
            self.config.tasks.clone(),
            self.config.gc_delay,
        );
        self.threads = Some((Listener::start(self.layout.notify(), self.changed.clone())?, sweeper));
        Ok(groups)
    }

    fn prepare(&mut self, order: &StartProcess) {
        self.held.push_back(self.supervisors.hold(order));
    }

    fn start(&mut self, order: StartProcess) -> Result<(), String> {
        let held = self.held.pop_front().expect("each start has been prepared");
        held?.release(order, &self.config.work_dir)
    }

    fn spare_due(&self) -> Option<Instant> {
        self.supervisors.spare_due()
    }

    fn load_spare(&mut self) {
        self.supervisors.load_spare();
    }

    fn status(&self, directory: &Path) -> Result<Option<ProcessStatus>, StatusError> {
        ProcessStatus::read(directory)
    }

    fn is_supervised(&self, directory: &Path) -> bool {
        is_supervised(directory)
    }

    fn kill(&self, directory: &Path, grace_ms: u64) {
        processes::kill(directory, grace_ms);
    }

    fn kill_orphan(&self, status: &ProcessStatus) {
        processes::kill_orphan(status);
    }

    fn resize(&self, limits: &CgroupSpec) {
        // The group of an executor that has just ended is gone.
        if let Err(error) = Cgroup(limits).resize()
            && limits.path.exists()
        {
            tracing::warn!(%error, path = %limits.path.display(), "cannot change the limits of an executor");
        }
    }

    fn link_volumes(&self, links: &VolumeLinks) -> Result<(), String> {
        persistent::update(links, &self.config.work_dir)
    }

    fn create_volume(&self, path: &Path) -> Result<(), StoreError> {
        create_directories(path)
    }

    fn has_volume(&self, path: &Path) -> bool {
        persistent::require(path).is_ok()
    }

    fn remove_volume(&self, path: &Path, aside: PathBuf) -> io::Result<()> {
        processes::remove_volume(path, &aside)
    }

    fn remove_sandboxes(&self, paths: Vec<PathBuf>, removed: Removed) {
        tokio::task::spawn_blocking(move || {
            let mut are_removed = true;
            for path in paths {
                if let Err(error) = remove_with_empty_parents(&path, SANDBOX_LEVELS) {
                    let error: &dyn std::error::Error = &error;
                    tracing::warn!(error, path = %path.display(), "cannot remove a sandbox");
                    are_removed = false;
                }
            }
            removed(are_removed);
        });
    }

    fn remove_former_agents(&self, own_id: &str) -> io::Result<()> {
        let own = file_name(own_id);
        for path in LocalFiles.list(&self.config.work_dir.join("slaves"))? {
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

    fn space(&self) -> io::Result<Space> {
        Space::of(&self.config.work_dir)
    }

    fn discard_output(&self, sandboxes: Vec<PathBuf>, bytes: RangeInclusive<u64>) {
        let Ok(mut warning) = self.discarding.clone().try_lock_owned() else {
            return;
        };
        let total = self.discarded_bytes.clone();
        tokio::task::spawn_blocking(move || {
            let bytes = discard(&sandboxes, bytes);
            total.fetch_add(bytes, Ordering::Relaxed);
            if bytes > 0 && warning.is_due_at_once(&()) {
                tracing::warn!(
                    bytes,
                    "discarded the oldest output of tasks, because the disk is nearly full"
                );
            }
        });
    }

    fn discarded_output_bytes(&self) -> u64 {
        self.discarded_bytes.load(Ordering::Relaxed)
    }

    fn release_reserve(&self, file: Option<&Path>) -> bool {
        self.reserve.release(file)
    }

    fn refill_reserve(&self, space: Space) -> io::Result<()> {
        self.reserve.refill(space)
    }

    fn runtime_outage(&self) -> Option<String> {
        self.containerd.as_ref()?.outage()
    }

    /// An unreadable cache is bypassed, and was reported at startup.
    fn cache_bytes(&self) -> u64 {
        self.cache.used_bytes().unwrap_or(0)
    }

    fn clear_cache(&self) {
        if let Err(error) = self.cache.shrink_to(0) {
            tracing::warn!(%error, "cannot empty the fetcher cache");
        }
    }
}

fn has_mounts(directory: &Path) -> io::Result<bool> {
    let table = std::fs::read("/proc/self/mounts")?;
    let name = directory.file_name().unwrap_or_default();
    Ok(String::from_utf8_lossy(&table).contains(&format!("/{}/", name.display())))
}

/// Makes the work directory this agent's own. A killed agent keeps it until the kernel has cleared it away.
async fn lock(layout: &Layout) -> Result<File, StoreError> {
    let path = layout.lock();
    let file = File::create(&path).map_err(StoreError::io("create", &path))?;
    let began = Instant::now();
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(std::fs::TryLockError::WouldBlock) if began.elapsed() < LOCK_PATIENCE => sleep(LOCK_PAUSE).await,
            Err(std::fs::TryLockError::WouldBlock) => return Err(StoreError::Locked { path }),
            Err(std::fs::TryLockError::Error(error)) => return Err(StoreError::io("lock", &path)(error)),
        }
    }
}

fn cgroups(config: &AgentConfig, port: u16) -> Groups {
    let limits = cgroup_root(config, port);
    let defect = match &limits {
        Some(root) if root.limits_memory() => None,
        Some(_) => Some("its cgroups lack the memory controller".to_owned()),
        None if !nix::unistd::geteuid().is_root() => Some("it does not run as root".to_owned()),
        None => Some(format!(
            "{} has no writable memory cgroup",
            config.cgroups_hierarchy.display()
        )),
    };
    let mut groups = Groups {
        limits,
        unlimited_memory: defect.filter(|_| config.cgroups_v1),
        containers: None,
        no_namespaces: (nix::unistd::geteuid().is_root())
            .then(|| mounts::probe(&config.work_dir).err())
            .flatten(),
        supervisors: shelter::prepare(),
    };
    if groups.limits.is_none() && config.containers.containerd.is_some() {
        match cgroup::prepare_v1(&config.cgroups_hierarchy, &port.to_string()) {
            Ok(root) => groups.containers = Some(root),
            Err(reason) => tracing::warn!(reason, "containerd's containers need cgroups, and will fail"),
        }
    }
    groups
}

fn cgroup_root(config: &AgentConfig, port: u16) -> Option<cgroup::Root> {
    let allows_v1 = config.cgroups_v1 || config.tasks.cgroups_v1_cpu;
    let (mount, name) = (&config.cgroups_hierarchy, port.to_string());
    let root = cgroup::prepare(mount, &name).or_else(|reason| match allows_v1 {
        true => cgroup::prepare_v1(mount, &name).map_err(|other| format!("{reason}; {other}")),
        false => Err(format!("{reason}; cgroups v1 need --isolation=cgroups/cpu,cgroups/mem")),
    });
    match root {
        Ok(root) => {
            tracing::info!(path = %root.path.display(), "tasks are limited by cgroups");
            Some(root)
        }
        Err(reason) if allows_v1 || config.tasks.cgroups_enable_cfs || config.tasks.cgroups_limit_swap => {
            tracing::warn!(
                reason,
                "tasks run without cgroups: the requested limits are not enforced"
            );
            None
        }
        Err(reason) => {
            tracing::info!(
                reason,
                "tasks run without cgroups: memory is not limited, and kills signal process groups"
            );
            None
        }
    }
}
