//! Adds to openraft's rare heartbeats while a member needs them: to learn the leader and the commit index after an outage, or
//! because it runs a release up to 0.2.0, which campaigns when it misses them.

use std::time::Duration;

use tokio::sync::watch;

use super::monitor::Monitor;
use crate::raft::Raft;
use crate::status::Status;

const INTERVAL: Duration = Duration::from_millis(100);

/// Runs on every replica; acts while it leads.
pub(crate) async fn run(raft: Raft, monitor: Monitor, mut status: watch::Receiver<Status>) {
    let (configured, links) = (monitor.contact().timers().heartbeat, monitor.links());
    while status.wait_for(Status::is_leader).await.is_ok() {
        let interval = match links.has_older_release() {
            true => configured,
            false => configured.max(INTERVAL),
        };
        monitor.ticks().tick(interval).await;
        if !links.all_follow(monitor.store().vote()) && raft.trigger().heartbeat().await.is_err() {
            // The core has stopped, and the status says why.
            return;
        }
    }
}
