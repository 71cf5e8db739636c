//! Requests.

use bytes::{BufMut, BytesMut};
use zookeeper_tree::{Create, Operation};

use super::fields::{put_acl, put_data, put_end_of_parts, put_part_header, put_strings, put_text};
use crate::codec::{Malformed, Reader, code, put_buffer, put_frame};

/// Any frame of a client after the handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the protocol's own names")]
pub enum Request {
    Write(Operation),
    Multi(Vec<Operation>),
    Exists {
        path: String,
        watch: bool,
    },
    GetData {
        path: String,
        watch: bool,
    },
    GetChildren {
        path: String,
        watch: bool,
        with_stat: bool,
    },
    GetAcl {
        path: String,
    },
    GetAllChildrenNumber {
        path: String,
    },
    GetEphemerals {
        prefix: String,
    },
    /// Holds only `GetData`, and `GetChildren` without the stat.
    MultiRead(Vec<Request>),
    Sync {
        path: String,
    },
    AddWatch {
        path: String,
        recursive: bool,
    },
    /// `kind` is 1 for children, 2 for data, 3 for any, 4 for persistent and 5 for recursive watches.
    CheckWatches {
        path: String,
        kind: i32,
    },
    RemoveWatches {
        path: String,
        kind: i32,
    },
    SetWatches(Box<SetWatches>),
    Auth {
        scheme: String,
        credentials: Vec<u8>,
    },
    WhoAmI,
    Ping,
    Close,
    /// The body is ignored.
    Reconfig,
    /// The body is ignored.
    Sasl,
    Unknown(i32),
}

/// The watches that a client had on its previous connection, by path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs, reason = "the protocol's own names")]
pub struct SetWatches {
    pub relative_zxid: i64,
    pub data: Vec<String>,
    pub exist: Vec<String>,
    pub children: Vec<String>,
    pub persistent: Vec<String>,
    pub recursive: Vec<String>,
}

impl Request {
    /// Decodes the payload of a frame into the xid and the request. Trailing bytes are ignored, as in ZooKeeper.
    pub fn decode(frame: &[u8]) -> Result<(i32, Request), Malformed> {
        let mut reader = Reader::new(frame, "request");
        let (xid, opcode) = (reader.int()?, reader.int()?);
        Ok((xid, Request::decode_body(opcode, &mut reader)?))
    }

    fn decode_body(opcode: i32, reader: &mut Reader<'_>) -> Result<Request, Malformed> {
        Ok(match opcode {
            code::EXISTS => Request::Exists {
                path: reader.string()?,
                watch: reader.flag()?,
            },
            code::GET_DATA => Request::GetData {
                path: reader.string()?,
                watch: reader.flag()?,
            },
            code::GET_CHILDREN | code::GET_CHILDREN_AND_STAT => Request::GetChildren {
                path: reader.string()?,
                watch: reader.flag()?,
                with_stat: opcode == code::GET_CHILDREN_AND_STAT,
            },
            code::GET_ACL => Request::GetAcl { path: reader.string()? },
            code::GET_ALL_CHILDREN_NUMBER => Request::GetAllChildrenNumber { path: reader.string()? },
            code::GET_EPHEMERALS => Request::GetEphemerals {
                prefix: reader.string()?,
            },
            code::MULTI => Request::Multi(reader.parts(|opcode, reader| {
                let operation = decode_operation(opcode, reader)?.filter(|_| opcode != code::SET_ACL);
                operation.ok_or(Malformed("operation in a multi"))
            })?),
            code::MULTI_READ => Request::MultiRead(reader.parts(|opcode, reader| match opcode {
                code::GET_DATA | code::GET_CHILDREN => Request::decode_body(opcode, reader),
                _ => Err(Malformed("operation in a multi")),
            })?),
            code::SYNC => Request::Sync { path: reader.string()? },
            code::ADD_WATCH => match (reader.string()?, reader.int()?) {
                (path, mode @ (0 | 1)) => Request::AddWatch {
                    path,
                    recursive: mode == 1,
                },
                _ => return Err(Malformed("watch mode")),
            },
            code::CHECK_WATCHES => Request::CheckWatches {
                path: reader.string()?,
                kind: reader.int()?,
            },
            code::REMOVE_WATCHES => Request::RemoveWatches {
                path: reader.string()?,
                kind: reader.int()?,
            },
            code::SET_WATCHES | code::SET_WATCHES_2 => {
                let mut watches = SetWatches {
                    relative_zxid: reader.long()?,
                    data: reader.list(Reader::string)?,
                    exist: reader.list(Reader::string)?,
                    children: reader.list(Reader::string)?,
                    ..SetWatches::default()
                };
                if opcode == code::SET_WATCHES_2 {
                    watches.persistent = reader.list(Reader::string)?;
                    watches.recursive = reader.list(Reader::string)?;
                }
                Request::SetWatches(Box::new(watches))
            }
            code::AUTH => {
                let _kind = reader.int()?;
                Request::Auth {
                    scheme: reader.string()?,
                    credentials: reader.buffer()?.to_vec(),
                }
            }
            code::WHO_AM_I => Request::WhoAmI,
            code::PING => Request::Ping,
            code::CLOSE => Request::Close,
            code::RECONFIG => Request::Reconfig,
            code::SASL => Request::Sasl,
            _ => decode_operation(opcode, reader)?.map_or(Request::Unknown(opcode), Request::Write),
        })
    }

