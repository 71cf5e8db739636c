//! What the log carries. Stored: only append variants, behind a cluster version.

use std::net::IpAddr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::acl::Credentials;
use crate::owners::Writer;
use crate::types::{ImportedNode, Operation};

/// Commands from one master. An empty batch shows that the master is alive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The master's node id.
    pub master: u64,
    /// The batch is ignored unless this is the master's [last batch](crate::Tree::last_batch). A master can therefore
    /// send a batch any number of times: it is applied at most once, and never before its predecessor.
    pub previous: u64,
    /// Differs from all earlier ids of this master, and from 0.
    pub id: u64,
    /// The master's wall clock.
    pub time_ms: i64,
    /// Part of the batch, so that replicas with different flags still agree.
    pub limits: Limits,
    /// Applied in order.
    pub commands: Vec<Command>,
}

impl Batch {
    /// The bytes for the log, after `header`.
    pub fn encode_behind(&self, header: &[u8]) -> Bytes {
        // The log keeps it in memory, also any spare capacity.
        Bytes::copy_from_slice(&crate::encode(self, header.to_vec()))
    }

    /// Decodes what follows the header.
    pub fn decode(
        bytes: &[u8],
    ) -> Result<Batch, postcard::DeserializerError<postcard::UnexpectedEnd, std::convert::Infallible>> {
        postcard::from_bytes(bytes)
    }
}

/// Upper bounds of the replicated state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// The data of one node.
    pub node_bytes: u64,
    /// The paths, data and ACLs of all nodes.
    pub total_bytes: u64,
    /// The number of nodes.
    pub nodes: u64,
    /// The number of sessions.
    pub sessions: u64,
    /// The number of sessions of one client address.
    pub sessions_per_address: u64,
}

/// A session on one connection. Resuming the session invalidates it, and with it the commands still in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    /// The session's id.
    pub session: i64,
    /// How often it had been resumed.
    pub generation: u32,
}

/// A change of the tree or of its sessions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Opens or resumes a session at the batch's master.
    Connect(Connect),
    /// One write.
    Write(Attachment, Credentials, Operation),
    /// All of these writes, or none.
    Multi(Attachment, Credentials, Vec<Operation>),
    /// Changes nothing; its outcome follows everything committed before it.
    Sync,
    /// Ends a session at its client's request.
    Close(Attachment),
    /// Ends a session that has timed out.
    Expire(Expire),
    /// Deletes this container or TTL node if it is still expired.
    Sweep(String),
    /// Replaces the leader's node.
    Announce(Announce),
    /// Copies nodes from another ensemble, all or none.
    Import(Import),
    /// Yields the tree at this point, for reads that a client pipelined between two writes.
    View,
    /// `Write` by a client that has an identity. This and the next variant need cluster version 21.
    WriteAs(Attachment, Box<Writer>, Operation),
    /// The same for `Multi`.
    MultiAs(Attachment, Box<Writer>, Vec<Operation>),
}

impl Command {
    /// Its size in the log.
    pub fn encoded_len(&self) -> usize {
        postcard::serialized_size(self).expect(crate::ALWAYS_ENCODES)
    }
}

/// See [`Command::Connect`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Connect {
    /// The session to resume, or 0 for a new one.
    pub session: i64,
    /// A hash of the password, so that a backup does not suffice to take over a session.
    pub password_hash: [u8; 20],
    /// The negotiated timeout.
    pub timeout_ms: u32,
    /// The client's address.
    pub address: IpAddr,
}

/// See [`Command::Expire`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expire {
    /// Ignored if the session was resumed since.
    pub attachment: Attachment,
    /// Ignored in any other Raft term: the client may have been waiting for the election.
    pub term: u64,
    /// For a session of another master: ignored unless this is still that master's last batch.
    pub last_batch: Option<u64>,
}

/// See [`Command::Announce`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announce {
    /// Ignored unless this exceeds the rank of the current node.
    pub rank: i64,
    /// Missing ancestors are created.
    pub path: String,
    /// The node's data.
    pub data: Bytes,
}

/// See [`Command::Import`]. It ignores ACLs and can be repeated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Import {
    /// Deleted first if they exist; children before their parents.
    pub remove: Vec<String>,
    /// Created or overwritten; parents before their children.
    pub nodes: Vec<ImportedNode>,
    /// The source's last zxid. All later zxids are higher.
    pub source_zxid: i64,
}
