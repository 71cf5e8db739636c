//! Metrics, and the four-letter words in the formats that monitoring tools parse.

use std::time::Duration;

use super::client::Client;
use super::hub::Hub;

/// Tools match the whole pattern, including "built on".
const VERSION: &str = concat!(
    "3.9.4-mesoraft-",
    env!("CARGO_PKG_VERSION"),
    ", built on 1970-01-01 00:00 UTC"
);

/// The masters of the cluster. Only the leader knows the numbers of followers and learners.
#[derive(Clone, Copy, Debug, Default)]
pub struct Members {
    /// All voters, including the leader and those that are down.
    pub voters: usize,
    /// The followers and learners that respond.
    pub connected: usize,
    /// The followers that respond and keep up.
    pub synced_followers: usize,
    /// The same for learners, which ZooKeeper calls observers.
    pub synced_learners: usize,
}

/// Values by name.
pub(crate) struct Metrics {
    pub(crate) counters: Vec<(&'static str, u64)>,
    pub(crate) gauges: Vec<(&'static str, u64)>,
}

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
    pub(crate) fn metrics(&self) -> Metrics {
        Metrics {
            counters: self.counters(),
            gauges: self.gauges(),
        }
    }

    fn counters(&self) -> Vec<(&'static str, u64)> {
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

    fn gauges(&self) -> Vec<(&'static str, u64)> {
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
        // A read-only port is open to everybody, and does not list its clients.
        let is_store = server.read_only.is_none();
        Some(match &word {
            _ if !word.iter().all(u8::is_ascii_lowercase) => return None,
            b"ruok" => "imok".to_owned(),
            b"isro" => if server.leader.is_some() { "rw" } else { "null" }.to_owned(),
            b"envi" => format!("Environment:\nzookeeper.version={VERSION}\n"),
            _ if server.leader.is_none() => "This ZooKeeper instance is not currently serving requests\n".to_owned(),
            b"stat" if is_store => format!(
                "Zookeeper version: {VERSION}\nClients:\n{}\n{}",
                self.connections(|_| String::new()),
                self.summary()
            ),
            b"srvr" | b"stat" => format!("Zookeeper version: {VERSION}\n{}", self.summary()),
            b"cons" if is_store => self.connections(|client| self.session_fields(client)) + "\n",
            b"mntr" => self.variables(),
            b"wchs" => format!(
                "{} connections watching {} paths\nTotal watches:{}\n",
                server.watches.client_count(),
                server.watches.path_count(),
                server.watches.len()
            ),
            b"conf" if is_store => format!(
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

    fn connections(&self, details: impl Fn(&Client) -> String) -> String {
        let lines = self.clients.values().map(|client| {
            let (peer, queued, received, sent) = (client.peer, client.pending.len(), client.received, client.sent);
            let details = details(client);
            format!(" /{peer}[1](queued={queued},recved={received},sent={sent}{details})\n")
        });
        lines.collect()
    }

    /// Parsers require all of ZooKeeper's fields, so those that are not measured have its initial values.
    fn session_fields(&self, client: &Client) -> String {
        let attachment = client.attachment();
        let Some(session) = attachment.and_then(|it| self.server.tree.session(it.session)) else {
            return String::new();
        };
        let (xid, zxid) = client.last_response;
        format!(
            ",sid={:#x},lop=NA,est={},to={},lcxid={xid:#x},lzxid={zxid:#x},lresp=0,llat=0,minlat=0,avglat=0,maxlat=0",
            session.id, session.opened_ms, session.timeout_ms
        )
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
        let (members, role) = (server.members, if server.leads { "leading" } else { "following" });
        let mut variables = vec![
            ("version", VERSION.to_owned()),
            ("server_state", self.mode().to_owned()),
            ("peer_state", format!("{role} - broadcast")),
            ("uptime", server.started.elapsed().as_millis().to_string()),
            ("quorum_size", members.voters.to_string()),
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
        if server.read_only.is_some() {
            variables.retain(|(name, _)| !matches!(*name, "quorum_size" | "global_sessions"));
        }
        variables.extend(open_files().map(|count| ("open_file_descriptor_count", count.to_string())));
        variables.extend(open_files_limit().map(|limit| ("max_file_descriptor_count", limit.to_string())));
        let of_leader = [
            // ZooKeeper 3.6 has renamed the first to the second.
            ("followers", members.connected),
            ("learners", members.connected),
            ("synced_followers", members.synced_followers),
            ("synced_non_voting_followers", 0),
            ("synced_observers", members.synced_learners),
            // A sync is an ordinary command here, and counts as an outstanding request.
            ("pending_syncs", 0),
        ];
        let of_leader = of_leader
            .into_iter()
            .filter(|_| server.leads && server.read_only.is_none());
        variables.extend(of_leader.map(|(name, count)| (name, count.to_string())));
        variables
            .iter()
            .map(|(name, value)| format!("zk_{name}\t{value}\n"))
            .collect()
    }
}

/// From Linux 6.2 on, the size of the directory is the number of its entries.
fn open_files() -> Option<u64> {
    const DIRECTORY: &str = "/proc/self/fd";
    match std::fs::metadata(DIRECTORY).ok()?.len() {
        0 => Some(std::fs::read_dir(DIRECTORY).ok()?.count() as u64),
        count => Some(count),
    }
}

fn open_files_limit() -> Option<u64> {
    let limits = std::fs::read_to_string("/proc/self/limits").ok()?;
    let values = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    values.split_whitespace().next()?.parse().ok()
}