    /// Appends the frame.
    pub fn encode(&self, xid: i32, out: &mut BytesMut) {
        put_frame(out, |out| {
            out.put_i32(xid);
            out.put_i32(self.opcode());
            self.put_body(out);
        });
    }

    pub(super) fn opcode(&self) -> i32 {
        match self {
            Request::Write(operation) => opcode_of(operation),
            Request::Multi(_) => code::MULTI,
            Request::Exists { .. } => code::EXISTS,
            Request::GetData { .. } => code::GET_DATA,
            Request::GetChildren { with_stat: false, .. } => code::GET_CHILDREN,
            Request::GetChildren { with_stat: true, .. } => code::GET_CHILDREN_AND_STAT,
            Request::GetAcl { .. } => code::GET_ACL,
            Request::GetAllChildrenNumber { .. } => code::GET_ALL_CHILDREN_NUMBER,
            Request::GetEphemerals { .. } => code::GET_EPHEMERALS,
            Request::MultiRead(_) => code::MULTI_READ,
            Request::Sync { .. } => code::SYNC,
            Request::AddWatch { .. } => code::ADD_WATCH,
            Request::CheckWatches { .. } => code::CHECK_WATCHES,
            Request::RemoveWatches { .. } => code::REMOVE_WATCHES,
            Request::SetWatches(set) if set.persistent.is_empty() && set.recursive.is_empty() => code::SET_WATCHES,
            Request::SetWatches(_) => code::SET_WATCHES_2,
            Request::Auth { .. } => code::AUTH,
            Request::WhoAmI => code::WHO_AM_I,
            Request::Ping => code::PING,
            Request::Close => code::CLOSE,
            Request::Reconfig => code::RECONFIG,
            Request::Sasl => code::SASL,
            Request::Unknown(opcode) => *opcode,
        }
    }

