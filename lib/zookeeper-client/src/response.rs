//! Responses and their decoding. Nothing is allocated for an announced length.

use bytes::Buf;

use crate::request::opcode;
use crate::{Acl, Error, Stat};

/// The error code of a rejected request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} ({})", self.name(), self.0)]
pub struct Code(pub i32);

macro_rules! codes {
    ($($constant:ident = $number:literal, $name:literal;)*) => {
        impl Code {
            $(#[doc = concat!("`", $name, "`.")] pub const $constant: Code = Code($number);)*

            fn name(self) -> &'static str {
                match self {
                    $(Code::$constant => $name,)*
                    _ => "error",
                }
            }
        }
    };
}

codes! {
    CONNECTION_LOSS = -4, "ConnectionLoss";
    UNIMPLEMENTED = -6, "Unimplemented";
    OPERATION_TIMEOUT = -7, "OperationTimeout";
    BAD_ARGUMENTS = -8, "BadArguments";
    NO_NODE = -101, "NoNode";
    NO_AUTH = -102, "NoAuth";
    BAD_VERSION = -103, "BadVersion";
    NODE_EXISTS = -110, "NodeExists";
    NOT_EMPTY = -111, "NotEmpty";
    SESSION_EXPIRED = -112, "SessionExpired";
    INVALID_ACL = -114, "InvalidACL";
    AUTH_FAILED = -115, "AuthFailed";
    SESSION_MOVED = -118, "SessionMoved";
    QUOTA_EXCEEDED = -125, "QuotaExceeded";
}

/// The result of a request. Fields that the operation does not return are empty. A multi returns each field of the last
/// operation that has it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "ZooKeeper's fields")]
pub struct Response {
    pub path: String,
    pub data: Option<Vec<u8>>,
    pub children: Vec<String>,
    pub acl: Vec<Acl>,
    pub stat: Stat,
}

/// The unread part of a frame.
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

const TRUNCATED: Error = Error::Protocol("a truncated response");

impl Reader<'_> {
    pub(crate) fn int(&mut self) -> Result<i32, Error> {
        self.0.try_get_i32().or(Err(TRUNCATED))
    }

    pub(crate) fn long(&mut self) -> Result<i64, Error> {
        self.0.try_get_i64().or(Err(TRUNCATED))
    }

    pub(crate) fn buffer(&mut self) -> Result<Option<Vec<u8>>, Error> {
        let Ok(length) = usize::try_from(self.int()?) else {
            return Ok(None);
        };
        Ok(Some(self.0.split_off(..length).ok_or(TRUNCATED)?.to_vec()))
    }

    pub(crate) fn text(&mut self) -> Result<String, Error> {
        String::from_utf8(self.buffer()?.unwrap_or_default()).or(Err(Error::Protocol("invalid UTF-8")))
    }

    fn list<T>(&mut self, item: fn(&mut Self) -> Result<T, Error>) -> Result<Vec<T>, Error> {
        (0..self.int()?).map(|_| item(self)).collect()
    }

    fn acl(&mut self) -> Result<Acl, Error> {
        Ok(Acl {
            perms: self.int()?,
            scheme: self.text()?,
            id: self.text()?,
        })
    }

    fn stat(&mut self) -> Result<Stat, Error> {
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

    /// The body of a reply whose header has no error. A failed multi has its error here.
    pub(crate) fn response(&mut self, opcode: i32) -> Result<Result<Response, Code>, Error> {
        let mut response = Response::default();
        if opcode != opcode::MULTI {
            self.fields(opcode, &mut response)?;
            return Ok(Ok(response));
        }
        loop {
            let (opcode, is_last, _) = (self.int()?, self.0.try_get_u8().or(Err(TRUNCATED))? != 0, self.int()?);
            match opcode {
                _ if is_last => return Ok(Ok(response)),
                opcode::ERROR => match self.int()? {
                    0 => {}
                    code => return Ok(Err(Code(code))),
                },
                _ => self.fields(opcode, &mut response)?,
            }
        }
    }

    fn fields(&mut self, opcode: i32, response: &mut Response) -> Result<(), Error> {
        match opcode {
            opcode::CREATE | opcode::CREATE2 | opcode::CREATE_CONTAINER | opcode::CREATE_TTL => {
                response.path = self.text()?
            }
            opcode::GET_DATA => response.data = self.buffer()?,
            opcode::GET_ACL => response.acl = self.list(Self::acl)?,
            opcode::GET_CHILDREN2 => response.children = self.list(Self::text)?,
            opcode::SET_DATA | opcode::SET_ACL => {}
            _ => return Ok(()),
        }
        if opcode != opcode::CREATE {
            response.stat = self.stat()?;
        }
        Ok(())
    }
}
