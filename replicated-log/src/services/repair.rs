//! The calls that a replica also answers while it is being repaired. This is the one that runs.

use std::sync::Arc;

use seams::Peek;
use tonic::{Request, Response, Status};

use crate::autopilot::Board;
use crate::repair::source::Source;
use crate::transport::proto::repair_server::Repair;
use crate::transport::{Replies, proto};

pub(crate) struct RepairService {
    pub(crate) source: Source,
    pub(crate) board: Arc<Board>,
}

#[tonic::async_trait]
impl Repair for RepairService {
    async fn describe(&self, _: Request<proto::DescribeRequest>) -> Result<Response<proto::DescribeReply>, Status> {
        Ok(Response::new(self.source.description()))
    }

    async fn control(&self, request: Request<proto::ControlRequest>) -> Result<Response<proto::ControlReply>, Status> {
        self.source.controls.accept(request.into_inner()).await?;
        let addresses = Vec::from_iter(
            self.source
                .status
                .peek()
                .members()
                .map(|(_, address)| address.to_owned()),
        );
        Ok(Response::new(
            self.source
                .description()
                .into_control_reply(addresses, self.board.plan()),
        ))
    }

    type FetchStream = Replies<proto::FetchReply>;

    async fn fetch(&self, request: Request<proto::FetchRequest>) -> Result<Response<Self::FetchStream>, Status> {
        self.source.fetch(request.into_inner()).await.map(Response::new)
    }
}
