//! A log that may have gaps, and the rules by which another log fills them. No I/O.

use std::collections::BTreeMap;

use openraft::LogIdOptionExt;
use planted::RepairBug;

use crate::integrity::history::History;
use crate::network::{parse_log_id, proto, wire};
use crate::raft::type_config::{Entry, LogId, SnapshotMeta, Vote};
use crate::storage::log_store::{ClusterRecord, Format, Recovered};
use crate::storage::snapshot::Image;

/// What is known of one replica's log.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fragments {
    pub(crate) cluster: Option<ClusterRecord>,
    pub(crate) format: Format,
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
            format: log.format,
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

    fn committed(&self) -> Option<LogId> {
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
            format: self.format,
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
    fn term_ends(&self) -> BTreeMap<u64, u64> {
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

    pub(super) fn gaps(&self, accepts_snapshot: bool) -> proto::Gaps {
        proto::Gaps {
            missing: self.missing(),
            term_ends: self.term_ends(),
            committed_index: self.committed().index(),
            last_log_id: self.last.as_ref().map(wire::log_id),
            accepts_snapshot,
        }
    }

    /// Keeps only what provably belongs into another log's gaps.
    pub(super) fn restrict_to(&mut self, gaps: &proto::Gaps) {
        let shared = |(term, end): (u64, u64)| Some(end.min(*gaps.term_ends.get(&term)?));
        let by_term = self.term_ends().into_iter().filter_map(shared).max();
        let mut identical = by_term.max(self.committed().index().min(gaps.committed_index));
        if RepairBug::FillsByIndex.is_injected() {
            identical = Some(u64::MAX);
        }
        let fits = self.covered().index() <= identical || self.covered() > gaps.last_log_id.map(parse_log_id);
        let helps = gaps
            .missing
            .keys()
            .next()
            .is_some_and(|first| Some(*first) <= self.covered().index());
        self.snapshot.take_if(|_| !(gaps.accepts_snapshot && fits && helps));
        let is_missing = |index: &u64| {
            gaps.missing
                .range(..=index)
                .next_back()
                .is_some_and(|(_, last)| index <= last)
        };
        self.entries
            .retain(|index, _| Some(*index) <= identical && is_missing(index));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::type_config::log_id;

    /// The term of each entry; 0 is a gap.
    fn log(terms: &[u64], committed: Option<u64>) -> Fragments {
        let entry = |(index, term): (u64, &u64)| Entry {
            log_id: log_id(*term, index),
            payload: openraft::EntryPayload::Blank,
        };
        Fragments::from(Recovered {
            entries: (0..).zip(terms).filter(|(_, term)| **term != 0).map(entry).collect(),
            committed: committed.map(|index| log_id(terms[index as usize], index)),
            ..Recovered::default()
        })
    }

    fn offered(damaged: &Fragments, mut peer: Fragments) -> Vec<u64> {
        peer.restrict_to(&damaged.gaps(true));
        peer.entries.into_keys().collect()
    }

    #[test]
    fn a_gap_is_filled_only_where_the_logs_are_provably_identical() {
        let damaged = log(&[1, 0, 1, 0, 0, 3], None);
        assert_eq!(damaged.missing(), BTreeMap::from([(1, 1), (3, 4)]));
        assert_eq!(offered(&damaged, log(&[1, 1, 1, 2, 3], None)), [1, 3, 4]);
        assert_eq!(offered(&damaged, log(&[0, 0, 1, 2, 0, 3, 3], None)), [3]);
        // The leader of term 3 may have overwritten these.
        assert_eq!(offered(&damaged, log(&[1, 1, 1, 1, 1, 1], None)), [1]);
        assert_eq!(offered(&damaged, log(&[1, 1, 1, 4, 4, 4], Some(5))), [1]);
        assert_eq!(offered(&log(&[1, 0, 0, 3], Some(3)), log(&[1, 2, 2], Some(1))), [1]);
    }
}
