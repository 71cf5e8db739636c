//! The mode that serves only leader detection. It has no log: a session is nothing but its watches, so any master resumes any.
//!
//! It never sends what Mesos's C++ client aborts at: error codes other than those of [`error_code`](crate::codec::error_code), a
//! failed authentication, and `Created` or `Deleted` on the directory.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use seams::{PeekAndUpdate, Seams};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};
use zookeeper_tree::{Acl, Attachment, ChangeKind, Code, Outcome};

use super::client::Client;
use super::hub::{Hub, Server};
use super::statistics::{Refusal, Statistics};
use super::{Settings, Store};
use crate::codec::{EventKind, Malformed};
use crate::protocol::{Operation, Request, Response, SetWatches, encode_event};
use crate::{Delegate, Limits, Serving, Tree};

pub(crate) struct ReadOnly {
    pub(crate) statistics: Arc<Statistics>,
    serving: watch::Receiver<Serving>,
    /// What the clients have been told of.
    tree: Option<Arc<Tree>>,
    delegate: Option<Arc<dyn Delegate>>,
}

impl ReadOnly {
    pub(crate) fn new(mut serving: watch::Receiver<Serving>, delegate: Option<Arc<dyn Delegate>>) -> Self {
        serving.mark_changed();
        ReadOnly {
            statistics: Arc::default(),
            serving,
            tree: None,
            delegate,
        }
    }
}

impl Store {
    pub(crate) fn read_only(mode: ReadOnly, limits: Limits, seams: Seams) -> Store {
        let settings = Settings {
            watches_max: u64::MAX,
            watches_per_session_max: limits.watches_per_session_max as u64,
            ..Settings::DEFAULT
        };
        let store = Store::new(0, settings, limits.sessions_max, seams);
        store.hub().server.read_only = Some(mode);
        store
    }

    /// Takes the place of [`Store::run`], until the sender is dropped.
    pub(crate) async fn follow(self, mut serving: watch::Receiver<Serving>) {
        let mut ticks = tokio::time::interval(super::expiry::HEARTBEAT);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                changed = serving.changed() => match changed {
                    Ok(()) => self.hub().follow_leader(Instant::now()),
                    Err(_) => return self.stop(),
                },
                _ = ticks.tick() => self.hub().close_silent(Instant::now()),
            }
        }
    }
}

impl Hub {
    /// Also precedes each turn, so that no response comes from an outdated tree.
    pub(super) fn follow_leader(&mut self, now: Instant) {
        let server = &mut self.server;
        let Some(mode) = &mut server.read_only else { return };
        // The clock of the sessions does not wait for a commit.
        server.timers.confirm(now, now);
        let Serving { tree, leads } = match mode.serving.has_changed() {
            Ok(false) => return,
            Ok(true) => mode.serving.peek_and_update().clone(),
            Err(_) => Serving::default(),
        };
        let former = std::mem::replace(&mut mode.tree, tree.clone());
        let (leader, nodes) = tree.as_deref().map(Tree::nodes).unzip();
        (server.leader, server.tree, server.leads) = (leader, nodes.unwrap_or_default(), leads);
        match (former, tree) {
            (Some(old), Some(new)) if old.zxid() != new.zxid() => {
                let acl = [Acl::world(Acl::READ)];
                self.notify(ChangeKind::Deleted, old.leader_path(), -1, (&acl, None));
                self.notify(ChangeKind::Created, new.leader_path(), -1, (&acl, None));
                self.notify(ChangeKind::Children, new.directory(), -1, (&acl, None));
            }
            (Some(_), None) => {
                for client in self.clients.values_mut().filter(|it| it.attachment().is_some()) {
                    server.count(Refusal::NoLeader);
                    server.close(client);
                }
            }
            _ => {}
        }
    }
}

impl Server {
    pub(super) fn count(&self, refusal: Refusal) {
        self.read_only.iter().for_each(|mode| mode.statistics.refused(refusal));
    }

    pub(super) fn update_statistics(&self) {
        if let Some(ReadOnly { statistics, .. }) = &self.read_only {
            statistics.sessions.store(self.connected.len(), Relaxed);
            statistics.watches.store(self.watches.len(), Relaxed);
            statistics.sessions_opened.store(self.counters.sessions_opened, Relaxed);
            statistics.events.store(self.counters.events, Relaxed);
        }
    }

