//! What the state machine publishes about the entries that it has applied. It does not know who reads it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use seams::Peek;
use tokio::sync::watch;

use crate::transport::{proto, wire};
use crate::types::erased::AnyMachine;
use crate::types::history::History;
use crate::types::state_machine::Restore;
use crate::types::type_config::LogId;

/// The last so many multiples of each power of two are kept.
const MULTIPLES_KEPT: u64 = 4;
const EXPONENT_MAX: u32 = 14;

/// Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct Published {
    pub(crate) hashes: Hashes,
    version: watch::Sender<u32>,
    restore: watch::Sender<Option<Restore>>,
    is_restore: watch::Sender<bool>,
}

impl Published {
    /// See [`StateMachine::version`](crate::StateMachine::version).
    pub(crate) fn version(&self) -> watch::Receiver<u32> {
        self.version.subscribe()
    }

    /// See [`StateMachine::restore`](crate::StateMachine::restore).
    pub(crate) fn restore(&self) -> watch::Receiver<Option<Restore>> {
        self.restore.subscribe()
    }

    /// See [`StateMachine::is_restore`](crate::StateMachine::is_restore).
    pub(crate) fn is_restore(&self) -> watch::Receiver<bool> {
        self.is_restore.subscribe()
    }

    /// Called after entries are applied.
    pub(super) fn observe(&self, machine: &dyn AnyMachine) {
        let version = machine.version();
        if version != *self.version.peek() {
            self.version.send_replace(version);
        }
        if !*self.is_restore.peek() && machine.is_restore() {
            self.is_restore.send_replace(true);
        }
        if self.restore.peek().is_none()
            && let Some(restore) = machine.restore()
        {
            self.restore.send_replace(Some(restore));
        }
    }
}

/// What identifies this replica's applied entries. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Hashes {
    /// After recent entries, oldest first.
    states: Arc<Mutex<Vec<(LogId, u128)>>>,
    history: Arc<Mutex<History>>,
}

impl Hashes {
    pub(crate) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn record(&self, applied: LogId, hash: u128) {
        let mut hashes = self.states.lock().unwrap_or_else(PoisonError::into_inner);
        hashes.retain(|(id, _)| {
            applied.index < id.index + (MULTIPLES_KEPT << id.index.trailing_zeros().min(EXPONENT_MAX))
        });
        hashes.push((applied, hash));
    }

    /// A snapshot has replaced the state.
    pub(super) fn reset(&self, history: History) {
        *self.history() = history;
        self.states.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    pub(crate) fn to_wire(&self) -> Vec<proto::StateHash> {
        let encode = |(id, hash): &(LogId, u128)| proto::StateHash {
            log_id: Some(wire::log_id(id)),
            high: (hash >> 64) as u64,
            low: *hash as u64,
        };
        self.states
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .iter()
            .map(encode)
            .collect()
    }
}
