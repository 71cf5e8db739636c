//! Which leader process wrote which commands of a log. No I/O. `docs/internals/repair.md` says why terms are not enough.

use openraft::{EntryPayload, LogIdOptionExt};
use serde::{Deserialize, Serialize};

use crate::types::type_config::{Entry, LogId};

/// Leaderships that are remembered: about 20 kB in each snapshot.
const SPANS_MAX: usize = 1024;

/// The commands of one leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Span {
    pub(crate) term: u64,
    /// [`CommandGroup::origin`](crate::types::type_config::CommandGroup::origin).
    pub(crate) origin: u64,
    pub(crate) first: u64,
    pub(crate) last: u64,
}

/// Identifies the commands in a range of a log, also after they are purged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    // Snapshots store these fields in this order.
    /// The first index that is covered.
    pub(crate) start: u64,
    /// The entries before this index are committed.
    pub(crate) committed: u64,
    /// The index after the last one that is covered.
    pub(crate) end: u64,
    pub(crate) spans: Vec<Span>,
}

impl History {
    /// What an operator does about a [divergence](History::divergence).
    pub const REMEDY: &str = "Delete nothing. Save both histories, each with `mesoraft snapshot save FILE --work_dir=DIR` on \
        a stopped master that has it. Then restore all masters from the file that you choose";

    /// Knows nothing of the entries up to this committed one, as after a snapshot of release 0.5.0 or earlier.
    pub(crate) fn after(last: Option<LogId>) -> History {
        let next = last.next_index();
        History {
            start: next,
            committed: next,
            end: next,
            spans: Vec::new(),
        }
    }

    pub(crate) fn end(&self) -> u64 {
        self.end
    }

    /// Adds a later entry. After a gap, the former spans only show who wrote their terms.
    pub(crate) fn push(&mut self, entry: &Entry) {
        let (term, index) = (entry.log_id.leader_id.term, entry.log_id.index);
        if index != self.end {
            self.start = index;
        }
        self.end = index + 1;
        let EntryPayload::Normal(group) = &entry.payload else {
            return;
        };
        match self.spans.last_mut() {
            Some(span) if (span.term, span.origin) == (term, group.origin) => span.last = index,
            _ => self.spans.push(Span {
                term,
                origin: group.origin,
                first: index,
                last: index,
            }),
        }
        if self.spans.len() > SPANS_MAX {
            *self = self.latest(SPANS_MAX);
        }
    }

    /// Treats the entries before this index as committed.
    pub(crate) fn commit_before(&mut self, index: u64) {
        self.committed = self.committed.max(index.min(self.end));
    }

    /// Claims that no further command is committed anywhere.
    pub(crate) fn complete(self) -> History {
        History {
            committed: u64::MAX,
            ..self
        }
    }

    /// Only the last so many leaderships.
    pub(crate) fn latest(&self, count: usize) -> History {
        let (dropped, kept) = self.spans.split_at(self.spans.len().saturating_sub(count));
        History {
            start: dropped.last().map_or(0, |span| span.last + 1).max(self.start),
            spans: kept.to_vec(),
            ..*self
        }
    }

    /// From the leadership that wrote the last command up to this index.
    pub(crate) fn since(&self, index: u64) -> History {
        self.latest(1 + self.spans.iter().rev().take_while(|span| span.first > index).count())
    }

    /// Without the early leaderships, of whose terms and entries `other` says nothing. Every heartbeat is compared.
    pub(crate) fn overlap(&self, other: &History) -> History {
        let first = other.spans.first();
        let is_relevant = |span: &&Span| {
            span.last >= other.start || first.is_some_and(|it| span.term >= it.term || span.last >= it.first)
        };
        self.latest(self.spans.iter().rev().take_while(is_relevant).count() + 1)
    }

    /// The first index at which a command of this history is known to be missing from the other.
    fn first_missing_from(&self, other: &History) -> Option<u64> {
        let comparable = other.start..self.committed.min(other.committed);
        self.spans.iter().find_map(|span| {
            let from = other.spans.partition_point(|it| it.term < span.term);
            let mut same_term = other.spans[from..]
                .iter()
                .take_while(|it| it.term == span.term)
                .peekable();
            let has_term = same_term.peek().is_some();
            match same_term.find(|it| it.origin == span.origin) {
                Some(same) => (same.last < span.last && comparable.contains(&span.last)).then(|| same.last + 1),
                None if has_term || comparable.contains(&span.first) => Some(span.first),
                None => comparable.contains(&span.last).then_some(other.start),
            }
        })
    }

    fn fork(&self, other: &History) -> Option<u64> {
        let both = [self.first_missing_from(other), other.first_missing_from(self)];
        let fork = both.into_iter().flatten().min();
        fork.filter(|_| !planted::Bug::RepairHistoriesIgnored.is_injected())
    }

    pub(crate) fn diverges_from(&self, other: &History) -> bool {
        self.fork(other).is_some()
    }

