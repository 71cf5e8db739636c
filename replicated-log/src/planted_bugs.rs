//! Wrong on purpose: the steps of those planted bugs that take more than their one line. Reached only behind `Bug::is_injected`, so an
//! ordinary build has none of it.

use openraft::raft::AppendEntriesRequest;

use crate::status::StoredVote;
use crate::storage::log_store::ClusterId;
use crate::transport::proto::IdentifyReply;
use crate::types::type_config::{LogId, TypeConfig};

/// Passes a deposed leader's request off as that of the leader who is `known`.
pub(crate) fn as_of_leader(
    mut request: AppendEntriesRequest<TypeConfig>,
    known: StoredVote,
) -> AppendEntriesRequest<TypeConfig> {
    if known.committed && known.term > request.vote.leader_id.term {
        request.vote.leader_id.term = known.term;
        request.vote.leader_id.voted_for = known.node_id;
    }
    request
}

/// The cluster that the others name, of which an emptied replica then becomes a member.
pub(crate) fn named_cluster<'a>(mut replies: impl Iterator<Item = &'a IdentifyReply>) -> Option<ClusterId> {
    replies.find_map(|reply| reply.cluster_id.as_ref()?.parse().ok())
}

/// What the bugs of the state machine remember.
#[derive(Default)]
pub(crate) struct Memory {
    has_applied: bool,
    /// What was applied before the last batch.
    pub(crate) applied_before: Option<LogId>,
}

impl Memory {
    /// True for the first entry since the start.
    pub(crate) fn is_first_entry(&mut self) -> bool {
        !std::mem::replace(&mut self.has_applied, true)
    }
}