    fn put_body(&self, out: &mut BytesMut) {
        match self {
            Request::Write(operation) => put_operation(out, operation),
            Request::Multi(operations) => {
                for operation in operations {
                    put_part_header(out, opcode_of(operation), -1);
                    put_operation(out, operation);
                }
                put_end_of_parts(out);
            }
            Request::MultiRead(reads) => {
                for read in reads {
                    put_part_header(out, read.opcode(), -1);
                    read.put_body(out);
                }
                put_end_of_parts(out);
            }
            Request::Exists { path, watch }
            | Request::GetData { path, watch }
            | Request::GetChildren { path, watch, .. } => {
                put_text(out, path);
                out.put_u8((*watch).into());
            }
            Request::GetAcl { path }
            | Request::GetAllChildrenNumber { path }
            | Request::GetEphemerals { prefix: path }
            | Request::Sync { path } => put_text(out, path),
            Request::AddWatch { path, recursive } => {
                put_text(out, path);
                out.put_i32((*recursive).into());
            }
            Request::CheckWatches { path, kind } | Request::RemoveWatches { path, kind } => {
                put_text(out, path);
                out.put_i32(*kind);
            }
            Request::SetWatches(watches) => {
                out.put_i64(watches.relative_zxid);
                for paths in [&watches.data, &watches.exist, &watches.children] {
                    put_strings(out, paths);
                }
                if self.opcode() == code::SET_WATCHES_2 {
                    put_strings(out, &watches.persistent);
                    put_strings(out, &watches.recursive);
                }
            }
            Request::Auth { scheme, credentials } => {
                out.put_i32(0);
                put_text(out, scheme);
                put_buffer(out, credentials);
            }
            Request::WhoAmI
            | Request::Ping
            | Request::Close
            | Request::Reconfig
            | Request::Sasl
            | Request::Unknown(_) => {}
        }
    }
}

/// `None` if the opcode is not that of a write.
fn decode_operation(opcode: i32, reader: &mut Reader<'_>) -> Result<Option<Operation>, Malformed> {
    Ok(Some(match opcode {
        code::CREATE | code::CREATE_2 | code::CREATE_CONTAINER | code::CREATE_TTL => Operation::Create(Create {
            path: reader.string()?,
            data: reader.data()?,
            acl: reader.acl()?,
            mode: reader.int()?,
            ttl_ms: (opcode == code::CREATE_TTL).then(|| reader.long()).transpose()?,
            with_stat: opcode != code::CREATE,
        }),
        code::DELETE => Operation::Delete {
            path: reader.string()?,
            version: reader.int()?,
        },
        code::SET_DATA => Operation::SetData {
            path: reader.string()?,
            data: reader.data()?,
            version: reader.int()?,
        },
        code::SET_ACL => Operation::SetAcl {
            path: reader.string()?,
            acl: reader.acl()?,
            version: reader.int()?,
        },
        code::CHECK => Operation::Check {
            path: reader.string()?,
            version: reader.int()?,
        },
        _ => return Ok(None),
    }))
}

fn opcode_of(operation: &Operation) -> i32 {
    match operation {
        Operation::Create(create) if create.ttl_ms.is_some() => code::CREATE_TTL,
        Operation::Create(create) if !create.with_stat => code::CREATE,
        Operation::Create(create) if create.mode == Create::CONTAINER => code::CREATE_CONTAINER,
        Operation::Create(_) => code::CREATE_2,
        Operation::Delete { .. } => code::DELETE,
        Operation::SetData { .. } => code::SET_DATA,
        Operation::SetAcl { .. } => code::SET_ACL,
        Operation::Check { .. } => code::CHECK,
    }
}

fn put_operation(out: &mut BytesMut, operation: &Operation) {
    match operation {
        Operation::Create(create) => {
            put_text(out, &create.path);
            put_data(out, create.data.as_deref());
            put_acl(out, &create.acl);
            out.put_i32(create.mode);
            if let Some(ttl_ms) = create.ttl_ms {
                out.put_i64(ttl_ms);
            }
        }
        Operation::Delete { path, version } | Operation::Check { path, version } => {
            put_text(out, path);
            out.put_i32(*version);
        }
        Operation::SetData { path, data, version } => {
            put_text(out, path);
            put_data(out, data.as_deref());
            out.put_i32(*version);
        }
        Operation::SetAcl { path, acl, version } => {
            put_text(out, path);
            put_acl(out, acl);
            out.put_i32(*version);
        }
    }
}
