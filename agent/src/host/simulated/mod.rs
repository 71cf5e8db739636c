//! A machine whose processes and disk are simulated, for the real agent to run on.
//!
//! The agent's decisions, records and protocol are its own. Supervisors, cgroups, mounts and containers are not part of
//! this, and a removal is durable at once.

mod disk;
mod process;

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use disk::Disk;
use futures_util::future::BoxFuture;
use process::Supervisor;
use seams::Seams;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::{Host, Removed};
use crate::agent::CHANGES_MAX;
use crate::book::{StartProcess, VolumeLinks};
use crate::cgroup::Groups;
use crate::disk::Space;
use crate::processes::Change;
use crate::resources::Capacity;
use crate::spec::{CgroupSpec, Phase, ProcessStatus, StatusError};
use crate::store::record::{self, ExecutorRecord, Fingerprint, FrameworkRecord, IdentityRecord};
use crate::store::{Files, Layout, StoreError};
use crate::{Agent, AgentConfig, AgentError};
pub use process::{Command, Process, Sandbox};

/// Processes that are started and not yet supervised.
const STARTS_MAX: usize = 1_024;

/// Kills that a supervisor has not seen yet; further ones are repetitions.
const KILLS_MAX: usize = 16;

/// One machine. Cheap to clone; all clones are the same.
#[derive(Clone, Debug)]
pub struct Machine(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    layout: Layout,
    disk: Disk,
    boot: u64,
    capacity: Capacity,
    last_pid: i32,
    registrations: u64,
    /// By directory, also those that have exited.
    supervisors: BTreeMap<PathBuf, Supervisor>,
    /// From a path in a sandbox to a persistent volume.
    links: BTreeMap<PathBuf, PathBuf>,
    started: mpsc::Sender<Process>,
    /// To the latest agent.
    changed: Option<mpsc::Sender<Change>>,
}

impl Machine {
    /// A machine with an empty work directory, and where the processes that its agents start arrive.
    pub fn new(work_dir: &Path) -> (Machine, mpsc::Receiver<Process>) {
        let (started, processes) = mpsc::channel(STARTS_MAX);
        let state = State {
            layout: Layout::new(work_dir.to_owned()),
            disk: Disk::default(),
            boot: 0,
            capacity: Capacity::default(),
            last_pid: 0,
            registrations: 0,
            supervisors: BTreeMap::new(),
            links: BTreeMap::new(),
            started,
            changed: None,
        };
        let machine = Machine(Arc::new(Mutex::new(state)));
        machine.wipe();
        (machine, processes)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Like [`Agent::open`]. `config` must name the machine's work directory, CPUs and memory.
    pub fn start_agent(&self, config: AgentConfig, seams: Seams) -> BoxFuture<'static, Result<Agent, AgentError>> {
        let (changed, changes) = mpsc::channel(CHANGES_MAX);
        let mut state = self.state();
        state.changed = Some(changed);
        state.disk.changes_left = None;
        Box::pin(Agent::open_on(Box::new(self.clone()), changes, Arc::new(config), seams))
    }

    /// The running agent makes this many more changes to its records. The next one fails, as if it had been killed there.
    pub fn kill_agent_after(&self, changes: u32) {
        self.state().disk.changes_left = Some(changes);
    }

    /// Ends all processes, and discards what was not synced. The agent must be down.
    pub fn lose_power(&self) {
        let mut state = self.state();
        state.boot += 1;
        state.disk.lose_power();
        for supervisor in state.supervisors.values_mut() {
            supervisor.kills = None;
            // Only the end of a process is synced.
            supervisor.status.take_if(|status| status.phase != Phase::Exited);
        }
    }

    /// Empties the work directory. Processes continue.
    pub fn wipe(&self) {
        let mut state = self.state();
        let (work_dir, meta) = (state.layout.work_dir().to_owned(), state.layout.meta());
        state.disk.remove(&work_dir);
        state.disk.create_directory(&meta, true);
    }

    /// Boots from an image of the disk of `original`, which has the same work directory. The agent must be down.
    pub fn boot_image_of(&self, original: &Machine) {
        let (mut disk, boot) = {
            let original = original.state();
            (original.disk.clone(), original.boot)
        };
        let mut state = self.state();
        disk.is_full = state.disk.is_full;
        (state.disk, state.boot) = (disk, state.boot.max(boot));
        drop(state);
        self.lose_power();
    }

