//! Requests that the caller has put together, whose responses it reads itself.

use libprocess::Request;
use tokio::time::{Instant, sleep, timeout_at};

use super::{Download, Operator, OperatorError};
use crate::backoff::Backoff;
use crate::http::{OPEN_PATH, is_without_effect};

impl Operator {
    /// Sends any request to the leader, and returns a response with the status 2xx. Only a `GET` is repeated if it may have
    /// been received.
    pub async fn request(&self, request: Request) -> Result<Download, OperatorError> {
        let (deadline, is_read) = (Instant::now() + self.limit, request.method == "GET");
        let (mut backoff, mut lost) = (Backoff::new(self.seams.clone()), None);
        let mut last = None;
        while Instant::now() < deadline
            && let Ok(leader) = timeout_at(deadline, self.finder.find(lost.as_deref())).await
        {
            let failure = match Download::request(&self.http, &leader, request.clone()).await {
                // The leader itself responds to `/redirect` with a redirect.
                Err(OperatorError::Refused { status: 307, text, .. }) if !request.path.contains(OPEN_PATH) => text,
                Err(OperatorError::Refused { status: 503, text, .. }) if is_read || is_without_effect(&text) => text,
                Err(OperatorError::Unknown { reason, .. }) if is_read => reason,
                Err(OperatorError::Unavailable { last, .. }) => last,
                outcome => return outcome,
            };
            (last, lost) = (Some(failure), Some(leader));
            sleep(backoff.next_pause()).await;
        }
        let (waited, last) = (self.limit, last.unwrap_or_else(|| self.finder.explain()));
        Err(OperatorError::Unavailable { waited, last })
    }

    /// Sends any request once to this master, whether it leads or not, and follows no redirect.
    pub async fn request_at(&self, master: &str, request: Request) -> Result<Download, OperatorError> {
        // This goes without the credential, which an agent that is named by mistake must not see.
        match Download::request(&self.http, master, Request::get(OPEN_PATH)).await {
            Err(OperatorError::Refused { status: 307 | 503, .. }) => {}
            Err(OperatorError::Refused { .. }) | Ok(_) => {
                let (peer, reason) = (master.to_owned(), "it is not a master".to_owned());
                return Err(OperatorError::BadAnswer { peer, reason });
            }
            Err(error) => return Err(error),
        }
        Download::request(&self.http, master, request).await
    }
}
