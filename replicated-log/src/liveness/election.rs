//! Begins an election when there is no working leader.
//!
//! A replica votes once in a term, so followers that all campaign elect nobody. Instead a follower that misses its leader polls the
//! other voters. If a majority wants an election, it *nominates* the one with the most complete log and votes for it before it is
//! asked. Followers that poll at the same time get the same answers and nominate the same one, which campaigns once.
//!
//! Voting ahead saves a sync, because the voter's disk writes while the candidate's does. It promises no more than not to vote for
//! another one in that term: the candidate's request is judged like any other when it comes. A follower that nominates itself
//! announces that, so that the others vote ahead too.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use openraft::raft::VoteRequest;
use seams::{Peek, Seams};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::contact::election_time;
use super::endings;
use super::monitor::Monitor;
use super::report::Report;
use super::voting::vote_despite_lease;
use crate::NodeId;
use crate::raft::Raft;
use crate::status::Status;
use crate::status::counters::Cause;
use crate::transport::{Lane, Transport, bounded, parse_log_id, proto, wire};
use crate::types::type_config::{self, LogId, Vote};

/// Time for a reply to a poll or a nomination.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// Once a majority has replied, the others get as long again as that took, and this.
const STRAGGLER_TIME: Duration = Duration::from_millis(5);
/// Longest pause between two polls that find no majority.
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(200);
/// The pause after an election is doubled with each that fails, at most so often.
const BACKOFF_DOUBLINGS_MAX: u32 = 4;
/// Longest such pause.
const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// What one voter says in a poll.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Answer {
    node_id: NodeId,
    vote: Option<Vote>,
    last_log_id: Option<LogId>,
    wants_election: bool,
    can_lead: bool,
    is_unfit: bool,
}

impl Answer {
    fn new(node_id: NodeId, last_log_id: Option<LogId>, report: &Report) -> Answer {
        Answer {
            node_id,
            vote: report.vote,
            last_log_id,
            wants_election: report.wants_election,
            can_lead: report.can_lead,
            is_unfit: report.is_unfit,
        }
    }

    fn of(reply: proto::IdentifyReply) -> Option<Answer> {
        let report = Report::from(reply.report?);
        Some(Answer::new(reply.node_id, reply.last_log_id.map(parse_log_id), &report))
    }
}

fn term_of(vote: Option<Vote>) -> u64 {
    vote.map_or(0, |vote| vote.leader_id.term)
}

/// The voter that is to campaign, if there is to be an election. `answers` include that of the poller, which is in `term`. A leader
/// whose process is gone needs no majority against it: the others may only not have noticed yet.
fn nominee(answers: &[Answer], term: u64, is_quorum: impl Fn(Vec<&Answer>) -> bool, is_dead: bool) -> Option<Answer> {
    let is_ahead = |answer: &Answer| term_of(answer.vote) > term && answer.can_lead && !answer.wants_election;
    let agreeing = answers.iter().filter(|answer| is_dead || answer.wants_election);
    if answers.iter().any(is_ahead) || !is_quorum(agreeing.collect()) {
        return None;
    }
    let candidates = answers.iter().filter(|answer| answer.can_lead);
    let best = candidates.max_by_key(|answer| (answer.last_log_id, !answer.is_unfit, answer.node_id))?;
    let supporters = answers.iter().filter(|answer| answer.last_log_id <= best.last_log_id);
    is_quorum(supporters.collect()).then_some(*best)
}

/// The vote that a voter with the vote `own` may cast for a nominee with the vote `after` before it is asked.
///
/// None unless the nominee follows another leader. Otherwise it may yet win the term that it is in, and openraft's leader cannot
/// handle a vote for itself in a later term.
fn vote_ahead(nominee: NodeId, after: Vote, own: Option<Vote>) -> Option<Vote> {
    let vote = type_config::vote(after.leader_id.term + 1, nominee, false);
    (after.committed && after.leader_id.voted_for != nominee && Some(vote) > own).then_some(vote)
}

/// Begins elections. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Elector {
    pub(super) raft: Raft,
    pub(super) monitor: Monitor,
    pub(super) transport: Transport,
    pub(super) seams: Seams,
    pub(super) status: watch::Receiver<Status>,
    /// The vote after which this replica last campaigned, so that several nominations make one campaign.
    campaigned_after: watch::Sender<Option<Vote>>,
    /// No election is asked for before this moment.
    not_before: watch::Sender<Instant>,
}

