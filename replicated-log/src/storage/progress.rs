//! What a member has stored for good. One that has less than it once reported runs on an older copy of its disk.

use planted::Bug;
use serde::{Deserialize, Serialize};

use crate::storage::log_store::Change;
use crate::types::type_config::LogId;

/// Neither a truncation nor a repair takes any of this back.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The last term in which it knew a leader.
    pub(crate) term: u64,
    pub(crate) committed: Option<LogId>,
}

impl Progress {
    pub(crate) fn advance(&mut self, durable: &Change) {
        match durable {
            Change::Vote(vote) if vote.committed => self.term = self.term.max(vote.leader_id.term),
            Change::Committed(committed) => self.committed = self.committed.max(*committed),
            _ => {}
        }
    }

    /// Whether a member with this term and last entry has gone back.
    pub(crate) fn exceeds(self, term: u64, last: Option<LogId>) -> bool {
        (term < self.term || last < self.committed) && !trusts_older_images()
    }

    /// Of a member that has acknowledged this entry to the current leader.
    pub(crate) fn up_to(entry: LogId) -> Progress {
        Progress {
            term: 0,
            committed: Some(entry),
        }
    }
}

/// Only with an injected bug. These checks would also stop a member that votes with an empty log.
pub(crate) fn trusts_older_images() -> bool {
    Bug::RepairOlderImageTrusted.is_injected() || Bug::RepairRecoveringVotes.is_injected()
}

impl std::fmt::Display for Progress {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (index, term) = self.committed.map_or((0, 0), |id| (id.index, id.leader_id.term));
        write!(formatter, "entry {index} and term {}", self.term.max(term))
    }
}
