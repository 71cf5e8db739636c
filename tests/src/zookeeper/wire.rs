//! The client's side of the ZooKeeper protocol, without I/O. Source: `zookeeper.jute` of ZooKeeper 3.9.

#![allow(missing_docs, reason = "fields and constants have the names of the protocol")]

use anyhow::{Context, Result, bail, ensure};

/// Create modes.
pub mod mode {
    pub const PERSISTENT: i32 = 0;
    pub const EPHEMERAL: i32 = 1;
    pub const SEQUENTIAL: i32 = 2;
    pub const EPHEMERAL_SEQUENTIAL: i32 = 3;
    pub const CONTAINER: i32 = 4;
    pub const TTL: i32 = 5;
    pub const SEQUENTIAL_TTL: i32 = 6;
}

/// Error codes.
pub mod code {
    pub const UNIMPLEMENTED: i32 = -6;
    pub const BAD_ARGUMENTS: i32 = -8;
    pub const NO_NODE: i32 = -101;
    pub const NO_AUTH: i32 = -102;
    pub const BAD_VERSION: i32 = -103;
    pub const NODE_EXISTS: i32 = -110;
    pub const NOT_EMPTY: i32 = -111;
    pub const SESSION_EXPIRED: i32 = -112;
    pub const QUOTA_EXCEEDED: i32 = -125;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acl {
    pub perms: i32,
    pub scheme: String,
    pub id: String,
}

impl Acl {
    pub fn new(perms: i32, scheme: &str, id: &str) -> Self {
        let (scheme, id) = (scheme.to_owned(), id.to_owned());
        Acl { perms, scheme, id }
    }

    /// Every permission for everyone.
    pub fn open() -> Vec<Self> {
        vec![Acl::new(31, "world", "anyone")]
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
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

/// A watch event. `kind` is 1 for created, 2 for deleted, 3 for changed data and 4 for changed children.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Event {
    pub path: String,
    pub kind: i32,
    pub state: i32,
    pub zxid: i64,
}

/// A request. A leading `String` is the path, a `bool` asks for a watch, and a trailing `i32` is the expected version.
#[derive(Clone, Debug)]
pub enum Request {
    /// `opcode` is 1, 15 (with a Stat in the reply), 19 (container) or 21 (which alone sends `ttl`).
    Create {
        opcode: i32,
        path: String,
        data: Option<Vec<u8>>,
        acl: Vec<Acl>,
        mode: i32,
        ttl: i64,
    },
    Delete(String, i32),
    Exists(String, bool),
    GetData(String, bool),
    SetData(String, Option<Vec<u8>>, i32),
    GetAcl(String),
    SetAcl(String, Vec<Acl>, i32),
    GetChildren(String, bool),
    GetChildren2(String, bool),
    Sync(String),
    Ping,
    Check(String, i32),
    Multi(Vec<Request>),
    MultiRead(Vec<Request>),
    CheckWatches {
        path: String,
        kind: i32,
    },
    RemoveWatches {
        path: String,
        kind: i32,
    },
    Auth {
        scheme: String,
        credential: String,
    },
    /// The paths of data, exists and child watches; with five lists, also of persistent and recursive ones.
    SetWatches {
        zxid: i64,
        paths: Vec<Vec<String>>,
    },
    GetEphemerals(String),
    GetAllChildrenNumber(String),
    AddWatch {
        path: String,
        recursive: bool,
    },
    WhoAmI,
    Close,
    /// Any opcode and body.
    Raw(i32, Vec<u8>),
}

impl Request {
    /// Creates a node that is open to everyone.
    pub fn create(path: &str, data: &[u8], mode: i32) -> Self {
        Request::Create {
            opcode: if mode == mode::CONTAINER { 19 } else { 1 },
            path: path.to_owned(),
            data: Some(data.to_vec()),
            acl: Acl::open(),
            mode,
            ttl: 0,
        }
    }

    pub fn opcode(&self) -> i32 {
        match self {
            Request::Create { opcode, .. } | Request::Raw(opcode, _) => *opcode,
            Request::Delete(..) => 2,
            Request::Exists(..) => 3,
            Request::GetData(..) => 4,
            Request::SetData(..) => 5,
            Request::GetAcl(_) => 6,
            Request::SetAcl(..) => 7,
            Request::GetChildren(..) => 8,
            Request::Sync(_) => 9,
            Request::Ping => 11,
            Request::GetChildren2(..) => 12,
            Request::Check(..) => 13,
            Request::Multi(_) => 14,
            Request::CheckWatches { .. } => 17,
            Request::RemoveWatches { .. } => 18,
            Request::MultiRead(_) => 22,
            Request::Auth { .. } => 100,
            Request::SetWatches { paths, .. } if paths.len() == 3 => 101,
            Request::GetEphemerals(_) => 103,
            Request::GetAllChildrenNumber(_) => 104,
            Request::SetWatches { .. } => 105,
            Request::AddWatch { .. } => 106,
            Request::WhoAmI => 107,
            Request::Close => -11,
        }
    }

