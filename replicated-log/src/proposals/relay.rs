//! Proposals from any replica: a follower streams them to the leader.
//!
//! There are no replies. The proposer sees its commands when its own state machine applies them, and proposes the others
//! again after an interruption, so its state machine must ignore duplicates.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use seams::Peek;
use tokio::sync::{Notify, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;

use super::batcher::Proposer;
use crate::error::ProposeError;
use crate::network::{Peers, reason};
use crate::status::Status;

/// Pause after a failure, unless the leader changes first.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// See [`ReplicatedLog::relay`](crate::ReplicatedLog::relay).
pub(crate) async fn to_leader(
    proposer: &Proposer,
    peers: &Peers,
    mut status: watch::Receiver<Status>,
    commands: mpsc::Receiver<Bytes>,
) -> String {
    let leadership = |status: &Status| (status.term, status.leader);
    let (term, leader) = leadership(&status.peek());
    let commands = ReceiverStream::new(commands);
    let failure = async {
        let failure = match leader {
            None => std::future::pending().await,
            Some(leader) if leader == peers.node_id() => propose_all(proposer, commands, None).await,
            Some(leader) => peers
                .relay(leader, commands)
                .await
                .unwrap_or_else(|status| reason(&status)),
        };
        tokio::time::sleep(RETRY_PAUSE).await;
        failure
    };
    let changed = async {
        status
            .wait_for(|status| leadership(status) != (term, leader))
            .await
            .is_ok()
    };
    tokio::select! {
        biased;
        true = changed => "the leader changed".to_owned(),
        failure = failure => failure,
    }
}

/// Proposes the commands here until one fails, and returns why. `applied` is notified of each success.
pub(crate) async fn propose_all(
    proposer: &Proposer,
    commands: impl Stream<Item = Bytes>,
    applied: Option<Arc<Notify>>,
) -> String {
    let (failures, mut failed) = mpsc::channel::<ProposeError>(1);
    let mut commands = pin!(commands);
    loop {
        let command = tokio::select! {
            biased;
            Some(error) = failed.recv() => return error.to_string(),
            command = commands.next() => command,
        };
        let Some(command) = command else {
            return "the stream of commands ended".to_owned();
        };
        let (failures, applied) = (failures.clone(), applied.clone());
        let reply = move |result| match result {
            Ok(_) => applied.iter().for_each(|applied| applied.notify_one()),
            // The first failure is enough.
            Err(error) => drop(failures.try_send(error)),
        };
        if let Err(full) = proposer.propose(command, Box::new(reply)) {
            return full.to_string();
        }
    }
}
