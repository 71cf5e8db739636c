//! Checks what openraft takes for granted: that no member forgets, and that no leader contradicts a commit.

use std::sync::Arc;

use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest};
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::Guard;
use super::quarantine::Quarantine;
use crate::NodeId;
use crate::raft::view::CoreView;
use crate::storage::progress::{Progress, trusts_older_images};
use crate::transport::{Screen, identity, proto, unavailable, wire};
use crate::types::history::History;
use crate::types::removed;
use crate::types::type_config::{LogId, TypeConfig, Vote};

/// Metadata: what the callee had reported to the caller.
const PROGRESS: &str = "progress-bin";
/// Metadata: the callee's incarnation, according to the caller's log.
const INCARNATION: &str = "incarnation-bin";

/// Checks the messages between this replica and the other members.
pub(crate) struct Screening {
    pub(crate) guard: Arc<Guard>,
    pub(crate) core: CoreView,
}

impl Screen for Screening {
    fn may_call(&self) -> Result<(), Status> {
        self.guard.quarantine.check().map_err(unavailable)
    }

    /// Tells the callee what it needs to find out that its directory is outdated.
    fn outgoing(&self, to: NodeId, metadata: &mut MetadataMap) -> Result<(), Status> {
        let stored = self.core.membership();
        let incarnation = removed::incarnation_of(stored.membership(), to);
        if let Some(incarnation) = incarnation {
            identity::attach(metadata, INCARNATION, &incarnation)?;
        }
        // What a learner has reported does not count, because it may have joined again with an empty directory.
        let votes = stored
            .membership()
            .get_joint_config()
            .iter()
            .any(|voters| voters.contains(&to));
        let reported = self.guard.progress_of(to, incarnation).filter(|_| votes);
        let lost = self
            .core
            .acknowledged(to)
            .filter(|it| self.guard.reverts().has_lost(to, *it));
        match lost.map(|lost| Progress::up_to(lost.entry)).or(reported) {
            Some(progress) => identity::attach(metadata, PROGRESS, &progress),
            None => Ok(()),
        }
    }

    /// Rejects every call once a member knows that this replica has gone back.
    fn incoming(&self, metadata: &MetadataMap) -> Result<(), Status> {
        if let Some(named) = identity::attached(metadata, INCARNATION)
            && self.guard.store.is_superseded_by(named)
            && !trusts_older_images()
        {
            let reason = format!("its data directory is an older copy: incarnation {named} has superseded it");
            self.guard.quarantine.trip(Quarantine::Wrong(reason));
        }
        if let Some(reported) = identity::attached(metadata, PROGRESS).filter(|it| self.guard.store.is_behind(*it)) {
            let reason = format!("its data directory is an older copy: it had reached {reported}");
            self.guard.quarantine.trip(Quarantine::Wrong(reason));
        }
        self.guard.quarantine.check().map_err(unavailable)
    }
}

impl Screening {
    /// Encodes the requests of one stream. Each that does not continue the last one carries the history that [`Screening::append`] checks.
    pub(crate) fn append_encoder(
        self: Arc<Self>,
        to: NodeId,
    ) -> impl FnMut(&AppendEntriesRequest<TypeConfig>) -> Result<proto::AppendRequest, Status> {
        let mut sent = None;
        move |request| {
            let mut message = wire::append_request(request)?;
            let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
            if sent.replace(last) != Some(request.prev_log_id) {
                let from = match request.prev_log_id {
                    _ if self.guard.has_diverged(to) => 0,
                    Some(previous) => previous.index,
                    None if request.entries.is_empty() => u64::MAX,
                    None => 0,
                };
                message.history = Some(self.guard.history_since(from).into());
            }
            Ok(message)
        }
    }

    /// Rejects the reply of a member that lacks what it has acknowledged, unless it is being refilled.
    pub(crate) fn append_reply(
        &self,
        from: NodeId,
        reply: proto::AppendReply,
    ) -> Result<AppendResult<TypeConfig>, Status> {
        let result = wire::parse_append_reply(reply)?;
        if let (Err(AppendError::HigherVote(theirs)), Some(own)) = (&result, self.guard.store.vote()) {
            rival(from, own, *theirs)?;
        }
        if let Err(AppendError::Conflict { log_id, .. }) = &result
            && let Some(acknowledged) = self.core.acknowledged(from).filter(|it| log_id.index <= it.entry.index)
            && !self.guard.reverts().observe(from, acknowledged)
        {
            return Err(unavailable(format!(
                "node {from} has lost entry {}, which it had acknowledged",
                log_id.index
            )));
        }
        Ok(result)
    }

