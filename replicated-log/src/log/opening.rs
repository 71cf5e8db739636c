//! Opening what a replica has on disk, and turning what is wrong with it into sentences for its operator.

use std::fs::{File, TryLockError};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::errors::{Fatal, RaftError};
use seams::Seams;

use crate::config::ReplicaConfig;
use crate::controls::ControlStore;
use crate::error::StartError;
use crate::integrity::quarantine::Quarantine;
use crate::membership::restore;
use crate::membership::start::decision::{Decision, Situation, Stored};
use crate::raft::state_machine::APPLY_PANICKED;
use crate::repair::recovery::{self, Damage};
use crate::status::repair::Repair;
use crate::storage::directory::{Directory, LOG, SNAPSHOTS};
use crate::storage::log_store::memory::ModelTrees;
use crate::storage::log_store::{LogDisk, LogStore, NodeRecord, OpenError, Recovered, sled};
use crate::storage::snapshot::{SnapshotStore, check_snapshot};
use crate::storage::staging::{self, PastRepairs};
use crate::storage::{log_store, snapshot};
use crate::transport::proto::Controls;
use crate::types::erased::ViewFormat;
use crate::types::type_config::TypeConfig;

/// A killed predecessor gets 10 s to release the lock.
const LOCK_TRIES: u32 = 200;
const LOCK_RETRY: Duration = Duration::from_millis(50);
/// sled has no kind of error for it.
const LOCKED: &str = "could not acquire lock";

pub(super) struct Opened {
    pub(super) data: Directory,
    pub(crate) store: LogStore,
    pub(super) snapshots: Arc<SnapshotStore>,
    pub(super) repairs: PastRepairs,
    /// It has the marker of a restored cluster.
    pub(super) is_restore: bool,
}

/// Opens the data directory, after repairing it if that is needed and allowed.
pub(super) async fn open(
    config: &ReplicaConfig,
    seams: &Seams,
    format: ViewFormat,
) -> Result<(Opened, ControlStore), StartError> {
    let data = match &config.data_dir {
        Some(path) => Directory::from(path.as_path()),
        None => Directory::from(config.memory_store.clone().unwrap_or_default().mount()),
    };
    let failed = |error| start_error(&data, &config.node(), error);
    let locked = data.unblock(|data| Ok((lock(data)?, Controls::read(data))));
    let (_lock, controls) = locked.await.map_err(failed)?;
    let controls = ControlStore::new(config, data.clone(), controls);
    let mut may_upgrade = false;
    loop {
        config.repair.iter().for_each(Repair::clear);
        let node = config.node();
        let opened = data
            .unblock(move |data| open_directory(data, &node, format, may_upgrade))
            .await;
        let reason = match opened {
            Err(OpenError::Outdated(in_log)) => {
                let snapshot = data.unblock(|data| Ok(snapshot::newest_if_intact(&data.child(SNAPSHOTS), |_| Ok(()))?));
                let in_snapshot = snapshot
                    .await
                    .map_err(failed)?
                    .map(|(meta, _)| meta.last_membership.membership().clone());
                super::floor::check(config, seams, in_log.map(|it| *it).or(in_snapshot)).await?;
                may_upgrade = true;
                continue;
            }
            Err(error) if error.is_damage() => io::Error::from(error).to_string(),
            opened => return Ok((opened.map_err(failed)?, controls)),
        };
        let situation = Situation {
            config,
            directory: data.to_string(),
            stored: Stored::Damaged(reason.clone()),
            responses: Default::default(),
        };
        if let Decision::Reject(error) = situation.decide() {
            return Err(error);
        }
        let node = config.node();
        let damage = data
            .unblock(move |data| assess(data, &node, format, reason))
            .await
            .map_err(failed)?;
        recovery::run(config, seams, &data, &controls, format, damage).await?;
    }
}

/// Keeps a second process out during a repair, when sled's own lock is not held.
fn lock(data: &Directory) -> Result<Option<File>, OpenError> {
    if data.mount().is_some() {
        return Ok(None);
    }
    data.ensure()?;
    let directory = File::open(data.path())?;
    for _ in 0..LOCK_TRIES {
        match directory.try_lock() {
            Ok(()) => return Ok(Some(directory)),
            Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_RETRY),
            Err(TryLockError::Error(error)) => return Err(error.into()),
        }
    }
    Err(io::Error::other(LOCKED).into())
}