impl Elector {
    pub(crate) fn new(
        raft: Raft,
        monitor: Monitor,
        transport: Transport,
        seams: Seams,
        status: watch::Receiver<Status>,
    ) -> Self {
        Elector {
            raft,
            monitor,
            transport,
            seams,
            status,
            campaigned_after: watch::Sender::new(None),
            not_before: watch::Sender::new(Instant::now()),
        }
    }

    /// Watches the leader for as long as this replica runs.
    pub(crate) async fn run(self) {
        tokio::join!(self.tick(), self.watch());
    }

    /// Tells the failure detector that this process runs, and while it leads, that there is a leader.
    async fn tick(&self) {
        loop {
            let (contact, is_leader) = (self.monitor.contact(), self.status.peek().is_leader());
            if is_leader && self.report().leads {
                contact.leads(self.monitor.conditions());
            } else {
                contact.assess(self.monitor.conditions());
            }
            self.monitor
                .ticks()
                .tick(super::contact::quiet_interval(contact.timers()))
                .await;
        }
    }

    async fn watch(&self) {
        let timers = self.monitor.contact().timers();
        let mut poll_interval = timers.heartbeat;
        loop {
            let wait = self.time_until_due();
            if !wait.is_zero() {
                poll_interval = timers.heartbeat;
                // The timeout may shrink meanwhile.
                let tick = self.monitor.ticks().next(timers.election_min.min(POLL_INTERVAL_MAX));
                sleep_until(tick.min(Instant::now() + wait.min(POLL_INTERVAL_MAX))).await;
                continue;
            }
            let vote = self.monitor.store().vote();
            let answers = self.poll(None).await;
            if !self.time_until_due().is_zero() || !self.elect(vote, answers, false).await {
                sleep(poll_interval.min(POLL_INTERVAL_MAX)).await;
                poll_interval = (poll_interval * 2).min(POLL_INTERVAL_MAX);
            }
        }
    }

    fn time_until_due(&self) -> Duration {
        {
            let status = self.status.peek();
            if status.is_leader() || !status.voters.contains_key(&status.node_id) {
                return Duration::MAX;
            }
        }
        let silence = self.monitor.contact().assess(self.monitor.conditions());
        let backoff = match self.monitor.contact().attempts() {
            0 => Duration::ZERO,
            _ => self.not_before.peek().saturating_duration_since(Instant::now()),
        };
        silence.timeout.saturating_sub(silence.elapsed).max(backoff)
    }

    fn is_quorum(&self, includes: impl Fn(NodeId) -> bool) -> bool {
        self.monitor.links().is_quorum(&self.status.peek(), &includes)
    }

    fn report(&self) -> Report {
        self.monitor.report(&self.status.peek())
    }

    /// Whether this replica has no working leader. Then openraft's lease on the last one must not keep it from voting.
    pub(super) fn wants_election(&self) -> bool {
        self.report().wants_election
    }

    /// Asks the other voters, except one that is known to be gone. The suspected leader is waited for only if no majority has
    /// replied without it.
    pub(super) async fn poll(&self, except: Option<NodeId>) -> Vec<Answer> {
        let (began, own_vote) = (Instant::now(), self.monitor.store().vote());
        let voters = self.status.peek().voters.clone();
        let others = voters
            .iter()
            .filter(|(voter, _)| **voter != self.transport.node_id() && Some(**voter) != except);
        let suspect = own_vote
            .filter(|vote| vote.committed)
            .map(|vote| vote.leader_id.voted_for);
        let mut awaited = others.clone().filter(|(voter, _)| Some(**voter) != suspect).count();
        let mut questions = FuturesUnordered::new();
        for (&voter, address) in others {
            questions.push(async move {
                (
                    voter,
                    self.transport.identify_member(voter, address, REPLY_TIMEOUT).await,
                )
            });
        }
        let (mut answers, mut deadline) = (Vec::new(), began + REPLY_TIMEOUT);
        while let Ok(Some((voter, reply))) = timeout_at(deadline, questions.next()).await {
            awaited -= usize::from(Some(voter) != suspect);
            // The probes report a voter that does not answer.
            answers.extend(reply.ok().and_then(Answer::of));
            if self.is_quorum(|voter| voter == self.transport.node_id() || answers.iter().any(|it| it.node_id == voter))
            {
                if awaited == 0 {
                    break;
                }
                deadline = deadline.min(Instant::now() + began.elapsed() + STRAGGLER_TIME);
            }
        }
        answers
    }

