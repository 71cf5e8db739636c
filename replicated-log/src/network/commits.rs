//! Lets news of a commit travel with the next entry.
//!
//! openraft follows each commit with a request that has no entries. For a lone writer that doubles the messages, and the next
//! entry waits behind them. No caller waits for such a request, and the one after it says all that it says. openraft matches
//! replies to requests by log id, not by count, so one may be left out.

use std::time::Duration;

use futures_util::{Stream, StreamExt};

/// How long a request without entries waits for another to take its place. Followers apply that much later.
const LINGER: Duration = Duration::from_millis(1);

/// The requests of one stream, less empty ones that another follows at once. The first may be a probe, and never waits.
pub(super) fn piggybacked<R: Send>(
    requests: impl Stream<Item = R> + Send + Unpin,
    is_empty: fn(&R) -> bool,
) -> impl Stream<Item = R> + Send {
    futures_util::stream::unfold((requests.fuse(), true), move |(mut requests, is_first)| async move {
        let mut request = requests.next().await?;
        if !is_first
            && is_empty(&request)
            && let Ok(Some(next)) = tokio::time::timeout(LINGER, requests.next()).await
        {
            request = next;
        }
        Some((request, (requests, false)))
    })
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
        let ending = piggybacked(stream::iter(requests), is_empty);
        assert_eq!(ending.collect::<Vec<_>>().await, expected);
        let idle = piggybacked(stream::iter(requests).chain(stream::pending()), is_empty);
        assert_eq!(idle.take(expected.len()).collect::<Vec<_>>().await, expected);
    }
}
