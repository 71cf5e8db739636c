//! Lets a new leader use what the voters told it in the election, instead of asking them again.
//!
//! openraft's leader knows nothing about its followers. It probes for the end of each log, which takes a round trip, and accepts no
//! write before a quorum has answered. But a granted vote names the voter's last entry. So the probe is answered here, and the
//! leader's first entries leave at once.
//!
//! `docs/internals/openraft.md` says why that is safe. openraft takes these answers for signs of life, so a caller that needs a real one
//! asks for one after [`HeadStart::last_answer`].

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use openraft::raft::AppendEntriesRequest;
use tokio::time::Instant;

use crate::NodeId;
use crate::types::type_config::{LogId, TypeConfig};

/// The votes that this replica was granted last.
#[derive(Debug, Default)]
pub(crate) struct HeadStart(Mutex<BTreeMap<NodeId, Grant>>);

#[derive(Debug)]
struct Grant {
    term: u64,
    /// The voter's last entry, if this replica has the same one; until entries are sent to the voter.
    shared: Option<LogId>,
    is_probe_answered: bool,
    /// When a request was last answered in the voter's place.
    answered_at: Option<Instant>,
}

impl HeadStart {
    fn grants(&self) -> MutexGuard<'_, BTreeMap<NodeId, Grant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn granted(&self, voter: NodeId, term: u64, shared: Option<LogId>) {
        let grant = Grant {
            term,
            shared: shared.filter(|shared| shared.leader_id.term < term),
            is_probe_answered: false,
            answered_at: None,
        };
        self.grants().insert(voter, grant);
    }

    /// When a request was last answered here. Its voter may have been dead by then.
    pub(crate) fn last_answer(&self) -> Option<Instant> {
        self.grants().values().filter_map(|grant| grant.answered_at).max()
    }

    /// Whether [`HeadStart::matched`] may have an answer.
    pub(super) fn knows_log_of(&self, voter: NodeId) -> bool {
        self.grants().get(&voter).is_some_and(|grant| grant.shared.is_some())
    }

    /// Up to where the voter has the entries of this request already. `None`: it has to be sent, and so have all later ones.
    pub(super) fn matched(&self, voter: NodeId, request: &AppendEntriesRequest<TypeConfig>) -> Option<LogId> {
        let mut grants = self.grants();
        let grant = grants.get_mut(&voter)?;
        let shared = grant
            .shared
            .take()
            .filter(|_| grant.term == request.vote.leader_id.term)?;
        let sent = request.entries.iter().map(|entry| entry.log_id);
        // The first probe starts at the new term's first entry, and openraft sends nothing else until it has a reply.
        let is_first = !std::mem::replace(&mut grant.is_probe_answered, true);
        let previous = request.prev_log_id.filter(|previous| is_first && *previous == shared);
        let matched = sent.take_while(|sent| sent.index <= shared.index).last().or(previous)?;
        (grant.shared, grant.answered_at) = (Some(shared), Some(Instant::now()));
        Some(matched)
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;
    use seams::Peek;

    use super::*;
    use crate::fixture;
    use crate::types::type_config::{log_id, vote};

    fn request(term: u64, indexes: std::ops::RangeInclusive<u64>) -> AppendEntriesRequest<TypeConfig> {
        let previous = log_id(1, indexes.start() - 1);
        let entries = indexes.map(|index| fixture::entry(index, EntryPayload::Blank));
        AppendEntriesRequest {
            vote: vote(term, 2, true),
            ..fixture::append(entries.collect(), Some(previous))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_probe_of_openraft_can_be_answered_from_the_vote() {
        let peers = fixture::Obliging::default();
        peers.acknowledges.send_replace(fixture::Acknowledges::Nothing);
        let raft = fixture::follower(&Default::default(), peers.clone()).await;
        raft.trigger().elect(false).await.unwrap();
        fixture::settle().await;
        let received = peers.received.peek().clone();
        let probe = received.iter().find(|request| !request.entries.is_empty()).unwrap();
        let head_start = HeadStart::default();
        head_start.granted(3, 2, Some(log_id(1, 4)));
        assert_eq!(head_start.matched(3, probe), Some(log_id(1, 4)));
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_in_place_of_a_voter_is_dated_when_it_is_given() {
        let head_start = HeadStart::default();
        head_start.granted(3, 2, Some(log_id(1, 10)));
        assert_eq!(head_start.last_answer(), None);
        tokio::time::advance(std::time::Duration::from_millis(100)).await;
        assert!(head_start.matched(3, &request(2, 1..=1)).is_some());
        assert_eq!(head_start.last_answer(), Some(Instant::now()));
        tokio::time::advance(std::time::Duration::from_millis(100)).await;
        assert!(head_start.matched(3, &request(2, 4..=6)).is_some());
        assert_eq!(head_start.last_answer(), Some(Instant::now()));
    }

    #[test]
    fn a_first_probe_is_answered_once_if_it_starts_behind_the_voters_last_entry() {
        let head_start = HeadStart::default();
        head_start.granted(3, 2, Some(log_id(1, 10)));
        let answers = [(); 2].map(|()| head_start.matched(3, &request(2, 11..=11)));
        assert_eq!(answers, [Some(log_id(1, 10)), None]);

        head_start.granted(3, 2, Some(log_id(1, 9)));
        assert_eq!(head_start.matched(3, &request(2, 11..=11)), None);
    }

    #[test]
    fn only_what_the_voter_had_in_this_election_is_confirmed_and_only_until_entries_are_sent() {
        let head_start = HeadStart::default();
        head_start.granted(3, 2, Some(log_id(1, 10)));
        assert_eq!(head_start.matched(1, &request(2, 4..=6)), None);
        assert_eq!(head_start.matched(3, &request(2, 4..=6)), Some(log_id(1, 6)));
        assert_eq!(head_start.matched(3, &request(2, 8..=12)), Some(log_id(1, 10)));
        assert_eq!(head_start.matched(3, &request(2, 11..=12)), None);
        assert_eq!(head_start.matched(3, &request(2, 4..=6)), None);

        head_start.granted(3, 2, Some(log_id(1, 10)));
        assert_eq!(head_start.matched(3, &request(3, 4..=6)), None);
    }
}
