//! The three gRPC services of a running replica. They route each call to its subject, and decide nothing.
//!
//! The services are part of the protocol between releases, and each spans several subjects.

pub(crate) mod admin;
pub(crate) mod identify;
pub(crate) mod peer;
pub(crate) mod repair;

use std::sync::Arc;

use tonic::codegen::Service;

use self::admin::AdminService;
use self::peer::PeerService;
use self::repair::RepairService;
use crate::transport::MESSAGE_BYTES_MAX;
use crate::transport::proto::admin_server::{self, AdminServer};
use crate::transport::proto::peer_server::PeerServer;
use crate::transport::proto::repair_server::{self, RepairServer};
use crate::transport::server::{Routes, service_of};

pub(crate) fn routes(peer: PeerService, admin: AdminService, repair: RepairService) -> Routes {
    let peer = PeerServer::new(peer)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let (admin, repair) = (AdminServer::new(admin), RepairServer::new(repair));
    Arc::new(move |request| match service_of(&request) {
        Some(repair_server::SERVICE_NAME) => repair.clone().call(request),
        Some(admin_server::SERVICE_NAME) => admin.clone().call(request),
        _ => peer.clone().call(request),
    })
}
