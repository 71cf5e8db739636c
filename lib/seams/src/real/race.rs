//! Connects to whichever address of a name responds first (RFC 8305, Happy Eyeballs).

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

/// The head start of each attempt, as the RFC recommends it.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Errors: every attempt has failed. A refusal says the most, because it comes from the peer's host.
pub(super) async fn first<T, F>(addresses: &[SocketAddr], connect: impl Fn(SocketAddr) -> F) -> io::Result<T>
where
    F: Future<Output = io::Result<T>>,
{
    let (mut waiting, mut attempts) = (interleave(addresses).into_iter(), FuturesUnordered::new());
    let mut failure = io::Error::new(ErrorKind::NotFound, "the name has no address");
    loop {
        attempts.extend(waiting.next().map(&connect));
        tokio::select! {
            biased;
            outcome = attempts.next() => match outcome {
                Some(Ok(connection)) => return Ok(connection),
                Some(Err(_)) if failure.kind() == ErrorKind::ConnectionRefused => {}
                Some(Err(error)) => failure = error,
                None => return Err(failure),
            },
            () = tokio::time::sleep(ATTEMPT_DELAY), if waiting.len() > 0 => {}
        }
    }
}

/// Alternates between the families, beginning with the resolver's first choice.
fn interleave(addresses: &[SocketAddr]) -> Vec<SocketAddr> {
    let (preferred, others): (Vec<SocketAddr>, Vec<_>) =
        addresses.iter().partition(|it| it.is_ipv4() == addresses[0].is_ipv4());
    let pairs = (0..addresses.len()).flat_map(|index| [preferred.get(index), others.get(index)]);
    pairs.flatten().copied().collect()
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    /// The port says what happens: 1 accepts, 2 accepts after a second, 3 refuses, 4 has no route, and 5 is silent.
    async fn connect(address: SocketAddr) -> io::Result<u16> {
        match address.port() {
            1 => {}
            2 => sleep(Duration::from_secs(1)).await,
            3 => return Err(ErrorKind::ConnectionRefused.into()),
            4 => return Err(ErrorKind::NetworkUnreachable.into()),
            _ => std::future::pending().await,
        }
        Ok(address.port())
    }

    #[tokio::test(start_paused = true)]
    async fn a_dead_address_of_either_family_costs_one_head_start() {
        for (addresses, expected, head_starts) in [
            ("127.0.0.1:1 127.0.0.1:5", Ok(1), 0),
            ("127.0.0.1:5 127.0.0.1:1", Ok(1), 1),
            ("127.0.0.1:5 127.0.0.2:5 [::1]:1", Ok(1), 1),
            ("[::1]:5 [::2]:5 [::3]:5 127.0.0.1:1", Ok(1), 1),
            ("[::1]:4 127.0.0.1:3 127.0.0.1:1", Ok(1), 0),
            ("127.0.0.1:2 127.0.0.1:5", Ok(2), 4),
            ("127.0.0.1:3 [::1]:4", Err(ErrorKind::ConnectionRefused), 0),
            ("", Err(ErrorKind::NotFound), 0),
        ] {
            let parsed = Vec::from_iter(addresses.split_whitespace().map(|it| it.parse().unwrap()));
            let start = Instant::now();
            assert_eq!(
                first(&parsed, connect).await.map_err(|it| it.kind()),
                expected,
                "{addresses}"
            );
            assert_eq!(start.elapsed(), head_starts * ATTEMPT_DELAY, "{addresses}");
        }
    }
}