    /// Whether the records tell this machine's agent processes from those of a clone. A full disk delays that.
    pub fn has_recorded_identity(&self) -> bool {
        let path = self.state().layout.identity();
        matches!(record::read::<IdentityRecord>(self, &path), Ok(Some(it)) if !it.versions.is_empty())
    }

    /// Sets the amount of `disk` that an agent detects.
    pub fn set_detected_disk(&self, megabytes: u32) {
        self.state().capacity.disk_megabytes = megabytes.into();
    }

    /// Fills the disk, or frees it.
    pub fn set_disk_full(&self, is_full: bool) {
        self.state().disk.is_full = is_full;
    }

    /// How often a leader has accepted one of its agents.
    pub fn registrations(&self) -> u64 {
        self.state().registrations
    }

    /// The processes that are starting or running.
    pub fn processes(&self) -> Vec<Command> {
        let state = self.state();
        let live = state.supervisors.values().filter(|it| it.kills.is_some());
        live.map(|supervisor| supervisor.command.clone()).collect()
    }

    /// The files in persistent volumes, by their path below the work directory.
    pub fn volume_files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let state = self.state();
        let volumes = state.layout.work_dir().join("volumes");
        let file = |path: &PathBuf| {
            let relative = path.strip_prefix(state.layout.work_dir()).ok()?;
            Some((relative.to_owned(), state.disk.read(path)?.to_vec()))
        };
        state.disk.below(&volumes).filter_map(file).collect()
    }

    /// Rewrites the records as release 0.3.0 would have left them: it marked the whole framework wherever a run is now
    /// abandoned. Later launches of such a framework would not have run, so one that has any is left alone.
    ///
    /// Errors: a record is damaged.
    pub fn store_as_0_3_0(&self) -> Result<(), StoreError> {
        let layout = self.state().layout.clone();
        let write = |path: &Path, content: &[u8]| {
            self.state()
                .disk
                .write(path, content)
                .map_err(StoreError::io("write", path))
        };
        self.state().disk.remove(&layout.identity());
        let frameworks = self.state().disk.list(&layout.frameworks());
        for directory in frameworks {
            let runs = self.state().disk.list(&directory.join("executors"));
            let mut records = Vec::new();
            for path in runs.into_iter().map(|run| run.join("executor")) {
                records.extend(record::read::<ExecutorRecord>(self, &path)?.map(|run| (path, run)));
            }
            let path = directory.join("framework");
            let is_shut_down = records.iter().any(|(_, run)| run.abandoned)
                && records.iter().all(|(_, run)| run.abandoned || run.completed);
            let Some(mut framework) = record::read::<FrameworkRecord>(self, &path)?.filter(|_| is_shut_down) else {
                continue;
            };
            framework.shut_down = true;
            write(&path, &record::encode(&framework))?;
            for (path, mut run) in records {
                (run.abandoned, run.terminating) = (false, false);
                write(&path, &record::encode(&run))?;
            }
        }
        Ok(())
    }
}

impl Files for Machine {
    fn read(&self, path: &Path) -> io::Result<Option<Vec<u8>>> {
        Ok(self.state().disk.read(path).map(<[u8]>::to_vec))
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        Ok(self.state().disk.list(directory))
    }

    fn is_dir(&self, path: &Path) -> bool {
        self.state().disk.is_dir(path)
    }

    fn exists(&self, path: &Path) -> bool {
        self.state().disk.exists(path)
    }

    fn create_directory(&self, path: &Path) -> Result<(), StoreError> {
        self.state().disk.create_directory(path, false);
        Ok(())
    }

    fn write(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        let disk = &mut self.state().disk;
        disk.allocate()?;
        disk.begin_change()?;
        disk.write(path, content)
    }

    fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        let disk = &mut self.state().disk;
        disk.begin_change().map(|()| disk.sync(directory))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let disk = &mut self.state().disk;
        disk.begin_change().map(|()| disk.remove(path))
    }
}

impl Host for Machine {
    fn files(&self) -> &dyn Files {
        self
    }

    fn boot_id(&self) -> String {
        self.state().boot.to_string()
    }

    /// It has no marks, which is the hardest case for telling it from its clones.
    fn fingerprint(&self) -> Fingerprint {
        Fingerprint::default()
    }

    fn capacity(&self) -> Capacity {
        self.state().capacity
    }

    fn samples(&self) -> Vec<metrics::Sample> {
        Vec::new()
    }

    fn is_root(&self) -> bool {
        true
    }

