//! Metrics, and the four-letter words in the formats that monitoring tools parse.

use std::time::Duration;

use crate::hub::Hub;

/// Tools match the whole pattern, including "built on".
const VERSION: &str = concat!(
    "3.9.4-mesoraft-",
    env!("CARGO_PKG_VERSION"),
    ", built on 1970-01-01 00:00 UTC"
);

#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) reads: u64,
    pub(crate) writes: u64,
    pub(crate) events: u64,
    pub(crate) throttled: u64,
    pub(crate) rejections: u64,
    pub(crate) sessions_opened: u64,
    pub(crate) sessions_expired: u64,
    /// Frames of the connections that have ended.
    pub(crate) received: u64,
    pub(crate) sent: u64,
    pub(crate) latency: Latency,
}

/// The time that this master's batches took through the log.
#[derive(Default)]
pub(crate) struct Latency {
    min: Option<Duration>,
    max: Duration,
    total: Duration,
    count: u64,
}

impl Latency {
    pub(crate) fn record(&mut self, time: Duration) {
        self.min = Some(self.min.map_or(time, |min| min.min(time)));
        self.max = self.max.max(time);
        self.total += time;
        self.count += 1;
    }

    /// Minimum, average and maximum.
    fn milliseconds(&self) -> (u128, f64, u128) {
        let average = self.total.as_secs_f64() * 1e3 / self.count.max(1) as f64;
        (self.min.unwrap_or_default().as_millis(), average, self.max.as_millis())
    }
}

impl Hub {
    pub(crate) fn counters(&self) -> Vec<(&'static str, u64)> {
        let counters = &self.server.counters;
        vec![
            ("reads", counters.reads),
            ("writes", counters.writes),
            ("events", counters.events),
            ("throttled", counters.throttled),
            ("rejections", counters.rejections),
            ("sessions_opened", counters.sessions_opened),
            ("sessions_expired", counters.sessions_expired),
        ]
    }

    pub(crate) fn gauges(&self) -> Vec<(&'static str, u64)> {
        let server = &self.server;
        vec![
            ("nodes", server.tree.node_count() as u64),
            ("nodes_limit", server.settings.nodes_max),
            ("bytes", server.tree.bytes()),
            ("bytes_limit", server.settings.total_bytes_max),
            ("sessions", server.tree.session_count() as u64),
            ("connections", self.clients.len() as u64),
            ("watches", server.watches.len() as u64),
            ("pending_writes", server.outbox.len() as u64),
        ]
    }

    /// `None` if the bytes are the length of a frame.
    pub(crate) fn answer_word(&self, word: [u8; 4]) -> Option<String> {
        let server = &self.server;
        Some(match &word {
            _ if !word.iter().all(u8::is_ascii_lowercase) => return None,
            b"ruok" => "imok".to_owned(),
            b"isro" => if server.leader.is_some() { "rw" } else { "null" }.to_owned(),
            b"envi" => format!("Environment:\nzookeeper.version={VERSION}\n"),
            _ if server.leader.is_none() => "This ZooKeeper instance is not currently serving requests\n".to_owned(),
            b"srvr" => format!("Zookeeper version: {VERSION}\n{}", self.summary()),
            b"stat" => format!(
                "Zookeeper version: {VERSION}\nClients:\n{}\n{}",
                self.connections(),
                self.summary()
            ),
            b"cons" => self.connections() + "\n",
            b"mntr" => self.variables(),
            b"wchs" => format!(
                "{} connections watching {} paths\nTotal watches:{}\n",
                server.watches.client_count(),
                server.watches.path_count(),
                server.watches.len()
            ),
            b"conf" => format!(
                "maxClientCnxns={}\nminSessionTimeout={}\nmaxSessionTimeout={}\nserverId={}\n",
                server.settings.sessions_per_address_max,
                server.settings.session_timeout_min.as_millis(),
                server.settings.session_timeout_max.as_millis(),
                server.node_id
            ),
            _ => format!(
                "{} is not executed because it is not in the whitelist.\n",
                word.escape_ascii()
            ),
        })
    }

    fn mode(&self) -> &'static str {
        if self.server.leads { "leader" } else { "follower" }
    }

    /// Frames received and sent.
    fn frames(&self) -> (u64, u64) {
        let ended = (self.server.counters.received, self.server.counters.sent);
        self.clients.values().fold(ended, |(received, sent), client| {
            (received + client.received, sent + client.sent)
        })
    }

    fn connections(&self) -> String {
        let lines = self.clients.values().map(|client| {
            let (peer, queued, received, sent) = (client.peer, client.pending.len(), client.received, client.sent);
            format!(" /{peer}[1](queued={queued},recved={received},sent={sent})\n")
        });
        lines.collect()
    }

    fn summary(&self) -> String {
        let server = &self.server;
        let ((min, average, max), (received, sent)) = (server.counters.latency.milliseconds(), self.frames());
        format!(
            "Latency min/avg/max: {min}/{average:.4}/{max}\nReceived: {received}\nSent: {sent}\nConnections: {}\n\
             Outstanding: {}\nZxid: {:#x}\nMode: {}\nNode count: {}\n",
            self.clients.len(),
            server.outbox.len(),
            server.tree.zxid(),
            self.mode(),
            server.tree.node_count(),
        )
    }

    fn variables(&self) -> String {
        let server = &self.server;
        let ((min, average, max), (received, sent)) = (server.counters.latency.milliseconds(), self.frames());
        let variables = [
            ("version", VERSION.to_owned()),
            ("server_state", self.mode().to_owned()),
            ("min_latency", min.to_string()),
            ("avg_latency", format!("{average:.4}")),
            ("max_latency", max.to_string()),
            ("packets_received", received.to_string()),
            ("packets_sent", sent.to_string()),
            ("num_alive_connections", self.clients.len().to_string()),
            ("outstanding_requests", server.outbox.len().to_string()),
            ("znode_count", server.tree.node_count().to_string()),
            ("watch_count", server.watches.len().to_string()),
            ("ephemerals_count", server.tree.ephemeral_count().to_string()),
            ("approximate_data_size", server.tree.bytes().to_string()),
            ("global_sessions", server.tree.session_count().to_string()),
        ];
        variables.map(|(name, value)| format!("zk_{name}\t{value}\n")).concat()
    }
}
