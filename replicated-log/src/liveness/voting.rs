//! Answers a candidate. openraft would reject it for as long as its lease on the last leader lasts, which is seconds.

use openraft::errors::RaftError;
use openraft::raft::{VoteRequest, VoteResponse};
use tonic::Status;

use super::election::Elector;
use crate::raft::Raft;
use crate::status::counters::Event;
use crate::transport::{proto, unavailable, wire};
use crate::types::type_config::{LogId, TypeConfig, Vote};

/// Judges a request by its term and log alone.
///
/// openraft waives a lease only for a request that names the voter's current vote. `stored` can lag behind that, in which case the
/// rejection names the right one.
pub(crate) async fn vote_despite_lease(
    raft: &Raft,
    stored: Option<Vote>,
    mut request: VoteRequest<TypeConfig>,
) -> Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>> {
    request.leadership_transfer_from = stored;
    let response = raft.vote(request.clone()).await?;
    if response.vote_granted || Some(response.vote) == stored {
        return Ok(response);
    }
    request.leadership_transfer_from = Some(response.vote);
    raft.vote(request).await
}

/// openraft's rule for a pre-vote, without the lease.
fn would_grant(own: Vote, last_log_id: Option<LogId>, request: &VoteRequest<TypeConfig>) -> bool {
    request.vote >= own && request.last_log_id >= last_log_id
}

impl Elector {
    pub(crate) async fn vote(
        &self,
        request: VoteRequest<TypeConfig>,
        waives_lease: bool,
    ) -> Result<proto::VoteReply, Status> {
        let store = self.monitor.store();
        // A member that has lost its leader itself has no lease to protect.
        let response = match waives_lease || self.wants_election() {
            true => vote_despite_lease(&self.raft, store.vote(), request).await,
            false => self.raft.vote(request).await,
        };
        let response = response.map_err(unavailable)?;
        if !response.vote_granted {
            store.counters().count(Event::VotesRefused);
        }
        Ok(wire::vote_reply(&response))
    }

    pub(crate) async fn pre_vote(&self, request: VoteRequest<TypeConfig>) -> Result<proto::VoteReply, Status> {
        let store = self.monitor.store();
        let response = match store.vote() {
            // openraft has no way to waive the lease for a pre-vote.
            Some(own) if self.wants_election() => {
                let last_log_id = store.last_log_id();
                VoteResponse::new(own, last_log_id, would_grant(own, last_log_id, &request))
            }
            _ => self.raft.pre_vote(request).await.map_err(unavailable)?,
        };
        if !response.vote_granted {
            store.counters().count(Event::PreVotesRefused);
        }
        Ok(wire::vote_reply(&response))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;
    use crate::types::type_config::{log_id, vote};

    #[tokio::test(start_paused = true)]
    async fn a_lease_is_waived_even_if_the_stored_vote_lags_but_a_shorter_log_is_rejected() {
        for stored in [Some(vote(1, 1, true)), Some(vote(1, 1, false)), None] {
            let (raft, _) = fixture::replica(&Default::default()).await;
            let first = fixture::append(vec![fixture::members()], None);
            let last_log_id = raft.append_entries(first).await.unwrap().unwrap();
            let request = |last_log_id| VoteRequest::new(vote(2, 3, false), last_log_id);
            assert!(!raft.vote(request(last_log_id)).await.unwrap().vote_granted);
            for (last_log_id, is_granted) in [(None, false), (last_log_id, true)] {
                let response = vote_despite_lease(&raft, stored, request(last_log_id)).await;
                assert_eq!(response.unwrap().vote_granted, is_granted, "{stored:?}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_pre_vote_cannot_waive_the_lease_and_is_judged_as_openraft_does_once_that_has_ended() {
        let raft = fixture::follower(&Default::default(), Default::default()).await;
        let (own, last_log_id) = (vote(1, 1, true), Some(log_id(1, 4)));
        let mut waiving = VoteRequest::new(vote(2, 3, false), last_log_id);
        waiving.leadership_transfer_from = Some(own);
        assert!(!raft.pre_vote(waiving).await.unwrap().vote_granted);
        tokio::time::sleep(std::time::Duration::from_secs(60)).await;
        for (term, last, expected) in [(2, 4, true), (2, 5, true), (2, 3, false), (1, 4, false), (0, 4, false)] {
            let request = VoteRequest::new(vote(term, 3, false), Some(log_id(1, last)));
            assert_eq!(would_grant(own, last_log_id, &request), expected);
            assert_eq!(
                raft.pre_vote(request).await.unwrap(),
                VoteResponse::new(own, last_log_id, expected)
            );
        }
    }
}
