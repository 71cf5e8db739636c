//! The requests that a master answers from its own tree. Source: ZooKeeper's `FinalRequestProcessor`.

use bytes::Bytes;
use planted::Bug;
use zookeeper_tree::{Acl, Code, Node};

use super::client::Client;
use super::hub::Server;
use super::watches::WatchKind;
use crate::codec::EventKind;
use crate::protocol::{Request, Response, SetWatches, encode_event};

/// Size at which the response to a multi-read is abandoned; a small request can name a large node many times.
const MULTI_READ_BYTES_MAX: usize = 16 << 20;

impl Server {
    pub(crate) fn read(&mut self, client: &mut Client, request: &Request) -> Result<Response, Code> {
        let readable = |path| self.access(client, path, Acl::READ);
        match request {
            Request::Exists { path, .. } if path.contains('\0') => Err(Code::BAD_ARGUMENTS),
            Request::Exists { path, watch } => {
                let stat = readable(path).map(Node::stat);
                if *watch && stat != Err(Code::NO_AUTH) {
                    self.watch(client, WatchKind::Data, path);
                }
                stat.map(Response::Stat)
            }
            Request::GetData { path, watch } => {
                let node = readable(path)?;
                let (mut data, mut stat) = (node.data().map(Bytes::copy_from_slice), node.stat());
                if let Some(statistics) = self.tree.quota_statistics(path) {
                    stat.data_length = statistics.len().try_into().unwrap_or(i32::MAX);
                    data = Some(statistics.into());
                }
                let response = Response::Data(data, stat);
                if *watch {
                    self.watch(client, WatchKind::Data, path);
                }
                Ok(response)
            }
            Request::GetChildren { path, watch, with_stat } => {
                let stat = readable(path)?.stat();
                if *watch {
                    self.watch(client, WatchKind::Children, path);
                }
                Ok(Response::Children(
                    self.children(client, path),
                    with_stat.then_some(stat),
                ))
            }
            Request::GetAcl { path } => self.acl(client, path),
            Request::GetAllChildrenNumber { path } => {
                readable(path)?;
                Ok(Response::Number(
                    self.tree.descendant_count(path).try_into().unwrap_or(i32::MAX),
                ))
            }
            Request::GetEphemerals { prefix } => {
                let session = client.attachment().ok_or(Code::SESSION_EXPIRED)?.session;
                let is_wanted = |path: &&str| matches!(prefix.trim(), "" | "/") || path.starts_with(prefix);
                let paths = self.tree.ephemerals(session).filter(is_wanted);
                Ok(Response::Children(paths.map(str::to_owned).collect(), None))
            }
            Request::MultiRead(reads) => self.multi_read(client, reads),
            Request::AddWatch { path, recursive } => {
                let kind = if *recursive {
                    WatchKind::Recursive
                } else {
                    WatchKind::Persistent
                };
                self.watch(client, kind, path);
                Ok(Response::Number(0))
            }
            Request::CheckWatches { path, kind } => self.find_watches(client, *kind, path).map(|_| Response::Empty),
            Request::RemoveWatches { path, kind } => {
                for kind in self.find_watches(client, *kind, path)? {
                    self.watches.remove(client.id, *kind, path);
                }
                Ok(Response::Empty)
            }
            Request::SetWatches(watches) => {
                self.restore_watches(client, watches);
                Ok(Response::Empty)
            }
            Request::Auth { scheme, credentials } => match self.authenticate(client, scheme, credentials) {
                Ok(()) => Ok(Response::Empty),
                Err(reason) => self.fail(client, Code::AUTH_FAILED, reason),
            },
            Request::WhoAmI => Ok(identities(client)),
            Request::Ping => Ok(Response::Empty),
            Request::Reconfig => self.fail(
                client,
                Code::RECONFIG_DISABLED,
                "reconfiguration is not supported; use `mesoraft members`",
            ),
            Request::Sasl => self.fail(
                client,
                Code::AUTH_FAILED,
                "SASL is not supported; use digest authentication",
            ),
            _ => self.fail(client, Code::UNIMPLEMENTED, "the opcode is unknown"),
        }
    }

    fn fail(&mut self, client: &Client, code: Code, reason: &'static str) -> Result<Response, Code> {
        self.log_rejection(client.peer, reason);
        Err(code)
    }

    fn children(&self, client: &Client, path: &str) -> Vec<String> {
        let mut names: Vec<String> = self.tree.children(path).map(|(name, _)| name.to_owned()).collect();
        // Some detectors take the first child for the leader.
        if let Some(leader) = self
            .tree
            .leader_path()
            .and_then(|leader| leader.strip_prefix(path)?.strip_prefix('/'))
        {
            names.sort_by_key(|name| name != leader);
        }
        if let Some(relay) = self.relay_of(client).filter(|it| it.directory() == path) {
            relay.replace_leader(&mut names);
        }
        names
    }

