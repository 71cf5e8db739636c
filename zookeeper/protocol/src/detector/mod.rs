//! The client: finds the node of the leading master in an ensemble, or at masters that answer like one, and notices the next.
//!
//! Reads only. Opens a session of its own on each connection: it owns no node that would have to outlive one. What the data of a node
//! mean is for its caller to say.

mod connection;

use std::time::Duration;

use bytes::Bytes;
use seams::Recurring;
use seams::Seams;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info, warn};

use self::connection::{Connection, Error};
use crate::url::ZkUrl;

/// Session timeout asked for; that of Mesos's own detector.
pub(super) const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

/// Longest time until a server has opened a session.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Pauses after all servers were tried in vain: at first, at most. Half of each is random.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The node of the leading master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderNode {
    /// What stands before the number in its name: says how the data are encoded (`json.info`, `info`, or nothing).
    pub label: String,
    /// Its number: another leadership has another one.
    pub sequence: i32,
    /// Its data.
    pub data: Bytes,
}

/// Follows who leads, according to the directory of a [`ZkUrl`].
#[derive(Debug)]
pub struct Detector {
    url: ZkUrl,
    seams: Seams,
    connection: Option<Connection>,
    /// The newest state of the tree seen, so that no server takes us back.
    zxid: i64,
    /// Without a connection since then.
    lost_since: Instant,
    /// How many there were at the last attempt. One name may stand for several.
    servers: usize,
    /// The server to try next.
    turn: usize,
    /// How many were tried in vain, one after the other.
    failures: usize,
    trouble: Recurring,
    /// The leader told last.
    told: Option<i32>,
}

impl Detector {
    /// A detector that has not connected yet.
    pub fn new(url: ZkUrl, seams: Seams) -> Self {
        // Clients spread over the servers.
        let turn = seams.random_u64() as usize;
        Detector {
            servers: url.servers.len(),
            url,
            seams,
            connection: None,
            zxid: 0,
            lost_since: Instant::now(),
            turn,
            failures: 0,
            trouble: Recurring::default(),
            told: None,
        }
    }

    /// Waits for the next leader; the first call returns the present one. Never ends while there is none: callers bound it.
    ///
    /// Cancel safety: a dropped future may cost a connection, nothing else.
    pub async fn next(&mut self) -> LeaderNode {
        loop {
            match self.look().await {
                Ok(node) => {
                    self.told = Some(node.sequence);
                    return node;
                }
                Err(error) => self.recover(&error).await,
            }
        }
    }

    /// Looks until the leader is another than the one told last.
    async fn look(&mut self) -> Result<LeaderNode, Error> {
        // Taken out, so that a dropped future leaves no connection with a reply under way.
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let directory = self.url.path.as_str();
        let node = loop {
            let names = connection.children(directory).await?;
            self.zxid = self.zxid.max(connection.zxid());
            self.failures = 0;
            if self.trouble.is_over() {
                info!(url = %self.url, "the servers of this URL are responding again");
            }
            if let Some((sequence, name)) = leading(&names)
                && Some(sequence) != self.told
                // It may be gone by now: then its end was an event, too.
                && let Some(data) = connection.data(&format!("{directory}/{name}")).await?
            {
                let label = name.rsplit_once('_').map_or("", |(label, _)| label).to_owned();
                break LeaderNode { label, sequence, data };
            }
            connection.change().await?;
        };
        self.connection = Some(connection);
        Ok(node)
    }

    async fn connect(&mut self) -> Result<Connection, Error> {
        if self.lost_since.elapsed() > SESSION_TIMEOUT {
            // Nobody knows what we have seen: the ensemble is another one now.
            self.zxid = 0;
        }
        let servers = seams::address::expand(&*self.seams.network, &self.url.servers).await;
        self.servers = servers.len();
        let server = &servers[self.turn % servers.len().max(1)];
        let credentials = self.url.credentials.as_deref();
        let opening = Connection::open(&self.seams, server, credentials, self.zxid);
        let connection = timeout(CONNECT_TIMEOUT, opening)
            .await
            .unwrap_or(Err(Error::Silent))
            .map_err(|error| error.of(server))?;
        debug!(server, "looking for the leading master");
        Ok(connection)
    }

    /// Turns to the next server, after a pause if all of them have failed.
    async fn recover(&mut self, error: &Error) {
        if self.failures == 0 {
            self.lost_since = Instant::now();
            info!(url = %self.url, %error, "looking for the leading master at the next server");
        }
        self.turn = self.turn.wrapping_add(1);
        self.failures += 1;
        let servers = self.servers.max(1);
        if !self.failures.is_multiple_of(servers) {
            return;
        }
        let round = u32::try_from(self.failures / servers).unwrap_or(u32::MAX);
        if self.trouble.is_due(self.lost_since) {
            warn!(url = %self.url, %error, "no server of this URL reports a leading master; retrying");
        }
        let pause = PAUSE_MIN.saturating_mul(1 << round.min(10)).min(PAUSE_MAX) / 2;
        let micros = u64::try_from(pause.as_micros()).unwrap_or(u64::MAX).max(1);
        sleep(pause + Duration::from_micros(self.seams.random_u64() % micros)).await;
    }
}

/// The name with the smallest number, and that number. Names without one, such as `log_replicas`, are others' business.
fn leading(names: &[String]) -> Option<(i32, &str)> {
    let numbered = names.iter().filter_map(|name| {
        let digits = name.rsplit_once('_').map_or(name.as_str(), |(_, digits)| digits);
        Some((digits.parse().ok()?, name.as_str()))
    });
    numbered.min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smallest_number_leads_whatever_stands_beside_it() {
        let names = [
            "log_replicas",
            "json.info_0000000012",
            "info_0000000009",
            "json.info_0000000011",
        ];
        let names = names.map(str::to_owned);
        assert_eq!(leading(&names), Some((9, "info_0000000009")));
        assert_eq!(leading(&names[..1]), None);
    }
}
