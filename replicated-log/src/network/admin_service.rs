//! Answers operators' tools.

use std::collections::BTreeMap;

use seams::Peek;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use super::proto::admin_server::Admin;
use super::server::Context;
use super::{LEADER_ADDRESS, identity, proto};
use crate::NodeId;
use crate::autopilot::controls::OPERATOR;
use crate::autopilot::spares;
use crate::error::MembershipError;
use crate::integrity::scrub::scrub;
use crate::membership::versions::Survey;
use crate::membership::{changes, versions};
use crate::status::Role;

pub(super) struct AdminService(Context);

impl AdminService {
    pub(super) fn new(context: Context) -> Self {
        AdminService(context)
    }

    fn check(&self, metadata: &MetadataMap) -> Result<(), Status> {
        identity::check_admin(metadata, &self.0.store, self.0.peers.refusals())
    }

    fn reply(&self, result: Result<(), MembershipError>) -> Result<Response<proto::MembershipReply>, Status> {
        let Err(error) = result else {
            return Ok(Response::new(proto::MembershipReply {}));
        };
        let text = error.to_string();
        Err(match error {
            MembershipError::NotLeader { leader } => {
                let mut status = Status::failed_precondition(text);
                let address = leader.and_then(|leader| self.0.peers.address_of(leader));
                if let Some(Ok(address)) = address.map(|address| address.parse()) {
                    status.metadata_mut().insert(LEADER_ADDRESS, address);
                }
                status
            }
            MembershipError::Rejected { .. } => Status::invalid_argument(text),
            MembershipError::Unavailable { .. } => Status::unavailable(text),
            MembershipError::Unknown => Status::deadline_exceeded(text),
            MembershipError::Fatal { .. } => Status::internal(text),
        })
    }
}

/// What the members have answered in this term.
fn support(survey: &Survey, term: u64) -> BTreeMap<NodeId, proto::Support> {
    let answered = survey.members.iter().filter(|_| survey.term == term);
    let answered = answered.filter_map(|(node_id, support)| {
        let support = support.clone()?;
        Some((
            *node_id,
            proto::Support {
                supported_version: support.version,
                program: support.program,
            },
        ))
    });
    answered.collect()
}

#[tonic::async_trait]
impl Admin for AdminService {
    async fn status(&self, request: Request<proto::StatusRequest>) -> Result<Response<proto::StatusReply>, Status> {
        self.check(request.metadata())?;
        let status = self.0.status.peek().clone();
        let others = status.members().filter(|(member, _)| *member != status.node_id);
        let answers = others.map(|(member, _)| (member, !status.silent.contains(&member)));
        Ok(Response::new(proto::StatusReply {
            answers: answers.filter(|_| status.is_leader()).collect(),
            spares: spares(&self.0, &status),
            removed: status.removed.iter().copied().collect(),
            notices: status.notices.clone(),
            node_id: status.node_id,
            cluster_id: status.cluster_id,
            term: status.term,
            role: match status.role {
                Role::Learner => "learner",
                Role::Follower => "follower",
                Role::Candidate => "candidate",
                Role::Leader => "leader",
            }
            .to_owned(),
            leader: status.leader,
            last_log_index: status.last_log,
            committed_index: status.committed.map(|position| position.index),
            applied_index: status.applied.map(|position| position.index),
            snapshot_index: status.snapshot.map(|position| position.index),
            purged_index: status.purged.map(|position| position.index),
            voters: status.voters,
            learners: status.learners,
            matched_index: status
                .matched
                .into_iter()
                .filter_map(|(id, index)| Some((id, index?)))
                .collect(),
            disk_full: status.disk_full,
            fatal: status.fatal,
            version: self.0.peers.versions().reached(),
            support: support(&self.0.peers.versions().survey().peek(), status.term),
        }))
    }

    async fn scrub(&self, request: Request<proto::ScrubRequest>) -> Result<Response<proto::ScrubReply>, Status> {
        self.check(request.metadata())?;
        let context = self.0.clone();
        // In a task, so that a caller who disconnects does not interrupt a repair. A failed one is retried in the background.
        let scrubbed = seams::spawn(async move {
            scrub(&context)
                .await
                .inspect_err(|_| context.peers.guard().request_scrub())
        });
        let repaired = scrubbed.await.map_err(super::unavailable)?.map_err(Status::data_loss)?;
        Ok(Response::new(proto::ScrubReply { repaired }))
    }

    async fn add_learner(
        &self,
        request: Request<proto::AddLearnerRequest>,
    ) -> Result<Response<proto::MembershipReply>, Status> {
        self.check(request.metadata())?;
        let proto::AddLearnerRequest { node_id, address } = request.into_inner();
        let added = match versions::admit(&self.0.peers, node_id, &address).await {
            Ok(()) => changes::add_learner(&self.0.raft, node_id, address).await,
            refused => refused,
        };
        self.reply(added)
    }

    async fn promote(
        &self,
        request: Request<proto::PromoteRequest>,
    ) -> Result<Response<proto::MembershipReply>, Status> {
        self.check(request.metadata())?;
        self.reply(changes::promote(&self.0.raft, &self.0.peers, request.get_ref().node_id).await)
    }

    async fn remove(&self, request: Request<proto::RemoveRequest>) -> Result<Response<proto::MembershipReply>, Status> {
        self.check(request.metadata())?;
        self.reply(changes::remove(&self.0.raft, &self.0.peers, request.get_ref().node_id).await)
    }

    async fn transfer_leadership(
        &self,
        request: Request<proto::TransferLeadershipRequest>,
    ) -> Result<Response<proto::MembershipReply>, Status> {
        self.check(request.metadata())?;
        let (Context { raft, pause, peers, .. }, to) = (&self.0, request.get_ref().to);
        let successor = match changes::await_successor(raft, peers, to).await {
            Ok(successor) => successor,
            Err(error) => return self.reply(Err(error)),
        };
        let status = self.0.status.peek().clone();
        if let Some(to) = to.filter(|to| status.is_leader() && status.voters.contains_key(to)) {
            let now = peers.seams().clock.now_micros();
            peers.controls().update(|controls| {
                controls.transfer = Some(proto::Transfer { term: status.term, to });
                controls.record(now, OPERATOR, &format!("transfer the leadership to node {to}"), "");
            });
        }
        self.reply(changes::transfer_leadership(raft, pause, peers, &status, Some(successor)).await)
    }
}
