//! The boundary between the agent's decisions and its machine: processes, volumes, sandboxes and disk space.
//!
//! The actor reaches the machine only through [`Host`], so the same code runs on Linux and in the seeded simulation.

mod fingerprint;
mod linux;
#[cfg(any(test, feature = "fixture"))]
pub mod simulated;

use std::fmt::Debug;
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use tokio::time::Instant;

use crate::book::{StartProcess, VolumeLinks};
use crate::cgroup::Groups;
use crate::disk::Space;
use crate::resources::Capacity;
use crate::spec::{CgroupSpec, ProcessStatus, StatusError};
use crate::store::record::Fingerprint;
use crate::store::{Files, StoreError};
pub(crate) use linux::Linux;

/// Told whether a removal in the background succeeded.
pub(crate) type Removed = Box<dyn FnOnce(bool) + Send>;

/// The machine of one agent process. A process is named by its supervisor's directory. Errors that are strings become
/// the message of a task's status.
pub(crate) trait Host: Debug + Send + Sync {
    /// Where the records are.
    fn files(&self) -> &dyn Files;

    /// Changes whenever the machine restarts.
    fn boot_id(&self) -> String;

    fn fingerprint(&self) -> Fingerprint;

    fn capacity(&self) -> Capacity;

    /// Metrics of its load and memory.
    fn samples(&self) -> Vec<metrics::Sample>;

    fn is_root(&self) -> bool;

    /// Begins to watch processes, for the agent that listens on `port`.
    fn attach(&mut self, port: u16) -> Result<Groups, StoreError>;

    /// Gets a process ready while its records are written. Each is then passed to [`Host::start`], in the same order.
    fn prepare(&mut self, order: &StartProcess);

    fn start(&mut self, order: StartProcess) -> Result<(), String>;

    /// When [`Host::load_spare`] is to be called.
    fn spare_due(&self) -> Option<Instant>;

    /// Loads a supervisor for the next process.
    fn load_spare(&mut self);

    /// `None` until the process has started or failed to.
    fn status(&self, directory: &Path) -> Result<Option<ProcessStatus>, StatusError>;

    fn is_supervised(&self, directory: &Path) -> bool;

    fn kill(&self, directory: &Path, grace_ms: u64);

    /// Kills a process whose supervisor is gone.
    fn kill_orphan(&self, status: &ProcessStatus);

    fn resize(&self, limits: &CgroupSpec);

    fn link_volumes(&self, links: &VolumeLinks) -> Result<(), String>;

    fn create_volume(&self, path: &Path) -> Result<(), StoreError>;

    fn has_volume(&self, _path: &Path) -> bool {
        true
    }

    /// The volume has durably left its place when this returns.
    fn remove_volume(&self, path: &Path, aside: PathBuf) -> io::Result<()>;

    /// Removes sandboxes in the background.
    fn remove_sandboxes(&self, paths: Vec<PathBuf>, removed: Removed);

    /// Removes the sandboxes of all agent ids but this one, in the background.
    fn remove_former_agents(&self, own_id: &str) -> io::Result<()>;

    /// Of the work directory.
    fn space(&self) -> io::Result<Space>;

    /// Frees about so many bytes of the output in these sandboxes, in the background, unless that is in progress.
    fn discard_output(&self, sandboxes: Vec<PathBuf>, bytes: RangeInclusive<u64>);

    /// The total that this has freed.
    fn discarded_output_bytes(&self) -> u64;

    /// Frees a part of the reserve for records, of which `file` could not be written; false if nothing is left.
    fn release_reserve(&self, file: Option<&Path>) -> bool;

    fn refill_reserve(&self, space: Space) -> io::Result<()>;

    /// Why containerd cannot start containers.
    fn runtime_outage(&self) -> Option<String>;

    /// A leader has accepted the agent.
    fn note_registration(&self) {}

    /// Size of the fetcher cache.
    fn cache_bytes(&self) -> u64;

    fn clear_cache(&self);
}

/// Writes a file without which the agent cannot start, also on a full disk.
pub(crate) fn write_with_reserve(host: &dyn Host, path: &Path, content: &[u8]) -> Result<(), StoreError> {
    loop {
        match host.files().write(path, content) {
            Err(error) if crate::disk::is_full(&error) && host.release_reserve(Some(path)) => {}
            written => return written.map_err(StoreError::io("write", path)),
        }
    }
}
