//! Lets news of a commit travel with the next entry.
//!
//! openraft follows each commit with a request that has no entries. For a lone writer that doubles the messages, and the next
//! entry waits behind them. No caller waits for such a request, and the one after it says all that it says. openraft matches
//! replies to requests by log id, not by count, so one may be left out. The exception is a follower that has relayed a
//! command: its client waits until the follower applies it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use tokio::sync::Notify;

use crate::NodeId;

/// How long a request without entries waits for another to take its place. Followers apply that much later.
const LINGER: Duration = Duration::from_millis(1);

/// For each follower, the signal that a command it relayed is committed.
#[derive(Default)]
pub(crate) struct AwaitedCommits(Mutex<BTreeMap<NodeId, Arc<Notify>>>);

impl AwaitedCommits {
    pub(crate) fn of(&self, follower: NodeId) -> Arc<Notify> {
        let mut signals = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(signals.entry(follower).or_default())
    }
}

/// The requests of one stream, less empty ones that another follows at once. The first may be a probe, and never waits.
pub(super) fn piggybacked<R: Send>(
    requests: impl Stream<Item = R> + Send + Unpin,
    awaited: Arc<Notify>,
    is_empty: fn(&R) -> bool,
) -> impl Stream<Item = R> + Send {
    let first = (requests.fuse(), awaited, true);
    futures_util::stream::unfold(first, move |(mut requests, awaited, is_first)| async move {
        let mut request = requests.next().await?;
        if !is_first && is_empty(&request) {
            tokio::select! {
                biased;
                next = requests.next() => request = next.unwrap_or(request),
                () = awaited.notified() => {}
                () = tokio::time::sleep(LINGER) => {}
            }
        }
        Some((request, (requests, awaited, false)))
    })
}

/// The same for the replies. The one to an empty request only repeats its predecessor.
pub(super) fn without_repeats<R: Clone + PartialEq + Send, E: Send>(
    replies: impl Stream<Item = Result<R, E>> + Send + Unpin,
) -> impl Stream<Item = Result<R, E>> + Send {
    let mut last = None;
    let marked = replies.map(move |reply| {
        let is_repeat = reply
            .as_ref()
            .is_ok_and(|reply| last.replace(reply.clone()).as_ref() == Some(reply));
        (reply, is_repeat)
    });
    piggybacked(marked, Arc::default(), |(_, is_repeat)| *is_repeat).map(|(reply, _)| reply)
}

#[cfg(test)]
mod tests {
    use futures_util::stream;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_an_empty_request_that_another_follows_is_left_out() {
        let requests = ["probe", "entry 1", "commit 1", "entry 2", "entry 3", "commit 3"];
        let expected = ["probe", "entry 1", "entry 2", "entry 3", "commit 3"];
        let is_empty = |request: &&str| !request.starts_with("entry");
        let ending = piggybacked(stream::iter(requests), Arc::default(), is_empty);
        assert_eq!(ending.collect::<Vec<_>>().await, expected);
        let idle = piggybacked(
            stream::iter(requests).chain(stream::pending()),
            Arc::default(),
            is_empty,
        );
        assert_eq!(idle.take(expected.len()).collect::<Vec<_>>().await, expected);
    }

    #[tokio::test(start_paused = true)]
    async fn a_repeated_reply_is_left_out_unless_it_is_the_last() {
        let replies = stream::iter([Ok(1), Ok(1), Ok(2), Ok(2), Err(()), Ok(2)]).chain(stream::pending());
        let sent: Vec<_> = without_repeats(replies).take(4).collect().await;
        assert_eq!(sent, [Ok(1), Ok(2), Err(()), Ok(2)]);
    }
}