    /// Only a node's administrators see the password hashes.
    fn acl(&self, client: &Client, path: &str) -> Result<Response, Code> {
        let node = self.access(client, path, Acl::READ | Acl::ADMIN)?;
        let mut acl = node.acl().to_vec();
        if !client.credentials.allows(&acl, Acl::ADMIN) {
            for entry in acl.iter_mut().filter(|entry| entry.scheme == "digest") {
                entry.id = format!("{}:x", user(&entry.id));
            }
        }
        Ok(Response::Acl(acl, node.stat()))
    }

    fn multi_read(&mut self, client: &mut Client, reads: &[Request]) -> Result<Response, Code> {
        let (mut responses, mut bytes) = (Vec::new(), 0);
        for read in reads {
            let response = self.read(client, read).unwrap_or_else(Response::Error);
            bytes += match &response {
                Response::Data(Some(data), _) => data.len(),
                Response::Children(names, _) => names.iter().map(|name| size_of::<String>() + name.len()).sum(),
                _ => 0,
            };
            if bytes > MULTI_READ_BYTES_MAX {
                return self.fail(
                    client,
                    Code::QUOTA_EXCEEDED,
                    "the response to its multi-read exceeds 16 MiB",
                );
            }
            responses.push(response);
        }
        Ok(Response::Multi(responses))
    }

    /// A client that cannot have its watch is disconnected, since it would miss changes.
    fn watch(&mut self, client: &mut Client, kind: WatchKind, path: &str) {
        if !client.is_closed()
            && let Err(reason) = self.watches.add(client.id, kind, path, &self.settings)
        {
            self.count(super::statistics::Refusal::TooManyWatches);
            self.reject(client, reason);
        }
    }

    /// The kinds that the protocol's `selector` stands for, if the client has a watch of one.
    fn find_watches(&self, client: &Client, selector: i32, path: &str) -> Result<&'static [WatchKind], Code> {
        use WatchKind::{Children, Data, Persistent, Recursive};
        let kinds: &[WatchKind] = match selector {
            1 => &[Children],
            2 => &[Data],
            3 => &[Children, Data, Persistent, Recursive],
            4 => &[Persistent],
            5 => &[Recursive],
            _ => return Err(Code::MARSHALLING_ERROR),
        };
        let is_set = kinds.iter().any(|kind| self.watches.contains(client.id, *kind, path));
        is_set.then_some(kinds).ok_or(Code::NO_WATCHER)
    }

    /// Sets the watches of a client that has reconnected, or sends the events that they missed.
    fn restore_watches(&mut self, client: &mut Client, watches: &SetWatches) {
        let seen = match Bug::ZkMissedChangeIgnored.is_injected() {
            true => self.tree.zxid(),
            false => watches.relative_zxid,
        };
        let mut restore = |paths: &[String], kind, missed: &dyn Fn(Option<&Node>) -> Option<EventKind>| {
            for path in paths {
                // The store's zxids do not tell whether the relay has a new node.
                let may_differ =
                    kind == WatchKind::Children && self.relay_of(client).is_some_and(|it| it.directory() == path);
                match may_differ
                    .then_some(EventKind::ChildrenChanged)
                    .or_else(|| missed(self.tree_for(client, path).node(path)))
                {
                    // As in `notify`, only those who may read a node learn of its changes.
                    Some(_) if self.access(client, path, Acl::READ).err() == Some(Code::NO_AUTH) => {}
                    Some(event) => client.send(|out| encode_event(event, path, -1, out)),
                    None => self.watch(client, kind, path),
                }
            }
        };
        restore(&watches.data, WatchKind::Data, &|node| match node {
            Some(node) => (node.stat().mzxid > seen).then_some(EventKind::DataChanged),
            None => Some(EventKind::Deleted),
        });
        restore(&watches.exist, WatchKind::Data, &|node| {
            node.map(|_| EventKind::Created)
        });
        restore(&watches.children, WatchKind::Children, &|node| match node {
            Some(node) => (node.stat().pzxid > seen).then_some(EventKind::ChildrenChanged),
            None => Some(EventKind::Deleted),
        });
        restore(&watches.persistent, WatchKind::Persistent, &|_| None);
        restore(&watches.recursive, WatchKind::Recursive, &|_| None);
    }
}

fn user(digest: &str) -> &str {
    digest.split(':').next().unwrap_or_default()
}

fn identities(client: &Client) -> Response {
    let digests = client.credentials.digests.iter();
    let users = digests.map(|digest| ("digest".to_owned(), user(digest).to_owned()));
    let address = ("ip".to_owned(), client.peer.ip().to_string());
    let superuser = client
        .credentials
        .is_superuser
        .then(|| ("super".to_owned(), String::new()));
    Response::Identities([address].into_iter().chain(superuser).chain(users).collect())
}
