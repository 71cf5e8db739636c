//! Access to the log as a whole, for scrubs and repairs.

use std::io;

use tokio::sync::oneshot;

use super::checkpoint::{Checkpoint, Mirror};
use super::disk::LogDisk;
use super::memory::ModelTrees;
use super::sled::SledTrees;
use super::writer::{Done, Job, closed};
use super::{Change, LogStore, NodeRecord, OpenError, Recovered};
use crate::storage::directory::{Directory, LOG};
use crate::storage::staging;
use crate::types::Incarnation;
use crate::types::history::History;
use crate::types::type_config::{LogId, position};

/// Writes a whole log into a new directory, durably. Blocks.
pub(crate) fn create(directory: &Directory, node: &NodeRecord, log: &Recovered) -> Result<(), OpenError> {
    match directory.mount() {
        None => LogDisk::<SledTrees>::create(directory, node, log),
        Some(_) => LogDisk::<ModelTrees>::create(directory, node, log),
    }
}

/// What the writer does after a pause.
pub(super) enum Resume {
    Continue,
    /// The files were replaced.
    Reopen,
    Fail(io::Error),
}

impl LogStore {
    /// All that is in memory.
    pub(crate) fn contents(&self) -> Recovered {
        let (cluster, state) = (self.cluster(), self.state());
        Recovered {
            cluster,
            vote: state.vote,
            committed: state.committed,
            purged: state.purged,
            entries: state.entries.iter().cloned().collect(),
            torn: false,
        }
    }

    /// Continues the history of the applied entries to the end of the log.
    pub(crate) fn extend_history(&self, mut history: History) -> History {
        let state = self.state();
        let offset = state.first_index().and_then(|first| history.end().checked_sub(first));
        let rest = state
            .entries
            .iter()
            .skip(offset.map_or(usize::MAX, |offset| offset as usize));
        rest.for_each(|entry| history.push(entry));
        history
    }

    /// Whether this incarnation belongs to a later directory than this one.
    pub(crate) fn is_superseded_by(&self, named: Incarnation) -> bool {
        self.cluster().is_some_and(|cluster| cluster.incarnation < named)
            && self.last_log_id().as_ref().map(position) < Some(named)
    }

    /// The first of a leader's ids that differs from what is committed here.
    pub(crate) fn contradiction(&self, ids: impl Iterator<Item = LogId>) -> Option<LogId> {
        let state = self.state();
        // While a snapshot is being installed, the entries in memory may be stale.
        let committed = state
            .committed
            .max(state.purged)
            .filter(|id| state.id_at(id.index) == Some(*id))?;
        let mut ids = ids.take_while(|id| id.index <= committed.index);
        ids.find(|id| state.id_at(id.index).map_or(Some(*id) > state.purged, |own| own != *id))
    }

    /// Runs `work` on the writer's thread, when all earlier changes are durable.
    async fn between_writes<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> (io::Result<T>, Resume) + Send + 'static,
    ) -> io::Result<T> {
        let (reply, result) = oneshot::channel();
        let done = Done::Pause(Box::new(|| {
            let (result, resume) = work();
            // A caller that went away does not need the result.
            drop(reply.send(result));
            resume
        }));
        let change = Change::Committed(self.state().committed);
        self.0.writer.submit(Job { change, done }).await?;
        result.await.map_err(|_| closed())?
    }

    /// Reads the rest of the files, of which `mirror` has nearly all.
    pub(crate) async fn checkpoint(&self, mirror: Mirror) -> io::Result<Checkpoint> {
        self.between_writes(move || (Checkpoint::take(mirror), Resume::Continue))
            .await
    }

    /// Replaces the log's files by what is in memory. Appends wait meanwhile.
    pub(crate) async fn rewrite(&self, data: Directory, node: NodeRecord) -> io::Result<()> {
        let exclusive = self.0.changing.clone().write_owned().await;
        let log = self.contents();
        let rewrite = move || {
            // Also if the caller is cancelled, no change may go to the old files.
            let _exclusive = exclusive;
            let staged = staging::begin(&data).and_then(|staged| Ok(create(&staged.child(LOG), &node, &log)?));
            if let Err(error) = staged {
                return (staging::discard(&data).and(Err(error)), Resume::Continue);
            }
            match staging::commit(&data) {
                Ok(()) => (Ok(()), Resume::Reopen),
                Err(error) => (Err(closed()), Resume::Fail(error)),
            }
        };
        self.between_writes(rewrite).await
    }
}
