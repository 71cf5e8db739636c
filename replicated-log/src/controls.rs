//! What operators have decided about automatic actions, and what the autopilot has done.
//!
//! This is not in the log. It must be readable by a member whose log is damaged, and writable without a leader.
//! Each member stores it in a file and passes it on with its probe replies. Merging is commutative:
//! of two values of a switch, the one with the later stamp wins.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use seams::{Peek, PeekAndUpdate};
use tokio::sync::{Mutex, watch};

use crate::NodeId;
use crate::config::ReplicaConfig;
use crate::storage::directory::Directory;
use crate::storage::log_store::codec::{decode_value, encode_value};
use crate::transport::proto::{ControlRequest, Controls, Event, ProbeReply, Switch};
use crate::transport::{Gossip, Teller, unavailable};

/// Beside the log's directory, so that a repair keeps it.
const FILE: &str = "controls";
/// In place of a node id: an operator's command.
pub(crate) const OPERATOR: NodeId = 0;
const EVENTS_MAX: usize = 50;
const WRITE_RETRY: Duration = Duration::from_secs(5);

impl Switch {
    fn merge(&mut self, other: Switch) {
        if (other.stamp, other.is_on) > (self.stamp, self.is_on) {
            *self = other;
        }
    }

    /// The stamp rises even if the clock is behind.
    fn set(&mut self, is_on: bool, now_micros: u64) {
        (self.stamp, self.is_on) = (now_micros.max(self.stamp.saturating_add(1)), is_on);
    }
}

impl Controls {
    pub(crate) fn merge(&mut self, other: Controls) {
        if let Some(pause) = other.pause {
            self.pause.get_or_insert_default().merge(pause);
        }
        for (holder, hold) in other.holds {
            self.holds.entry(holder).or_default().merge(hold);
        }
        self.transfer = self
            .transfer
            .into_iter()
            .chain(other.transfer)
            .max_by_key(|it| (it.term, it.to));
        self.swap = self
            .swap
            .into_iter()
            .chain(other.swap)
            .max_by_key(|it| (it.at, it.voter, it.spare));
        self.add_events(other.events);
    }

    fn add_events(&mut self, events: impl IntoIterator<Item = Event>) {
        self.events.extend(events);
        self.events.sort_by_cached_key(|it| (it.at, it.encode_to_vec()));
        self.events.dedup();
        self.events.drain(..self.events.len().saturating_sub(EVENTS_MAX));
    }

    pub(crate) fn record(&mut self, now_micros: u64, node_id: NodeId, action: &str, reason: &str) {
        self.add_events([Event {
            at: now_micros,
            node_id,
            action: action.to_owned(),
            reason: reason.to_owned(),
        }]);
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.pause.is_some_and(|pause| pause.is_on)
    }

    pub(crate) fn set_paused(&mut self, is_paused: bool, now_micros: u64) {
        self.pause.get_or_insert_default().set(is_paused, now_micros);
    }

    /// Present and former members that hold the version, and [`OPERATOR`].
    pub(crate) fn holders(&self) -> BTreeSet<NodeId> {
        self.holds
            .iter()
            .filter(|(_, hold)| hold.is_on)
            .map(|(holder, _)| *holder)
            .collect()
    }

    pub(crate) fn set_hold(&mut self, holder: NodeId, holds: bool, now_micros: u64) {
        self.holds.entry(holder).or_default().set(holds, now_micros);
    }

    /// Blocks.
    pub(crate) fn read(data: &Directory) -> Controls {
        let decode = |bytes: Vec<u8>| -> io::Result<Controls> {
            Ok(Controls::decode(
                &*decode_value::<Vec<u8>>(&bytes).map_err(io::Error::other)?,
            )?)
        };
        let read = data.read(FILE).and_then(|bytes| bytes.map(decode).transpose());
        read.map(Option::unwrap_or_default).unwrap_or_else(|error| {
            // Raising the version cannot be undone. Any real decision has a later stamp.
            tracing::error!(%error, "cannot read {data}/{FILE}; assuming that the cluster version is held");
            let mut controls = Controls::default();
            controls.set_hold(OPERATOR, true, 0);
            controls
        })
    }
}

/// This member's copy. Clones share it.
#[derive(Clone)]
pub(crate) struct ControlStore(Arc<Shared>);

struct Shared {
    node_id: NodeId,
    holds_version: bool,
    data: Directory,
    current: watch::Sender<Controls>,
    written: Arc<Mutex<Controls>>,
    /// The events that [`ControlStore::new_events`] has returned, or that an earlier run knew.
    reported: Mutex<Vec<Event>>,
}

impl ControlStore {
    pub(crate) fn new(config: &ReplicaConfig, data: Directory, stored: Controls) -> ControlStore {
        let store = ControlStore(Arc::new(Shared {
            node_id: config.node_id,
            holds_version: config.holds_version,
            data,
            current: watch::Sender::default(),
            reported: Mutex::new(stored.events.clone()),
            written: Arc::new(Mutex::new(stored.clone())),
        }));
        store.merge(Some(stored));
        store
    }

    pub(crate) fn get(&self) -> Controls {
        self.read(Controls::clone)
    }

