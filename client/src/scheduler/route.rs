//! Finds a follower that forwards to the leader while this host cannot reach the leader itself.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use libprocess::Request;
use tokio::time::{sleep, timeout};

use super::SCHEDULER_PATH;
use crate::http::{DIRECT, FORWARD, Http, error_text};
use crate::leader::LeaderFinder;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// Checks in a row that the leader has to pass before a framework returns to it.
const RECOVERY_CHECKS: u32 = 15;

/// The way to a leader. Addresses are `host:port`.
#[derive(Clone, Debug)]
pub(super) struct Route {
    pub(super) leader: String,
    /// Where requests are sent: the leader, or a follower.
    pub(super) via: String,
}

impl Route {
    pub(super) fn direct(leader: String) -> Route {
        let via = leader.clone();
        Route { leader, via }
    }

    pub(super) fn is_direct(&self) -> bool {
        self.via == self.leader
    }

    /// Waits until another route is better. An overloaded leader is as slow on every route, and so is not left.
    pub(super) async fn better(&self, finder: &LeaderFinder, http: &Http) -> Route {
        let responds = |master| self.responds(http, master);
        let mut passed = 0;
        loop {
            sleep(CHECK_INTERVAL).await;
            if !responds(&self.via).await
                && let Some(via) = self.alternative(finder, http).await
                && !responds(&self.via).await
            {
                return Route { via, ..self.clone() };
            }
            passed = match !self.is_direct() && responds(&self.leader).await {
                true => passed + 1,
                false => 0,
            };
            if passed == RECOVERY_CHECKS {
                return Route::direct(self.leader.clone());
            }
        }
    }

    async fn responds(&self, http: &Http, master: &str) -> bool {
        match master == self.leader {
            true => status(http, master, Request::get("/redirect")).await.is_some(),
            false => forwards(http, master).await,
        }
    }

    async fn alternative(&self, finder: &LeaderFinder, http: &Http) -> Option<String> {
        let others = finder.known().into_iter().filter(|master| *master != self.via);
        let mut checks = FuturesUnordered::from_iter(
            others.map(|master| async move { forwards(http, &master).await.then_some(master) }),
        );
        loop {
            if let Some(master) = checks.next().await? {
                return Some(master);
            }
        }
    }
}

/// Whether a request to this master gets a response from the leader. Only the leader looks at the method, and rejects it.
async fn forwards(http: &Http, master: &str) -> bool {
    let request = Request::get(SCHEDULER_PATH)
        .header(DIRECT, "true")
        .header(FORWARD, "true");
    status(http, master, request).await == Some(405)
}

async fn status(http: &Http, master: &str, request: Request) -> Option<u16> {
    let request = request.header("Mesoraft-Padding", "0".repeat(seams::PADDING_BYTES));
    let response = timeout(CHECK_TIMEOUT, http.send(master, request)).await.ok()?.ok()?;
    let status = response.status;
    // Only a connection whose body was read is used again.
    error_text(response).await;
    Some(status)
}
