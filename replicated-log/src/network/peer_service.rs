//! Answers peers: checks who calls, converts, and hands over to openraft.

use std::collections::BTreeMap;
use std::pin::Pin;

use futures_util::{Stream, StreamExt};
use openraft::raft::{AppendError, TransferLeaderRequest, VoteResponse};
use planted::{Bug, Release, is_planted, pretended_release};
use seams::{Peek, PeekAndUpdate};
use tonic::{Request, Response, Status, Streaming};

use super::proto::peer_server::Peer;
use super::server::Context;
use super::snapshot_receiver::SnapshotReceiver;
use super::{identity, proto, screening, wire};
use crate::NodeId;
use crate::error::ReadError;
use crate::integrity::incarnation::{self};
use crate::liveness::election::vote_despite_lease;
use crate::liveness::report::Report;
use crate::log::health::heard_leader;
use crate::membership::versions::Support;
use crate::status::counters::{Cause, Event};
use crate::storage::log_store::{ClusterId, ClusterRecord};
use crate::types::Incarnation;
use crate::types::removed::{self, Annotations, removed_ids};

pub(super) struct PeerService {
    context: Context,
    snapshots: SnapshotReceiver,
}

impl PeerService {
    pub(super) fn new(context: Context) -> Self {
        PeerService {
            snapshots: SnapshotReceiver::new(context.clone()),
            context,
        }
    }

    fn count(&self, event: Event) {
        self.context.store.counters().count(event);
    }

    fn check<T>(&self, request: Request<T>) -> Result<T, Status> {
        let Context {
            store, config, peers, ..
        } = &self.context;
        let checked = identity::check(request.metadata(), store, config.node_id, peers.refusals());
        if let Some((node_id, address)) = identity::caller(request.metadata()) {
            let is_same_cluster = checked.is_ok() || identity::check_cluster(request.metadata(), store).is_ok();
            if !is_same_cluster || peers.listed(node_id).is_none() {
                peers
                    .callers()
                    .record(address, identity::cluster_of(request.metadata()).ok());
            } else {
                // Also if it has moved, and takes this replica for one that has moved as well.
                peers.told_address(node_id, address);
            }
        }
        checked?;
        screening::call(peers, request.metadata())?;
        Ok(request.into_inner())
    }

    /// Supersedes any former directory of a node that joins. Releases up to 0.5.0 do not name their run.
    async fn admit_directory(&self, node_id: NodeId, run: Option<u64>) -> Result<Incarnation, Status> {
        let Context { raft, peers, .. } = &self.context;
        if let Some((address, run)) = peers.address_of(node_id).zip(run)
            && incarnation::run_at(&self.context, node_id, &address)
                .await
                .is_some_and(|found| found != run)
        {
            return Err(incarnation::duplicate(node_id, &address));
        }
        let incarnation = incarnation::issue(&self.context, node_id).await?;
        if let Some(acknowledged) = peers.acknowledged(node_id) {
            let allowed = raft.trigger().allow_next_revert(&node_id, true).await;
            allowed.map_err(unavailable)?.map_err(unavailable)?;
            peers.guard().reverts().allow(node_id, acknowledged);
        }
        Ok(incarnation)
    }
}

/// False only in tests of mixed clusters.
fn knows_probes() -> bool {
    pretended_release() != Some(Release::Former)
}

pub(crate) fn unavailable(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}

#[tonic::async_trait]
impl Peer for PeerService {
    async fn identify(
        &self,
        request: Request<proto::IdentifyRequest>,
    ) -> Result<Response<proto::IdentifyReply>, Status> {
        let Context {
            config,
            store,
            status,
            peers,
            ..
        } = &self.context;
        let request = request.into_inner();
        tracing::debug!(
            node_id = config.node_id,
            from = request.node_id,
            "received an identify request"
        );
        let cluster_id = store.cluster().map(|cluster| cluster.id.to_string());
        if cluster_id.is_some() && request.cluster_id == cluster_id {
            peers.told_address(request.node_id, &request.address);
        }
        let status = status.peek().clone();
        Ok(Response::new(proto::IdentifyReply {
            report: knows_probes().then(|| Report::own(peers, &status).into()),
            unreachable: peers.links().unreachable(),
            restore: peers.guard().origin().to_wire(&status),
            heard_leader: heard_leader(peers, &status),
            cluster_name: config.cluster_name.clone(),
            node_id: config.node_id,
            cluster_id,
            pristine: store.is_pristine(),
            initial_members: config.initial_members.clone(),
            voters: status.voters,
            learners: status.learners,
            last_log_id: store.last_log_id().as_ref().map(wire::log_id),
            leader: status.leader,
            founding_terms: config.founding_terms.clone(),
            supported_version: config.support.version,
            program: config.support.program.clone(),
            settings: peers.versions().own().settings,
            // Two of these replies can share a packet, which would then hide the injected bug.
            description: peers
                .versions()
                .own_description()
                .filter(|_| !planted::PartialBug::SmallProbes.is_injected()),
            address: Some(config.advertise.clone()),
            run: Some(peers.run()),
            client_address: config.client_address.clone(),
            term: Some(status.term),
            disk_full: Some(status.disk_full),
            obstacle: peers.book().obstacle(request.node_id),
            integrity: Some(peers.integrity().into()),
            joins: !config.join.is_empty(),
            holds: peers.controls().read(|controls| controls.holds.clone()),
        }))
    }