fn open_directory(
    data: &Directory,
    node: &NodeRecord,
    format: ViewFormat,
    may_upgrade: bool,
) -> Result<Opened, OpenError> {
    staging::finish(data)?;
    let log = data.child(LOG);
    if let Some(cause) = Quarantine::read(&log)? {
        return Err(OpenError::Damaged(cause.reason().to_owned()));
    }
    let check = |recovered: &Recovered| -> Result<_, OpenError> {
        let marked = restore::marked_cluster(data)?;
        if marked.is_some() && recovered.cluster.is_none() {
            return Err(OpenError::Damaged(
                "it belongs to a restored cluster, but has no log".into(),
            ));
        }
        let is_restore = marked.is_some() && marked == recovered.cluster.as_ref().map(|it| it.id);
        let snapshots = SnapshotStore::open(data.child(SNAPSHOTS))?;
        check_snapshot(recovered, snapshots.current().and_then(|(meta, _)| meta.last_log_id))?;
        snapshots.load(format)?;
        staging::discard(data)?;
        Ok((Arc::new(snapshots), PastRepairs::read(data)?, is_restore))
    };
    let ((snapshots, repairs, is_restore), store) = if data.mount().is_some() {
        let (disk, recovered) = LogDisk::<ModelTrees>::open(&log, node)?;
        (check(&recovered)?, LogStore::in_task(recovered, disk))
    } else {
        let (disk, recovered) = sled::open_or_upgrade(log.path(), node, may_upgrade)?;
        (check(&recovered)?, LogStore::on_thread(recovered, disk)?)
    };
    Ok(Opened {
        data: data.clone(),
        store,
        snapshots,
        repairs,
        is_restore,
    })
}

/// Reads what a repair can build on.
fn assess(data: &Directory, node: &NodeRecord, format: ViewFormat, reason: String) -> Result<Damage, OpenError> {
    let directory = data.child(LOG);
    let (owner, mut log) = match log_store::salvage(&directory) {
        // sled may keep its lock after a panic. If another process has it instead, the leader rejects the recovery.
        Err(OpenError::Io(error)) if error.to_string().contains(LOCKED) => Default::default(),
        salvaged => salvaged?,
    };
    owner.map_or(Ok(()), |owner| log_store::check_node(&owner, node))?;
    let header = snapshot::newest_if_intact(&data.child(SNAPSHOTS), |_| Ok(()))?;
    let history = log.extend_history(
        header
            .map(|(_, image)| image.read_history())
            .transpose()?
            .unwrap_or_default(),
    );
    let quarantine = Quarantine::read(&directory)?;
    let is_empty = matches!(quarantine, Some(Quarantine::Empty(_)));
    if is_empty {
        // The next start asks the members again, in case the operator has decided to begin a new cluster.
        Quarantine::lift(&directory)?;
    }
    let restored = restore::marked_cluster(data)?;
    // A log that has vanished looks like a new one.
    log.is_exact &= log.cluster.is_some() || restored.is_none();
    if quarantine.is_some() {
        log.cluster = std::mem::take(&mut log).cluster;
    } else if log.is_exact {
        log.set_snapshot(snapshot::newest_if_intact(&data.child(SNAPSHOTS), |image| {
            image.read_view(format.read)
        })?);
    }
    Ok(Damage {
        reason,
        history,
        log,
        is_empty,
        restored,
        needs_operator: matches!(quarantine, Some(Quarantine::Conflict(_)))
            && !planted::Bug::RepairHistoriesIgnored.is_injected(),
    })
}

/// The core checks that the log and the snapshot fit together.
pub(super) fn core_error(
    config: &ReplicaConfig,
    data: &Directory,
    error: &RaftError<TypeConfig, openraft::ConfigError>,
) -> StartError {
    match error {
        RaftError::Fatal(Fatal::StorageError(error)) if !error.to_string().contains(APPLY_PANICKED) => {
            StartError::Damaged {
                directory: data.to_string(),
                reason: error.to_string(),
                node_id: config.node_id,
            }
        }
        error => StartError::Core(error.to_string()),
    }
}

fn start_error(directory: &Directory, node: &NodeRecord, error: OpenError) -> StartError {
    let directory = directory.to_string();
    match error {
        OpenError::Foreign {
            what,
            found,
            configured,
        } => StartError::ForeignDirectory {
            directory,
            what,
            found,
            configured,
        },
        OpenError::Format { found, expected } => StartError::OtherFormat {
            directory,
            found,
            expected,
            node_id: node.node_id,
        },
        OpenError::Damaged(reason) => StartError::Damaged {
            directory,
            reason,
            node_id: node.node_id,
        },
        OpenError::Io(error) if error.kind() == io::ErrorKind::InvalidData => StartError::Damaged {
            directory,
            reason: error.to_string(),
            node_id: node.node_id,
        },
        OpenError::Io(source) if source.to_string().contains(LOCKED) => StartError::InUse { directory },
        other => StartError::Storage {
            directory,
            source: other.into(),
        },
    }
}
