//! Effects of commands that took long to come back from the log wait until a quorum confirms that this replica still leads.
//!
//! What is applied here was committed while this replica led. That can be long ago: a leader whose disk stands still neither
//! applies what the others have committed for it, nor notices that they have elected another one, because it would have to
//! store the newer vote first. When its disk goes on, a task that it now sends may have been sent by the next leader, and have
//! ended. An agent that follows this replica again by then, and does not remember, would run it twice.

use std::time::Duration;

use replicated_log::ReplicatedLog;
use tokio::time::Instant;

use crate::replication::state_machine::ReplicatedRegistry;

/// Pause before a quorum is asked again that did not confirm.
const ASK_AGAIN: Duration = Duration::from_millis(10);

/// Completes when a quorum has confirmed that this replica leads, with a moment at which it did.
pub(crate) async fn confirmation(log: &ReplicatedLog<ReplicatedRegistry>) -> Instant {
    loop {
        let asked = Instant::now();
        match log.read_barrier().await {
            Ok(_) => return asked,
            Err(error) => tracing::debug!(%error, "no quorum confirms this leader"),
        }
        tokio::time::sleep(ASK_AGAIN).await;
    }
}
