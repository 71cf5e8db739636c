//! Observations of ZooKeeper clients.

use serde::{Deserialize, Serialize};

use super::Micros;

/// `sent` is the time before the request was sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the comment of each variant explains its fields")]
pub enum Observation {
    /// The session was created.
    Opened { sent: Micros, timeout: Micros },
    /// A sync reached the leader.
    Synced { sent: Micros },
    /// A write succeeded, so the session was alive.
    Alive { sent: Micros },
    /// The client will not use the session again.
    Abandoned,
    /// A request to close the session succeeded.
    Closed,
    /// A server reported that the session has expired.
    Expired,
    /// The connection ended, and with it all persistent watches.
    Disconnected,
    /// A response that no state of the tree explains.
    Unexpected(String),
    /// A write gave the node this version. `expected` is its condition.
    Wrote {
        path: String,
        version: i32,
        expected: Option<i32>,
    },
    /// A read returned this version of the data or of the children, and set a one-shot watch if `watch`.
    Read { path: String, version: i32, watch: bool },
    /// A read was pipelined behind a write, on a node that no other client writes.
    ReadBack { written: i32, read: i32 },
    /// A persistent watch was added.
    Subscribed(String),
    /// A watch event arrived.
    Notified(String),
    /// A sequential node in the lock's queue got this number.
    Queued(u64),
    /// The holder of the lock read this version of the protected node, and then wrote it.
    Held { ticket: u64, read: i32, written: i32 },
    /// The session created its ephemeral node.
    Joined,
    /// The sessions that had an ephemeral node, after a sync.
    Listed { sent: Micros, sessions: Vec<String> },
}
