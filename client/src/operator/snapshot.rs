//! The state of the whole cluster as a file, from whichever master gives it.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use libprocess::BodyReader;
use tokio::time::{Instant, sleep, timeout_at};

use super::{Operator, OperatorError};
use crate::backoff::Backoff;
use crate::http::{HttpError, error_text};

/// Path of the snapshot on every master.
const SNAPSHOT_PATH: &str = "/raft/snapshot";
/// Time without a response after which the next master is asked as well.
const HEDGE_DELAY: Duration = Duration::from_secs(2);
/// Longest pause within a snapshot.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A snapshot on its way.
#[derive(Debug)]
pub struct Snapshot {
    master: String,
    body: BodyReader,
}

impl Snapshot {
    /// Who sends it, `host:port`.
    pub fn master(&self) -> &str {
        &self.master
    }

    /// The next piece; `None` at the end.
    ///
    /// Errors: it broke off, and another has to be asked for.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, OperatorError> {
        self.body.chunk().await.map_err(|error| OperatorError::BadAnswer {
            peer: self.master.clone(),
            reason: HttpError::from(error).to_string(),
        })
    }
}

impl Operator {
    /// Asks the masters in turn for a snapshot of the cluster, whether they lead or not, until one gives it. One that is slow
    /// to respond stays in the race, and does not keep the next one from being asked.
    pub async fn snapshot(&self) -> Result<Snapshot, OperatorError> {
        let started = Instant::now();
        let deadline = started + self.limit;
        let mut last = "no master is known".to_owned();
        // Why a master gives none tells more than that another one is silent.
        let mut refusal = None;
        let mut backoff = Backoff::new(self.seams.clone());
        let (mut asked, mut responses) = (BTreeSet::new(), FuturesUnordered::new());
        while Instant::now() < deadline {
            self.finder.resolve().await;
            let mut masters = self.finder.known();
            if masters.is_empty() {
                // They are named in a directory, and there only the leader.
                masters.extend(timeout_at(deadline, self.finder.find(None)).await.ok());
            }
            for master in masters {
                if asked.insert(master.clone()) {
                    responses.push(async move { (self.snapshot_of(&master).await, master) });
                }
                let next = timeout_at(deadline.min(Instant::now() + HEDGE_DELAY), responses.next());
                let Ok(Some((response, master))) = next.await else {
                    continue;
                };
                asked.remove(&master);
                match response {
                    Ok(snapshot) => return Ok(snapshot),
                    Err(refused @ OperatorError::Refused { status: ..=499, .. }) => return Err(refused),
                    Err(refused @ OperatorError::Refused { .. }) => refusal = Some(refused.to_string()),
                    Err(error) => last = error.to_string(),
                }
            }
            sleep(backoff.next_pause()).await;
        }
        let silent = asked.first().map(|master| format!("{master} does not respond"));
        Err(OperatorError::Unavailable {
            waited: started.elapsed(),
            last: refusal.or(silent).unwrap_or(last),
        })
    }

    async fn snapshot_of(&self, master: &str) -> Result<Snapshot, OperatorError> {
        let response = self.http.get(master, SNAPSHOT_PATH).await;
        let mut response = response.map_err(|error| OperatorError::BadAnswer {
            peer: master.to_owned(),
            reason: error.to_string(),
        })?;
        response.body.set_idle_timeout(IDLE_TIMEOUT);
        match response.status {
            200 => Ok(Snapshot {
                master: master.to_owned(),
                body: response.body,
            }),
            status => Err(OperatorError::Refused {
                peer: master.to_owned(),
                status,
                text: error_text(response).await,
            }),
        }
    }
}