    /// Says which member has which writes, if two logs of one cluster contradict each other.
    pub fn divergence(&self, node_id: u64, other: &History, other_id: u64) -> Option<String> {
        let fork = self.fork(other)?;
        Some(format!(
            "the histories have diverged at or before log entry {fork}: node {node_id} has {}, and node {other_id} has {}",
            self.writes_from(fork),
            other.writes_from(fork)
        ))
    }

    fn writes_from(&self, index: u64) -> String {
        let Some((first, last)) = self.spans.iter().find(|span| span.last >= index).zip(self.spans.last()) else {
            return "no writes since".to_owned();
        };
        let terms = match first.term == last.term {
            true => format!("term {}", first.term),
            false => format!("terms {} to {}", first.term, last.term),
        };
        format!(
            "its own writes in entries {} to {} ({terms})",
            first.first.max(index),
            last.last
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::proto;
    use crate::types::type_config::{CommandGroup, log_id};

    /// A word for each entry: its term, and a letter for the proposer if it has commands. `|` ends the committed part,
    /// `?` is unreadable.
    fn history(log: &str) -> History {
        let mut history = History::default();
        for (index, word) in (0..).zip(log.replace('|', "").split_whitespace()) {
            let Ok(term) = word[..1].parse() else { continue };
            let group = |origin: u8| EntryPayload::Normal(CommandGroup::new(origin.into(), 0, Vec::new()));
            history.push(&Entry {
                log_id: log_id(term, index),
                payload: word.as_bytes().get(1).copied().map_or(EntryPayload::Blank, group),
            });
        }
        history.commit_before(log.split('|').next().unwrap().split_whitespace().count() as u64);
        history
    }

    #[test]
    fn no_two_parts_of_one_log_diverge() {
        let log = Vec::from_iter("0 1 1a 1a 1 1a 2 3 3b 3 4 4a 4a".split(' '));
        let mut parts = Vec::new();
        for end in 0..=log.len() {
            for (from, to) in (0..=end).flat_map(|to| [(0, to), (to / 2, to)]) {
                let part = history(&[&log[..from], &vec!["?"; to - from], &log[to..end]].concat().join(" "));
                parts.extend([part.latest(1), part.since(to as u64), part]);
            }
        }
        for (one, other) in parts.iter().flat_map(|one| parts.iter().map(move |other| (one, other))) {
            assert_eq!(one.fork(other), None, "{one:?} {other:?}");
        }
    }

    #[test]
    fn a_fork_is_a_term_with_two_proposers_or_a_lost_commit() {
        for (one, other, fork) in [
            ("1a | 1a 1a", "1a 2 2b", None),
            ("1a | 2 2c", "1a 3 3b 3b", None),
            ("1a 1a 1a", "1a 2 2b 2b", Some(1)),
            ("1a 1a 1a 1a 1a", "1a 2 2b", Some(2)),
            ("1a 2 2b", "1a 2 2c", Some(2)),
            ("1a | 2 2b", "1a | 1a 1a 2 2c", Some(2)),
            ("1a 2 2b ? 2b", "1a 3 3c 3c", Some(2)),
            ("1a 1a 1a", "? ? ? 2b", None),
        ] {
            let sent = History::from(&proto::History::from(history(other)));
            assert_eq!(history(one).fork(&sent), fork, "{one} and {other}");
            assert_eq!(sent.fork(&history(one)), fork, "{other} and {one}");
        }
        assert_eq!(
            history("1a 1a 1a").divergence(1, &history("1a 2 2b 3 3c"), 2).unwrap(),
            "the histories have diverged at or before log entry 1: node 1 has its own writes in entries 1 to 2 (term 1), and \
             node 2 has its own writes in entries 2 to 4 (terms 2 to 3)"
        );
    }

    #[test]
    fn the_overlap_shows_the_same_fork_as_the_whole() {
        let logs = [
            "1a 2b 3c 4d 5e",
            "1a 2b 3x 4d 5e",
            "1a 1a 1a 2b 5e",
            "1a 4d 4d 6f",
            "1a 2b 3c | 4x",
            "1a 2b 7 7 7",
            "1 1 1 1 1x",
        ];
        for (one, other) in logs
            .iter()
            .flat_map(|one| logs.map(|other| (history(one), history(other))))
        {
            for sent in (0..6).map(|index| other.since(index)) {
                assert_eq!(one.overlap(&sent).fork(&sent), one.fork(&sent), "{one:?} {sent:?}");
            }
        }
        let own = history(logs[0]);
        assert_eq!(own.overlap(&own.since(4)).spans.len(), 2);
    }

    #[test]
    fn the_oldest_leaderships_are_forgotten() {
        let long = history(&"1a 1b ".repeat(SPANS_MAX));
        assert_eq!((long.spans.len(), long.start), (SPANS_MAX, SPANS_MAX as u64));
    }
}
