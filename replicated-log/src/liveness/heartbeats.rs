//! Adds to openraft's rare heartbeats while a member needs them to learn the leader and the commit index, as after an outage.

use std::time::Duration;

use tokio::sync::watch;

use super::monitor::Monitor;
use crate::raft::Raft;
use crate::status::Status;

const INTERVAL: Duration = Duration::from_millis(100);

/// Runs on every replica; acts while it leads.
pub(crate) async fn run(raft: Raft, monitor: Monitor, mut status: watch::Receiver<Status>) {
    let (interval, links) = (monitor.contact().timers().heartbeat.max(INTERVAL), monitor.links());
    while status.wait_for(Status::is_leader).await.is_ok() {
        monitor.ticks().tick(interval).await;
        if !links.all_follow(monitor.store().vote()) && raft.trigger().heartbeat().await.is_err() {
            // The core has stopped, and the status says why.
            return;
        }
    }
}
