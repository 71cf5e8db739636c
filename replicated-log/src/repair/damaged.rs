//! What a replica serves while it is being repaired: its fragments, and the operator's controls. It takes no part in Raft.

use std::collections::BTreeSet;
use std::sync::Arc;

use seams::Peek;
use tokio::sync::watch;
use tonic::codegen::Service;
use tonic::{Request, Response, Status};

use super::source::replies;
use crate::controls::ControlStore;
use crate::status::repair::Repair;
use crate::storage::directory::Directory;
use crate::storage::fragments::Fragments;
use crate::storage::log_store::NodeRecord;
use crate::transport::Replies;
use crate::transport::identity::FROM_ADDRESS;
use crate::transport::proto;
use crate::transport::proto::repair_server::{self, RepairServer, SERVICE_NAME};
use crate::transport::server::{Routes, service_of};
use crate::types::history::History;

/// Addresses that a damaged replica remembers.
const ADDRESSES_MAX: usize = 64;

/// A replica that is being repaired. Clones share their state.
#[derive(Clone)]
pub(super) struct Damaged {
    pub(super) node: NodeRecord,
    pub(super) run: u64,
    pub(super) data: Directory,
    pub(super) repair: Repair,
    pub(super) controls: ControlStore,
    pub(super) history: History,
    pub(super) log: watch::Sender<Fragments>,
    /// Where other members may be.
    pub(super) addresses: watch::Sender<BTreeSet<String>>,
}

impl Damaged {
    pub(super) fn routes(&self) -> Routes {
        let (damaged, repair) = (self.clone(), RepairServer::new(self.clone()));
        Arc::new(move |request| {
            if service_of(&request) == Some(SERVICE_NAME) {
                return repair.clone().call(request);
            }
            let caller = request
                .headers()
                .get(FROM_ADDRESS)
                .and_then(|address| address.to_str().ok());
            Box::pin(std::future::ready(Ok(damaged.reject(caller).into_http())))
        })
    }

    fn description(&self) -> proto::DescribeReply {
        proto::DescribeReply {
            restore: None,
            history: Some(self.history.clone().into()),
            controls: Some(self.controls.get()),
            node_id: self.node.node_id,
            cluster_name: self.node.cluster_name.clone(),
            cluster_id: self.log.peek().cluster.as_ref().map(|cluster| cluster.id.to_string()),
            run: self.run,
            leads: false,
        }
    }

    /// The reply to every Raft request. Its callers may be the only members that this replica learns of.
    fn reject(&self, caller: Option<&str>) -> Status {
        if let Some(caller) = caller {
            self.addresses
                .send_if_modified(|known| known.len() < ADDRESSES_MAX && known.insert(caller.to_owned()));
        }
        Status::unavailable(
            self.repair
                .progress()
                .unwrap_or_else(|| "this replica is starting".into()),
        )
    }
}

#[tonic::async_trait]
impl repair_server::Repair for Damaged {
    async fn describe(&self, _: Request<proto::DescribeRequest>) -> Result<Response<proto::DescribeReply>, Status> {
        Ok(Response::new(self.description()))
    }

    async fn control(&self, request: Request<proto::ControlRequest>) -> Result<Response<proto::ControlReply>, Status> {
        self.controls.accept(request.into_inner()).await?;
        let (addresses, node_id) = (Vec::from_iter(self.addresses.peek().clone()), self.node.node_id);
        let plan = self
            .repair
            .progress()
            .map(|progress| format!("node {node_id} {progress}"));
        Ok(Response::new(
            self.description().into_control_reply(addresses, Vec::from_iter(plan)),
        ))
    }

    type FetchStream = Replies<proto::FetchReply>;

    async fn fetch(&self, request: Request<proto::FetchRequest>) -> Result<Response<Self::FetchStream>, Status> {
        let request = request.into_inner();
        self.description().check_cluster(&request)?;
        let gaps = request.gaps.ok_or_else(|| self.reject(None))?;
        let mut log = self.log.peek().clone();
        log.restrict_to(&gaps);
        Ok(Response::new(replies(log, None, self.data.clone())))
    }
}
