//! Sends openraft's heartbeats more often than its own long timers would.
//!
//! They renew the lease without which a leader accepts no write, and tell a restarted follower what is committed. Releases up to
//! 0.2.0 also campaign when they miss them.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

use crate::log::Raft;
use crate::network::Peers;
use crate::status::Status;

/// Interval while all members probe the leader, unless the configured one is longer.
const INTERVAL: Duration = Duration::from_millis(100);

/// Runs on every replica; acts while it leads.
pub(crate) async fn run(raft: Raft, peers: Peers, mut status: watch::Receiver<Status>) {
    let configured = peers.contact().timers().heartbeat;
    while let Ok(term) = status.wait_for(Status::is_leader).await.map(|status| status.term) {
        if raft.trigger().heartbeat().await.is_err() {
            // The core has stopped, and the status says why.
            return;
        }
        let interval = match peers.links().has_older_release() {
            true => configured,
            false => configured.max(INTERVAL),
        };
        // Either way the next one is due.
        drop(timeout(interval, status.wait_for(|status| status.term != term)).await);
    }
}
