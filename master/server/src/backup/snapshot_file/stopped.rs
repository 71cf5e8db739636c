//! The state that a member has on its disk, while it does not run.
//!
//! Whatever its log holds is taken for committed. What the member has may have been acknowledged although it does not know that yet; what
//! nobody ever acknowledged may have happened as well, as far as its callers know. Leaving entries out would lose some of the first kind.

use std::io;
use std::path::Path;

use master_core::Registry;
use master_core::registry::Position;
use master_core::version::{SUPPORTED, TooOld};
use replicated_log::{StoppedError, StoppedMember};
use thiserror::Error;

use super::SnapshotHead;
use crate::SecretsKeys;
use crate::backup::completeness;
use crate::master::LOG_DIRECTORY;
use crate::replication::state_machine::{self, Logged, ReplicatedRegistry};

/// Why there is no state of a stopped member.
#[derive(Debug, Error)]
pub enum ReadStoppedError {
    /// Its log cannot be read.
    #[error(transparent)]
    Log(#[from] StoppedError),
    /// Its newest snapshot cannot be read.
    #[error("its newest snapshot cannot be read")]
    Snapshot(#[from] io::Error),
    /// Its cluster has left this program behind.
    #[error(transparent)]
    TooOld(TooOld),
    /// Its log holds a command that this version does not know.
    #[error("entry {index} of its log cannot be read, use the version that wrote it: {why}")]
    Command {
        /// Index of the entry.
        index: u64,
        /// What is wrong with it.
        why: String,
    },
}

/// Reads the state from the `--work_dir` of a master that does not run, and changes nothing there. `scratch` is an empty directory for a copy
/// of the log. Blocks.
pub fn read_stopped(work_dir: &Path, scratch: &Path) -> Result<(SnapshotHead, Registry), ReadStoppedError> {
    replay_stopped(StoppedMember::read(&work_dir.join(LOG_DIRECTORY), scratch)?)
}

/// Writes a snapshot of [`replay_stopped`], with the member's hold on the cluster version. The inner error is
/// that of `out`, or says that the member holds only a part of its initial state, or that `keys` lack the cluster's. Blocks.
pub fn save_stopped(
    member: StoppedMember,
    keys: &SecretsKeys,
    out: &mut dyn io::Write,
) -> Result<io::Result<()>, ReadStoppedError> {
    let holds_version = member.holds_version();
    let (origin, registry) = replay_stopped(member)?;
    if completeness::is_partial(&registry) {
        let why = "the restore or import of this master is incomplete; keep the file that it began with instead";
        return Ok(Err(io::Error::other(why)));
    }
    let keys = match registry.enrollment().authority().map(|it| keys.key_of(&it.sealed)) {
        Ok(Some(key)) => key,
        Ok(None) => {
            let why =
                "it is encrypted with the cluster's key, which a restore needs too; pass that file as --secrets_key";
            return Ok(Err(io::Error::other(why)));
        }
        Err(_) => keys.clone(),
    };
    let head = SnapshotHead {
        holds_version,
        ..origin
    }
    .for_file(&registry, &keys, &seams::Seams::real());
    Ok(super::write(&head, &registry, &keys, out))
}

/// The state after the last entry of a log that was read or salvaged. Blocks.
pub fn replay_stopped(member: StoppedMember) -> Result<(SnapshotHead, Registry), ReadStoppedError> {
    let mut registry = member.snapshot::<ReplicatedRegistry>()?.unwrap_or_default();
    for (position, entry) in member.commands() {
        let unreadable = |why| ReadStoppedError::Command {
            index: position.index,
            why,
        };
        let logged = state_machine::decode(entry).map_err(unreadable)?;
        let position = Position {
            term: position.term,
            index: position.index,
        };
        match logged {
            Logged::Command(id, command) => drop(state_machine::apply(&mut registry, position, id, &command)),
            Logged::Store(batch) => drop(registry.apply_zookeeper(position, &batch)),
        }
    }
    if let Some(cluster) = registry.cluster_version().filter(|cluster| cluster.number > SUPPORTED) {
        return Err(ReadStoppedError::TooOld(TooOld {
            cluster: cluster.clone(),
            supported: SUPPORTED,
        }));
    }
    let last = member.last.unwrap_or_default();
    let head = SnapshotHead {
        cluster: member.cluster_name,
        node_id: member.node_id,
        term: last.term,
        index: last.index,
        taken_at: registry.cluster().clock.0,
        known_committed: Some(member.committed.unwrap_or_default().index),
        version: crate::version::VERSION.to_owned(),
        ..SnapshotHead::default()
    };
    Ok((head, registry))
}
