//! Responses.

use bytes::{BufMut, Bytes, BytesMut};
use zookeeper_tree::{Acl, Code, Stat, Written};

use super::Request;
use super::fields::{put_acl, put_data, put_end_of_parts, put_list, put_part_header, put_stat, put_strings, put_text};
use crate::codec::{CONNECTED, EventKind, Malformed, Reader, ReplyHeader, code, put_reply, xid};

/// The response to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// To a request that failed. In a failed multi, the operations before the failing one have [`Code::OK`].
    Error(Code),
    /// To requests without a result.
    Empty,
    /// To `Write`.
    Written(Written),
    /// To `Multi` and `MultiRead`, one for each operation.
    Multi(Vec<Response>),
    /// To `Exists`.
    Stat(Stat),
    /// To `GetData`.
    Data(Option<Bytes>, Stat),
    /// To `GetChildren`, and with full paths to `GetEphemerals`.
    Children(Vec<String>, Option<Stat>),
    /// To `GetAcl`.
    Acl(Vec<Acl>, Stat),
    /// To `GetAllChildrenNumber`, and 0 to `AddWatch`.
    Number(i32),
    /// To `Sync`.
    Path(String),
    /// To `WhoAmI`: schemes and user names.
    Identities(Vec<(String, String)>),
}

impl Response {
    /// Decodes the body of a [`Reply::Answer`](crate::codec::Reply::Answer) whose header has no error.
    pub fn decode(request: &Request, body: &[u8]) -> Result<Response, Malformed> {
        let mut reader = Reader::new(body, "response");
        match request.opcode() {
            code::MULTI | code::MULTI_READ => reader.parts(Response::decode_body).map(Response::Multi),
            opcode => Response::decode_body(opcode, &mut reader),
        }
    }

    fn decode_body(opcode: i32, reader: &mut Reader<'_>) -> Result<Response, Malformed> {
        Ok(match opcode {
            code::ERROR => Response::Error(Code(reader.int()?)),
            code::CREATE => Response::Written(Written::Created(reader.string()?, None)),
            code::CREATE_2 | code::CREATE_CONTAINER | code::CREATE_TTL => {
                Response::Written(Written::Created(reader.string()?, Some(reader.stat()?)))
            }
            code::DELETE => Response::Written(Written::Deleted),
            code::SET_DATA | code::SET_ACL => Response::Written(Written::Set(reader.stat()?)),
            code::CHECK => Response::Written(Written::Checked),
            code::EXISTS => Response::Stat(reader.stat()?),
            code::GET_DATA => Response::Data(reader.data()?, reader.stat()?),
            code::GET_CHILDREN | code::GET_EPHEMERALS => Response::Children(reader.list(Reader::string)?, None),
            code::GET_CHILDREN_AND_STAT => Response::Children(reader.list(Reader::string)?, Some(reader.stat()?)),
            code::GET_ACL => Response::Acl(reader.acl()?, reader.stat()?),
            code::GET_ALL_CHILDREN_NUMBER | code::ADD_WATCH => Response::Number(reader.int()?),
            code::SYNC => Response::Path(reader.string()?),
            code::WHO_AM_I => Response::Identities(reader.list(|reader| Ok((reader.string()?, reader.string()?)))?),
            _ => Response::Empty,
        })
    }

    /// Appends the frame.
    pub fn encode(&self, xid: i32, zxid: i64, out: &mut BytesMut) {
        let Code(error) = match self {
            Response::Error(code) => *code,
            _ => Code::OK,
        };
        put_reply(out, ReplyHeader { xid, zxid, error }, |out| self.put_body(out));
    }

    fn put_body(&self, out: &mut BytesMut) {
        match self {
            Response::Error(_) | Response::Empty | Response::Written(Written::Deleted | Written::Checked) => {}
            Response::Written(Written::Created(path, stat)) => {
                put_text(out, path);
                stat.iter().for_each(|stat| put_stat(out, stat));
            }
            Response::Written(Written::Set(stat)) | Response::Stat(stat) => put_stat(out, stat),
            Response::Multi(parts) => {
                parts.iter().for_each(|part| part.put_as_part(out));
                put_end_of_parts(out);
            }
            Response::Data(data, stat) => {
                put_data(out, data.as_deref());
                put_stat(out, stat);
            }
            Response::Children(names, stat) => {
                put_strings(out, names);
                stat.iter().for_each(|stat| put_stat(out, stat));
            }
            Response::Acl(acl, stat) => {
                put_acl(out, acl);
                put_stat(out, stat);
            }
            Response::Number(number) => out.put_i32(*number),
            Response::Path(path) => put_text(out, path),
            Response::Identities(identities) => put_list(out, identities, |out, (scheme, user)| {
                put_text(out, scheme);
                put_text(out, user);
            }),
        }
    }

    fn put_as_part(&self, out: &mut BytesMut) {
        let opcode = match self {
            Response::Written(Written::Created(_, None)) => code::CREATE,
            Response::Written(Written::Created(_, Some(_))) => code::CREATE_2,
            Response::Written(Written::Deleted) => code::DELETE,
            Response::Written(Written::Set(_)) => code::SET_DATA,
            Response::Written(Written::Checked) => code::CHECK,
            Response::Data(..) => code::GET_DATA,
            Response::Children(_, None) => code::GET_CHILDREN,
            Response::Error(Code(error)) => {
                put_part_header(out, code::ERROR, *error);
                return out.put_i32(*error);
            }
            _ => return Response::Error(Code::MARSHALLING_ERROR).put_as_part(out),
        };
        put_part_header(out, opcode, 0);
        self.put_body(out);
    }
}

/// Appends the frame of a watch event. `zxid` is that of the change, or -1 if it is unknown.
pub fn encode_event(kind: EventKind, path: &str, zxid: i64, out: &mut BytesMut) {
    let header = ReplyHeader {
        xid: xid::EVENT,
        zxid,
        error: Code::OK.0,
    };
    put_reply(out, header, |out| {
        out.put_i32(kind as i32 + 1);
        out.put_i32(CONNECTED);
        put_text(out, path);
    });
}
