//! Sends extra heartbeats while a member runs a release up to 0.2.0, which campaigns when it misses them.

use tokio::sync::watch;
use tokio::time::sleep;

use crate::log::Raft;
use crate::network::Peers;
use crate::options::HEARTBEAT_INTERVAL_MIN;
use crate::status::Status;

/// Runs on every replica; acts while it leads.
pub(crate) async fn run(raft: Raft, peers: Peers, mut status: watch::Receiver<Status>) {
    let configured = peers.contact().timers().heartbeat;
    while status.wait_for(Status::is_leader).await.is_ok() {
        if !peers.links().has_older_release() {
            sleep(HEARTBEAT_INTERVAL_MIN).await;
        } else if raft.trigger().heartbeat().await.is_ok() {
            sleep(configured).await;
        } else {
            // The core has stopped, and the status says why.
            return;
        }
    }
}
