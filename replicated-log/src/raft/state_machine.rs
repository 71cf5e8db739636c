//! The adapter that feeds the state machine with committed entries.
//!
//! openraft calls the adapter from one place, in log order. The adapter counts positions, answers the proposers and
//! hands out frozen views; it never looks into a command.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, RaftSnapshotBuilder};
use planted::Bug;

use super::applied::Published;
use super::waiting::{Reply, Waiting};
use crate::Applied;
use crate::status::counters::{Counters, Event};
use crate::storage::snapshot::{Image, SnapshotData, SnapshotStore};
use crate::types::erased::{AnyMachine, Outcome, View, ViewFormat};
use crate::types::history::History;
use crate::types::type_config::{
    CommandGroup, Entry, LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig, position,
};

/// Tells a defect of the state machine from damage; openraft keeps only the text of an error.
pub(crate) const APPLY_PANICKED: &str = "the state machine panicked at log entry";
/// Pause between two tries to write a snapshot to a full disk.
const SPACE_POLL: Duration = Duration::from_secs(1);

/// The most work that is applied on the thread of heartbeats and probes, in bytes of commands: about two milliseconds.
const INLINE_WORK_MAX: usize = 256 << 10;
/// What a command costs besides its bytes.
const COMMAND_WORK: usize = 1 << 10;

/// Feeds a [`StateMachine`](crate::StateMachine) with what openraft has committed.
pub(crate) struct Machine {
    machine: Box<dyn AnyMachine>,
    applied: Option<LogId>,
    planted: crate::planted_bugs::Memory,
    membership: StoredMembership,
    waiting: Arc<Waiting>,
    snapshots: Arc<SnapshotStore>,
    counters: Counters,
    published: Published,
}

impl Machine {
    pub(crate) fn new(
        machine: Box<dyn AnyMachine>,
        waiting: Arc<Waiting>,
        snapshots: Arc<SnapshotStore>,
        counters: Counters,
        published: Published,
    ) -> Self {
        Machine {
            machine,
            applied: None,
            planted: Default::default(),
            membership: StoredMembership::default(),
            waiting,
            snapshots,
            counters,
            published,
        }
    }

    fn apply_group(&mut self, log_id: &LogId, group: &CommandGroup, answers: &mut Vec<Answer>) {
        let position = position(log_id);
        let mut replies = self.waiting.take_applied(group).into_iter();
        for command in group.commands() {
            let outcome = self.machine.apply(position, command);
            if let Some(reply) = replies.next() {
                answers.push((reply, Applied { position, outcome }));
            }
        }
    }

    pub(crate) fn builder(&self) -> Builder {
        let before = self
            .planted
            .applied_before
            .filter(|_| Bug::SnapshotClaimsLess.is_injected());
        Builder {
            view: Some(self.machine.view()),
            history: self.published.hashes.history().clone(),
            format: self.machine.format(),
            meta: SnapshotMeta {
                last_log_id: before.or(self.applied),
                last_membership: self.membership.clone(),
            },
            snapshots: Arc::clone(&self.snapshots),
            counters: self.counters.clone(),
        }
    }

    fn record_history(&self, entry: &Entry) {
        let mut history = self.published.hashes.history();
        history.push(entry);
        history.commit_before(u64::MAX);
    }

    fn record_hash(&self) {
        if let Some((applied, hash)) = self.applied.zip(self.machine.state_hash()) {
            self.published.hashes.record(applied, hash);
        }
    }

    fn apply_all(&mut self, entries: Vec<EntryResponder<TypeConfig>>) {
        let mut answers = Vec::new();
        let mut responders = Vec::new();
        let mut upto = None;
        self.planted.applied_before = self.applied;
        for (entry, responder) in entries {
            self.applied = Some(entry.log_id);
            assert!(!(Bug::RepairApplyPanics.is_injected() && entry.log_id.index == 30));
            upto = Some(position(&entry.log_id));
            self.record_history(&entry);
            if Bug::ApplyTwice.is_injected()
                && self.planted.is_first_entry()
                && let EntryPayload::Normal(group) = &entry.payload
            {
                self.apply_group(&entry.log_id, group, &mut answers);
            }
            match entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(group) => self.apply_group(&entry.log_id, &group, &mut answers),
                EntryPayload::Membership(membership) => {
                    self.counters
                        .membership_applied(self.membership.membership(), &membership);
                    self.membership = StoredMembership::new(Some(entry.log_id), membership);
                }
            }
            self.record_hash();
            responders.extend(responder);
        }
        if let Some(upto) = upto {
            self.machine.applied(upto);
            self.published.observe(&*self.machine);
        }
        // Only now: whoever gets an outcome finds the state published.
        for (reply, applied) in answers {
            reply(Ok(applied));
        }
        for responder in responders {
            responder.send(());
        }
    }
}