    /// Completes the handshake of a client that has seen the state `seen`.
    pub(super) fn connect_locally(&mut self, client: &mut Client, seen: i64, now: Instant) {
        match self.read_only.as_ref().and_then(|mode| mode.tree.as_ref()) {
            None => self.count(Refusal::NoLeader),
            Some(tree) if tree.is_behind(seen) => self.count(Refusal::ClientIsAhead),
            Some(_) => {
                // Not the client's session id, which several connections may claim.
                let (session, generation) = (client.id.cast_signed(), 0);
                return self.complete(client, 0, Outcome::Connected(Attachment { session, generation }), now);
            }
        }
        self.close(client);
    }

    /// Answers everything but the reads of leader detection, which it returns.
    pub(super) fn screen(&mut self, client: &mut Client, frame: &[u8]) -> Result<Option<(i32, Request)>, Malformed> {
        let (xid, mut request) = Request::decode(frame)?;
        let response = match &mut request {
            // Agents create the directory if they think it missing, and recipes without looking.
            Request::Write(Operation::Create(node)) if self.tree.node(&node.path).is_some() => {
                Response::Error(Code::NODE_EXISTS)
            }
            Request::Write(_) | Request::Multi(_) | Request::Reconfig => {
                self.log_write(client);
                Response::Error(Code::NO_AUTH)
            }
            Request::Exists { path, .. } if path.contains('\0') => Response::Error(Code::NO_NODE),
            Request::Sync { path } => Response::Path(path.clone()),
            // Reads need no credentials, and an agent aborts if its own are rejected.
            Request::Auth { .. } | Request::Close => Response::Empty,
            Request::SetWatches(watches) => {
                self.report_missed_leader(client, watches);
                return Ok(Some((xid, request)));
            }
            Request::Exists { .. }
            | Request::GetData { .. }
            | Request::GetAcl { .. }
            | Request::GetChildren { .. }
            | Request::AddWatch { .. }
            | Request::Ping => {
                return Ok(Some((xid, request)));
            }
            _ => Response::Error(Code::UNIMPLEMENTED),
        };
        client.respond(xid, self.tree.zxid(), &response);
        if request == Request::Close {
            self.close(client);
        }
        Ok(None)
    }

    fn log_write(&mut self, client: &Client) {
        let (client, mode) = (client.peer.ip(), self.read_only.as_ref());
        let remedy = mode.and_then(|mode| Some(mode.delegate.as_ref()?.remedy()));
        let remedy = remedy.unwrap_or("start all masters with --zk_store to keep the frameworks' state here");
        if self.logged.is_due_at_once(&(client, remedy)) {
            tracing::warn!(%client, "rejected a ZooKeeper write with NoAuth, as this port serves only leader detection: {remedy}");
        }
    }

    /// A client may come from a real ensemble, whose zxids are not comparable, so any other state counts as older.
    fn report_missed_leader(&mut self, client: &mut Client, watches: &mut SetWatches) {
        let Some(tree) = self.read_only.as_ref().and_then(|mode| mode.tree.as_ref()) else {
            return;
        };
        let (directory, leader) = (tree.directory(), tree.leader_path());
        let is_older = std::mem::replace(&mut watches.relative_zxid, i64::MAX) != tree.zxid();
        let mut send = |kind, path: &str| client.send(|out| encode_event(kind, path, -1, out));
        // That ensemble's directory may not exist here. An agent aborts at `Deleted`, but survives reading it again.
        let is_foreign = |path: &str| self.tree.node(path).is_none() && !is_within(path, directory);
        let has_changed = |path: &mut String| is_foreign(path) || (is_older && path == directory);
        for path in watches.children.extract_if(.., has_changed) {
            send(EventKind::ChildrenChanged, &path);
        }
        // ZooKeeper does not report what persistent watches have missed, so their owners would keep the former leader.
        if is_older && watches.persistent.iter().any(|path| path == directory) {
            send(EventKind::ChildrenChanged, directory);
        }
        if is_older && watches.recursive.iter().any(|path| is_within(leader, path)) {
            send(EventKind::Created, leader);
        }
    }
}

fn is_within(path: &str, ancestor: &str) -> bool {
    let rest = path.strip_prefix(ancestor);
    rest.is_some_and(|rest| ancestor == "/" || rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests;
