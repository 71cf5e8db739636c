//! Probes every other member for as long as the replica runs, and answers their probes.
//!
//! The probes to one member share a stream and do not wait for each other's replies, so replies come at the same pace however long
//! the round trip is.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use seams::{Peek, PeekAndUpdate};
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::monitor::Monitor;
use super::report::Report;
use crate::NodeId;
use crate::status::Status;
use crate::transport::{Gossip, Lane, Replies, Transport, proto, reason};

/// Time to open the stream. A dead connection is found sooner, by its keepalive.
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

/// Both sides of the probes. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Probes {
    pub(crate) monitor: Monitor,
    pub(crate) transport: Transport,
    pub(crate) status: watch::Receiver<Status>,
    /// The other subjects whose state travels with the replies.
    pub(crate) gossip: Arc<[Arc<dyn Gossip>]>,
}

impl Probes {
    /// Answers each probe of one stream. What rarely changes is sent only when it has.
    pub(crate) fn answer(
        &self,
        caller: Option<NodeId>,
        requests: Streaming<proto::ProbeRequest>,
    ) -> Replies<proto::ProbeReply> {
        let (monitor, status) = (self.monitor.clone(), self.status.clone());
        let (mut endings, mut evidence) = (monitor.endings().watch(), monitor.standing().watch_evidence());
        endings.mark_changed();
        evidence.mark_changed();
        let mut tellers = Vec::from_iter(self.gossip.iter().cloned().map(Gossip::teller));
        Box::pin(requests.map(move |request| {
            let (request, mut reply) = (request?, proto::ProbeReply::default());
            tellers.iter_mut().for_each(|tell| tell(&request, &mut reply));
            let status = status.peek();
            let mut report = monitor.report(&status);
            // A replica that was removed while it was down has to miss its leader, or it never finds that out.
            report.leads &= caller.is_some_and(|caller| status.address_of(caller).is_some());
            reply.report = Some(report.into());
            let (evidence, endings) = (evidence.peek_and_update(), endings.peek_and_update());
            reply.evidence = evidence.has_changed().then(|| evidence.clone());
            if endings.has_changed() {
                reply.endings = endings.clone();
            }
            Ok(reply)
        }))
    }