    type ProbeStream = Pin<Box<dyn Stream<Item = Result<proto::ProbeReply, Status>> + Send>>;

    async fn probe(
        &self,
        request: Request<Streaming<proto::ProbeRequest>>,
    ) -> Result<Response<Self::ProbeStream>, Status> {
        if !knows_probes() {
            return Err(Status::unimplemented("this release does not support the request"));
        }
        let caller = identity::caller(request.metadata()).map(|(node_id, _)| node_id);
        let requests = self.check(request)?;
        let (peers, status) = (self.context.peers.clone(), self.context.status.clone());
        let mut endings = peers.endings().watch();
        endings.mark_changed();
        let mut evidence = peers.standing().watch_evidence();
        evidence.mark_changed();
        let mut controls = peers.controls().watch();
        controls.mark_changed();
        let replies = requests.map(move |request| {
            let summary = (!request?.padding.is_empty()).then(|| proto::Summary {
                plan: peers.autopilot().plan(),
                ..peers.guard().summary()
            });
            let controls = Some(controls.peek_and_update())
                .filter(|it| it.has_changed())
                .map(|it| it.clone());
            let status = status.peek();
            let mut report = Report::own(&peers, &status);
            // A replica that was removed while it was down has to miss its leader, or it never finds that out.
            report.leads &= caller.is_some_and(|caller| status.address_of(caller).is_some());
            let report = Some(report.into());
            let evidence = Some(evidence.peek_and_update())
                .filter(|it| it.has_changed())
                .map(|it| it.clone());
            let endings = endings.peek_and_update();
            let endings = if endings.has_changed() {
                endings.clone()
            } else {
                BTreeMap::new()
            };
            Ok(proto::ProbeReply {
                report,
                endings,
                evidence,
                summary,
                controls,
                progress: Some(peers.store().durable_progress().into()),
            })
        });
        Ok(Response::new(Box::pin(replies)))
    }

    async fn adopt(&self, request: Request<proto::AdoptRequest>) -> Result<Response<proto::AdoptReply>, Status> {
        let Context { config, store, .. } = &self.context;
        let request = request.into_inner();
        if request.cluster_name != config.cluster_name || request.to_node != config.node_id {
            return Err(Status::failed_precondition(format!(
                "the request is for node {} of cluster '{}', this is node {} of cluster '{}'",
                request.to_node, request.cluster_name, config.node_id, config.cluster_name
            )));
        }
        let id: ClusterId = request
            .cluster_id
            .parse()
            .map_err(|error| Status::invalid_argument(format!("cluster id '{}': {error}", request.cluster_id)))?;
        match store.cluster() {
            Some(cluster) if cluster.id == id => {}
            Some(cluster) => {
                let text = format!("this replica belongs to cluster {}, not {id}", cluster.id);
                return Err(Status::failed_precondition(text));
            }
            None if !config.join.is_empty() || !store.is_pristine() => {
                return Err(Status::failed_precondition("this replica is not waiting for bootstrap"));
            }
            // Durable before the answer: the founder lets nobody vote before all have answered.
            None => {
                store
                    .save_cluster(ClusterRecord::adopted(id))
                    .await
                    .map_err(unavailable)?;
                store.counters().count(Event::ClustersAdopted);
                tracing::info!(node_id = config.node_id, cluster_id = %id, "became a member of a new cluster");
            }
        }
        Ok(Response::new(proto::AdoptReply {}))
    }

