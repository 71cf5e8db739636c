//! A log that may have gaps. No I/O.

use std::collections::BTreeMap;

use openraft::LogIdOptionExt;

use crate::storage::log_store::{ClusterRecord, Recovered};
use crate::storage::snapshot::Image;
use crate::types::history::History;
use crate::types::type_config::{Entry, LogId, SnapshotMeta, Vote};

/// What is known of one replica's log.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fragments {
    pub(crate) cluster: Option<ClusterRecord>,
    /// Whether `vote` and `last` are certain. Otherwise later ones may have been lost.
    pub(crate) is_exact: bool,
    pub(crate) vote: Option<Vote>,
    pub(crate) last: Option<LogId>,
    pub(crate) committed: Option<LogId>,
    purged: Option<LogId>,
    pub(crate) entries: BTreeMap<u64, Entry>,
    pub(crate) snapshot: Option<(SnapshotMeta, Image)>,
}

impl From<Recovered> for Fragments {
    fn from(log: Recovered) -> Self {
        let mut fragments = Fragments {
            cluster: log.cluster,
            is_exact: true,
            vote: log.vote,
            last: log.purged,
            committed: log.committed,
            purged: log.purged,
            ..Fragments::default()
        };
        fragments.extend(log.entries);
        fragments
    }
}

impl Fragments {
    /// Adds entries that were read from the disk. Purged ones may be stale.
    pub(crate) fn extend(&mut self, entries: Vec<Entry>) {
        for entry in entries
            .into_iter()
            .filter(|entry| entry.log_id.index >= self.purged.next_index())
        {
            self.last = self.last.max(Some(entry.log_id));
            self.entries.insert(entry.log_id.index, entry);
        }
    }

    /// Sets a snapshot that agrees with this log or is ahead of it.
    pub(crate) fn set_snapshot(&mut self, snapshot: Option<(SnapshotMeta, Image)>) {
        self.snapshot = snapshot;
        if self.covered() > self.last {
            self.last = self.covered();
            self.entries.clear();
        }
    }

    /// The last entry of the snapshot.
    pub(crate) fn covered(&self) -> Option<LogId> {
        self.snapshot.as_ref().and_then(|(meta, _)| meta.last_log_id)
    }

    pub(crate) fn committed(&self) -> Option<LogId> {
        let in_log = self.committed.filter(|_| self.committed <= self.last);
        in_log.max(self.purged).max(self.covered())
    }

    /// The first and last index of each gap behind the snapshot.
    pub(crate) fn missing(&self) -> BTreeMap<u64, u64> {
        let (mut missing, mut expected) = (BTreeMap::new(), self.covered().next_index());
        let present = self.entries.range(expected..).map(|(index, _)| *index);
        for index in present.chain([self.last.next_index()]) {
            if index > expected {
                missing.insert(expected, index - 1);
            }
            expected = index + 1;
        }
        missing
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.is_exact && self.missing().is_empty()
    }

    /// The entries behind the snapshot, up to the first gap.
    pub(crate) fn readable(&self) -> impl Iterator<Item = &Entry> {
        (self.covered().next_index()..).map_while(|index| self.entries.get(&index))
    }

    pub(crate) fn to_log(&self) -> Recovered {
        Recovered {
            cluster: self.cluster.clone(),
            vote: self.vote,
            committed: self.committed(),
            purged: self.covered(),
            entries: self.readable().cloned().collect(),
            torn: false,
        }
    }

    /// Continues the history of a snapshot with the readable entries.
    pub(crate) fn extend_history(&self, mut history: History) -> History {
        self.entries
            .range(history.end()..)
            .for_each(|(_, entry)| history.push(entry));
        history.commit_before(self.committed().next_index());
        history
    }

    /// The highest known index of each term.
    pub(crate) fn term_ends(&self) -> BTreeMap<u64, u64> {
        let known = [self.purged, self.covered(), self.committed(), self.last]
            .into_iter()
            .flatten();
        let mut ends = BTreeMap::new();
        for id in self.entries.values().map(|entry| entry.log_id).chain(known) {
            let end = ends.entry(id.leader_id.term).or_default();
            *end = id.index.max(*end);
        }
        ends
    }
}