    fn attach(&mut self, _port: u16) -> Result<Groups, StoreError> {
        Ok(Groups::default())
    }

    fn prepare(&mut self, _order: &StartProcess) {}

    fn start(&mut self, order: StartProcess) -> Result<(), String> {
        let StartProcess { directory, spec, .. } = order;
        let mut state = self.state();
        if state.disk.is_full {
            return Err("cannot create the sandbox: No space left on device".to_owned());
        }
        for (name, volume) in spec.links {
            state.disk.create_directory(&volume, true);
            state.links.insert(spec.sandbox.join(name), volume);
        }
        let command = Command {
            value: spec.value.unwrap_or_default(),
            arguments: spec.arguments,
            environment: spec.environment.into_iter().collect(),
        };
        let (sender, kills) = mpsc::channel(KILLS_MAX);
        state.last_pid += 1;
        let process = Process {
            machine: self.clone(),
            name: spec.container_id,
            directory: directory.clone(),
            sandbox: spec.sandbox,
            command: command.clone(),
            pid: state.last_pid,
            kills,
        };
        let started = state.started.try_send(process);
        started.map_err(|error| format!("cannot start a supervisor: {error}"))?;
        let supervisor = Supervisor {
            command,
            status: None,
            kills: Some(sender),
        };
        state.supervisors.insert(directory, supervisor);
        Ok(())
    }

    fn spare_due(&self) -> Option<Instant> {
        None
    }

    fn load_spare(&mut self) {}

    fn status(&self, directory: &Path) -> Result<Option<ProcessStatus>, StatusError> {
        Ok(self.state().supervisors.get(directory).and_then(|it| it.status.clone()))
    }

    fn is_supervised(&self, directory: &Path) -> bool {
        self.state()
            .supervisors
            .get(directory)
            .is_some_and(|it| it.kills.is_some())
    }

    fn kill(&self, directory: &Path, grace_ms: u64) {
        let kills = self.state().supervisors.get(directory).and_then(|it| it.kills.clone());
        if kills.is_none_or(|kills| kills.try_send(Duration::from_millis(grace_ms)).is_err()) {
            tracing::debug!(directory = %directory.display(), "no supervisor is listening for the kill request");
        }
    }

    /// A simulated process never outlives its supervisor.
    fn kill_orphan(&self, _status: &ProcessStatus) {}

    fn resize(&self, _limits: &CgroupSpec) {}

    fn link_volumes(&self, links: &VolumeLinks) -> Result<(), String> {
        let mut state = self.state();
        for (name, _) in &links.stale {
            state.links.remove(&links.sandbox.join(name));
        }
        for (name, volume) in &links.wanted {
            state.links.insert(links.sandbox.join(name), volume.clone());
        }
        Ok(())
    }

    fn create_volume(&self, path: &Path) -> Result<(), StoreError> {
        self.state().disk.create_directory(path, true);
        Ok(())
    }

    fn remove_volume(&self, path: &Path, _aside: PathBuf) -> io::Result<()> {
        self.state().disk.remove(path);
        Ok(())
    }

    /// Sandboxes take no space here.
    fn remove_sandboxes(&self, _paths: Vec<PathBuf>, removed: Removed) {
        removed(true);
    }

    fn remove_former_agents(&self, _own_id: &str) -> io::Result<()> {
        Ok(())
    }

    fn space(&self) -> io::Result<Space> {
        let is_exhausted = self.state().disk.is_full;
        Ok(Space {
            usage: if is_exhausted { 1.0 } else { 0.0 },
            is_exhausted,
            available_bytes: if is_exhausted { 0 } else { u64::MAX },
            free_bytes: 0,
            total_bytes: 0,
            free_inodes: None,
        })
    }

    /// Simulated processes have no output.
    fn discard_output(&self, _sandboxes: Vec<PathBuf>, _bytes: RangeInclusive<u64>) {}

    fn discarded_output_bytes(&self) -> u64 {
        0
    }

    fn runtime_outage(&self) -> Option<String> {
        None
    }

    fn note_registration(&self) {
        self.state().registrations += 1;
    }

    fn release_reserve(&self, _file: Option<&Path>) -> bool {
        self.state().disk.release_reserve()
    }

    fn refill_reserve(&self, _space: Space) -> io::Result<()> {
        self.state().disk.refill_reserve();
        Ok(())
    }

    fn cache_bytes(&self) -> u64 {
        0
    }

    fn clear_cache(&self) {}
}