    /// Keeps a prober running for each other member.
    pub(crate) async fn run(self) {
        let mut status = self.status.clone();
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
                        self.monitor.links().remove(*member);
                        self.gossip.iter().for_each(|subject| subject.removed(*member));
                    }
                    keep
                });
                for (member, address) in status.members().filter(|(member, _)| *member != status.node_id) {
                    probers.entry(member).or_insert_with(|| {
                        self.monitor.links().add(member);
                        let prober = Prober {
                            monitor: self.monitor.clone(),
                            transport: self.transport.clone(),
                            gossip: Arc::clone(&self.gossip),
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
}

/// Keeps the connection for entries open, so that it is ready when this replica is elected, and replaces it if it alone stops
/// working, as when a firewall forgets it. A check waits behind the entries sent before it, so it gets the time that they may need.
async fn guard_entries_lane(monitor: &Monitor, transport: &Transport, member: NodeId, address: &str) -> Infallible {
    let (mut earlier_bytes, mut last_took) = (0, Duration::ZERO);
    loop {
        let bytes = monitor.links().take_sent_bytes(member);
        let backlog = bytes.saturating_add(std::mem::replace(&mut earlier_bytes, bytes));
        let draining = Duration::from_secs((backlog / SLOW_LINK_BYTES_PER_SECOND) as u64) + 2 * last_took;
        let began = Instant::now();
        let checked = transport
            .identify_on(Lane::Entries, address, LANE_TIMEOUT + draining)
            .await;
        last_took = began.elapsed();
        if let Err(error) = checked {
            tracing::debug!(member, %error, "replacing the replication connection");
            transport.close(address, Lane::Entries);
            last_took = Duration::ZERO;
        }
        monitor.ticks().tick(LANE_INTERVAL).await;
    }
}

fn request(padding_due: &mut Instant) -> proto::ProbeRequest {
    let mut request = proto::ProbeRequest::default();
    if *padding_due <= Instant::now() && !planted::Bug::PartialSmallProbes.is_injected() {
        *padding_due = Instant::now() + PADDING_INTERVAL;
        // On a stream without vectored writes, h2 sends the first KiB of a frame separately.
        request.padding = bytes::Bytes::from_static(&[0; 1024 + seams::PADDING_BYTES]);
    }
    request
}

struct Prober {
    monitor: Monitor,
    transport: Transport,
    gossip: Arc<[Arc<dyn Gossip>]>,
    member: NodeId,
    address: String,
    /// The member that the stored vote names as the leader.
    leader: watch::Receiver<Option<NodeId>>,
}

impl Prober {
    async fn run(mut self) {
        loop {
            if let Some(address) = self.transport.address_of(self.member) {
                self.address = address;
            }
            let (monitor, transport) = (self.monitor.clone(), self.transport.clone());
            let (member, address) = (self.member, self.address.clone());
            let failure = tokio::select! {
                biased;
                Err(ended) = self.stream() => reason(&ended),
                never = guard_entries_lane(&monitor, &transport, member, &address) => match never {},
            };
            self.monitor.links().failed(self.member, failure);
            self.gossip.iter().for_each(|subject| subject.disconnected(member));
            // After a partition TCP would wait for as long again before it retransmits.
            self.transport.close(&self.address, Lane::Entries);
            if self.monitor.links().silence(self.member) > SNAPSHOT_SILENCE_MAX {
                self.transport.close(&self.address, Lane::Snapshots);
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    fn interval(&mut self) -> Duration {
        let (leader, contact, links) = (
            *self.leader.peek_and_update(),
            self.monitor.contact(),
            self.monitor.links(),
        );
        match leader {
            Some(leader) if leader == self.member => contact.timers().heartbeat,
            // Nothing depends on a link between followers before the next election, whose poll tests it.
            Some(leader) if leader != self.transport.node_id() && contact.is_quiet(links.round_trip(self.member)) => {
                links.slow_interval().max(FOLLOWER_INTERVAL)
            }
            _ => links.slow_interval(),
        }
    }

    /// Probes until the stream fails.
    async fn stream(&mut self) -> Result<Infallible, tonic::Status> {
        let (requests, outgoing) = mpsc::channel(IN_FLIGHT_MAX);
        let opening = async {
            let requests = self.transport.sign(ReceiverStream::new(outgoing), self.member)?;
            let replies = self
                .transport
                .client(&self.address, Lane::Control)?
                .probe(requests)
                .await;
            replies.map(tonic::Response::into_inner)
        };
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
                        let round_trip = self.monitor.links().round_trip(self.member);
                        due = self.monitor.contact().defer_probe(round_trip).unwrap_or(due);
                    }
                }
                () = sleep_until(due) => {
                    if in_flight.len() < IN_FLIGHT_MAX && requests.try_send(request(&mut padding_due)).is_ok() {
                        in_flight.push_back(Instant::now());
                    }
                    let interval = self.interval();
                    due = self.monitor.ticks().next(interval);
                }
                Ok(()) = self.leader.changed() => due = Instant::now(),
            }
        }
    }

    /// Returns whether the reply is a sign of life of the leader.
    fn record(&self, round_trip: Duration, mut reply: proto::ProbeReply) -> bool {
        for (term, reason) in std::mem::take(&mut reply.endings) {
            self.monitor.endings().record(term, &reason);
        }
        if let Some(evidence) = reply.evidence.take() {
            self.monitor.links().set_evidence(self.member, evidence);
        }
        self.gossip
            .iter()
            .for_each(|subject| subject.hear(self.member, &mut reply));
        let report = Report::from(reply.report.unwrap_or_default());
        let leads_in = report.vote.filter(|_| report.leads).map(|vote| vote.leader_id.term);
        self.monitor.links().probed(self.member, round_trip, report);
        self.confirm(leads_in)
    }

    /// Tells the failure detector if the member leads in the term in which this replica follows it.
    fn confirm(&self, leads_in: Option<u64>) -> bool {
        let Some(term) = leads_in else {
            return false;
        };
        let conditions = self.monitor.conditions();
        let followed = conditions
            .vote
            .map(|vote| (vote.leader_id.term, vote.leader_id.voted_for));
        let is_followed = followed == Some((term, self.member));
        if is_followed {
            self.monitor.contact().heard();
            self.monitor.contact().confirmed(conditions);
        }
        is_followed
    }
}
