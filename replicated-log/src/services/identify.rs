//! The reply to `Identify`, in which a replica says who it is. Most subjects contribute to it, and any caller gets it.

use std::sync::Arc;

use seams::{Clock, Peek};
use tokio::sync::watch;

use crate::config::ReplicaConfig;
use crate::controls::ControlStore;
use crate::integrity::Guard;
use crate::liveness::monitor::Monitor;
use crate::membership::restore::Origin;
use crate::membership::versions::Versions;
use crate::status::Status;
use crate::storage::log_store::LogStore;
use crate::transport::{Transport, proto, wire};

/// Where the parts of the reply come from.
pub(crate) struct Identity {
    pub(crate) config: Arc<ReplicaConfig>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) store: LogStore,
    pub(crate) transport: Transport,
    pub(crate) controls: ControlStore,
    pub(crate) monitor: Monitor,
    pub(crate) guard: Arc<Guard>,
    pub(crate) origin: Origin,
    pub(crate) versions: Versions,
    pub(crate) status: watch::Receiver<Status>,
}

impl Identity {
    pub(super) fn answer(&self, request: &proto::IdentifyRequest) -> proto::IdentifyReply {
        let Identity { config, store, .. } = self;
        tracing::debug!(
            node_id = config.node_id,
            from = request.node_id,
            "received an identify request"
        );
        let cluster_id = store.cluster().map(|cluster| cluster.id.to_string());
        if cluster_id.is_some() && request.cluster_id == cluster_id {
            self.transport.told_address(request.node_id, &request.address);
        }
        let status = self.status.peek().clone();
        proto::IdentifyReply {
            report: Some(self.monitor.report(&status).into()),
            unreachable: self.monitor.links().unreachable(),
            restore: self.origin.to_wire(&status),
            heard_leader: self.monitor.heard_leader(&status),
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
            settings: self.versions.own().settings,
            // Two of these replies can share a packet, which would then hide the injected bug.
            description: self
                .versions
                .own_description()
                .filter(|_| !planted::Bug::PartialSmallProbes.is_injected()),
            address: Some(config.advertise.clone()),
            run: Some(self.transport.run()),
            client_address: config.client_address.clone(),
            term: Some(status.term),
            disk_full: Some(status.disk_full),
            obstacle: self.transport.book().obstacle(request.node_id),
            integrity: Some(self.guard.integrity(self.clock.now_micros()).into()),
            joins: !config.join.is_empty(),
            holds: self.controls.read(|controls| controls.holds.clone()),
        }
    }
}
