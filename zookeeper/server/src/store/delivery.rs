//! Turns applied batches into responses and events.
//!
//! One batch can yield gigabytes of events, so a delivery proceeds in steps, between which the connections send. They
//! take no requests until it ends: reads still see the tree from before, and a watch would miss the changes already sent.

use std::collections::BTreeSet;
use std::vec::IntoIter;

use bytes::BytesMut;
use planted::Bug;
use tokio::time::Instant;
use zookeeper_tree::{Acl, ChangeKind, Code, Effect, Limit, Outcome, Tree};

use super::client::ClientId;
use super::handle::{Applied, AppliedBatch};
use super::hub::Hub;
use super::outbox::Waiter;
use super::relay::Audience;
use super::requests::Next;
use crate::codec::EventKind;
use crate::protocol::encode_event;

/// The ACL of a node that has changed, and the owner of its tree.
type Readers<'a> = (&'a [Acl], Option<&'a str>);

/// A delivery that has begun.
pub(crate) struct Delivery {
    batches: IntoIter<AppliedBatch>,
    /// The rest of the current batch, and who waits here for its commands.
    effects: IntoIter<Effect>,
    waiters: IntoIter<Waiter>,
    /// The limit that rejected the current command.
    limit: Option<Limit>,
    /// The clients that continue when it ends.
    deferred: BTreeSet<ClientId>,
    tree: Tree,
    term: u64,
}

impl Delivery {
    pub(crate) fn defer(&mut self, client: ClientId) -> Next {
        self.deferred.insert(client);
        Next::Wait
    }
}

impl Hub {
    pub(crate) fn begin_delivery(&mut self, applied: Applied) {
        if applied.has_gap {
            self.reset("this master fell behind and skipped changes");
            self.server.timers.forget_masters();
        }
        self.delivery = Some(Delivery {
            batches: applied.batches.into_iter(),
            effects: IntoIter::default(),
            waiters: IntoIter::default(),
            limit: None,
            deferred: BTreeSet::new(),
            tree: applied.tree,
            term: applied.term,
        });
    }

    /// Returns false if it has to be called again once the fresh events have been taken.
    pub(crate) fn deliver(&mut self, now: Instant) -> bool {
        let Some(mut delivery) = self.delivery.take() else {
            return true;
        };
        loop {
            if self.server.memory.is_congested() {
                self.delivery = Some(delivery);
                return false;
            }
            if let Some(effect) = delivery.effects.next() {
                self.deliver_effect(effect, &mut delivery, now);
            } else if let Some(batch) = delivery.batches.next() {
                delivery.waiters = self.confirm(&batch, now).into_iter();
                delivery.effects = batch.effects.into_iter();
            } else {
                break;
            }
        }
        self.server.tree = delivery.tree;
        self.server.timers.term = delivery.term;
        for id in delivery.deferred {
            if let Some(client) = self.clients.get_mut(&id) {
                self.server.answer_due_reads(client, now);
                client.wake.notify_one();
            }
        }
        true
    }

    fn deliver_effect(&mut self, effect: Effect, delivery: &mut Delivery, now: Instant) {
        match effect {
            Effect::Changed(it) => self.notify(it.kind, &it.path, it.zxid, (it.acl.entries(), it.owner.as_deref())),
            Effect::LimitReached(reached) => delivery.limit = Some(reached),
            Effect::Detached(session) => {
                let id = self.server.connected.get(&session);
                if let Some(client) = id.and_then(|id| self.clients.get_mut(id)) {
                    self.server.close(client);
                }
            }
            Effect::Done(zxid, outcome) => match (delivery.waiters.next(), delivery.limit.take()) {
                (Some(Waiter::Client(id)), limit) => {
                    let Some(client) = self.clients.get_mut(&id) else {
                        return;
                    };
                    if is_over_limit(&outcome) {
                        self.server.log_rejection(client.peer, describe_limit(limit));
                    }
                    if let Outcome::Rejected(code) = outcome {
                        self.server.note_error(client, code);
                    }
                    self.server.complete(client, zxid, outcome, now);
                    delivery.deferred.extend(client.has_read_due().then_some(id));
                }
                // The caller may have timed out.
                (Some(Waiter::Import(caller)), _) => drop(caller.send(outcome)),
                (Some(Waiter::Expiry(session)), _) => self.server.expiry_applied(session, &outcome),
                (Some(Waiter::Announcement), _) => self.server.is_announcing = false,
                (Some(Waiter::Sweep), _) => self.server.timers.sweeps_pending -= 1,
                (None, _) => {}
            },
        }
    }

