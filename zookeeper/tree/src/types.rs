//! The values that clients send and receive. Those that derive `Serialize` are stored in the log: only append variants.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The metadata of a node. Times are in milliseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the protocol's own names")]
pub struct Stat {
    pub czxid: i64,
    pub mzxid: i64,
    pub ctime: i64,
    pub mtime: i64,
    pub version: i32,
    pub cversion: i32,
    pub aversion: i32,
    pub ephemeral_owner: i64,
    pub data_length: i32,
    pub num_children: i32,
    pub pzxid: i64,
}

impl Stat {
    /// The suffix of the next sequential child: the number of children ever created. `cversion` also counts deletions, so it
    /// overflows first.
    pub fn sequence(&self) -> i32 {
        (self.cversion.wrapping_add(self.num_children).cast_unsigned() / 2).cast_signed()
    }

    /// Changes `cversion` so that [`Stat::sequence`] returns `sequence`.
    pub fn set_sequence(&mut self, sequence: i32) {
        self.cversion = sequence.wrapping_mul(2).wrapping_sub(self.num_children);
    }
}

/// One entry of an access control list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acl {
    /// A union of [`Acl::READ`] and the other permissions.
    #[serde(rename = "perms")]
    pub permissions: i32,
    /// `world`, `auth`, `digest` or `ip`.
    pub scheme: String,
    /// Who has the permissions, in the scheme's notation.
    pub id: String,
}

#[allow(missing_docs, reason = "the protocol's own names")]
impl Acl {
    pub const READ: i32 = 1;
    pub const WRITE: i32 = 2;
    pub const CREATE: i32 = 4;
    pub const DELETE: i32 = 8;
    pub const ADMIN: i32 = 16;
    pub const ALL: i32 = 31;

    /// Grants `permissions` to every client.
    pub fn world(permissions: i32) -> Acl {
        Acl {
            permissions,
            scheme: "world".to_owned(),
            id: "anyone".to_owned(),
        }
    }
}

/// An error code of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Code(pub i32);

macro_rules! codes {
    ($($name:ident = $number:literal $text:literal,)*) => {
        impl Code {
            $(#[doc = $text] pub const $name: Code = Code($number);)*
        }

        impl fmt::Display for Code {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self.0 {
                    $($number => formatter.write_str($text),)*
                    other => write!(formatter, "error {other}"),
                }
            }
        }
    };
}

codes! {
    OK = 0 "Ok",
    RUNTIME_INCONSISTENCY = -2 "RuntimeInconsistency",
    CONNECTION_LOSS = -4 "ConnectionLoss",
    MARSHALLING_ERROR = -5 "MarshallingError",
    UNIMPLEMENTED = -6 "Unimplemented",
    OPERATION_TIMEOUT = -7 "OperationTimeout",
    BAD_ARGUMENTS = -8 "BadArguments",
    NO_NODE = -101 "NoNode",
    NO_AUTH = -102 "NoAuth",
    BAD_VERSION = -103 "BadVersion",
    NO_CHILDREN_FOR_EPHEMERALS = -108 "NoChildrenForEphemerals",
    NODE_EXISTS = -110 "NodeExists",
    NOT_EMPTY = -111 "NotEmpty",
    SESSION_EXPIRED = -112 "SessionExpired",
    INVALID_ACL = -114 "InvalidACL",
    AUTH_FAILED = -115 "AuthFailed",
    SESSION_MOVED = -118 "SessionMoved",
    NO_WATCHER = -121 "NoWatcher",
    RECONFIG_DISABLED = -123 "ReconfigDisabled",
    QUOTA_EXCEEDED = -125 "QuotaExceeded",
}

impl std::error::Error for Code {}

/// What ends a node's life, besides a delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeKind {
    /// Nothing.
    Persistent,
    /// The end of this session.
    Ephemeral(i64),
    /// The deletion of its last child.
    Container,
    /// This many milliseconds without a change, if it has no children.
    Ttl(i64),
}

/// A request to create a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Create {
    /// The path, or its prefix for a sequential node.
    pub path: String,
    /// Null and empty data are different values.
    pub data: Option<Bytes>,
    /// Who may access it.
    pub acl: Vec<Acl>,
    /// [`Create::PERSISTENT`] or another mode.
    pub mode: i32,
    /// For the two TTL modes.
    pub ttl_ms: Option<i64>,
    /// Whether the result includes the [`Stat`]. Must be set for containers and TTL nodes.
    pub with_stat: bool,
}

#[allow(missing_docs, reason = "the protocol's own names")]
impl Create {
    pub const PERSISTENT: i32 = 0;
    pub const EPHEMERAL: i32 = 1;
    pub const PERSISTENT_SEQUENTIAL: i32 = 2;
    pub const EPHEMERAL_SEQUENTIAL: i32 = 3;
    pub const CONTAINER: i32 = 4;
    pub const TTL: i32 = 5;
    pub const TTL_SEQUENTIAL: i32 = 6;
}

/// A write, alone or as part of a multi. A `version` of -1 matches any.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the protocol's own names")]
pub enum Operation {
    Create(Create),
    Delete {
        path: String,
        version: i32,
    },
    SetData {
        path: String,
        data: Option<Bytes>,
        version: i32,
    },
    SetAcl {
        path: String,
        acl: Vec<Acl>,
        version: i32,
    },
    Check {
        path: String,
        version: i32,
    },
}

/// The result of an [`Operation`] that succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Written {
    /// The node's path, and its metadata if that was requested.
    Created(String, Option<Stat>),
    /// The node was deleted.
    Deleted,
    /// The data or the ACL was set.
    Set(Stat),
    /// The version matched.
    Checked,
}

/// A node copied from another ensemble.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportedNode {
    /// Its parent must exist.
    pub path: String,
    /// Null and empty data are different values.
    pub data: Option<Bytes>,
    /// Stored as it is, even with schemes that no client can authenticate with here.
    pub acl: Vec<Acl>,
    /// As the source reports it.
    pub stat: Stat,
}

impl Acl {
    fn all(scheme: &str, id: &str) -> Vec<Acl> {
        let (scheme, id) = (scheme.to_owned(), id.to_owned());
        vec![Acl {
            permissions: 31,
            scheme,
            id,
        }]
    }

    /// All permissions for every client.
    pub fn open() -> Vec<Acl> {
        Acl::all("world", "anyone")
    }

    /// All permissions for the identities of the session that sets it.
    pub fn creator() -> Vec<Acl> {
        Acl::all("auth", "")
    }
}

/// `digest:marathon:cdrwa`, without the password's hash.
impl std::fmt::Display for Acl {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let id = match self.id.split_once(':') {
            Some((user, _)) if self.scheme == "digest" => user,
            _ => &self.id,
        };
        let letters = [(4, 'c'), (8, 'd'), (1, 'r'), (2, 'w'), (16, 'a')].into_iter();
        let granted = letters.filter_map(|(bit, letter)| (self.permissions & bit != 0).then_some(letter));
        write!(formatter, "{}:{id}:{}", self.scheme, String::from_iter(granted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sequence_counter_is_derived_for_a_new_root_and_after_cversion_overflows() {
        for (cversion, num_children, sequence) in [(-1, 1, 0), (7, 3, 5), (i32::MIN, 2, (1 << 30) + 1)] {
            let mut stat = Stat {
                num_children,
                ..Stat::default()
            };
            stat.set_sequence(sequence);
            assert_eq!((stat.cversion, stat.sequence()), (cversion, sequence));
        }
    }
}
