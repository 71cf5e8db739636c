//! The rules by which one log fills the gaps of another. No I/O.

use openraft::LogIdOptionExt;
use planted::Bug;

use crate::storage::fragments::Fragments;
use crate::transport::{parse_log_id, proto, wire};

impl Fragments {
    pub(crate) fn gaps(&self, accepts_snapshot: bool) -> proto::Gaps {
        proto::Gaps {
            missing: self.missing(),
            term_ends: self.term_ends(),
            committed_index: self.committed().index(),
            last_log_id: self.last.as_ref().map(wire::log_id),
            accepts_snapshot,
        }
    }

    /// Keeps only what provably belongs into another log's gaps.
    pub(crate) fn restrict_to(&mut self, gaps: &proto::Gaps) {
        let shared = |(term, end): (u64, u64)| Some(end.min(*gaps.term_ends.get(&term)?));
        let by_term = self.term_ends().into_iter().filter_map(shared).max();
        let mut identical = by_term.max(self.committed().index().min(gaps.committed_index));
        if Bug::RepairFillsByIndex.is_injected() {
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
    use std::collections::BTreeMap;

    use super::*;
    use crate::storage::log_store::Recovered;
    use crate::types::type_config::{Entry, log_id};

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
