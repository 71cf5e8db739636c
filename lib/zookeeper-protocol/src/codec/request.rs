//! What clients ask.

use bytes::{BufMut, BytesMut};

use super::frame::put_frame;
use super::wire::{Reader, put_buffer, put_texts};
use super::{Malformed, code};

/// The first frame of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectRequest {
    /// The newest state of the tree that this client has seen anywhere; 0 for none.
    pub last_zxid_seen: i64,
    /// The session timeout it wishes, in milliseconds.
    pub timeout_ms: i32,
    /// The session it had, or 0 for a new one.
    pub session_id: i64,
    /// Of the session it had.
    pub password: Vec<u8>,
    /// Whether it would take a read-only server. Older clients do not send this, and then must not be sent theirs.
    pub read_only: Option<bool>,
}

impl ConnectRequest {
    /// Reads the payload of the first frame.
    pub fn decode(frame: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(frame, "connect request");
        let _protocol_version = reader.int()?;
        Ok(ConnectRequest {
            last_zxid_seen: reader.long()?,
            timeout_ms: reader.int()?,
            session_id: reader.long()?,
            password: reader.buffer()?.to_vec(),
            read_only: if reader.is_empty() { None } else { Some(reader.flag()?) },
        })
    }

    /// Appends the frame.
    pub fn encode(&self, out: &mut BytesMut) {
        put_frame(out, |out| {
            out.put_i32(0);
            out.put_i64(self.last_zxid_seen);
            out.put_i32(self.timeout_ms);
            out.put_i64(self.session_id);
            put_buffer(out, &self.password);
            if let Some(read_only) = self.read_only {
                out.put_u8(read_only.into());
            }
        });
    }
}

/// Any later frame of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request<'f> {
    /// Its number, repeated in the reply.
    pub xid: i32,
    /// What it asks.
    pub operation: Operation<'f>,
}