    /// Acts on a poll that began while `vote` was stored. Returns whether an election was asked for.
    pub(super) async fn elect(&self, vote: Option<Vote>, mut answers: Vec<Answer>, is_dead: bool) -> bool {
        let (node_id, store) = (self.transport.node_id(), self.monitor.store());
        if !store.keeps_vote(vote) {
            return false;
        }
        answers.push(Answer::new(node_id, store.last_log_id(), &self.report()));
        let is_quorum = |answers: Vec<&Answer>| self.is_quorum(|voter| answers.iter().any(|it| it.node_id == voter));
        let Some(nominee) = nominee(&answers, term_of(vote), is_quorum, is_dead) else {
            return false;
        };
        let Some(after) = nominee.vote else {
            return false;
        };
        let is_dead = self.monitor.contact().is_dead();
        if let Some(ended) = vote.filter(|vote| vote.committed && vote.leader_id.voted_for != node_id && !is_dead) {
            let (leader, term) = (ended.leader_id.voted_for, ended.leader_id.term);
            tracing::warn!(node_id, leader, term, "a majority has lost contact with the leader");
            self.monitor.endings().record(term, endings::SILENT);
        }
        tracing::info!(
            node_id,
            nominee = nominee.node_id,
            term = term_of(nominee.vote) + 1,
            "requesting an election"
        );
        self.back_off();
        if nominee.node_id == node_id {
            tokio::join!(self.campaign(after, is_dead), self.announce_campaign(after));
        } else {
            tokio::join!(
                self.nominate(nominee.node_id, after, is_dead),
                self.vote_ahead(nominee, after)
            );
        }
        true
    }

    /// The disks of a busy machine may need more for a vote than was measured. The jitter parts voters that disagree.
    fn back_off(&self) {
        let doublings = (self.monitor.contact().count_attempt() - 1).min(BACKOFF_DOUBLINGS_MAX);
        let pause = (election_time(self.monitor.step_time()) * (1 << doublings)).min(BACKOFF_MAX);
        let jitter = pause * u32::from(self.seams.random_u64().to_le_bytes()[0]) / 512;
        self.not_before.send_replace(Instant::now() + pause + jitter);
    }

    /// Campaigns in the term after that of `after`, unless the vote has changed since or that was done already.
    pub(crate) async fn campaign(&self, after: Vote, is_dead: bool) {
        let store = self.monitor.store();
        if !store.keeps_vote(Some(after)) || self.campaigned_after.send_replace(Some(after)) == Some(after) {
            return;
        }
        let cause = is_dead.then_some(Cause::Takeover);
        store.counters().expect_campaign(after.leader_id.term, cause);
        if let Err(fatal) = self.raft.trigger().elect(false).await {
            tracing::warn!(node_id = self.transport.node_id(), %fatal, "cannot start an election");
        }
    }

    /// Without this, voters whose timers are a little later would start their syncs only after this replica's.
    async fn announce_campaign(&self, after: Vote) {
        let node_id = self.transport.node_id();
        let Some(vote) = vote_ahead(node_id, after, Some(after)) else {
            return;
        };
        let mut voters = self.status.peek().voters.clone();
        voters.retain(|voter, _| ![node_id, after.leader_id.voted_for].contains(voter));
        let timeout = election_time(self.monitor.step_time());
        let announce = |voter| async move {
            let address = self.transport.address_of(voter).unwrap_or_default();
            let request = wire::vote_request(&VoteRequest::new(vote, self.monitor.store().last_log_id()), true);
            // The reply does not count, because this replica's own vote is not durable yet.
            let reply = bounded(&address, timeout, async {
                let request = self.transport.sign(request, voter)?;
                self.transport.client(&address, Lane::Control)?.vote(request).await
            });
            if let Err(error) = reply.await {
                tracing::debug!(node_id, voter, %error, "cannot announce a campaign");
            }
        };
        join_all(voters.into_keys().map(announce)).await;
    }

