//! Ends a leadership on purpose. The `autopilot` decides when.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::contact::election_time;
use crate::NodeId;
use crate::log::Raft;
use crate::membership::changes::transfer_leadership;
use crate::network::Peers;
use crate::proposals::batcher::Pause;
use crate::status::Status;

/// Time for the handover to begin. openraft's core is blocked once a disk that hangs has filled its queue.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a handicap lasts.
const HANDICAP_TIME: Duration = Duration::from_secs(600);

/// What this replica has to remember about handing over.
#[derive(Debug, Default)]
pub(crate) struct Handover(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The term, and the moment from which it no longer claims to lead in it.
    resigned: Option<(u64, Instant)>,
    /// The handicap and its end.
    handicap: Option<(Duration, Instant)>,
}

impl Handover {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn has_resigned(&self, term: u64) -> bool {
        let resigned = self.state().resigned;
        resigned.is_some_and(|(resigned, from)| resigned == term && from <= Instant::now())
    }

    /// See `autopilot::speed`.
    pub(crate) fn set_handicap(&self, time: Duration) {
        self.state().handicap = Some((time, Instant::now() + HANDICAP_TIME));
    }

    pub(super) fn handicap(&self) -> Duration {
        let handicap = self.state().handicap.filter(|(_, until)| Instant::now() < *until);
        handicap.map(|(time, _)| time).unwrap_or_default()
    }
}

/// This replica has begun to hand over in `term`. openraft takes no write from then on, even if the successor never hears of it; so
/// after the time that an election takes, the followers are left to elect one themselves.
pub(crate) fn resign(peers: &Peers, term: u64) {
    let from = Instant::now() + election_time(peers.step_time());
    let mut state = peers.handover().state();
    if state.resigned.is_none_or(|(resigned, _)| resigned != term) {
        state.resigned = Some((term, from));
    }
}

/// Ends this leadership, even if the successor never hears of it.
pub(crate) async fn transfer(
    raft: &Raft,
    pause: &Pause,
    peers: &Peers,
    status: &Status,
    successor: NodeId,
    reason: &str,
) {
    let (node_id, term) = (status.node_id, status.term);
    peers.endings().record(term, reason);
    let transfer = transfer_leadership(raft, pause, peers, status, Some(successor));
    match timeout(TRANSFER_TIMEOUT + 2 * peers.step_time(), transfer).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!(node_id, %error, "leadership transfer failed; followers will elect a leader"),
        Err(_) => tracing::warn!(node_id, "leadership transfer is blocked; followers will elect a leader"),
    }
    resign(peers, term);
}
