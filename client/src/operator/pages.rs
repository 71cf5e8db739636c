//! What the pages of mesoraft's masters offer beside their JSON, which [`Operator::get`] reads: actions and files.

use bytes::Bytes;
use libprocess::{Request, Response};
use tokio::time::timeout;

use super::{ATTEMPT_TIMEOUT, Operator, OperatorError};
use crate::http::{HttpError, error_text};

/// A file on its way, at the pace of its reader.
#[derive(Debug)]
pub struct Download {
    master: String,
    response: Response,
}

impl Download {
    /// A header of the answer.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.response.headers.get(name)
    }

    /// The next piece; `None` at the end.
    ///
    /// Errors: it broke off, and the rest has to be asked for.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, OperatorError> {
        let chunk = self.response.body.chunk().await;
        chunk.map_err(|error| OperatorError::BadAnswer {
            peer: self.master.clone(),
            reason: HttpError::from(error).to_string(),
        })
    }
}

impl Operator {
    /// Asks the leader, once, for a file.
    pub async fn download(&self, path: &str) -> Result<Download, OperatorError> {
        let (master, response) = self.once(Request::get(path)).await?;
        Ok(Download { master, response })
    }

    /// Posts a form to the leader, once.
    pub async fn submit(&self, path: &str, form: String) -> Result<(), OperatorError> {
        // No page of another site can make a browser send this header.
        let request = Request::post(path, "application/x-www-form-urlencoded", form).header("Mesoraft-Request", "1");
        self.once(request).await.map(drop)
    }

    /// Pages are never redirected: a master that no longer leads forwards them.
    async fn once(&self, request: Request) -> Result<(String, Response), OperatorError> {
        let unavailable = |last| OperatorError::Unavailable {
            waited: self.limit,
            last,
        };
        let found = timeout(self.limit, self.finder.find(None)).await;
        let peer = found.map_err(|_| unavailable("no master reports a leader".to_owned()))?;
        let exchange = self.http.send(&peer, request.header("Accept", "application/json"));
        match timeout(ATTEMPT_TIMEOUT, exchange).await {
            Ok(Ok(response)) if response.status == 200 => Ok((peer, response)),
            Ok(Ok(response)) => Err(OperatorError::Refused {
                peer,
                status: response.status,
                text: error_text(response).await,
            }),
            Ok(Err(HttpError::NotSent(reason))) => Err(unavailable(reason)),
            Ok(Err(HttpError::Lost(reason))) => Err(OperatorError::Unknown { peer, reason }),
            Err(_) => Err(OperatorError::Unknown {
                peer,
                reason: format!("no response within {ATTEMPT_TIMEOUT:?}"),
            }),
        }
    }
}
