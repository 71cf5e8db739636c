//! The v1 API of an agent: what tasks wrote into their sandboxes, and commands that run beside them ([`sessions`]).

mod grants;
pub(crate) mod sessions;

use std::sync::Arc;
use std::time::Duration;

use credentials::Credential;
use proto::v1::agent::response::ReadFile;
use proto::v1::agent::{Call, Response, call};
use seams::Seams;
use tokio::time::timeout;

use self::grants::Grants;
use crate::MasterList;
use crate::encoding::Encoding;
use crate::http::{Http, HttpError, error_text, read_body};
use crate::operator::{Download, OperatorError};

/// Longest silence of the agent, before and during its response.
const AGENT_TIMEOUT: Duration = Duration::from_secs(10);
/// Path of the agent's v1 API.
const AGENT_PATH: &str = "/api/v1";

/// In a response to READ_FILE without data: the requested output has been discarded, and continues at this offset.
pub const NEXT_OFFSET_HEADER: &str = "Mesoraft-Next-Offset";

/// A part of a file.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FilePart {
    /// The offset of the end of the file.
    pub size: u64,
    /// The offset of `data`.
    pub offset: u64,
    /// Empty at the end of the file.
    pub data: bytes::Bytes,
}

/// A client of one agent's v1 API.
#[derive(Clone, Debug)]
pub struct AgentClient {
    http: Http,
    address: String,
    encoding: Encoding,
    seams: Seams,
    grants: Option<Arc<Grants>>,
}

impl AgentClient {
    /// A client of the agent that listens at `address` (`host:port`).
    pub fn new(address: impl Into<String>, encoding: Encoding, seams: &Seams) -> Self {
        AgentClient {
            http: Http::new(seams),
            address: address.into(),
            encoding,
            seams: seams.clone(),
            grants: None,
        }
    }

    /// Shows a credential with each call, for agents that demand one.
    #[must_use]
    pub fn with_credential(mut self, credential: Option<&Credential>) -> Self {
        self.http = self.http.with_credential(credential);
        self
    }

    /// Authenticates with the credential of `masters`. An agent that has joined with a token gets a grant instead of the password.
    #[must_use]
    pub fn authorized_by(mut self, masters: &MasterList) -> Self {
        // Only a cluster with TLS issues identities.
        if masters.credential().is_none() || self.seams.network.unencrypted().is_none() {
            return self.with_credential(masters.credential());
        }
        self.grants = Some(Arc::new(Grants::new(masters, &self.seams)));
        self
    }

    async fn http(&self) -> Result<Http, OperatorError> {
        match &self.grants {
            Some(grants) => Box::pin(grants.authorize(&self.http, &self.address)).await,
            None => Ok(self.http.clone()),
        }
    }

    /// Reads an endpoint, such as `/metrics/snapshot`.
    pub async fn get(&self, path: &str) -> Result<bytes::Bytes, OperatorError> {
        self.answer(self.http().await?.get(&self.address, path), AGENT_TIMEOUT)
            .await
    }

    /// Sends any request once, and returns a response with the status 2xx.
    pub async fn request(&self, request: libprocess::Request) -> Result<Download, OperatorError> {
        Download::request(&self.http().await?, &self.address, request).await
    }

    /// Reads at most `length` bytes (the agent may give less) of a file from `offset`; returns the size of the whole
    /// file and the bytes. `path` is a path of the agent's host, within a sandbox or a directory it publishes.
    pub async fn read_file(&self, path: &str, offset: u64, length: u64) -> Result<(u64, bytes::Bytes), OperatorError> {
        let (file, _) = self.read_once(path, offset, length).await?;
        Ok((file.size, file.data))
    }

    /// Like [`AgentClient::read_file`], but skips output that has been rotated away or discarded.
    pub async fn read_retained(&self, path: &str, mut offset: u64, length: u64) -> Result<FilePart, OperatorError> {
        loop {
            match self.read_once(path, offset, length).await? {
                (_, Some(next)) if next > offset => offset = next,
                (ReadFile { size, data }, _) => return Ok(FilePart { size, offset, data }),
            }
        }
    }