    pub(crate) fn read<T>(&self, read: impl FnOnce(&Controls) -> T) -> T {
        read(&self.0.current.peek())
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Controls> {
        self.0.current.subscribe()
    }

    /// A member's own hold always follows its flag.
    pub(crate) fn update(&self, change: impl FnOnce(&mut Controls)) {
        let Shared {
            node_id, holds_version, ..
        } = *self.0;
        self.0.current.send_if_modified(|controls| {
            let before = controls.clone();
            change(controls);
            if controls.holders().contains(&node_id) != holds_version {
                controls.set_hold(node_id, holds_version, 0);
            }
            *controls != before
        });
    }

    pub(crate) fn merge(&self, other: Option<Controls>) {
        if let Some(other) = other {
            self.update(|controls| controls.merge(other));
        }
    }

    /// Adds an automatic action of this member to what `mesoraft autopilot` shows.
    pub(crate) fn record_action(&self, now_micros: u64, action: &str, reason: &str) {
        self.update(|controls| controls.record(now_micros, self.0.node_id, action, reason));
    }

    /// Serves an operator's request: the decision in it, if there is one, is durable when this returns.
    pub(crate) async fn accept(&self, request: ControlRequest) -> Result<(), tonic::Status> {
        if request.controls.is_some() {
            self.merge(request.controls);
            self.flush().await.map_err(unavailable)?;
        }
        Ok(())
    }

    /// Why no repair may begin.
    pub(crate) fn allows_repair(&self) -> Result<(), &'static str> {
        match self.read(Controls::is_paused) {
            true => Err("the autopilot is paused: run `mesoraft autopilot resume`"),
            false => Ok(()),
        }
    }

    /// Returns when all changes so far are durable.
    pub(crate) async fn flush(&self) -> io::Result<()> {
        // The write keeps the lock even if this call is cancelled.
        let mut written = Arc::clone(&self.0.written).lock_owned().await;
        let current = self.get();
        if *written == current {
            return Ok(());
        }
        let write = move |data: &Directory| {
            data.replace_durably(FILE, &encode_value(&current.encode_to_vec()).map_err(io::Error::other)?)?;
            *written = current;
            Ok(())
        };
        self.0.data.unblock(write).await
    }

    /// Writes the file after each change.
    pub(crate) async fn persist(self) {
        let mut changes = self.watch();
        changes.mark_changed();
        while changes.changed().await.is_ok() {
            while let Err(error) = self.flush().await {
                tracing::warn!(node_id = self.0.node_id, %error, "cannot store the autopilot's state; retrying");
                tokio::time::sleep(WRITE_RETRY).await;
            }
        }
    }

    /// Waits for events that this member has not reported yet.
    pub(crate) async fn new_events(&self) -> Vec<Event> {
        let (mut reported, mut changes) = (self.0.reported.lock().await, self.watch());
        loop {
            let mut events = changes.peek_and_update().events.clone();
            let before = std::mem::replace(&mut *reported, events.clone());
            events.retain(|event| !before.contains(event));
            if !events.is_empty() || changes.changed().await.is_err() {
                return events;
            }
        }
    }
}

impl Gossip for ControlStore {
    fn teller(self: Arc<Self>) -> Teller {
        let mut controls = self.watch();
        controls.mark_changed();
        Box::new(move |_, reply| {
            let controls = controls.peek_and_update();
            reply.controls = controls.has_changed().then(|| controls.clone());
        })
    }

    fn hear(&self, _member: NodeId, reply: &mut ProbeReply) {
        self.merge(reply.controls.take());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryStore;

    #[test]
    fn the_later_decision_wins_in_any_order_even_with_a_slow_clock() {
        let mut paused = Controls::default();
        paused.set_paused(true, 1_000);
        let mut resumed = paused.clone();
        resumed.set_paused(false, 5);
        paused.set_hold(3, true, 7);
        (0..EVENTS_MAX as u64).for_each(|at| paused.record(at, 1, "a", ""));
        resumed.record(99, 2, "b", "");
        let (mut one, mut other) = (paused.clone(), resumed.clone());
        one.merge(resumed);
        other.merge(paused);
        assert_eq!(one, other);
        assert_eq!((one.is_paused(), one.holders()), (false, [3].into()));
        assert_eq!((one.events.len(), one.events[0].at), (EVENTS_MAX, 1));
    }

    #[tokio::test]
    async fn a_hold_survives_a_power_loss_and_damage() {
        let (disk, config) = (
            MemoryStore::new(),
            ReplicaConfig::new(1, "test", ([127, 0, 0, 1], 1).into()),
        );
        let store = ControlStore::new(&config, disk.mount().into(), Controls::default());
        // Its own hold ends, because it lacks the flag.
        store.update(|controls| [1, 2].into_iter().for_each(|holder| controls.set_hold(holder, true, 0)));
        store.flush().await.unwrap();
        disk.crash(1);
        assert_eq!(Controls::read(&disk.mount().into()).holders(), [2].into());
        disk.edit_file(FILE.as_ref(), |bytes| bytes[6] ^= 1).unwrap();
        assert_eq!(Controls::read(&disk.mount().into()).holders(), [OPERATOR].into());
    }
}