/// What a client asks. `watch` asks for one event at the next change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation<'f> {
    /// Whether a node is there.
    #[allow(missing_docs)]
    Exists { path: &'f str, watch: bool },
    /// The data of a node.
    #[allow(missing_docs)]
    GetData { path: &'f str, watch: bool },
    /// Who may do what with a node.
    #[allow(missing_docs)]
    GetAcl { path: &'f str },
    /// The names of the nodes below one, and with `stat` its figures too.
    #[allow(missing_docs)]
    GetChildren { path: &'f str, watch: bool, stat: bool },
    /// To be told of what the leader of the ensemble knows.
    #[allow(missing_docs)]
    Sync { path: &'f str },
    /// That the session lives.
    Ping,
    /// Credentials. They are not kept.
    #[allow(missing_docs)]
    Auth { scheme: &'f str, credentials: &'f [u8] },
    /// The watches that a client had on another connection.
    SetWatches(RestoredWatches<'f>),
    /// A watch that stays after its events.
    #[allow(missing_docs)]
    AddWatch { path: &'f str, mode: PersistentMode },
    /// The end of the session.
    Close,
    /// A node to be made.
    Create(NewNode<'f>),
    /// Any other request that would change something.
    Change,
    /// A request this server does not know.
    Unknown(i32),
}

/// A node to be made. Its data and access rights are not looked at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewNode<'f> {
    /// Where.
    pub path: &'f str,
}

/// Which changes a persistent watch tells of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PersistentMode {
    /// Those of the node and of its list of children.
    Node,
    /// Those of the node and of everything below it.
    Recursive,
}

/// Watches by what they wait for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoredWatches<'f> {
    /// The newest state of the tree that the client has seen.
    pub relative_zxid: i64,
    /// Set by reading data.
    pub data: Vec<&'f str>,
    /// Set by asking for a node that was not there.
    pub exist: Vec<&'f str>,
    /// Set by reading children.
    pub children: Vec<&'f str>,
    /// Persistent ones.
    pub persistent: Vec<&'f str>,
    /// Persistent ones for everything below a node.
    pub recursive: Vec<&'f str>,
}

impl<'f> Request<'f> {
    /// Reads the payload of a frame. What stands behind a body that is complete is ignored, as by a real server.
    pub fn decode(frame: &'f [u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(frame, "request header");
        let xid = reader.int()?;
        let kind = reader.int()?;
        let operation = Operation::decode(kind, reader)?;
        Ok(Request { xid, operation })
    }

    /// Appends the frame. `Change` and `Unknown` have no body here; `Create` has empty data and no access rights.
    pub fn encode(&self, out: &mut BytesMut) {
        put_frame(out, |out| {
            out.put_i32(self.xid);
            out.put_i32(self.operation.code());
            self.operation.put_body(out);
        });
    }
}

impl<'f> Operation<'f> {
    fn decode(kind: i32, reader: Reader<'f>) -> Result<Self, Malformed> {
        let body = |what| {
            let mut reader = reader;
            reader.rename(what);
            reader
        };
        Ok(match kind {
            code::EXISTS => {
                let mut reader = body("exists request");
                Operation::Exists {
                    path: reader.text()?,
                    watch: reader.flag()?,
                }
            }
            code::GET_DATA => {
                let mut reader = body("getData request");
                Operation::GetData {
                    path: reader.text()?,
                    watch: reader.flag()?,
                }
            }
            code::GET_ACL => Operation::GetAcl {
                path: body("getACL request").text()?,
            },
            code::GET_CHILDREN | code::GET_CHILDREN_AND_STAT => {
                let mut reader = body("getChildren request");
                Operation::GetChildren {
                    path: reader.text()?,
                    watch: reader.flag()?,
                    stat: kind == code::GET_CHILDREN_AND_STAT,
                }
            }
            code::SYNC => Operation::Sync {
                path: body("sync request").text()?,
            },
            code::PING => Operation::Ping,
            code::AUTH => {
                let mut reader = body("auth request");
                let _kind = reader.int()?;
                Operation::Auth {
                    scheme: reader.text()?,
                    credentials: reader.buffer()?,
                }
            }
            code::SET_WATCHES | code::SET_WATCHES_2 => {
                let mut reader = body("setWatches request");
                let mut watches = RestoredWatches {
                    relative_zxid: reader.long()?,
                    data: reader.texts()?,
                    exist: reader.texts()?,
                    children: reader.texts()?,
                    ..RestoredWatches::default()
                };
                if kind == code::SET_WATCHES_2 {
                    watches.persistent = reader.texts()?;
                    watches.recursive = reader.texts()?;
                }
                Operation::SetWatches(watches)
            }
            code::ADD_WATCH => {
                let mut reader = body("addWatch request");
                let path = reader.text()?;
                let mode = match reader.int()? {
                    0 => PersistentMode::Node,
                    1 => PersistentMode::Recursive,
                    _ => return Err(reader.malformed()),
                };
                Operation::AddWatch { path, mode }
            }
            code::CLOSE => Operation::Close,
            code::CREATE | code::CREATE_2 | code::CREATE_CONTAINER | code::CREATE_TTL => Operation::Create(NewNode {
                path: body("create request").text()?,
            }),
            code::DELETE
            | code::SET_DATA
            | code::SET_ACL
            | code::CHECK
            | code::MULTI
            | code::RECONFIG
            | code::DELETE_CONTAINER => Operation::Change,
            unknown => Operation::Unknown(unknown),
        })
    }

    fn code(&self) -> i32 {
        match self {
            Operation::Exists { .. } => code::EXISTS,
            Operation::GetData { .. } => code::GET_DATA,
            Operation::GetAcl { .. } => code::GET_ACL,
            Operation::GetChildren { stat: false, .. } => code::GET_CHILDREN,
            Operation::GetChildren { stat: true, .. } => code::GET_CHILDREN_AND_STAT,
            Operation::Sync { .. } => code::SYNC,
            Operation::Ping => code::PING,
            Operation::Auth { .. } => code::AUTH,
            Operation::SetWatches(watches) if watches.persistent.is_empty() && watches.recursive.is_empty() => {
                code::SET_WATCHES
            }
            Operation::SetWatches(_) => code::SET_WATCHES_2,
            Operation::AddWatch { .. } => code::ADD_WATCH,
            Operation::Close => code::CLOSE,
            Operation::Create(_) => code::CREATE,
            Operation::Change => code::DELETE,
            Operation::Unknown(code) => *code,
        }
    }

    fn put_body(&self, out: &mut BytesMut) {
        match self {
            Operation::Exists { path, watch }
            | Operation::GetData { path, watch }
            | Operation::GetChildren { path, watch, .. } => {
                put_buffer(out, path.as_bytes());
                out.put_u8((*watch).into());
            }
            Operation::GetAcl { path } | Operation::Sync { path } => put_buffer(out, path.as_bytes()),
            Operation::Auth { scheme, credentials } => {
                out.put_i32(0);
                put_buffer(out, scheme.as_bytes());
                put_buffer(out, credentials);
            }
            Operation::SetWatches(watches) => {
                out.put_i64(watches.relative_zxid);
                for list in [&watches.data, &watches.exist, &watches.children] {
                    put_texts(out, list.iter().copied());
                }
                if self.code() == code::SET_WATCHES_2 {
                    put_texts(out, watches.persistent.iter().copied());
                    put_texts(out, watches.recursive.iter().copied());
                }
            }
            Operation::AddWatch { path, mode } => {
                put_buffer(out, path.as_bytes());
                out.put_i32(match mode {
                    PersistentMode::Node => 0,
                    PersistentMode::Recursive => 1,
                });
            }
            Operation::Create(node) => {
                put_buffer(out, node.path.as_bytes());
                put_buffer(out, &[]);
                put_texts(out, []);
                out.put_i32(0);
            }
            Operation::Ping | Operation::Close | Operation::Change | Operation::Unknown(_) => {}
        }
    }
}
