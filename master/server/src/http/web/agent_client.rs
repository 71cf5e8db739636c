//! Requests to an agent on behalf of one reader, so that the agent's own authentication and ACLs apply.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use libprocess::{ClientError, HttpClient, HttpResponse, Request};
use prost::Message;
use proto::v1::agent::Call;

use super::Web;
use super::query::Query;
use crate::actor::Context;
use crate::security::identities::{self, Failure};

const PROTOBUF: &str = "application/x-protobuf";
const NEXT_OFFSET_HEADER: &str = "Mesoraft-Next-Offset";
/// Time limit of one request.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Not `Debug`: it holds a credential.
pub(super) struct AgentClient {
    context: Arc<Context>,
    client: HttpClient,
    address: String,
    /// The reader's header.
    authorization: Option<String>,
    /// The agent has asked for credentials. None are sent until then.
    pub(super) is_challenged: bool,
    /// Whether only agents with a credential can register. Any other could be there to collect passwords.
    is_trusted: bool,
    /// From the last response: where output continues whose requested part has been discarded.
    pub(super) next_offset: Option<u64>,
}

impl AgentClient {
    pub(super) fn new(web: &Web, query: &Query, address: String) -> Self {
        AgentClient {
            context: web.context.clone(),
            client: web.client.clone(),
            address,
            authorization: query.authorization.clone(),
            is_challenged: false,
            is_trusted: web.context.authenticates_agents(),
            next_offset: None,
        }
    }

    /// [`AgentClient::request`] for a call of the operator API.
    pub(super) async fn call(&mut self, call: &Call, bytes_max: usize) -> Result<(u16, Bytes), HttpResponse> {
        let request = || Request::post("/api/v1", PROTOBUF, call.encode_to_vec()).header("Accept", PROTOBUF);
        self.request(request, bytes_max).await
    }

    /// The status and body of the response. Errors: the response for the reader if the agent sent none.
    pub(super) async fn request(
        &mut self,
        request: impl Fn() -> Request,
        bytes_max: usize,
    ) -> Result<(u16, Bytes), HttpResponse> {
        let (status, body) = self.send(request(), bytes_max).await?;
        if status == 401 && self.is_trusted && !self.is_challenged && self.authorization.is_some() {
            self.is_challenged = true;
            return self.send(request(), bytes_max).await;
        }
        Ok((status, body))
    }

    /// A new grant for each request, because a reader may follow a file for days.
    fn proof(&self, header: &str) -> Result<String, HttpResponse> {
        let authentication = &self.context.authentication;
        let is_issued = || authentication.verify(Some(header)).is_some_and(|it| it.is_issued);
        match identities::grant(&self.context, header, &self.address) {
            Ok(Some(grant)) => Ok(format!("Bearer {grant}")),
            Ok(None) if is_issued() => Err(HttpResponse::text(
                403,
                "This agent has not joined with a token, so it accepts only its --http_credentials.",
            )),
            Ok(None) => Ok(header.to_owned()),
            Err(Failure::Unauthenticated) => Err(self.unauthorized()),
            Err(failure) => Err(HttpResponse::text(
                502,
                format!("The leader cannot read from the agent: {failure}."),
            )),
        }
    }

    async fn send(&mut self, mut request: Request, bytes_max: usize) -> Result<(u16, Bytes), HttpResponse> {
        if let Some(authorization) = self.authorization.as_ref().filter(|_| self.is_challenged) {
            request = request.header("Authorization", self.proof(authorization)?);
        }
        let exchange = async {
            let response = self.client.request(&self.address, request).await?;
            self.next_offset = response
                .headers
                .get(NEXT_OFFSET_HEADER)
                .and_then(|next| next.parse().ok());
            Ok::<_, ClientError>((response.status, response.body.collect(bytes_max).await?))
        };
        match tokio::time::timeout(TIMEOUT, exchange).await {
            Ok(answer) => answer
                .map_err(|error| HttpResponse::text(502, format!("The leader cannot read from the agent: {error}."))),
            Err(_) => Err(HttpResponse::text(
                504,
                format!("The agent at {} did not respond within {TIMEOUT:?}.", self.address),
            )),
        }
    }

    /// The response for the reader after a `401` from the agent.
    pub(super) fn unauthorized(&self) -> HttpResponse {
        if !self.is_trusted {
            HttpResponse::text(
                403,
                "The agent requires your credentials. Masters forward them only while they enforce \
                 --authenticate_agents.",
            )
        } else if self.is_challenged {
            HttpResponse::text(
                403,
                "The agent does not accept your credentials; see its --http_credentials.",
            )
        } else {
            HttpResponse::text(401, "The agent requires your credentials.")
                .header("WWW-Authenticate", "Basic realm=\"mesos-agent-readwrite\"")
        }
    }
}
