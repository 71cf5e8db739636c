//! Applies batches: dispatches their commands and handles those about sessions.

use std::sync::Arc;

use planted::Bug;

use crate::command::{Attachment, Batch, Command, Connect, Expire, Limits};
use crate::effect::{Change, ChangeKind, Effect, Limit, Outcome};
use crate::node::{AclList, Node};
use crate::path;
use crate::tree::{Session, Tree};
use crate::types::Code;

/// 2020-01-01, from which the epoch of a restored tree counts seconds.
const EPOCH_ORIGIN_SECONDS: i64 = 1_577_836_800;
/// Leaves room for the transactions that follow.
pub(crate) const EPOCH_MAX: i64 = 0x7fff_0000;

/// A tree while commands change it.
pub(crate) struct Transaction<'a> {
    pub(crate) tree: &'a mut Tree,
    pub(crate) effects: &'a mut Vec<Effect>,
    pub(crate) time_ms: i64,
    pub(crate) limits: Limits,
    pub(crate) enforces_quotas: bool,
}

impl Tree {
    /// Applies a batch that was committed in Raft term `term`. Returns `None` if the batch is a duplicate or out of order.
    pub fn apply(&mut self, term: u64, batch: &Batch) -> Option<Vec<Effect>> {
        self.apply_batch(term, batch, true)
    }

    /// [`Tree::apply`] by the rules of release 0.3.0, which does not enforce quotas.
    pub fn apply_without_quotas(&mut self, term: u64, batch: &Batch) -> Option<Vec<Effect>> {
        self.apply_batch(term, batch, false)
    }

    fn apply_batch(&mut self, term: u64, batch: &Batch, enforces_quotas: bool) -> Option<Vec<Effect>> {
        if batch.previous != self.last_batch(batch.master) && !Bug::ZkResendApplied.is_injected() {
            return None;
        }
        self.last_batches.insert(batch.master, batch.id);
        if self.zxid == 0 {
            self.create_system_nodes();
            // Epoch 0 is that of masters without the store.
            self.enter_epoch(1);
        }
        let mut effects = Vec::with_capacity(3 * batch.commands.len());
        let mut transaction = Transaction {
            tree: self,
            effects: &mut effects,
            time_ms: batch.time_ms,
            limits: batch.limits,
            enforces_quotas,
        };
        for command in &batch.commands {
            let outcome = transaction
                .run(command, batch.master, term)
                .unwrap_or_else(Outcome::Rejected);
            transaction.effects.push(Effect::Done(transaction.tree.zxid, outcome));
        }
        Some(effects)
    }

    /// Prepares a tree from a backup for a new cluster. Clients may have seen later states, so all sessions end and the
    /// zxids skip ahead.
    pub fn finish_restore(&mut self, now_ms: i64) {
        if self.zxid == 0 {
            return;
        }
        self.enter_epoch(((self.zxid >> 32) + 1).max(now_ms / 1_000 - EPOCH_ORIGIN_SECONDS));
        for id in self.sessions.clone().keys() {
            self.end_session(*id, &mut Vec::new());
        }
        self.last_batches.clear();
        if let Some(leader) = &mut self.leader {
            leader.rank = 0;
        }
    }

    pub(crate) fn enter_epoch(&mut self, epoch: i64) {
        self.zxid = self.zxid.max(epoch.clamp(1, EPOCH_MAX) << 32);
    }

    fn end_session(&mut self, id: i64, effects: &mut Vec<Effect>) {
        let paths: Vec<String> = self.ephemerals(id).map(str::to_owned).collect();
        for path in paths.iter().skip(Bug::ZkEphemeralSurvives.is_injected().into()) {
            self.unlink(path, effects);
        }
        self.remove_session(id);
    }

    /// Adds a node below its parent, which exists.
    pub(crate) fn link(&mut self, path: &str, node: Node, effects: &mut Vec<Effect>) {
        let Some(key) = path::key(path) else { return };
        effects.push(self.change(ChangeKind::Created, path, node.acl.clone()));
        self.put_node(key.into(), Arc::new(node));
        self.count_child(path, 1, effects);
    }

    /// Removes a node that has no children.
    pub(crate) fn unlink(&mut self, path: &str, effects: &mut Vec<Effect>) {
        if let Some(node) = self.take_node(path) {
            effects.push(self.change(ChangeKind::Deleted, path, node.acl.clone()));
            self.remove_owner(path);
            self.count_child(path, -1, effects);
        }
    }

    fn count_child(&mut self, path: &str, added: i32, effects: &mut Vec<Effect>) {
        let Some((parent, _)) = path::split(path) else { return };
        let zxid = self.zxid;
        let updated = self.update_node(parent, |parent| {
            parent.children = parent.children.wrapping_add(added);
            parent.sequence = parent.sequence.wrapping_add(added.max(0));
            parent.pzxid = zxid;
        });
        if let Some(acl) = updated.map(|parent| parent.acl.clone()) {
            effects.push(self.change(ChangeKind::Children, parent, acl));
        }
    }