    async fn admit(&self, request: Request<proto::AdmitRequest>) -> Result<Response<proto::AdmitReply>, Status> {
        let proto::AdmitRequest {
            node_id,
            supported_version: version,
            program,
            settings,
            run,
        } = request.into_inner();
        let support = Support {
            version,
            program,
            settings,
        };
        // A replica that does not know of its successors cannot answer for them, so a quorum has to confirm this one.
        self.context.read_index.get().await.map_err(unavailable)?;
        let admitted = self.context.peers.versions().admit(node_id, &support);
        admitted.map_err(|refused| Status::failed_precondition(refused.to_string()))?;
        let known = self.context.raft.with_raft_state(move |state| {
            let membership = state.membership_state.effective().membership();
            let is_voter = membership.voter_ids().any(|voter| voter == node_id);
            // A replaced voter recovers like a voter, and so learns that it must not ask for its promotion.
            let was_voter = Annotations::of(membership).spares.contains(&node_id);
            (is_voter || was_voter, removed_ids(membership).contains(&node_id))
        });
        let (is_voter, was_removed) = known.await.map_err(unavailable)?;
        if was_removed {
            return Err(Status::failed_precondition(removed::refusal(node_id)));
        }
        let cluster = self.context.store.cluster();
        let cluster = cluster.ok_or_else(|| Status::unavailable("this replica is not in a cluster yet"))?;
        let incarnation = match is_voter {
            true => None,
            false => {
                let term = self.context.status.peek().term;
                let issued = self.context.admissions.of(node_id, run, term);
                Some(wire::incarnation(
                    *issued.get_or_try_init(|| self.admit_directory(node_id, run)).await?,
                ))
            }
        };
        Ok(Response::new(proto::AdmitReply {
            incarnation,
            cluster_id: cluster.id.to_string(),
            is_voter,
        }))
    }

    async fn vote(&self, request: Request<proto::VoteRequest>) -> Result<Response<proto::VoteReply>, Status> {
        let message = self.check(request)?;
        let request = screening::vote(&self.context.peers, message)?;
        // Releases up to 0.2.0 campaign by their own timers, and expect the lease to have ended by then.
        let response = match message.leadership_transfer || self.context.elector.wants_election() {
            true => vote_despite_lease(&self.context.raft, self.context.store.vote(), request).await,
            false => self.context.raft.vote(request).await,
        };
        let response = response.map_err(unavailable)?;
        if !response.vote_granted {
            self.count(Event::VotesRefused);
        }
        Ok(Response::new(wire::vote_reply(&response)))
    }

    async fn pre_vote(&self, request: Request<proto::VoteRequest>) -> Result<Response<proto::VoteReply>, Status> {
        let request = screening::vote(&self.context.peers, self.check(request)?)?;
        let response = match self.context.store.vote() {
            // As in `vote`: openraft would answer by its lease.
            Some(own) if self.context.elector.wants_election() => {
                let last_log_id = self.context.store.last_log_id();
                VoteResponse::new(
                    own,
                    last_log_id,
                    request.vote >= own && request.last_log_id >= last_log_id,
                )
            }
            _ => self.context.raft.pre_vote(request).await.map_err(unavailable)?,
        };
        if !response.vote_granted {
            self.count(Event::PreVotesRefused);
        }
        Ok(Response::new(wire::vote_reply(&response)))
    }

    async fn append(&self, request: Request<proto::AppendRequest>) -> Result<Response<proto::AppendReply>, Status> {
        let request = screening::append(&self.context.peers, self.check(request)?)?;
        self.context.peers.contact().heard();
        let result = self.context.raft.append_entries(request).await.map_err(unavailable)?;
        if matches!(result, Err(AppendError::Conflict { .. })) {
            self.count(Event::AppendsRefused);
        }
        Ok(Response::new(wire::append_reply(&result)))
    }

    type AppendStreamStream = Pin<Box<dyn Stream<Item = Result<proto::AppendReply, Status>> + Send>>;

    async fn append_stream(
        &self,
        request: Request<Streaming<proto::AppendRequest>>,
    ) -> Result<Response<Self::AppendStreamStream>, Status> {
        let node_id = self.context.config.node_id;
        let messages = self.check(request)?;
        let peers = self.context.peers.clone();
        let status = self.context.status.clone();
        // The first broken message ends the stream; what came before it counts.
        let requests = messages.scan(None, move |committed, message| {
            peers.contact().heard();
            let mut parsed = message.and_then(|message| screening::append(&peers, message));
            if let Ok(request) = &parsed
                && committed
                    .replace(request.leader_commit)
                    .is_some_and(|before| before < request.leader_commit)
            {
                crate::liveness::probes::saw_commit(&peers, request.vote);
            }
            if is_planted(Bug::SkipTermCheck) {
                parsed = parsed.map(|request| crate::planted_bugs::as_of_leader(request, status.peek().vote));
            }
            let parsed = parsed.inspect_err(|status| {
                tracing::info!(node_id, reason = status.message(), "a replication stream ended");
            });
            std::future::ready(parsed.ok())
        });
        let replies = self.context.raft.stream_append(requests);
        let counters = self.context.store.counters().clone();
        let replies = replies.map(move |reply| match reply {
            Ok(result) => {
                if matches!(result, Err(AppendError::Conflict { .. })) {
                    counters.count(Event::AppendsRefused);
                }
                Ok(wire::append_reply(&result))
            }
            Err(fatal) => Err(unavailable(fatal)),
        });
        Ok(Response::new(Box::pin(super::commits::without_repeats(Box::pin(
            replies,
        )))))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<proto::SnapshotChunk>>,
    ) -> Result<Response<proto::SnapshotReply>, Status> {
        let chunks = self.check(request)?;
        self.snapshots.take(chunks).await.map(Response::new)
    }

