//! Replicas that call this one as a member of their cluster, although it does not know them.

use std::collections::BTreeMap;
use std::time::Duration;

use seams::Peek;
use tokio::sync::watch;
use tokio::time::Instant;

/// A caller retries much more often than this, unless it was stopped.
const EXPIRY: Duration = Duration::from_secs(3);
const CALLERS_MAX: usize = 16;

/// Their Raft addresses, with the time of the last call.
#[derive(Default)]
pub(crate) struct Callers(watch::Sender<BTreeMap<String, Instant>>);

impl Callers {
    pub(crate) fn record(&self, address: &str) {
        self.0.send_modify(|callers| {
            callers.retain(|known, at| at.elapsed() < EXPIRY && known != address);
            if callers.len() < CALLERS_MAX {
                callers.insert(address.to_owned(), Instant::now());
            }
        });
    }

    pub(super) fn addresses(&self) -> Vec<String> {
        let callers = self.0.peek();
        let recent = callers.iter().filter(|(_, at)| at.elapsed() < EXPIRY);
        recent.map(|(address, _)| address.clone()).collect()
    }

    /// Returns once there is one.
    pub(super) async fn any(&self) {
        let is_recent = |callers: &BTreeMap<_, Instant>| callers.values().any(|at| at.elapsed() < EXPIRY);
        // The sender outlives this call.
        drop(self.0.subscribe().wait_for(is_recent).await);
    }
}