    /// Asks a voter to [`campaign`](Self::campaign) if it still has the vote `after`.
    async fn nominate(&self, nominee: NodeId, after: Vote, leader_is_dead: bool) {
        let address = self.transport.address_of(nominee).unwrap_or_default();
        let request = proto::TransferLeaderRequest {
            from_leader: Some(wire::vote(&after)),
            to_node: nominee,
            last_log_id: None,
            nomination: Some(proto::Nomination { leader_is_dead }),
            chosen: None,
        };
        let reply = bounded(&address, REPLY_TIMEOUT, async {
            let request = self.transport.sign(request, nominee)?;
            self.transport
                .client(&address, Lane::Control)?
                .transfer_leader(request)
                .await
        });
        if let Err(error) = reply.await {
            tracing::info!(node_id = self.transport.node_id(), nominee, %error, "the nomination failed");
        }
    }

    async fn vote_ahead(&self, nominee: Answer, after: Vote) {
        let node_id = self.transport.node_id();
        let Some(vote) = vote_ahead(nominee.node_id, after, self.monitor.store().vote()) else {
            return;
        };
        let request = VoteRequest::new(vote, nominee.last_log_id);
        match vote_despite_lease(&self.raft, self.monitor.store().vote(), request).await {
            Ok(response) => tracing::debug!(node_id, %vote, granted = response.vote_granted, "voted in advance"),
            Err(error) => tracing::warn!(node_id, %error, "cannot vote"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::type_config::{log_id, vote};

    /// A follower of member 1 in term 1 that misses it.
    fn voter(node_id: NodeId, last_index: u64) -> Answer {
        Answer {
            node_id,
            vote: Some(vote(1, 1, true)),
            last_log_id: Some(log_id(1, last_index)),
            wants_election: true,
            can_lead: true,
            is_unfit: false,
        }
    }

    #[test]
    fn an_unfit_voter_is_nominated_only_if_it_has_the_longest_log() {
        for (last_index, expected) in [(5, 2), (6, 3)] {
            let unfit = Answer {
                is_unfit: true,
                ..voter(3, last_index)
            };
            assert_eq!(
                nominee(&[voter(2, 5), unfit], 1, |it| it.len() > 1, true)
                    .unwrap()
                    .node_id,
                expected
            );
        }
    }

    #[test]
    fn no_vote_is_cast_ahead_for_a_nominee_that_may_be_leading() {
        let follows = vote(1, 1, true);
        assert_eq!(vote_ahead(3, follows, Some(follows)), Some(vote(2, 3, false)));
        assert_eq!(vote_ahead(3, follows, Some(vote(2, 2, false))), None);
        for after in [vote(2, 3, false), vote(2, 3, true)] {
            assert_eq!(vote_ahead(3, after, Some(vote(2, 3, false))), None);
        }
    }

    #[test]
    fn the_most_complete_log_is_nominated_if_a_majority_agrees_and_would_vote_for_it() {
        let content = |answer| Answer {
            wants_election: false,
            ..answer
        };
        let unfit = |answer| Answer {
            can_lead: false,
            ..answer
        };
        let campaigning = Answer {
            vote: Some(vote(2, 3, false)),
            ..content(voter(3, 9))
        };
        let cases: [(&[Answer], usize, bool, Option<NodeId>); 9] = [
            (&[voter(2, 9), voter(3, 8)], 3, false, Some(2)),
            (&[voter(2, 9), voter(3, 9)], 3, false, Some(3)),
            (&[voter(2, 9)], 3, true, None),
            // Only one follower is cut off from the leader.
            (&[voter(2, 9), content(voter(3, 9))], 3, false, None),
            (&[voter(2, 9), content(voter(3, 9))], 3, true, Some(3)),
            (&[voter(2, 9), unfit(voter(3, 9))], 3, false, Some(2)),
            // Member 3 would reject member 2.
            (&[voter(2, 8), unfit(voter(3, 9))], 3, false, None),
            (
                &[voter(2, 8), unfit(voter(3, 9)), voter(4, 8), voter(5, 7)],
                5,
                false,
                Some(4),
            ),
            (&[voter(2, 9), campaigning, voter(4, 9), voter(5, 9)], 5, false, None),
        ];
        for (answers, voters, is_dead, expected) in cases {
            let chosen = nominee(answers, 1, |it| 2 * it.len() > voters, is_dead).map(|nominee| nominee.node_id);
            assert_eq!(chosen, expected, "{answers:?}");
        }
    }
}
