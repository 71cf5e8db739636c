//! What a client asks for, with borrowed arguments.

use bytes::Bytes;

use super::{Acl, Mode};
use crate::protocol::{Create, Operation, Request, SetWatches};

/// The expected version of an unconditional write.
pub const ANY_VERSION: i32 = -1;

/// A request. Not `Debug`: it may hold a password.
#[derive(Clone)]
#[expect(missing_docs, reason = "ZooKeeper's operations")]
pub enum Call<'a> {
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
    /// Only within [`Call::Multi`].
    Check {
        path: &'a str,
        version: i32,
    },
    /// Holds only writes and checks.
    Multi(Vec<Call<'a>>),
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

impl Call<'_> {
    pub(super) fn request(&self) -> Request {
        let owned = |paths: &[&str]| paths.iter().map(|it| (*it).to_owned()).collect();
        match *self {
            Call::GetData { path, watch } => Request::GetData {
                path: path.into(),
                watch,
            },
            Call::GetAcl(path) => Request::GetAcl { path: path.into() },
            Call::GetChildren { path, watch } => Request::GetChildren {
                path: path.into(),
                watch,
                with_stat: true,
            },
            Call::Sync(path) => Request::Sync { path: path.into() },
            Call::Multi(ref calls) => Request::Multi(calls.iter().map(Call::operation).collect()),
            Call::Digest(credentials) => Request::Auth {
                scheme: "digest".into(),
                credentials: credentials.into(),
            },
            Call::SetWatches { zxid, data, children } => Request::SetWatches(Box::new(SetWatches {
                relative_zxid: zxid,
                data: owned(data),
                children: owned(children),
                ..SetWatches::default()
            })),
            Call::AddPersistentWatch(path) => Request::AddWatch {
                path: path.into(),
                recursive: false,
            },
            Call::Ping => Request::Ping,
            Call::Close => Request::Close,
            _ => Request::Write(self.operation()),
        }
    }

    fn operation(&self) -> Operation {
        let copy = |data: Option<&[u8]>| data.map(Bytes::copy_from_slice);
        match *self {
            Call::Create {
                path,
                data,
                acl,
                mode,
                sequential,
            } => {
                let sequential = i32::from(sequential);
                let (flags, ttl_ms) = match mode {
                    Mode::Persistent => (2 * sequential, None),
                    Mode::Ephemeral => (1 + 2 * sequential, None),
                    Mode::Container => (Create::CONTAINER, None),
                    Mode::Ttl(millis) => (5 + sequential, Some(millis)),
                };
                let with_stat = flags >= Create::CONTAINER;
                Operation::Create(Create {
                    path: path.into(),
                    data: copy(data),
                    acl: acl.to_vec(),
                    mode: flags,
                    ttl_ms,
                    with_stat,
                })
            }
            Call::Delete { path, version } => Operation::Delete {
                path: path.into(),
                version,
            },
            Call::SetData { path, data, version } => Operation::SetData {
                path: path.into(),
                data: copy(data),
                version,
            },
            Call::SetAcl { path, acl } => Operation::SetAcl {
                path: path.into(),
                acl: acl.to_vec(),
                version: ANY_VERSION,
            },
            Call::Check { path, version } => Operation::Check {
                path: path.into(),
                version,
            },
            _ => panic!("a multi holds only writes and checks"),
        }
    }
}
