//! Passes each call of an operator's tool on to the subject that serves it.

use std::sync::Arc;

use seams::Peek;
use tokio::sync::watch;
use tonic::{Request, Response, Status};

use crate::autopilot::Observer;
use crate::error::MembershipError;
use crate::handover::Handover;
use crate::integrity::scrub::Scrubber;
use crate::membership::admission::Admission;
use crate::membership::changes::Changes;
use crate::membership::versions::Versions;
use crate::status::Role;
use crate::transport::proto::admin_server::Admin;
use crate::transport::{Gate, LEADER_ADDRESS, Transport, proto};

pub(crate) struct AdminService {
    pub(crate) gate: Arc<Gate>,
    pub(crate) transport: Transport,
    pub(crate) scrubber: Arc<Scrubber>,
    pub(crate) versions: Versions,
    pub(crate) admission: Arc<Admission>,
    pub(crate) changes: Changes,
    pub(crate) handover: Arc<Handover>,
    pub(crate) observer: Arc<Observer>,
    pub(crate) status: watch::Receiver<crate::status::Status>,
}

impl AdminService {
    fn reply(&self, result: Result<(), MembershipError>) -> Result<Response<proto::MembershipReply>, Status> {
        let Err(error) = result else {
            return Ok(Response::new(proto::MembershipReply {}));
        };
        let text = error.to_string();
        Err(match error {
            MembershipError::NotLeader { leader } => {
                let mut status = Status::failed_precondition(text);
                let address = leader.and_then(|leader| self.transport.address_of(leader));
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

#[tonic::async_trait]
impl Admin for AdminService {
    async fn status(&self, request: Request<proto::StatusRequest>) -> Result<Response<proto::StatusReply>, Status> {
        self.gate.check_admin(request)?;
        let status = self.status.peek().clone();
        let others = status.members().filter(|(member, _)| *member != status.node_id);
        let answers = others.map(|(member, _)| (member, !status.silent.contains(&member)));
        Ok(Response::new(proto::StatusReply {
            answers: answers.filter(|_| status.is_leader()).collect(),
            spares: self.observer.spares(&status),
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
            version: self.versions.reached(),
            support: self.versions.support_in(status.term),
        }))
    }

    async fn scrub(&self, request: Request<proto::ScrubRequest>) -> Result<Response<proto::ScrubReply>, Status> {
        self.gate.check_admin(request)?;
        Arc::clone(&self.scrubber).answer().await.map(Response::new)
    }

    async fn add_learner(
        &self,
        request: Request<proto::AddLearnerRequest>,
    ) -> Result<Response<proto::MembershipReply>, Status> {
        let proto::AddLearnerRequest { node_id, address } = self.gate.check_admin(request)?;
        self.reply(self.admission.add_learner(node_id, address).await)
    }

    async fn promote(
        &self,
        request: Request<proto::PromoteRequest>,
    ) -> Result<Response<proto::MembershipReply>, Status> {
        self.reply(self.changes.promote(self.gate.check_admin(request)?.node_id).await)
    }

    async fn remove(&self, request: Request<proto::RemoveRequest>) -> Result<Response<proto::MembershipReply>, Status> {
        self.reply(self.changes.remove(self.gate.check_admin(request)?.node_id).await)
    }

    async fn transfer_leadership(
        &self,
        request: Request<proto::TransferLeadershipRequest>,
    ) -> Result<Response<proto::MembershipReply>, Status> {
        self.reply(self.handover.answer(self.gate.check_admin(request)?.to).await)
    }
}
