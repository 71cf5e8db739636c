//! Members whose log is shorter than what they have acknowledged to this leader.
//!
//! openraft must not see such a conflict unless it was told to allow it: it would stop replicating to that member.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::NodeId;
use crate::raft::view::Acknowledged;

#[derive(PartialEq)]
enum Revert {
    Allowed(Acknowledged),
    Detected(Acknowledged),
}

#[derive(Default)]
pub(crate) struct Reverts(Mutex<BTreeMap<NodeId, Revert>>);

impl Reverts {
    fn members(&self) -> MutexGuard<'_, BTreeMap<NodeId, Revert>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lasts until the member acknowledges something else.
    pub(crate) fn allow(&self, member: NodeId, from: Acknowledged) {
        self.members().insert(member, Revert::Allowed(from));
    }

    /// The member has reverted. Returns whether it may.
    pub(crate) fn observe(&self, member: NodeId, from: Acknowledged) -> bool {
        let mut members = self.members();
        let is_allowed = members.get(&member) == Some(&Revert::Allowed(from));
        if !is_allowed {
            members.insert(member, Revert::Detected(from));
        }
        is_allowed
    }

    /// Whether the member has lost this entry, and has to be told so.
    pub(crate) fn has_lost(&self, member: NodeId, latest: Acknowledged) -> bool {
        self.members().get(&member) == Some(&Revert::Detected(latest))
    }

    pub(super) fn remove(&self, member: NodeId) {
        self.members().remove(&member);
    }
}
