//! Requests and their encoding.

use bytes::{BufMut, BytesMut};

use crate::{Acl, Mode};

/// The expected version of an unconditional write.
pub const ANY_VERSION: i32 = -1;

/// A request. Not `Debug`: it may hold a password.
#[derive(Clone)]
#[non_exhaustive]
#[expect(missing_docs, reason = "ZooKeeper's operations")]
pub enum Request<'a> {
    Create {
        path: &'a str,
        data: Option<&'a [u8]>,
        acl: &'a [Acl],
        mode: Mode,
        sequential: bool,
    },
    Delete {
        path: &'a str,
        version: i32,
    },
    GetData {
        path: &'a str,
        watch: bool,
    },
    SetData {
        path: &'a str,
        data: Option<&'a [u8]>,
        version: i32,
    },
    GetAcl(&'a str),
    SetAcl {
        path: &'a str,
        acl: &'a [Acl],
    },
    GetChildren {
        path: &'a str,
        watch: bool,
    },
    Sync(&'a str),
    /// Only within [`Request::Multi`].
    Check {
        path: &'a str,
        version: i32,
    },
    Multi(Vec<Request<'a>>),
    /// Authenticates with `user:password`.
    Digest(&'a str),
    /// Restores one-shot watches on a new connection.
    SetWatches {
        zxid: i64,
        data: &'a [&'a str],
        children: &'a [&'a str],
    },
    AddPersistentWatch(&'a str),
    Ping,
    Close,
}

pub(crate) mod opcode {
    pub(crate) const CREATE: i32 = 1;
    pub(crate) const DELETE: i32 = 2;
    pub(crate) const GET_DATA: i32 = 4;
    pub(crate) const SET_DATA: i32 = 5;
    pub(crate) const GET_ACL: i32 = 6;
    pub(crate) const SET_ACL: i32 = 7;
    pub(crate) const SYNC: i32 = 9;
    pub(crate) const PING: i32 = 11;
    pub(crate) const GET_CHILDREN2: i32 = 12;
    pub(crate) const CHECK: i32 = 13;
    pub(crate) const MULTI: i32 = 14;
    pub(crate) const CREATE2: i32 = 15;
    pub(crate) const CREATE_CONTAINER: i32 = 19;
    pub(crate) const CREATE_TTL: i32 = 21;
    pub(crate) const AUTH: i32 = 100;
    pub(crate) const SET_WATCHES: i32 = 101;
    pub(crate) const ADD_WATCH: i32 = 106;
    pub(crate) const CLOSE: i32 = -11;
    pub(crate) const ERROR: i32 = -1;
}

impl Request<'_> {
    pub(crate) fn opcode(&self) -> i32 {
        match self {
            Request::Create { mode, .. } => match mode {
                Mode::Persistent | Mode::Ephemeral => opcode::CREATE,
                Mode::Container => opcode::CREATE_CONTAINER,
                Mode::Ttl(_) => opcode::CREATE_TTL,
            },
            Request::Delete { .. } => opcode::DELETE,
            Request::GetData { .. } => opcode::GET_DATA,
            Request::SetData { .. } => opcode::SET_DATA,
            Request::GetAcl(_) => opcode::GET_ACL,
            Request::SetAcl { .. } => opcode::SET_ACL,
            Request::GetChildren { .. } => opcode::GET_CHILDREN2,
            Request::Sync(_) => opcode::SYNC,
            Request::Check { .. } => opcode::CHECK,
            Request::Multi(_) => opcode::MULTI,
            Request::Digest(_) => opcode::AUTH,
            Request::SetWatches { .. } => opcode::SET_WATCHES,
            Request::AddPersistentWatch(_) => opcode::ADD_WATCH,
            Request::Ping => opcode::PING,
            Request::Close => opcode::CLOSE,
        }
    }

    pub(crate) fn put_body(&self, out: &mut BytesMut) {
        match *self {
            Request::Create {
                path,
                data,
                acl,
                mode,
                sequential,
            } => {
                put_text(out, path);
                put_buffer(out, data);
                put_acl(out, acl);
                put_mode(out, mode, sequential);
            }
            Request::Delete { path, version } | Request::Check { path, version } => {
                put_text(out, path);
                out.put_i32(version);
            }
            Request::GetData { path, watch } | Request::GetChildren { path, watch } => {
                put_text(out, path);
                out.put_u8(watch.into());
            }
            Request::SetData { path, data, version } => {
                put_text(out, path);
                put_buffer(out, data);
                out.put_i32(version);
            }
            Request::GetAcl(path) | Request::Sync(path) => put_text(out, path),
            Request::SetAcl { path, acl } => {
                put_text(out, path);
                put_acl(out, acl);
                out.put_i32(ANY_VERSION);
            }
            Request::Multi(ref operations) => {
                for operation in operations {
                    put_multi_header(out, operation.opcode(), false);
                    operation.put_body(out);
                }
                put_multi_header(out, opcode::ERROR, true);
            }
            Request::Digest(credentials) => {
                out.put_i32(0);
                put_text(out, "digest");
                put_text(out, credentials);
            }
            Request::SetWatches { zxid, data, children } => {
                out.put_i64(zxid);
                for paths in [data, &[], children] {
                    out.put_u32(paths.len() as u32);
                    paths.iter().for_each(|path| put_text(out, path));
                }
            }
            Request::AddPersistentWatch(path) => {
                put_text(out, path);
                out.put_i32(0);
            }
            Request::Ping | Request::Close => {}
        }
    }
}

/// Writes what `body` writes, after its length.
pub(crate) fn put_frame(out: &mut BytesMut, body: impl FnOnce(&mut BytesMut)) {
    out.put_u32(0);
    let start = out.len();
    body(out);
    let length = (out.len() - start) as u32;
    out[start - 4..start].copy_from_slice(&length.to_be_bytes());
}

pub(crate) fn put_buffer(out: &mut BytesMut, buffer: Option<&[u8]>) {
    match buffer {
        Some(buffer) => put_frame(out, |out| out.put_slice(buffer)),
        None => out.put_i32(-1),
    }
}

fn put_text(out: &mut BytesMut, text: &str) {
    put_buffer(out, Some(text.as_bytes()));
}

fn put_acl(out: &mut BytesMut, acl: &[Acl]) {
    out.put_u32(acl.len() as u32);
    for entry in acl {
        out.put_i32(entry.perms);
        put_text(out, &entry.scheme);
        put_text(out, &entry.id);
    }
}

fn put_mode(out: &mut BytesMut, mode: Mode, sequential: bool) {
    let sequential = i32::from(sequential);
    match mode {
        Mode::Persistent => out.put_i32(2 * sequential),
        Mode::Ephemeral => out.put_i32(1 + 2 * sequential),
        Mode::Container => out.put_i32(4),
        Mode::Ttl(millis) => {
            out.put_i32(5 + sequential);
            out.put_i64(millis);
        }
    }
}

fn put_multi_header(out: &mut BytesMut, opcode: i32, is_last: bool) {
    out.put_i32(opcode);
    out.put_u8(is_last.into());
    out.put_i32(-1);
}