type Answer = (Reply, Applied<Outcome>);

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + Send,
    {
        let entries: Vec<_> = entries.try_collect().await?;
        let work = |(entry, _): &EntryResponder<TypeConfig>| match &entry.payload {
            EntryPayload::Normal(group) => group.bytes() + COMMAND_WORK * group.commands().len(),
            EntryPayload::Blank | EntryPayload::Membership(_) => 0,
        };
        let apply = || match entries.iter().map(work).sum::<usize>() > INLINE_WORK_MAX {
            true => seams::block_in_place(|| self.apply_all(entries)),
            false => self.apply_all(entries),
        };
        catch_unwind(AssertUnwindSafe(apply)).map_err(|_| {
            let index = self.applied.map_or(0, |id| id.index);
            io::Error::other(format!(
                "{APPLY_PANICKED} {index}. If it does on every member, restore the state before it: `mesoraft snapshot save \
                 FILE --work_dir=DIR --before_index={index}`"
            ))
        })
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        self.builder()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Self::SnapshotData) -> Result<(), io::Error> {
        self.counters.count(match snapshot.view {
            Some(_) => Event::SnapshotsInstalled,
            None => Event::SnapshotsLoaded,
        });
        let snapshots = Arc::clone(&self.snapshots);
        let (kept_meta, format) = (meta.clone(), self.machine.format());
        let work = move || {
            let view = match snapshot.view.or(snapshots.take_loaded()) {
                Some(view) => view,
                None => snapshot.image.read_view(format.read)?.1,
            };
            Ok((view, snapshots.keep(&kept_meta, snapshot.image)?.read_history()?))
        };
        let (view, history) = self.snapshots.off_the_runtime(work).await?;
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        let upto = meta.last_log_id.as_ref().map(position).unwrap_or_default();
        // Freeing the former state takes long.
        seams::block_in_place(|| self.machine.install(upto, view));
        self.published.hashes.reset(history);
        self.record_hash();
        self.published.observe(&*self.machine);
        tracing::info!(log_index = upto.index, term = upto.term, "installed a snapshot");
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<Self::SnapshotData>>, io::Error> {
        Ok(self.snapshots.current().map(|(meta, image)| snapshot_of(meta, image)))
    }
}

fn snapshot_of(meta: SnapshotMeta, image: Image) -> Snapshot<SnapshotData> {
    openraft::Snapshot {
        meta,
        snapshot: SnapshotData { image, view: None },
    }
}

/// Writes one snapshot from a frozen view.
#[derive(Clone)]
pub(crate) struct Builder {
    view: Option<View>,
    history: History,
    format: ViewFormat,
    meta: SnapshotMeta,
    snapshots: Arc<SnapshotStore>,
    counters: Counters,
}

impl Builder {
    /// An image that a start could load; it is not kept yet. Blocks.
    pub(crate) fn write_verified(&self) -> io::Result<Image> {
        let view = self
            .view
            .as_ref()
            .ok_or_else(|| io::Error::other("a snapshot is built once"))?;
        let image = self
            .snapshots
            .write(&self.meta, &self.history, view, self.format.write)?;
        self.snapshots.verify_new(image, self.format)
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<Snapshot<Self::SnapshotData>, io::Error> {
        let snapshots = Arc::clone(&self.snapshots);
        let image = loop {
            let builder = self.clone();
            match snapshots.off_the_runtime(move || builder.write_verified()).await {
                // The former snapshot and the log stay, and `integrity::memory` decides when this replica stops.
                Err(error) if snapshots.has_damaged_state() => {
                    while !snapshots.is_closed() {
                        tokio::time::sleep(SPACE_POLL).await;
                    }
                    return Err(error);
                }
                // A snapshot that fails would stop the replica.
                Err(error) if error.kind() == io::ErrorKind::StorageFull && !snapshots.is_closed() => {
                    tracing::error!("the disk is full: the snapshot waits until there is space");
                    tokio::time::sleep(SPACE_POLL).await;
                }
                other => break other?,
            }
        };
        let (store, meta, view) = (Arc::clone(&snapshots), self.meta.clone(), self.view.take());
        let work = move || {
            // Freeing the view takes long when the state has moved on, so it happens here and not on the apply path.
            drop(view);
            let image = store.keep(&meta, image)?;
            Ok(snapshot_of(meta, image))
        };
        let snapshot = snapshots.off_the_runtime(work).await?;
        let upto = self.meta.last_log_id.as_ref().map(position).unwrap_or_default();
        self.counters.count(Event::SnapshotsBuilt);
        tracing::info!(log_index = upto.index, term = upto.term, "wrote a snapshot");
        Ok(snapshot)
    }
}
