//! ZooKeeper's data model as a pure state machine: nodes, ACLs and sessions.
//!
//! [`Tree::apply`] is total and deterministic. This crate must not do I/O, read a clock or draw random numbers; watches
//! and timers belong to `zookeeper-server`. Start reading at `command.rs`, then `apply.rs` and `operations.rs`.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod acl;
mod apply;
mod command;
mod effect;
mod import;
mod node;
mod operations;
mod owners;
mod path;
mod quota;
mod record;
mod reserved;
#[cfg(test)]
mod tests;
mod tree;
mod types;

pub use acl::{Credentials, ID_BYTES_MAX};
pub use command::{Announce, Attachment, Batch, Command, Connect, Expire, Import, Limits};
pub use effect::{Change, ChangeKind, Effect, Limit, Outcome};
pub use node::{AclList, Node};
pub use owners::{Grants, Tenant, Writer};
pub use path::PATH_BYTES_MAX;
pub use quota::{Allowance, Quota};
pub use record::Record;
pub use tree::{Session, Tree};
pub use types::{Acl, Code, Create, ImportedNode, NodeKind, Operation, Stat, Written};

const ALWAYS_ENCODES: &str = "postcard encodes all integers, strings, bytes and lists of known length";

fn encode(value: &impl serde::Serialize, mut out: Vec<u8>) -> Vec<u8> {
    postcard::to_extend(value, &mut out).expect(ALWAYS_ENCODES);
    out
}

fn hash(value: &impl serde::Serialize) -> u128 {
    xxhash_rust::xxh3::xxh3_128(&encode(value, Vec::new()))
}