    /// Rejects a candidate that has gone back.
    pub(crate) fn vote(&self, message: proto::VoteRequest) -> Result<VoteRequest<TypeConfig>, Status> {
        let request = wire::parse_vote_request(message)?;
        let candidate = request.vote.leader_id;
        let incarnation = removed::incarnation_of(self.core.membership().membership(), candidate.voted_for);
        match self.guard.progress_of(candidate.voted_for, incarnation) {
            Some(reported) if reported.exceeds(candidate.term, request.last_log_id) => {
                Err(unavailable(format!("the candidate had already reached {reported}")))
            }
            _ => Ok(request),
        }
    }

    pub(crate) fn append(
        &self,
        message: proto::AppendRequest,
        yields_to: impl FnOnce(NodeId) -> bool,
    ) -> Result<AppendEntriesRequest<TypeConfig>, Status> {
        let history = message.history.as_ref().map(History::from);
        let request = wire::parse_append_request(message)?;
        let ids = request
            .prev_log_id
            .into_iter()
            .chain(request.entries.iter().map(|entry| entry.log_id));
        self.leader(request.vote, history, ids, yields_to)?;
        Ok(request)
    }

    /// Rejects a leader of another history. If this replica `yields_to` that leader, it also goes into quarantine.
    pub(crate) fn leader(
        &self,
        vote: Vote,
        history: Option<History>,
        ids: impl Iterator<Item = LogId>,
        yields_to: impl FnOnce(NodeId) -> bool,
    ) -> Result<(), Status> {
        let sender = vote.leader_id.voted_for;
        if let Some(divergence) = history.and_then(|history| self.divergence(vote, history)) {
            if yields_to(sender) {
                let reason = format!("the cluster has lost committed writes that this member has: {divergence}");
                self.guard.quarantine.trip(Quarantine::Conflict(reason));
            }
            return Err(unavailable(divergence));
        }
        // The history says nothing of entries without commands.
        // The vote is read last, so that it is no older than the commit.
        if let Some(id) = self
            .guard
            .store
            .contradiction(ids)
            .filter(|_| Some(vote) >= self.guard.store.vote())
        {
            self.guard.quarantine.trip(Quarantine::Conflict(format!(
            "the cluster has lost committed writes that this member has: node {}, the leader of term {}, has another entry {}",
            sender, vote.leader_id.term, id.index
        )));
        }
        self.guard.quarantine.check().map_err(unavailable)?;
        // A leader that has restarted looks like a candidate to openraft, which would follow a second leader of its term.
        // The histories differ from that leader's first command on.
        match self.guard.store.vote().filter(|own| own.committed) {
            Some(own) => rival(self.guard.node_id, vote, own),
            None => Ok(()),
        }
    }

    fn divergence(&self, vote: Vote, mut theirs: History) -> Option<String> {
        let overlap = self.guard.hashes.history().overlap(&theirs);
        let own = self.guard.store.extend_history(overlap);
        // A current leader has every committed entry, whether it knows that or not. The vote is no older than the history.
        if self
            .guard
            .store
            .vote()
            .is_none_or(|own| own.leader_id.term <= vote.leader_id.term)
        {
            theirs.commit_before(u64::MAX);
        }
        own.divergence(self.guard.node_id, &theirs, vote.leader_id.voted_for)
    }
}

/// Rejects a member's vote for another leader of this leader's term, which older images can elect. openraft would
/// wait for ever to be deposed by that vote, and send the member nothing more. It would also take its snapshot for installed.
pub(crate) fn rival(from: NodeId, own: Vote, theirs: Vote) -> Result<(), Status> {
    let (own, theirs) = (own.leader_id, theirs.leader_id);
    if theirs.term == own.term && theirs.voted_for != own.voted_for {
        return Err(unavailable(format!(
            "node {from} follows node {} in term {}",
            theirs.voted_for, theirs.term
        )));
    }
    Ok(())
}