    /// The xid that the protocol reserves for this kind of request.
    pub fn reserved_xid(&self) -> Option<i32> {
        match self {
            Request::Ping => Some(-2),
            Request::Auth { .. } => Some(-4),
            Request::SetWatches { .. } => Some(-8),
            _ => None,
        }
    }

    /// The frame, with its length.
    pub fn frame(&self, xid: i32) -> Vec<u8> {
        self.write(Writer::default().int(xid).int(self.opcode())).frame()
    }

    fn write(&self, out: Writer) -> Writer {
        match self {
            Request::Create {
                opcode,
                path,
                data,
                acl,
                mode,
                ttl,
            } => {
                let out = out.text(path).buffer(data.as_deref()).acl(acl).int(*mode);
                if *opcode == 21 { out.long(*ttl) } else { out }
            }
            Request::Delete(path, version) | Request::Check(path, version) => out.text(path).int(*version),
            Request::Exists(path, watch)
            | Request::GetData(path, watch)
            | Request::GetChildren(path, watch)
            | Request::GetChildren2(path, watch) => out.text(path).flag(*watch),
            Request::SetData(path, data, version) => out.text(path).buffer(data.as_deref()).int(*version),
            Request::GetAcl(path)
            | Request::Sync(path)
            | Request::GetEphemerals(path)
            | Request::GetAllChildrenNumber(path) => out.text(path),
            Request::SetAcl(path, acl, version) => out.text(path).acl(acl).int(*version),
            Request::Multi(parts) | Request::MultiRead(parts) => {
                let part = |out: Writer, part: &Request| part.write(out.int(part.opcode()).flag(false).int(-1));
                parts.iter().fold(out, part).int(-1).flag(true).int(-1)
            }
            Request::CheckWatches { path, kind } | Request::RemoveWatches { path, kind } => out.text(path).int(*kind),
            Request::Auth { scheme, credential } => out.int(0).text(scheme).text(credential),
            Request::SetWatches { zxid, paths } => paths.iter().fold(out.long(*zxid), |out, paths| {
                out.list(paths, |out, path| out.text(path))
            }),
            Request::AddWatch { path, recursive } => out.text(path).int(i32::from(*recursive)),
            Request::Ping | Request::WhoAmI | Request::Close => out,
            Request::Raw(_, body) => out.bytes(body),
        }
    }
}

/// The fields of a reply. Those that its opcode lacks are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Body {
    pub path: String,
    pub data: Option<Vec<u8>>,
    pub stat: Option<Stat>,
    pub acl: Vec<Acl>,
    /// Children, ephemerals or `scheme:user` identities; sorted, because the protocol promises no order.
    pub names: Vec<String>,
    /// A count, or an error code inside the body.
    pub number: i32,
    /// The results of a multi: opcode (-1 for an error), error code and body.
    pub parts: Vec<(i32, i32, Body)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    pub xid: i32,
    pub zxid: i64,
    pub error: i32,
    pub body: Body,
}

/// A frame from the server after the handshake.
#[derive(Debug)]
pub enum Incoming {
    Reply(Box<Reply>),
    Event(Event),
}

impl Incoming {
    /// Decodes a frame without its length. `opcode` is that of the oldest unanswered request.
    pub fn decode(frame: &[u8], opcode: i32) -> Result<Self> {
        let mut input = Reader(frame);
        let (xid, zxid, error) = (input.int()?, input.long()?, input.int()?);
        let incoming = if xid == -1 {
            let (kind, state, path) = (input.int()?, input.int()?, input.text()?);
            Incoming::Event(Event {
                path,
                kind,
                state,
                zxid,
            })
        } else {
            let body = if error == 0 {
                input.body(opcode)?
            } else {
                Body::default()
            };
            Incoming::Reply(Box::new(Reply { xid, zxid, error, body }))
        };
        ensure!(input.0.is_empty(), "{} extra bytes after {incoming:?}", input.0.len());
        Ok(incoming)
    }
}

/// The fields that a connect request and its response share. An `id` of 0 asks for a new session.
#[derive(Clone, Debug)]
pub struct Handshake {
    pub timeout_ms: i32,
    pub id: i64,
    pub password: Vec<u8>,
}

impl Handshake {
    pub fn new(timeout_ms: i32) -> Self {
        Handshake {
            timeout_ms,
            id: 0,
            password: vec![0; 16],
        }
    }

