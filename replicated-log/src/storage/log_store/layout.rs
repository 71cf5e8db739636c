//! How the log lies in two ordered maps, whatever gives them: sled, or the simulated disk.
//!
//! `keys` names trees and keys, `codec` the records. A record holds entries that were written together, because a key per entry
//! is bound by the CPU at some ten thousand entries per second. It is split into values of at most [`VALUE_BYTES_MAX`], because
//! what sled writes in one piece must stay small (`sled/trees.rs` says why), or is one value that is set aside (`large`).
//! That is for an entry with a [large command](is_large), and for overflow until it is moved (`upkeep`).
//!
//! The steps of a write are ordered so that a crash after any of them leaves a log without a gap. A record counts while its first
//! part is there, which is written last and removed first. Nothing here makes anything durable.

mod loading;
mod upkeep;

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use openraft::EntryPayload;
use planted::Bug;

pub(crate) use self::loading::{OpenError, check_node};
pub(super) use self::loading::{
    check_identity, is_outdated, last_write, load, membership, read_meta, read_record, stored_identity, term_ends,
};
use self::upkeep::Move;
pub(super) use self::upkeep::STEP_BYTES;
use super::codec::{
    PART_HEADER_BYTES, RECORD_ENTRIES_MAX, RecordError, encode_record, encode_value, entry_bytes, split_record,
};
use super::keys::LogKey;
use super::large::{LargeValues, Place};
use super::{Change, keys};
use crate::storage::directory::Directory;
use crate::types::codec::CodecError;
use crate::types::type_config::{Entry, LogId, Vote};

/// The file that holds the trees.
pub(crate) const TREES_FILE: &str = "db";
/// Bytes of one stored value without its header.
pub(super) const VALUE_BYTES_MAX: usize = 3 << 10;

/// Bytes of a record of several entries. A truncation reads and writes one again.
const PACKED_BYTES_MAX: usize = 1 << 20;

/// The largest command that sled stores. The master's ZooKeeper store makes one command of up to 128 KiB of requests.
pub(super) const COMMAND_BYTES_MAX: usize = 256 << 10;

/// About what sled takes with one sync. No write waits for it to take more.
pub(super) const SLED_BYTES_MAX: usize = 48 << 10;

/// Ends of terms that are stored, so that they fit into one value.
const TERM_ENDS_MAX: usize = 256;

/// Two ordered maps of bytes to bytes. Changes are seen at once by the process that makes them, and survive it in their
/// order, each as a whole or not at all.
pub(crate) trait Trees: Sized + Send + 'static {
    /// Opens or creates them. `was_durable`: some write had become durable, so that all files were there.
    fn open(directory: &Directory, was_durable: bool) -> Result<Self, OpenError>;

    /// Whether an unreadable end was found; sled does not say.
    fn is_torn(&self) -> bool {
        false
    }

    /// Whether a change has met a damaged page.
    fn has_damage(&self) -> bool {
        false
    }

    fn forget_damage(&mut self) {}

    /// Whatever was written before this survives the loss of power.
    fn sync(&mut self) -> io::Result<()>;

    #[cfg(test)]
    fn control(&self) -> super::sled::testing::SyncControl {
        Default::default()
    }

    /// Gives a key of the log a value, or removes it, in one atomic step. Returns the former value.
    fn change_log(&mut self, key: LogKey, value: Option<Vec<u8>>) -> io::Result<Option<Bytes>>;

    /// A value of the log.
    fn log_value(&self, key: &LogKey) -> io::Result<Option<Bytes>>;

    /// All keys and values of the log, in order.
    fn log_values(&self) -> impl Iterator<Item = io::Result<(Bytes, Bytes)>>;

    /// Sets keys beside the log in one atomic step.
    fn set_meta(&mut self, values: Vec<(&'static str, Vec<u8>)>) -> io::Result<()>;

    /// Brings the [second copies](keys::COPIED) up to date, if there are any.
    fn update_copies(&mut self) -> io::Result<()> {
        Ok(())
    }

    /// A value beside the log.
    fn meta_value(&self, key: &str) -> io::Result<Option<Bytes>>;

    /// Whether nothing was ever written.
    fn are_empty(&self) -> bool;
}

/// A record in the log tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Record {
    last: LogId,
    parts: u16,
}

