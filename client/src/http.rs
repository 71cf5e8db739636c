//! The few HTTP exchanges this library makes, over `libprocess`'s HTTP client.
//!
//! What is certain about a failed exchange is in its type: [`HttpError::NotSent`] or [`HttpError::Lost`]. Nothing is
//! repeated and no redirect followed here.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use credentials::{Credential, ExposeSecret, SecretString, basic_authorization};
use libprocess::{Answer, BodyReader, ClientError, HttpClient, Request, Response};
use prost::Message;
use proto::json::JsonMessage;
use proto::recordio;
use seams::Seams;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::cluster::Cluster;
use crate::encoding::Encoding;
use crate::masters::MasterList;
use crate::outcome::CallOutcome;

/// Most bytes of an answer that is read whole (the state of a large cluster); protects memory from a broken peer.
const BODY_BYTES_MAX: usize = 1 << 30;
/// Most bytes of an error's text.
const ERROR_BYTES_MAX: usize = 64 * 1024;
/// Longest time for reading an error's text.
const ERROR_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest wait for the answer to a call: a master answers once the call is committed.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// Bytes of calls for which one more second is allowed. Far below the speed of any link: the buffers of the kernel hide the
/// progress of an upload, and pipelined calls wait for a commit after every 32 KiB.
const CALL_BYTES_PER_SECOND: usize = 8 * 1024;
/// About the size of the head of a call.
const CALL_HEAD_BYTES: usize = 256;
/// Texts of a `503` to a call that was not looked at.
const NOT_LOOKED_AT: [&str; 2] = ["No leader elected", "Master has not finished recovery"];
/// How a `503` begins whose call was looked at and certainly not carried out.
const NOT_CARRIED_OUT: &str = "The call was not carried out";
/// Largest event; offers of thousands of agents come in one.
const EVENT_BYTES_MAX: usize = 256 << 20;

/// Who leads is told to everybody; clients ask for it all the time, and need not show their secret with it.
pub(crate) const OPEN_PATH: &str = "/redirect";

/// Bypasses a relay. This client follows the leader itself, which is faster.
pub(crate) const DIRECT: &str = "Mesoraft-Direct";
/// Asks a follower to forward a request of the scheduler API.
pub(crate) const FORWARD: &str = "Mesoraft-Forward";
/// Names the master for which a request to a gateway is meant.
const FORWARD_TO: &str = "Mesoraft-Forward-To";

/// An HTTP client; clones share its idle connections.
#[derive(Clone, Debug)]
pub(crate) struct Http {
    client: HttpClient,
    /// Value of the `Authorization` header.
    authorization: Option<SecretString>,
    /// `None`: every request goes directly to its address.
    cluster: Option<Arc<Cluster>>,
}

/// An exchange without an answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HttpError {
    /// The request has certainly not been received.
    #[error("{0}")]
    NotSent(String),
    /// The request may have been received, or the answer broke off.
    #[error("{0}")]
    Lost(String),
}

impl HttpError {
    fn late(limit: Duration) -> Self {
        HttpError::Lost(format!("no response within {limit:.1?}"))
    }
}

/// Timeout of calls with these bodies on one connection.
fn call_timeout(bodies: &[Bytes]) -> Duration {
    let bytes: usize = bodies.iter().map(|body| CALL_HEAD_BYTES + body.len()).sum();
    CALL_TIMEOUT + Duration::from_secs((bytes / CALL_BYTES_PER_SECOND) as u64)
}

impl From<HttpError> for CallOutcome {
    fn from(error: HttpError) -> Self {
        match error {
            HttpError::NotSent(reason) => CallOutcome::NotSent { reason },
            HttpError::Lost(reason) => CallOutcome::Unknown { reason },
        }
    }
}

impl From<ClientError> for HttpError {
    fn from(error: ClientError) -> Self {
        let mut text = error.to_string();
        let mut cause = std::error::Error::source(&error);
        while let Some(source) = cause {
            text.push_str(&format!(": {source}"));
            cause = source.source();
        }
        if error.was_not_sent() {
            HttpError::NotSent(text)
        } else {
            HttpError::Lost(text)
        }
    }
}

impl Http {
    /// A client without connections.
    pub(crate) fn new(seams: &Seams) -> Self {
        Http {
            client: HttpClient::new(seams.clone()),
            authorization: None,
            cluster: None,
        }
    }

    /// A client that shows the credential of `masters`, if there is one.
    pub(crate) fn of(masters: &MasterList, seams: &Seams) -> Self {
        Http {
            cluster: Some(masters.cluster.clone()),
            ..Http::new(seams).with_credential(masters.credential())
        }
    }

    pub(crate) fn share_connections(&self, links: &libprocess::Links) {
        links.share_connections(&self.client);
    }

    /// The same client, which uses no gateway.
    pub(crate) fn direct(&self) -> Self {
        Http {
            cluster: None,
            ..self.clone()
        }
    }

