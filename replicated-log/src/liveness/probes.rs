//! Probes every other member, and this replica's own disk, for as long as the replica runs.
//!
//! The probes to one member share a stream and do not wait for each other's replies, so replies come at the same pace however long
//! the round trip is.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::time::Duration;

use seams::PeekAndUpdate;
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;

use super::report::{Report, conditions};
use crate::NodeId;
use crate::network::{Lane, Peers, proto, reason};
use crate::status::Status;
use crate::types::type_config::Vote;

/// Time to open the stream, and for a reply of an older release. A dead connection is found sooner, by its keepalive.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// Silence of a member after which a snapshot to it is abandoned. It has to begin from scratch, so it outlasts a stall.
const SNAPSHOT_SILENCE_MAX: Duration = Duration::from_secs(10);
/// How often the connection for entries is checked.
const LANE_INTERVAL: Duration = Duration::from_secs(1);
/// Time for that check on an empty connection.
const LANE_TIMEOUT: Duration = Duration::from_secs(5);
/// A little less than TCP carries at 300 ms and 2 % loss.
const SLOW_LINK_BYTES_PER_SECOND: usize = 32 << 10;
/// Between two followers that are near each other. Half the silence after which a member is unreachable.
const FOLLOWER_INTERVAL: Duration = Duration::from_millis(500);
/// Pause after a failure.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// How often a probe is padded. The first one always is.
const PADDING_INTERVAL: Duration = Duration::from_secs(1);
/// Unanswered probes to one member at most.
const IN_FLIGHT_MAX: usize = 128;
/// How often it is checked whether the disk has to be measured.
const DISK_INTERVAL: Duration = Duration::from_millis(250);

/// Keeps a prober running for each other member.
pub(crate) async fn run(peers: Peers, mut status: watch::Receiver<Status>) {
    let leader = watch::Sender::new(None);
    let mut tasks = JoinSet::new();
    let mut probers: BTreeMap<NodeId, AbortHandle> = BTreeMap::new();
    loop {
        {
            let status = status.peek_and_update();
            let named = status.vote.committed.then_some(status.vote.node_id);
            leader.send_if_modified(|leader| std::mem::replace(leader, named) != named);
            // A leader that removes itself is no member any more, and still leads until that is committed.
            probers.retain(|member, prober| {
                let keep = status.address_of(*member).is_some() || named == Some(*member);
                if !keep {
                    prober.abort();
                    peers.links().remove(*member);
                    peers.guard().removed(*member);
                }
                keep
            });
            for (member, address) in status.members().filter(|(member, _)| *member != status.node_id) {
                probers.entry(member).or_insert_with(|| {
                    peers.links().add(member);
                    let prober = Prober {
                        peers: peers.clone(),
                        member,
                        address: address.to_owned(),
                        leader: leader.subscribe(),
                    };
                    tasks.spawn(prober.run())
                });
            }
        }
        // Aborted tasks are collected, so that the set does not grow.
        while tasks.try_join_next().is_some() {}
        if status.changed().await.is_err() {
            return;
        }
    }
}

/// The leader with this vote has advanced the commit index, which proves more than a probe does.
pub(crate) fn saw_commit(peers: &Peers, vote: Vote) {
    if peers.contact().is_confirmation_due() && !peers.contact().is_dead() && peers.links().claims_to_lead(vote) {
        let conditions = conditions(peers);
        if conditions.vote == Some(vote) {
            peers.contact().confirmed(conditions);
        }
    }
}

/// Measures the disk while nothing else is written to it.
pub(crate) async fn measure_disk(peers: Peers) {
    let store = peers.store();
    loop {
        peers.tick(DISK_INTERVAL).await;
        if store.needs_sample() {
            store.sample_disk().await;
        }
    }
}

/// Keeps the connection for entries open, so that it is ready when this replica is elected, and replaces it if it alone stops
/// working, as when a firewall forgets it. A check waits behind the entries sent before it, so it gets the time that they may need.
async fn guard_entries_lane(peers: &Peers, member: NodeId, address: &str) -> Infallible {
    let (mut earlier_bytes, mut last_took) = (0, Duration::ZERO);
    loop {
        let bytes = peers.links().take_sent_bytes(member);
        let backlog = bytes.saturating_add(std::mem::replace(&mut earlier_bytes, bytes));
        let draining = Duration::from_secs((backlog / SLOW_LINK_BYTES_PER_SECOND) as u64) + 2 * last_took;
        let began = Instant::now();
        let checked = peers.identify_on(Lane::Entries, address, LANE_TIMEOUT + draining).await;
        last_took = began.elapsed();
        if let Err(error) = checked {
            tracing::debug!(member, %error, "replacing the replication connection");
            peers.close(address, Lane::Entries);
            last_took = Duration::ZERO;
        }
        peers.tick(LANE_INTERVAL).await;
    }
}

fn request(padding_due: &mut Instant) -> proto::ProbeRequest {
    let mut request = proto::ProbeRequest::default();
    if *padding_due <= Instant::now() && !planted::PartialBug::SmallProbes.is_injected() {
        *padding_due = Instant::now() + PADDING_INTERVAL;
        // On a stream without vectored writes, h2 sends the first KiB of a frame separately.
        request.padding = bytes::Bytes::from_static(&[0; 1024 + seams::PADDING_BYTES]);
    }
    request
}

struct Prober {
    peers: Peers,
    member: NodeId,
    address: String,
    /// The member that the stored vote names as the leader.
    leader: watch::Receiver<Option<NodeId>>,
}