/// How a record becomes values.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Packing {
    InParts,
    /// One value, which is set aside if it is too large.
    Whole,
}

/// Writes changes into the trees.
pub(super) struct Layout<T> {
    pub(super) trees: T,
    large: LargeValues,
    pub(super) vote: Option<Vote>,
    /// Number of the last write begun.
    pub(super) writes: u64,
    /// First index to record, without a gap.
    records: BTreeMap<u64, Record>,
    /// Index up to which (inclusive) entries are purged; their records are removed write by write.
    purged_upto: Option<u64>,
    /// The last entry of each term that is not purged.
    term_ends: BTreeMap<u64, LogId>,
    /// The last of them in [`keys::TERM_ENDS`].
    noted_term_end: Option<LogId>,
    /// First indexes of the records that are set aside although sled could store them.
    overflow: BTreeSet<u64>,
    moving: Option<Move>,
    /// Parts that belong to no record any more. They are removed in the background.
    leftovers: BTreeSet<LogKey>,
    /// Empty parts that entries of the journal are about to replace (`upkeep`).
    reserved: BTreeSet<LogKey>,
    /// Values to remove before more are drained, so that the trees shrink also under load.
    removals_due: usize,
    /// Whether there are values that this version would have split.
    pub(super) has_larger_values: bool,
}

impl<T: Trees> Layout<T> {
    /// Applies changes in order and numbers the write.
    pub(super) fn write(&mut self, changes: &[Change]) -> io::Result<()> {
        let mut appended: Vec<Entry> = Vec::new();
        self.leftovers.append(&mut self.reserved);
        for change in changes {
            if let Change::Append(entries) = change {
                appended.extend(entries.iter().cloned());
                continue;
            }
            self.append(&std::mem::take(&mut appended))?;
            match change {
                Change::Append(_) => {}
                Change::Vote(vote) => {
                    self.vote = Some(*vote);
                    self.put(keys::VOTE, vote)?;
                }
                Change::Committed(committed) => self.commit(*committed)?,
                Change::TruncateFrom(from) => self.truncate(*from)?,
                Change::Purge(upto) => self.purge(*upto)?,
                Change::Cluster(cluster) => self.put(keys::CLUSTER, cluster)?,
            }
        }
        self.append(&appended)?;
        self.writes += 1;
        self.put(keys::WRITES, &(self.writes, self.last()))
    }

    /// Also notes where earlier terms end. If damage may have hidden a truncation, only that tells their entries from stale ones.
    fn commit(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.put(keys::COMMITTED, &committed)?;
        // Before a snapshot replaces it, the log can differ from what is committed.
        let Some(committed) = committed.filter(|id| self.term_ends.get(&id.leader_id.term) >= Some(id)) else {
            return Ok(());
        };
        let earlier = self.term_ends.range(..committed.leader_id.term).rev();
        let ends = Vec::from_iter(earlier.take(TERM_ENDS_MAX).map(|(_, end)| *end));
        if ends.first() > self.noted_term_end.as_ref() {
            self.noted_term_end = ends.first().copied();
            self.put(keys::TERM_ENDS, &ends)?;
        }
        Ok(())
    }

    /// The last entry of the last record.
    pub(super) fn last(&self) -> Option<LogId> {
        self.records
            .last_key_value()
            .map(|(_, record)| record.last)
            .filter(|_| !self.is_replaced())
    }

    /// Also gives back the space of large values that were removed.
    pub(super) fn sync_and_tidy(&mut self) -> io::Result<()> {
        self.trees.sync()?;
        self.large.remove_forgotten()
    }

