//! The layout's work that no write waits for, in steps of about one sync of sled (`drain`).
//!
//! *Overflow* is a record of ordinary entries that was set aside because a write could not wait for sled. Releases up to 0.6.0
//! wrote all records so. It is moved part by part, the first one last: until that replaces the record's place, the others
//! belong to no record, and a start ignores them.
//!
//! sled writes a whole leaf whenever it splits it, so appending a value writes it three to four times. Therefore the keys are
//! *reserved* first, with empty parts. The leaves then split while they are tiny, and most values are written once.

use std::io;

use super::super::codec::{EMPTY_PART, parse_part, split_record};
use super::super::keys;
use super::{Entry, Layout, Packing, Trees, VALUE_BYTES_MAX, record_length};
use crate::types::type_config::payload_bytes;

/// Changes of the trees in one step, at most.
const CHANGES_PER_STEP: usize = 24;

/// Bytes of entries in one step, unless a single entry has more.
pub(in super::super) const STEP_BYTES: usize = 64 << 10;

/// A record on its way from its file into the trees.
pub(super) struct Move {
    pub(super) first_index: u64,
    pub(super) parts: u16,
    /// The parts that are not written yet, from the first one on.
    values: Vec<Vec<u8>>,
}

impl<T: Trees> Layout<T> {
    /// Appends a part of the journal's backlog, without numbering the write.
    pub(in super::super) fn append_drained(&mut self, entries: &[Entry]) -> io::Result<()> {
        self.append_packed(entries, Packing::InParts)
    }

    /// Precedes the steps that append these entries. A part that stays empty is removed after the next numbered write.
    pub(in super::super) fn reserve_for(&mut self, mut entries: &[Entry]) -> io::Result<()> {
        while let Some(first) = entries.first() {
            let record;
            (record, entries) = entries.split_at(record_length(entries, STEP_BYTES));
            let parts = record
                .iter()
                .map(payload_bytes)
                .sum::<usize>()
                .div_ceil(VALUE_BYTES_MAX);
            self.reserve(first.log_id.index, parts as u16)?;
        }
        Ok(())
    }

    /// Not the first part, with which the record would count.
    fn reserve(&mut self, first_index: u64, parts: u16) -> io::Result<()> {
        for key in (1..parts).map(|part| keys::log_key(first_index, part)) {
            self.change_log(key, Some(EMPTY_PART.to_vec()))?;
            self.reserved.insert(key);
        }
        Ok(())
    }

    /// Whether there are purged records, or parts of none. After damage they stay: a merge with the damaged leaf would fail, and
    /// with it every later change. A scrub rewrites the log without them.
    pub(in super::super) fn has_garbage(&self) -> bool {
        !self.trees.has_damage() && (!self.leftovers.is_empty() || self.first_if_purged().is_some())
    }

    /// Whether the removal of garbage has fallen behind the appends.
    pub(in super::super) fn is_removal_due(&self) -> bool {
        self.removals_due > 0 && self.has_garbage()
    }

    pub(in super::super) fn remove_garbage(&mut self) -> io::Result<()> {
        for _ in 0..CHANGES_PER_STEP {
            let removed = match (self.leftovers.first(), self.first_if_purged()) {
                (Some(key), _) => self.change_log(*key, None),
                (None, Some(first_index)) => self.remove_record(first_index),
                (None, None) => break,
            };
            match removed {
                Err(error) if error.kind() != io::ErrorKind::InvalidData => return Err(error),
                _ if self.trees.has_damage() => return Ok(()),
                removed => removed?,
            }
        }
        self.removals_due = self.removals_due.saturating_sub(CHANGES_PER_STEP);
        if self.has_garbage() {
            return Ok(());
        }
        self.removals_due = 0;
        self.sync_and_tidy()
    }

    /// The oldest overflow that is not purged.
    fn next_overflow(&self) -> Option<u64> {
        let is_live = |first: &u64| self.records.get(first).map(|it| it.last.index) > self.purged_upto;
        self.overflow.iter().copied().find(is_live)
    }

    pub(in super::super) fn has_overflow(&self) -> bool {
        self.next_overflow().is_some()
    }

    pub(in super::super) fn move_overflow(&mut self) -> io::Result<()> {
        let Some(mut moving) = self.moving.take() else {
            self.moving = self.begin_move();
            let parts = self.moving.as_ref().map(|it| (it.first_index, it.parts));
            return parts.map_or(Ok(()), |(first_index, parts)| self.reserve(first_index, parts));
        };
        for _ in 0..CHANGES_PER_STEP {
            let Some(value) = moving.values.pop() else { break };
            let part = moving.values.len() as u16;
            self.change_log(keys::log_key(moving.first_index, part), Some(value))?;
        }
        if !moving.values.is_empty() {
            self.moving = Some(moving);
            return Ok(());
        }
        self.overflow.remove(&moving.first_index);
        self.records
            .entry(moving.first_index)
            .and_modify(|record| record.parts = moving.parts);
        self.sync_and_tidy()
    }

    fn begin_move(&mut self) -> Option<Move> {
        let first_index = self.next_overflow()?;
        match self.read_in_parts(first_index) {
            Ok(values) => Some(Move {
                first_index,
                parts: values.len() as u16,
                values,
            }),
            // The entries are in memory, and the next scrub rewrites the log from there.
            Err(error) => {
                tracing::error!(%error, first_index, "cannot move a log record from its file into sled");
                self.overflow.remove(&first_index);
                None
            }
        }
    }

    fn read_in_parts(&self, first_index: u64) -> io::Result<Vec<Vec<u8>>> {
        let stored = self.trees.log_value(&keys::log_key(first_index, 0))?;
        let value = self.large.resolve(stored.ok_or(io::ErrorKind::NotFound)?)?;
        let (_, record) = parse_part(value).map_err(io::Error::other)?;
        Ok(split_record(record.into(), VALUE_BYTES_MAX))
    }

    /// Also removes the newest file beside the trees, if all its records have moved.
    pub(in super::super) fn close_files(&mut self) -> io::Result<()> {
        self.large.close_newest();
        self.sync_and_tidy()
    }
}