    async fn transfer_leader(
        &self,
        request: Request<proto::TransferLeaderRequest>,
    ) -> Result<Response<proto::TransferLeaderReply>, Status> {
        let request = self.check(request)?;
        let from_leader = wire::parse_vote(request.from_leader)?;
        if let Some(proto::Nomination { leader_is_dead }) = request.nomination {
            self.context.elector.campaign(from_leader, leader_is_dead).await;
            return Ok(Response::new(proto::TransferLeaderReply { refused: None }));
        }
        let chosen = request.chosen.map(|it| proto::Controls {
            transfer: Some(it),
            ..Default::default()
        });
        self.context.peers.controls().merge(chosen);
        let (counters, term) = (self.context.store.counters(), from_leader.leader_id.term);
        // The request also reaches those who shall not campaign.
        if request.to_node == self.context.config.node_id {
            counters.expect_campaign(term, Some(Cause::Transfer));
        }
        let request = TransferLeaderRequest::new(
            from_leader,
            request.to_node,
            request.last_log_id.map(wire::parse_log_id),
        );
        let response = self
            .context
            .raft
            .handle_transfer_leader(request)
            .await
            .map_err(unavailable)?;
        if response.is_err() {
            counters.expect_campaign(term, None);
        }
        Ok(Response::new(proto::TransferLeaderReply {
            refused: response.err().map(|error| error.to_string()),
        }))
    }

    async fn stored_vote(
        &self,
        request: Request<proto::StoredVoteRequest>,
    ) -> Result<Response<proto::StoredVoteReply>, Status> {
        let proto::StoredVoteRequest {} = self.check(request)?;
        // Whoever was given a later vote, was given it after it was stored: reads rest on this order.
        Ok(Response::new(proto::StoredVoteReply {
            vote: self.context.store.vote().as_ref().map(wire::vote),
        }))
    }

    async fn read_index(
        &self,
        request: Request<proto::ReadIndexRequest>,
    ) -> Result<Response<proto::ReadIndexReply>, Status> {
        let proto::ReadIndexRequest {} = self.check(request)?;
        match self.context.read_index.get().await {
            Ok(log_id) => Ok(Response::new(proto::ReadIndexReply {
                log_id: Some(wire::log_id(&log_id)),
            })),
            Err(error @ ReadError::NotLeader { .. }) => Err(Status::failed_precondition(error.to_string())),
            Err(error) => Err(unavailable(error)),
        }
    }

    async fn relay(
        &self,
        request: Request<Streaming<proto::RelayRequest>>,
    ) -> Result<Response<proto::RelayReply>, Status> {
        let caller = identity::caller(request.metadata()).map(|(node_id, _)| node_id);
        let requests = self.check(request)?;
        let commands = tokio_stream::StreamExt::map_while(requests, |request| Some(request.ok()?.command));
        let applied = caller.map(|caller| self.context.peers.awaited_commits().of(caller));
        let failure = crate::proposals::relay::propose_all(&self.context.proposer, commands, applied).await;
        Ok(Response::new(proto::RelayReply { failure }))
    }

    type TunnelStream = Pin<Box<dyn Stream<Item = Result<proto::TunnelPiece, Status>> + Send>>;

    async fn tunnel(
        &self,
        request: Request<Streaming<proto::TunnelPiece>>,
    ) -> Result<Response<Self::TunnelStream>, Status> {
        let caller = identity::caller(request.metadata()).map(|(node_id, _)| node_id);
        let pieces = self.check(request)?;
        let caller = caller.ok_or_else(|| Status::unauthenticated("the request does not name its caller"))?;
        self.context.peers.tunnels().answer(caller, pieces).map(Response::new)
    }

    async fn rehearse(
        &self,
        request: Request<proto::RehearseRequest>,
    ) -> Result<Response<proto::RehearseReply>, Status> {
        let proto::RehearseRequest { since_version } = self.check(request)?;
        if since_version > self.context.config.support.version {
            return Err(Status::unimplemented("this release does not support the request"));
        }
        Ok(Response::new(proto::RehearseReply {}))
    }
}
