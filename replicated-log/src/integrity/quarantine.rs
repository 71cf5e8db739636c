//! Stops a replica whose files are readable but wrong, and keeps its next start from trusting them.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use seams::{Clock, Peek};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::controls::ControlStore;
use crate::status::repair::Repair;
use crate::storage::directory::{Directory, LOG};
use crate::storage::log_store::LogStore;
use crate::storage::log_store::codec::{decode_value, encode_value};
use crate::storage::staging::{self, PastRepairs};

/// In the log's directory, so that it moves aside with the log.
const FILE: &str = "quarantine";
/// The replica has stopped serving by then, but the others may wait for its connections to break.
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);

/// Each with its reason. Variants are stored by number.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Quarantine {
    /// The data is outdated or wrong, and is to be replaced.
    Wrong(String),
    /// The directory is empty, although the cluster knows this member.
    Empty(String),
    /// It has a committed entry that the cluster has lost.
    Conflict(String),
    /// Only the state in memory is wrong, so a restart is enough. It counts as a repair, and leaves no marker.
    Memory(String),
}

impl Quarantine {
    pub(crate) fn reason(&self) -> &str {
        let (Quarantine::Wrong(reason)
        | Quarantine::Empty(reason)
        | Quarantine::Conflict(reason)
        | Quarantine::Memory(reason)) = self;
        reason
    }

    /// Blocks.
    pub(crate) fn read(log: &Directory) -> io::Result<Option<Quarantine>> {
        let torn = |_| Quarantine::Wrong(format!("file '{FILE}' is unreadable"));
        Ok(log.read(FILE)?.map(|bytes| decode_value(&bytes).unwrap_or_else(torn)))
    }

    /// Blocks.
    pub(crate) fn lift(log: &Directory) -> io::Result<()> {
        log.remove(FILE)?;
        log.sync()
    }

    /// Asks for a restart once the cause is stored.
    async fn store(self, repair: &Repair, data: &Directory, controls: &ControlStore, now: u64) {
        if let Quarantine::Memory(reason) = &self {
            controls.record_action(now, "restart from its files", reason);
        }
        let write = move |data: &Directory| match self {
            // Further records would delete the files that earlier repairs have kept.
            Quarantine::Memory(_) if PastRepairs::read(data)?.limit(data, now).is_some() => Ok(()),
            Quarantine::Memory(reason) => staging::record(data, now, &reason),
            _ => data
                .child(LOG)
                .replace_durably(FILE, &encode_value(&self).map_err(io::Error::other)?),
        };
        let both = futures_util::future::try_join(data.unblock(write), controls.flush());
        let written = timeout(WRITE_TIMEOUT, both).await;
        match written.map_err(io::Error::from).flatten() {
            Ok(((), ())) => repair.request_restart(),
            Err(error) => tracing::error!(%error, "cannot mark the data directory for repair"),
        }
    }
}

/// Puts this replica into quarantine, and says whether it is. Clones are the same switch.
#[derive(Clone)]
pub(crate) struct QuarantineSwitch {
    cause: watch::Sender<Option<Quarantine>>,
    repair: Option<Repair>,
}

impl QuarantineSwitch {
    pub(super) fn new(repair: Option<Repair>) -> Self {
        let cause = watch::Sender::default();
        QuarantineSwitch { cause, repair }
    }

    /// Ends this replica's service at once, and then its run. The first cause counts.
    pub(crate) fn trip(&self, cause: Quarantine) {
        self.cause.send_modify(|current| {
            let reason = current.get_or_insert(cause).reason();
            self.repair.iter().for_each(|repair| repair.show(reason, "restarting"));
        });
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Option<Quarantine>> {
        self.cause.subscribe()
    }

    /// Why this replica must take part in nothing any more.
    pub(super) fn check(&self) -> Result<(), String> {
        self.cause
            .peek()
            .as_ref()
            .map_or(Ok(()), |cause| Err(cause.reason().to_owned()))
    }

    /// Waits for a cause, and fails the replica. With automatic repair, the cause is stored first.
    pub(crate) async fn run(self, data: Directory, controls: ControlStore, store: LogStore, clock: Arc<dyn Clock>) {
        let mut causes = self.watch();
        let cause = causes.wait_for(Option::is_some).await.map(|cause| cause.clone());
        if let Ok(Some(cause)) = cause {
            let reason = cause.reason().to_owned();
            if let Some(repair) = &self.repair {
                cause.store(repair, &data, &controls, clock.now_micros()).await;
            }
            store.fail(reason);
        }
    }
}
