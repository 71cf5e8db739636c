//! What applying a batch means for the clients of a master.

use crate::command::Attachment;
use crate::node::AclList;
use crate::tree::Tree;
use crate::types::{Code, Written};

/// One consequence of a command. Clients must learn of effects in their order.
#[derive(Clone, Debug)]
pub enum Effect {
    /// A node changed.
    Changed(Change),
    /// This session ended or was resumed; its former connection must close.
    Detached(i64),
    /// A limit rejected the command.
    LimitReached(Limit),
    /// The last effect of each command, with the zxid after it.
    Done(i64, Outcome),
}

/// A change that triggers watches.
#[derive(Clone, Debug)]
pub struct Change {
    /// What happened.
    pub kind: ChangeKind,
    /// To which node.
    pub path: String,
    /// When.
    pub zxid: i64,
    /// Only clients that may read the node are notified.
    pub acl: AclList,
    /// Of its tree, at that time.
    pub owner: Option<std::sync::Arc<str>>,
}

/// What happened to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// It was created.
    Created,
    /// It was deleted.
    Deleted,
    /// Its data was set.
    Data,
    /// A child was created or deleted.
    Children,
}

/// One of the [`Limits`](crate::Limits), or the fixed limit on a session's ephemeral nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "named after the limits")]
pub enum Limit {
    NodeBytes,
    TotalBytes,
    Nodes,
    Sessions,
    SessionsPerAddress,
    Ephemerals,
}

/// The result of a command.
#[derive(Clone, Debug)]
pub enum Outcome {
    /// It succeeded and has no result.
    Ok,
    /// It changed nothing.
    Rejected(Code),
    /// The session is open.
    Connected(Attachment),
    /// The result of a write.
    Written(Written),
    /// The results of a multi: all successes, or all errors.
    Multi(Vec<Result<Written, Code>>),
    /// An import changed nothing, because of this node.
    ImportRejected(String, Code),
    /// The tree at this point.
    View(Box<Tree>),
}