    /// Returns who waits here for the commands of a batch.
    fn confirm(&mut self, batch: &AppliedBatch, now: Instant) -> Vec<Waiter> {
        let server = &mut self.server;
        if batch.master != server.node_id {
            server.timers.observe(batch.master, batch.id, &server.tree, now);
        } else if let Some(sent) = server.outbox.confirm(batch.id) {
            server.timers.confirm(sent.at, now);
            server.counters.latency.record(now - sent.at);
            for id in std::mem::take(&mut server.silenced) {
                if let Some(client) = self.clients.get(&id) {
                    client.wake.notify_one();
                }
            }
            return sent.waiters;
        } else if !server.outbox.is_idle() {
            self.reset("an abandoned batch was applied in place of their requests");
        }
        Vec::new()
    }

    pub(crate) fn notify(&mut self, change: ChangeKind, path: &str, zxid: i64, readers: Readers<'_>) {
        let audience = self.server.audience(path, zxid);
        self.notify_only(audience, change, path, zxid, readers);
    }

    pub(super) fn notify_only(
        &mut self,
        audience: Audience,
        change: ChangeKind,
        path: &str,
        zxid: i64,
        readers: Readers<'_>,
    ) {
        let (acl, owner) = readers;
        let kind = match change {
            ChangeKind::Created => EventKind::Created,
            ChangeKind::Deleted => EventKind::Deleted,
            ChangeKind::Data => EventKind::DataChanged,
            ChangeKind::Children => EventKind::ChildrenChanged,
        };
        let is_told =
            |id: &ClientId| audience == Audience::All || self.clients.get(id).is_some_and(|it| audience.includes(it));
        let watchers = self.server.watches.trigger(change, path, is_told);
        if watchers.is_empty() {
            return;
        }
        let mut event = BytesMut::new();
        encode_event(kind, path, zxid, &mut event);
        for id in watchers {
            if let Some(client) = self.clients.get_mut(&id)
                && client.credentials.allows(acl, Acl::READ)
                && self.server.may_read(client, path, |_| owner)
            {
                if client.fresh_events == 0 {
                    client.wake.notify_one();
                }
                client.send(|out| out.extend_from_slice(&event));
                self.server.memory.add_event(client, event.len());
                self.server.counters.events += 1;
                if Bug::ZkEventLost.is_injected() {
                    break;
                }
            }
        }
    }
}

fn is_over_limit(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Rejected(code) => *code == Code::QUOTA_EXCEEDED,
        Outcome::Multi(results) => results.iter().any(|result| matches!(result, Err(Code::QUOTA_EXCEEDED))),
        _ => false,
    }
}

/// Why a command failed with `QuotaExceeded`, given its [`Effect::LimitReached`] if it has one.
pub fn describe_limit(limit: Option<Limit>) -> &'static str {
    match limit {
        None => "its subtree has reached a hard quota",
        Some(Limit::NodeBytes) => "the data exceeds --zk_max_node_bytes",
        Some(Limit::TotalBytes) => "the store has reached --zk_max_total_bytes",
        Some(Limit::Nodes) => "the store has reached --zk_max_nodes",
        Some(Limit::Sessions) => "the store has reached --zk_max_sessions",
        Some(Limit::SessionsPerAddress) => "its address has reached --zk_max_sessions_per_address",
        Some(Limit::Ephemerals) => "its session has too many ephemeral nodes",
    }
}