    pub(crate) fn change(&self, kind: ChangeKind, path: &str, acl: AclList) -> Effect {
        Effect::Changed(Change {
            kind,
            path: path.to_owned(),
            zxid: self.zxid,
            acl,
            owner: self.top_of(path).and_then(|top| self.owners.get(top)).cloned(),
        })
    }
}

impl Transaction<'_> {
    fn run(&mut self, command: &Command, master: u64, term: u64) -> Result<Outcome, Code> {
        // As in ZooKeeper, a failed write takes a zxid too.
        if !matches!(command, Command::Sync | Command::View) {
            self.tree.zxid = self.tree.zxid.saturating_add(1);
        }
        match command {
            Command::Connect(connect) => return self.connect(connect, master).map(Outcome::Connected),
            Command::Write(attachment, credentials, operation) => {
                let session = self.attached(*attachment)?.id;
                return self.write(session, credentials, operation).map(Outcome::Written);
            }
            Command::Multi(attachment, credentials, operations) => {
                let session = self.attached(*attachment)?.id;
                return Ok(self.multi(operations, |this, it| this.write(session, credentials, it)));
            }
            Command::WriteAs(attachment, writer, operation) => {
                let session = self.attached(*attachment)?.id;
                return self.write_as(session, writer, operation).map(Outcome::Written);
            }
            Command::MultiAs(attachment, writer, operations) => {
                let session = self.attached(*attachment)?.id;
                return Ok(self.multi(operations, |this, it| this.write_as(session, writer, it)));
            }
            Command::Import(import) => return Ok(self.import(import)),
            Command::View => return Ok(Outcome::View(Box::new(self.tree.clone()))),
            Command::Sync => {}
            Command::Close(attachment) => {
                let session = self.attached(*attachment)?.id;
                self.tree.end_session(session, self.effects);
            }
            Command::Expire(expire) => self.expire(expire, term)?,
            Command::Sweep(path) => {
                if self.tree.node(path).is_some_and(|node| node.is_expired(self.time_ms)) {
                    self.tree.unlink(path, self.effects);
                }
            }
            Command::Announce(announce) => self.announce(announce),
        }
        Ok(Outcome::Ok)
    }

    fn attached(&self, attachment: Attachment) -> Result<&Session, Code> {
        match self.tree.session(attachment.session) {
            Some(session) if session.generation == attachment.generation => Ok(session),
            Some(_) => Err(Code::SESSION_MOVED),
            None => Err(Code::SESSION_EXPIRED),
        }
    }

    fn connect(&mut self, connect: &Connect, master: u64) -> Result<Attachment, Code> {
        let (id, generation, opened_ms) = if connect.session == 0 {
            self.enforce(
                Limit::Sessions,
                (self.tree.session_count() as u64) < self.limits.sessions,
            )?;
            let of_address = self.tree.session_count_of(connect.address);
            self.enforce(Limit::SessionsPerAddress, of_address < self.limits.sessions_per_address)?;
            (self.tree.zxid, 0, self.time_ms)
        } else {
            let known = self.tree.session(connect.session);
            let known = known.filter(|known| known.password_hash == connect.password_hash);
            let known = known.ok_or(Code::SESSION_EXPIRED)?;
            self.effects.push(Effect::Detached(known.id));
            (known.id, known.generation.wrapping_add(1), known.opened_ms)
        };
        self.tree.put_session(Arc::new(Session {
            id,
            timeout_ms: connect.timeout_ms,
            address: connect.address,
            master,
            opened_ms,
            generation,
            password_hash: connect.password_hash,
        }));
        Ok(Attachment {
            session: id,
            generation,
        })
    }

    fn expire(&mut self, expire: &Expire, term: u64) -> Result<(), Code> {
        let &Session { id, master, .. } = self.attached(expire.attachment)?;
        if expire.term != term
            || expire
                .last_batch
                .is_some_and(|last| last != self.tree.last_batch(master))
        {
            return Err(Code::BAD_VERSION);
        }
        self.effects.push(Effect::Detached(id));
        self.tree.end_session(id, self.effects);
        Ok(())
    }

    pub(crate) fn enforce(&mut self, limit: Limit, is_within: bool) -> Result<(), Code> {
        if is_within {
            return Ok(());
        }
        self.effects.push(Effect::LimitReached(limit));
        Err(Code::QUOTA_EXCEEDED)
    }

    /// Undoes the changes of `change` if it fails.
    pub(crate) fn atomically<T, E>(&mut self, change: impl FnOnce(&mut Self) -> Result<T, E>) -> Result<T, E> {
        let (before, effects) = (self.tree.clone(), self.effects.len());
        change(self).inspect_err(|_| {
            *self.tree = before;
            let undone = self.effects.split_off(effects).into_iter();
            self.effects
                .extend(undone.filter(|effect| matches!(effect, Effect::LimitReached(_))));
        })
    }
}
