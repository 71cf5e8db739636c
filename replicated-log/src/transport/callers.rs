//! Replicas that call this one as a member of their cluster, although it does not know them.

use std::collections::BTreeMap;
use std::time::Duration;

use seams::Peek;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::storage::log_store::ClusterId;

/// A caller retries much more often than this, unless it was stopped.
const EXPIRY: Duration = Duration::from_secs(3);
const CALLERS_MAX: usize = 16;

struct Call {
    at: Instant,
    cluster: Option<ClusterId>,
}

impl Call {
    fn is_recent(&self) -> bool {
        self.at.elapsed() < EXPIRY
    }
}

/// The last call from each Raft address. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Callers(watch::Sender<BTreeMap<String, Call>>);

impl Callers {
    pub(super) fn record(&self, address: &str, cluster: Option<ClusterId>) {
        self.0.send_modify(|callers| {
            callers.retain(|known, call| call.is_recent() && known != address);
            if callers.len() < CALLERS_MAX {
                let at = Instant::now();
                callers.insert(address.to_owned(), Call { at, cluster });
            }
        });
    }

    /// Their addresses, with the cluster that each has named.
    pub(crate) fn recent(&self) -> Vec<(String, Option<ClusterId>)> {
        let callers = self.0.peek();
        let recent = callers.iter().filter(|(_, call)| call.is_recent());
        recent.map(|(address, call)| (address.clone(), call.cluster)).collect()
    }

    /// Returns once there is one.
    pub(crate) async fn any(&self) {
        let has_recent = |callers: &BTreeMap<_, Call>| callers.values().any(Call::is_recent);
        // The sender outlives this call.
        drop(self.0.subscribe().wait_for(has_recent).await);
    }
}