    /// Returns the gateway to which these requests for `address` have to be sent, if any, and prepares them for it.
    fn route(&self, address: &str, requests: &mut [Request]) -> Option<String> {
        let gateway = self.cluster.as_ref()?.gateway_to(address)?;
        for request in requests {
            request
                .headers
                .push((FORWARD_TO.into(), seams::address::target(address).to_owned()));
        }
        Some(gateway)
    }

    /// The same client, which shows this credential.
    pub(crate) fn with_credential(self, credential: Option<&Credential>) -> Self {
        Http {
            authorization: credential.map(basic_authorization),
            ..self
        }
    }

    /// The same client, which shows this token.
    pub(crate) fn with_bearer_token(self, token: Option<String>) -> Self {
        Http {
            authorization: token.map(|token| format!("Bearer {token}").into()),
            ..self
        }
    }

    /// `GET path`; for JSON endpoints.
    pub(crate) async fn get(&self, address: &str, path: &str) -> Result<Response, HttpError> {
        self.send(address, Request::get(path).header("Accept", "application/json"))
            .await
    }

    /// `POST path` with a message in `encoding`, asking for an answer in the same.
    pub(crate) async fn post(
        &self,
        address: &str,
        path: &str,
        encoding: Encoding,
        headers: &[(&'static str, &str)],
        body: Bytes,
    ) -> Result<Response, HttpError> {
        self.post_for(address, path, encoding, encoding.media_type(), headers, body)
            .await
    }

    /// `POST path` with a message in `encoding`, asking for an answer of another media type.
    pub(crate) async fn post_for(
        &self,
        address: &str,
        path: &str,
        encoding: Encoding,
        accept: &str,
        headers: &[(&'static str, &str)],
        body: Bytes,
    ) -> Result<Response, HttpError> {
        self.send(address, message(path, encoding, accept, headers, body)).await
    }

    /// `POST path` with a body that goes on for as long as `body` does.
    pub(crate) async fn upload(
        &self,
        address: &str,
        path: &str,
        headers: &[(&'static str, &str)],
        body: mpsc::Receiver<Bytes>,
    ) -> Result<Response, HttpError> {
        let request = self.authorized(with_headers(Request::new("POST", path), headers));
        Ok(self.client.upload(address, request, body).await?)
    }

    /// A SUBSCRIBE: its answer is a stream.
    pub(crate) async fn subscribe(
        &self,
        address: &str,
        path: &str,
        encoding: Encoding,
        body: Bytes,
    ) -> Result<Response, HttpError> {
        self.post(address, path, encoding, &[(DIRECT, "true")], body).await
    }

    /// A call whose answer has no content; bounded by [`call_timeout`].
    pub(crate) async fn call(
        &self,
        address: &str,
        path: &str,
        encoding: Encoding,
        stream_id: Option<&str>,
        body: Bytes,
    ) -> CallOutcome {
        let headers: Vec<_> = stream_id.map(|id| ("Mesos-Stream-Id", id)).into_iter().collect();
        let limit = call_timeout(std::slice::from_ref(&body));
        match timeout(limit, self.post(address, path, encoding, &headers, body)).await {
            // Read to its end in any case, so that the connection can be used again.
            Ok(Ok(response)) => outcome_of(address, response.status, error_text(response).await),
            Ok(Err(error)) => error.into(),
            Err(_) => HttpError::late(limit).into(),
        }
    }

    /// Several such calls on one connection, none waiting for the answer to the one before. One outcome for each.
    pub(crate) async fn calls(
        &self,
        address: &str,
        path: &str,
        encoding: Encoding,
        stream_id: Option<&str>,
        bodies: Vec<Bytes>,
    ) -> Vec<CallOutcome> {
        let headers: Vec<_> = stream_id.map(|id| ("Mesos-Stream-Id", id)).into_iter().collect();
        let request = |body| self.authorized(message(path, encoding, encoding.media_type(), &headers, body));
        let limit = call_timeout(&bodies);
        let mut requests: Vec<Request> = bodies.into_iter().map(request).collect();
        let gateway = self.route(address, &mut requests);
        let next_hop = gateway.as_deref().unwrap_or(address);
        let mut answers = Vec::with_capacity(requests.len());
        let sent = timeout(limit, self.client.pipeline(next_hop, &requests, &mut answers)).await;
        let outcome = |answer: &Answer| {
            outcome_of(
                address,
                answer.status,
                String::from_utf8_lossy(&answer.body).into_owned(),
            )
        };
        let mut outcomes: Vec<CallOutcome> = answers.iter().map(outcome).collect();
        match sent {
            Ok(Ok(())) => {}
            Ok(Err(error)) => outcomes.resize(requests.len(), HttpError::from(error).into()),
            Err(_) => outcomes.resize(requests.len(), HttpError::late(limit).into()),
        }
        outcomes
    }

    /// Any request, with the credential.
    pub(crate) async fn send(&self, address: &str, mut request: Request) -> Result<Response, HttpError> {
        let gateway = self.route(address, std::slice::from_mut(&mut request));
        let next_hop = gateway.as_deref().unwrap_or(address);
        Ok(self.client.request(next_hop, self.authorized(request)).await?)
    }

    fn authorized(&self, request: Request) -> Request {
        match self.authorization.as_ref().filter(|_| request.path != OPEN_PATH) {
            Some(authorization) => request.header("Authorization", authorization.expose_secret()),
            None => request,
        }
    }
}

fn outcome_of(address: &str, status: u16, text: String) -> CallOutcome {
    match status {
        200..=299 => CallOutcome::Accepted,
        307 => CallOutcome::NotSent {
            reason: format!("{address} is no longer the leader"),
        },
        500 | 503 | 504 => {
            let reason = format!("{address} returned {status}: {text}");
            if is_without_effect(&text) {
                CallOutcome::NotSent { reason }
            } else {
                // Also the answer to a call whose commit was not seen any more.
                CallOutcome::Unknown { reason }
            }
        }
        _ => CallOutcome::Refused { status, text },
    }
}

fn message(path: &str, encoding: Encoding, accept: &str, headers: &[(&'static str, &str)], body: Bytes) -> Request {
    with_headers(
        Request::post(path, encoding.media_type(), body).header("Accept", accept),
        headers,
    )
}

fn with_headers(request: Request, headers: &[(&'static str, &str)]) -> Request {
    let headers = headers.iter();
    headers.fold(request, |request, (name, value)| request.header(*name, *value))
}

/// Whether the text of a `503` says that the call had no effect.
pub(crate) fn is_without_effect(text: &str) -> bool {
    NOT_LOOKED_AT.contains(&text) || text.starts_with(NOT_CARRIED_OUT)
}

/// Where a redirect points.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RedirectTarget {
    /// `host:port`.
    pub(crate) address: String,
}

/// The target of a `307`, whose `Location` is `//host:port/path` or a full URL; `None` for anything else.
pub(crate) fn redirect_target(response: &Response) -> Option<RedirectTarget> {
    if response.status != 307 {
        return None;
    }
    parse_location(response.headers.get("location")?)
}

fn parse_location(location: &str) -> Option<RedirectTarget> {
    let rest = location.strip_prefix("http:").unwrap_or(location).strip_prefix("//")?;
    let address = rest.split(['/', '?']).next()?;
    let (host, port) = address.rsplit_once(':')?;
    (!host.is_empty() && port.parse::<u16>().is_ok_and(|port| port != 0)).then(|| RedirectTarget {
        address: address.to_owned(),
    })
}

/// The whole body of an answer, however long it takes while bytes keep arriving.
pub(crate) async fn read_body(mut response: Response, idle_timeout: Duration) -> Result<Bytes, HttpError> {
    response.body.set_idle_timeout(idle_timeout);
    Ok(response.body.collect(BODY_BYTES_MAX).await?)
}

/// The text of an error; what can be read of it in short time.
pub(crate) async fn error_text(response: Response) -> String {
    match timeout(ERROR_TIMEOUT, response.body.collect(ERROR_BYTES_MAX)).await {
        Ok(Ok(body)) => String::from_utf8_lossy(&body).into_owned(),
        Ok(Err(error)) => format!("(cannot read the body: {error})"),
        Err(_) => "(timed out reading the body)".to_owned(),
    }
}

/// The events of a stream.
#[derive(Debug)]
pub(crate) struct EventStream {
    body: BodyReader,
    records: recordio::Decoder,
    encoding: Encoding,
}

impl EventStream {
    /// Reads the events in the body of an answer.
    pub(crate) fn new(response: Response, encoding: Encoding) -> Self {
        EventStream {
            body: response.body,
            records: recordio::Decoder::new(EVENT_BYTES_MAX),
            encoding,
        }
    }

    /// Makes [`EventStream::next`] fail when not a byte arrives for this long; one event may take longer.
    pub(crate) fn set_idle_timeout(&mut self, timeout: Duration) {
        self.body.set_idle_timeout(timeout);
    }

    /// The next event; `None` when the peer ended the stream in order. Cancel safety: a dropped future loses nothing.
    pub(crate) async fn next<E: Message + JsonMessage + Default>(&mut self) -> Result<Option<E>, HttpError> {
        loop {
            if let Some(record) = self
                .records
                .next()
                .map_err(|error| HttpError::Lost(error.to_string()))?
            {
                let decoded = self.encoding.decode(&record);
                return decoded
                    .map(Some)
                    .map_err(|reason| HttpError::Lost(format!("bad event: {reason}")));
            }
            match self.body.chunk().await {
                Ok(Some(bytes)) => self.records.push(&bytes),
                Ok(None) => return Ok(None),
                Err(ClientError::Lost { source, .. }) if source.kind() == ErrorKind::TimedOut => {
                    return Err(HttpError::Lost(source.to_string()));
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_is_read_in_every_form_masters_send() {
        for location in [
            "//m1:5050/master/api/v1/scheduler",
            "//m1:5050",
            "http://m1:5050/x?y=//z:1",
            "//m1:5050?q",
        ] {
            assert_eq!(parse_location(location).unwrap().address, "m1:5050", "{location}");
        }
        for location in ["", "/master/state", "//m1", "//:5050/", "//m1:0/", "https://m1:5050"] {
            assert_eq!(parse_location(location), None, "{location}");
        }
    }
}