    /// The connect request, with its length.
    pub fn frame(&self, last_zxid: i64) -> Vec<u8> {
        let out = Writer::default().int(0).long(last_zxid).int(self.timeout_ms);
        out.long(self.id).buffer(Some(&self.password)).flag(false).frame()
    }

    /// Decodes the response; fails if the session has expired.
    pub fn decode(frame: &[u8]) -> Result<Self> {
        let mut input = Reader(frame);
        let (_protocol, timeout_ms, id) = (input.int()?, input.int()?, input.long()?);
        ensure!(timeout_ms > 0, "the session has expired");
        let password = input.buffer()?.unwrap_or_default();
        Ok(Handshake {
            timeout_ms,
            id,
            password,
        })
    }
}

#[derive(Default)]
struct Writer(Vec<u8>);

impl Writer {
    fn bytes(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }

    fn int(self, value: i32) -> Self {
        self.bytes(&value.to_be_bytes())
    }

    fn long(self, value: i64) -> Self {
        self.bytes(&value.to_be_bytes())
    }

    fn flag(self, value: bool) -> Self {
        self.bytes(&[u8::from(value)])
    }

    fn buffer(self, value: Option<&[u8]>) -> Self {
        match value {
            Some(bytes) => self.int(bytes.len() as i32).bytes(bytes),
            None => self.int(-1),
        }
    }

    fn text(self, value: &str) -> Self {
        self.buffer(Some(value.as_bytes()))
    }

    fn list<T>(self, items: &[T], write: impl FnMut(Self, &T) -> Self) -> Self {
        items.iter().fold(self.int(items.len() as i32), write)
    }

    fn acl(self, acl: &[Acl]) -> Self {
        self.list(acl, |out, entry| {
            out.int(entry.perms).text(&entry.scheme).text(&entry.id)
        })
    }

    fn frame(self) -> Vec<u8> {
        Writer::default().buffer(Some(&self.0)).0
    }
}

struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn take(&mut self, count: usize) -> Result<&[u8]> {
        self.0.split_off(..count).context("the frame is too short")
    }

    fn int(&mut self) -> Result<i32> {
        Ok(i32::from_be_bytes(self.take(4)?.try_into()?))
    }

    fn long(&mut self) -> Result<i64> {
        Ok(i64::from_be_bytes(self.take(8)?.try_into()?))
    }

    fn buffer(&mut self) -> Result<Option<Vec<u8>>> {
        match self.int()? {
            -1 => Ok(None),
            length => Ok(Some(self.take(length.try_into()?)?.to_vec())),
        }
    }

    fn text(&mut self) -> Result<String> {
        Ok(String::from_utf8(self.buffer()?.context("a null string")?)?)
    }

    fn list<T>(&mut self, read: impl Fn(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        (0..usize::try_from(self.int()?)?).map(|_| read(self)).collect()
    }

    fn stat(&mut self) -> Result<Stat> {
        Ok(Stat {
            czxid: self.long()?,
            mzxid: self.long()?,
            ctime: self.long()?,
            mtime: self.long()?,
            version: self.int()?,
            cversion: self.int()?,
            aversion: self.int()?,
            ephemeral_owner: self.long()?,
            data_length: self.int()?,
            num_children: self.int()?,
            pzxid: self.long()?,
        })
    }

    fn body(&mut self, opcode: i32) -> Result<Body> {
        let mut body = Body::default();
        match opcode {
            1 | 9 | 15 | 19 | 21 => body.path = self.text()?,
            4 => body.data = self.buffer()?,
            6 => body.acl = self.list(|input| Ok(Acl::new(input.int()?, &input.text()?, &input.text()?)))?,
            8 | 12 | 103 => body.names = self.list(Self::text)?,
            107 => body.names = self.list(|input| Ok(format!("{}:{}", input.text()?, input.text()?)))?,
            -1 | 104 | 106 => body.number = self.int()?,
            14 | 22 => loop {
                let (opcode, done, error) = (self.int()?, self.take(1)? != [0], self.int()?);
                if done {
                    break;
                }
                body.parts.push((opcode, error, self.body(opcode)?));
            },
            -11 | 2 | 3 | 5 | 7 | 11 | 13 | 17 | 18 | 100 | 101 | 105 => {}
            _ => bail!("a successful reply to opcode {opcode}"),
        }
        if matches!(opcode, 3..=7 | 12 | 15 | 19 | 21) {
            body.stat = Some(self.stat()?);
        }
        body.names.sort();
        Ok(body)
    }
}