    fn change_log(&mut self, key: LogKey, value: Option<Vec<u8>>) -> io::Result<()> {
        let former = self.trees.change_log(key, value)?;
        self.leftovers.remove(&key);
        self.reserved.remove(&key);
        if let Some(place) = former.and_then(|former| Place::parse(&former)) {
            self.large.forget(place);
        }
        Ok(())
    }

    pub(super) fn put(&mut self, key: &'static str, value: &impl serde::Serialize) -> io::Result<()> {
        let bytes = encode_value(value).map_err(record_error)?;
        self.trees.set_meta(vec![(key, bytes)])
    }

    /// Appends for a write that waits.
    fn append(&mut self, entries: &[Entry]) -> io::Result<()> {
        let ordinary = entries.iter().filter(|entry| !is_large(entry));
        let fits = ordinary.map(entry_bytes).sum::<usize>() <= SLED_BYTES_MAX;
        let packing = if fits { Packing::InParts } else { Packing::Whole };
        self.append_packed(entries, packing)
    }

    fn append_packed(&mut self, entries: &[Entry], packing: Packing) -> io::Result<()> {
        self.remove_replaced()?;
        let mut values = Vec::new();
        for mut run in entries.chunk_by(|one, next| is_large(one) == is_large(next)) {
            let packing = if is_large(&run[0]) { Packing::Whole } else { packing };
            while !run.is_empty() {
                let fitting = &run[..record_length(run, PACKED_BYTES_MAX)];
                run = &run[self.add_record(fitting, packing, &mut values)?..];
            }
        }
        self.put_values(values)
    }

    fn put_values(&mut self, mut values: Vec<(LogKey, Vec<u8>)>) -> io::Result<()> {
        if !Bug::LargeRecordsApart.is_injected() {
            let values = values.iter_mut().map(|(_, value)| value);
            self.large
                .set_aside(values.filter(|value| value.len() > PART_HEADER_BYTES + VALUE_BYTES_MAX))?;
        }
        let count = values.len();
        for (key, value) in values {
            self.change_log(key, Some(value))?;
        }
        if self.has_garbage() {
            self.removals_due += 2 * count;
        }
        Ok(())
    }

