//! What the pages of mesoraft's masters offer beside their JSON, which [`Operator::get`] reads: actions and files.

use bytes::Bytes;
use libprocess::{Request, Response};
use tokio::time::{Instant, timeout};

use super::{ATTEMPT_TIMEOUT, Operator, OperatorError};
use crate::http::{Http, HttpError, error_text, redirect_target};

/// A file on its way, at the pace of its reader.
#[derive(Debug)]
pub struct Download {
    master: String,
    response: Response,
}

impl Download {
    /// One exchange. Errors: also, the status is not 2xx.
    pub(crate) async fn request(http: &Http, address: &str, request: Request) -> Result<Download, OperatorError> {
        let (peer, started) = (address.to_owned(), Instant::now());
        let late = || HttpError::Lost(format!("no response within {ATTEMPT_TIMEOUT:?}"));
        let sent = timeout(ATTEMPT_TIMEOUT, http.send(address, request)).await;
        match sent.unwrap_or_else(|_| Err(late())) {
            Ok(mut response) if (200..300).contains(&response.status) => {
                // Only a stream has a reason to pause.
                if response.headers.contains("Content-Length") {
                    response.body.set_idle_timeout(ATTEMPT_TIMEOUT);
                }
                Ok(Download { master: peer, response })
            }
            Ok(response) => Err(OperatorError::Refused {
                peer,
                status: response.status,
                text: match redirect_target(&response) {
                    Some(leader) => format!("the leader is {}", leader.address),
                    None => error_text(response).await,
                },
            }),
            Err(HttpError::NotSent(last)) => Err(OperatorError::Unavailable {
                waited: started.elapsed(),
                last,
            }),
            Err(HttpError::Lost(reason)) => Err(OperatorError::Unknown { peer, reason }),
        }
    }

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
        self.once(Request::get(path)).await
    }

    /// Posts a form to the leader, once.
    pub async fn submit(&self, path: &str, form: String) -> Result<(), OperatorError> {
        // No page of another site can make a browser send this header.
        let request = Request::post(path, "application/x-www-form-urlencoded", form).header("Mesoraft-Request", "1");
        self.once(request).await.map(drop)
    }

    /// Pages are never redirected: a master that no longer leads forwards them.
    async fn once(&self, request: Request) -> Result<Download, OperatorError> {
        let found = timeout(self.limit, self.finder.find(None)).await;
        let leader = found.map_err(|_| OperatorError::Unavailable {
            waited: self.limit,
            last: self.finder.explain(),
        })?;
        Download::request(&self.http, &leader, request.header("Accept", "application/json")).await
    }
}