    async fn read_once(&self, path: &str, offset: u64, length: u64) -> Result<(ReadFile, Option<u64>), OperatorError> {
        let read_file = call::ReadFile {
            path: path.to_owned(),
            offset,
            length: Some(length),
        };
        let call = Call {
            r#type: Some(call::Type::ReadFile.into()),
            read_file: Some(read_file),
            ..Call::default()
        };
        let (body, mut next) = (self.encoding.encode(&call), None);
        let http = self.http().await?;
        let request = async {
            let response = http.post(&self.address, AGENT_PATH, self.encoding, &[], body).await?;
            next = response
                .headers
                .get(NEXT_OFFSET_HEADER)
                .and_then(|next| next.parse().ok());
            Ok(response)
        };
        let body = self.answer(request, AGENT_TIMEOUT).await?;
        let answer: Response = self.encoding.decode(&body).map_err(|reason| self.bad_answer(&reason))?;
        Ok((
            answer.read_file.ok_or_else(|| self.bad_answer("no READ_FILE result"))?,
            next,
        ))
    }

    /// The agent's flags, name to value.
    pub async fn flags(&self) -> Result<Vec<(String, String)>, OperatorError> {
        let call = Call {
            r#type: Some(call::Type::GetFlags.into()),
            ..Call::default()
        };
        let answer = self
            .call(call)
            .await?
            .get_flags
            .ok_or_else(|| self.bad_answer("no GET_FLAGS result"))?;
        Ok(answer
            .flags
            .into_iter()
            .map(|flag| (flag.name, flag.value.unwrap_or_default()))
            .collect())
    }

    /// The executors and tasks on the agent, and where the agent keeps them.
    pub async fn state(&self) -> Result<bytes::Bytes, OperatorError> {
        self.get("/state").await
    }

    async fn call(&self, call: Call) -> Result<Response, OperatorError> {
        self.call_within(call, AGENT_TIMEOUT).await
    }

    async fn call_within(&self, call: Call, limit: Duration) -> Result<Response, OperatorError> {
        let body = self.exchange(call, limit).await?;
        self.encoding.decode(&body).map_err(|reason| self.bad_answer(&reason))
    }

    /// The body of the answer to a call.
    async fn exchange(&self, call: Call, limit: Duration) -> Result<bytes::Bytes, OperatorError> {
        let body = self.encoding.encode(&call);
        let http = self.http().await?;
        let request = http.post(&self.address, AGENT_PATH, self.encoding, &[], body);
        self.answer(request, limit).await
    }

    /// The body of a response that begins within `limit`.
    async fn answer(
        &self,
        request: impl Future<Output = Result<libprocess::Response, HttpError>>,
        limit: Duration,
    ) -> Result<bytes::Bytes, OperatorError> {
        let body = match timeout(limit, request).await {
            Ok(Ok(response)) if response.status == 200 => read_body(response, AGENT_TIMEOUT).await,
            Ok(Ok(response)) => return Err(self.refused(response.status, error_text(response).await)),
            Ok(Err(error)) => Err(error),
            Err(_) => return Err(self.unavailable(format!("{} does not respond", self.address))),
        };
        body.map_err(|error| self.lost(&error))
    }

    fn refused(&self, status: u16, text: String) -> OperatorError {
        OperatorError::Refused {
            peer: self.address.clone(),
            status,
            text,
        }
    }

    fn lost(&self, error: &HttpError) -> OperatorError {
        self.unavailable(error.to_string())
    }

    fn unavailable(&self, last: String) -> OperatorError {
        OperatorError::Unavailable {
            waited: AGENT_TIMEOUT,
            last,
        }
    }

    fn bad_answer(&self, reason: &str) -> OperatorError {
        OperatorError::BadAnswer {
            peer: self.address.clone(),
            reason: reason.to_owned(),
        }
    }
}