    /// Adds the values of one record, in the order in which they have to be written. It has as many of these entries as fit into one
    /// record and at least one; says how many.
    fn add_record(
        &mut self,
        mut entries: &[Entry],
        packing: Packing,
        values: &mut Vec<(LogKey, Vec<u8>)>,
    ) -> io::Result<usize> {
        let mut bytes = encode_record(entries).map_err(codec_error)?;
        while bytes.len() > PACKED_BYTES_MAX && entries.len() > 1 {
            entries = &entries[..entries.len() / 2];
            bytes = encode_record(entries).map_err(codec_error)?;
        }
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
            return Ok(0);
        };
        let (first_index, last) = (first.log_id.index, last.log_id);
        let part_bytes = match packing {
            Packing::InParts => VALUE_BYTES_MAX,
            Packing::Whole => bytes.len(),
        };
        if part_bytes > VALUE_BYTES_MAX && !entries.iter().any(is_large) {
            self.overflow.insert(first_index);
        }
        let split = split_record(bytes, part_bytes);
        let parts = u16::try_from(split.len()).expect("checked by split_record");
        values.extend((0..parts).map(|part| keys::log_key(first_index, part)).zip(split).rev());
        self.records.insert(first_index, Record { last, parts });
        self.term_ends.extend(ends_of_terms(entries));
        Ok(entries.len())
    }

    fn remove_record(&mut self, first_index: u64) -> io::Result<()> {
        let parts = self.forget_record(first_index);
        self.leftovers
            .extend((0..parts).map(|part| keys::log_key(first_index, part)));
        self.change_log(keys::log_key(first_index, 0), None)
    }

    /// Returns the number of its parts, also of those that a move has written.
    fn forget_record(&mut self, first_index: u64) -> u16 {
        self.overflow.remove(&first_index);
        let moved = self.moving.take_if(|moving| moving.first_index == first_index);
        let parts = self.records.remove(&first_index).map_or(0, |record| record.parts);
        moved.map_or(parts, |moved| moved.parts)
    }

    /// Deletes from the end backwards, so that a crash in between leaves no gap; then writes the kept front of the
    /// record that `from` lies in.
    fn truncate(&mut self, from: u64) -> io::Result<()> {
        while let Some((&first_index, &record)) = self.records.last_key_value() {
            if record.last.index < from {
                break;
            }
            let kept = if first_index < from {
                let mut entries = read_record(&self.trees, &self.large, first_index)?;
                entries.retain(|entry| entry.log_id.index < from);
                entries
            } else {
                Vec::new()
            };
            if kept.is_empty() {
                self.remove_record(first_index)?;
            } else {
                // One value takes the place of the first part, so that the record is replaced atomically.
                let (parts, mut values) = (self.forget_record(first_index), Vec::new());
                let count = self.add_record(&kept, Packing::Whole, &mut values)?;
                assert_eq!(count, kept.len(), "a part of a record fits into a record");
                self.put_values(values)?;
                self.leftovers
                    .extend((1..parts).map(|part| keys::log_key(first_index, part)));
            }
        }
        self.term_ends.retain(|_, end| end.index < from);
        self.term_ends
            .extend(self.last().map(|last| (last.leader_id.term, last)));
        Ok(())
    }

    /// The purged id first, then whole records: the record that `upto` lies in stays until it is covered as a whole.
    ///
    /// A crash in between leaves records that nobody looks at; the drain removes them after the next start.
    pub(super) fn purge(&mut self, upto: LogId) -> io::Result<()> {
        if Some(upto.index) < self.purged_upto {
            return Ok(());
        }
        self.put(keys::PURGED, &Some(upto))?;
        self.purged_upto = Some(upto.index);
        self.term_ends.retain(|_, end| end.index > upto.index);
        self.remove_replaced()
    }

    /// Whether all records are purged, as when a snapshot has replaced the log: what follows need not join on to them.
    fn is_replaced(&self) -> bool {
        let last = self.records.last_key_value().map(|(_, record)| record.last.index);
        last <= self.purged_upto
    }

    /// Also precedes each append, since a crash may have cut it short.
    fn remove_replaced(&mut self) -> io::Result<()> {
        while let Some(first_index) = self.first_if_purged().filter(|_| self.is_replaced()) {
            self.remove_record(first_index)?;
        }
        Ok(())
    }

    fn first_if_purged(&self) -> Option<u64> {
        let (&first_index, record) = self.records.first_key_value()?;
        (Some(record.last.index) <= self.purged_upto).then_some(first_index)
    }
}

fn ends_of_terms(entries: &[Entry]) -> impl Iterator<Item = (u64, LogId)> {
    let terms = entries.chunk_by(|one, next| one.log_id.leader_id == next.log_id.leader_id);
    terms
        .filter_map(<[_]>::last)
        .map(|end| (end.log_id.leader_id.term, end.log_id))
}

/// Whether one of its commands is too large for sled. A batch of small commands is not, whatever its size.
fn is_large(entry: &Entry) -> bool {
    matches!(&entry.payload, EntryPayload::Normal(group)
        if group.bytes() > COMMAND_BYTES_MAX && group.commands().iter().any(|it| it.len() > COMMAND_BYTES_MAX))
}

/// How many of the entries may fit into so many bytes; at least one.
pub(super) fn record_length(entries: &[Entry], bytes_max: usize) -> usize {
    let mut bytes = 0;
    let fitting = entries.iter().take(RECORD_ENTRIES_MAX).take_while(|entry| {
        bytes += entry_bytes(entry);
        bytes <= bytes_max
    });
    fitting.count().max(1)
}

fn codec_error(error: CodecError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error.to_string())
}

fn record_error(error: RecordError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error.to_string())
}
