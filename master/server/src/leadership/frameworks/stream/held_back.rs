//! Updates of tasks that wait in the master for a framework that reads slowly.
//!
//! An agent sends the next update of a task when the last one is acknowledged, and repeats that one until then. So these are
//! never more than the framework has tasks, if repetitions are left out.

use std::collections::{HashSet, VecDeque};

use bytes::Bytes;
use uuid::Uuid;

use super::NotReading;

/// Bytes held back for one framework: half a million updates, or few that carry much data.
const BYTES_MAX: usize = 512 * 1024 * 1024;

/// Encoded updates, oldest first.
#[derive(Debug, Default)]
pub(crate) struct HeldBack {
    updates: VecDeque<(Option<Uuid>, Bytes)>,
    /// Of those that come from agents.
    uuids: HashSet<Uuid>,
    bytes: usize,
}

impl HeldBack {
    pub(crate) fn is_empty(&self) -> bool {
        self.updates.is_empty()
    }

    pub(crate) fn holds(&self, uuid: &Uuid) -> bool {
        self.uuids.contains(uuid)
    }

    /// Puts an update behind the others. One that an agent will repeat is left out if it waits already, or if there are too
    /// many.
    ///
    /// Errors: [`NotReading`] if there are too many, and nobody would repeat it.
    pub(crate) fn push(&mut self, uuid: Option<Uuid>, record: Bytes) -> Result<(), NotReading> {
        let is_full = self.bytes.saturating_add(record.len()) > BYTES_MAX;
        match uuid {
            None if is_full => return Err(NotReading),
            Some(uuid) if is_full || !self.uuids.insert(uuid) => return Ok(()),
            _ => {}
        }
        self.bytes += record.len();
        self.updates.push_back((uuid, record));
        Ok(())
    }

    pub(crate) fn pop(&mut self) -> Option<Bytes> {
        let (uuid, record) = self.updates.pop_front()?;
        if let Some(uuid) = uuid {
            self.uuids.remove(&uuid);
        }
        self.bytes -= record.len();
        Some(record)
    }
}