impl Prober {
    async fn run(mut self) {
        loop {
            if let Some(address) = self.peers.address_of(self.member) {
                self.address = address;
            }
            let (peers, member, address) = (self.peers.clone(), self.member, self.address.clone());
            let failure = tokio::select! {
                biased;
                failure = self.probe() => failure,
                never = guard_entries_lane(&peers, member, &address) => match never {},
            };
            if let Some(failure) = failure {
                self.peers.links().failed(self.member, failure);
                self.peers.guard().disconnected(self.member);
                // After a partition TCP would wait for as long again before it retransmits.
                self.peers.close(&self.address, Lane::Entries);
            }
            if self.peers.links().silence(self.member) > SNAPSHOT_SILENCE_MAX {
                self.peers.close(&self.address, Lane::Snapshots);
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Probes until that fails, and returns why; `None` when the member was upgraded.
    async fn probe(&mut self) -> Option<String> {
        let Err(ended) = self.stream().await;
        match ended.code() {
            Code::Unimplemented => self.poll_older_release().await.err(),
            _ => Some(reason(&ended)),
        }
    }

    fn interval(&mut self) -> Duration {
        let (leader, contact, links) = (*self.leader.peek_and_update(), self.peers.contact(), self.peers.links());
        match leader {
            Some(leader) if leader == self.member => contact.timers().heartbeat,
            // Nothing depends on a link between followers before the next election, whose poll tests it.
            Some(leader) if leader != self.peers.node_id() && contact.is_quiet(links.round_trip(self.member)) => {
                links.slow_interval().max(FOLLOWER_INTERVAL)
            }
            _ => links.slow_interval(),
        }
    }

    /// Probes until the stream fails.
    async fn stream(&mut self) -> Result<Infallible, tonic::Status> {
        let (requests, outgoing) = mpsc::channel(IN_FLIGHT_MAX);
        let opening = self
            .peers
            .probe(self.member, &self.address, ReceiverStream::new(outgoing));
        let opened = timeout(REPLY_TIMEOUT, opening).await;
        let mut replies = opened.map_err(|_| tonic::Status::deadline_exceeded("no reply to the first probe"))??;
        let mut in_flight = VecDeque::new();
        let (mut due, mut padding_due) = (Instant::now(), Instant::now());
        loop {
            tokio::select! {
                biased;
                reply = replies.message() => {
                    let reply = reply?.ok_or_else(|| tonic::Status::unavailable("the member closed the probe stream"))?;
                    let sent: Option<Instant> = in_flight.pop_front();
                    let sent = sent.ok_or_else(|| tonic::Status::internal("a reply without a probe"))?;
                    if self.record(sent.elapsed(), reply) && in_flight.is_empty() {
                        let round_trip = self.peers.links().round_trip(self.member);
                        due = self.peers.contact().defer_probe(round_trip).unwrap_or(due);
                    }
                }
                () = sleep_until(due) => {
                    if in_flight.len() < IN_FLIGHT_MAX && requests.try_send(request(&mut padding_due)).is_ok() {
                        in_flight.push_back(Instant::now());
                    }
                    let interval = self.interval();
                    due = self.peers.contact().next_tick(interval);
                }
                Ok(()) = self.leader.changed() => due = Instant::now(),
            }
        }
    }

    /// Returns whether the reply is a sign of life of the leader.
    fn record(&self, round_trip: Duration, reply: proto::ProbeReply) -> bool {
        for (term, reason) in reply.endings {
            self.peers.endings().record(term, &reason);
        }
        if let Some(evidence) = reply.evidence {
            self.peers.links().set_evidence(self.member, evidence);
        }
        self.peers.controls().merge(reply.controls);
        self.peers.guard().probed(self.member, reply.progress, reply.summary);
        let report = Report::from(reply.report.unwrap_or_default());
        let leads_in = report.vote.filter(|_| report.leads).map(|vote| vote.leader_id.term);
        self.peers.links().probed(self.member, round_trip, Some(report));
        self.confirm(leads_in)
    }

    /// Tells the failure detector if the member leads in the term in which this replica follows it.
    fn confirm(&self, leads_in: Option<u64>) -> bool {
        let Some(term) = leads_in else {
            return false;
        };
        let conditions = conditions(&self.peers);
        let followed = conditions
            .vote
            .map(|vote| (vote.leader_id.term, vote.leader_id.voted_for));
        let is_followed = followed == Some((term, self.member));
        if is_followed {
            self.peers.contact().heard();
            self.peers.contact().confirmed(conditions);
        }
        is_followed
    }

    /// Releases up to 0.2.0 know no probes, but say whether they lead. Returns `Ok` once the member runs a later one.
    async fn poll_older_release(&mut self) -> Result<(), String> {
        loop {
            let sent = Instant::now();
            let reply = self
                .peers
                .identify_member(self.member, &self.address, REPLY_TIMEOUT)
                .await?;
            if reply.report.is_some() {
                return Ok(());
            }
            self.peers.links().probed(self.member, sent.elapsed(), None);
            // 0.1.0 does not say its term.
            let own_term = || Some(self.peers.store().vote()?.leader_id.term);
            self.confirm(
                reply
                    .term
                    .or_else(own_term)
                    .filter(|_| reply.leader == Some(self.member)),
            );
            tokio::select! {
                biased;
                () = sleep_until(sent + self.interval()) => {}
                Ok(()) = self.leader.changed() => {}
            }
        }
    }
}
