//! A short way to the disk for small appends: one write into a file that never grows, and one sync.
//!
//! A flush of sled wakes its pool of threads, waits for the device, and then needs our sync of a growing file. So sled gets small
//! appends in bulk: when the journal is full, before any other change, when the store is closed, and at a start after a crash.
//!
//! ```text
//! records × (length u32 | value of meta: number of the write, committed id, record of the log, [vote, [last id]]) | 0 u32
//! ```
//! Only [`Format::Packed`] has votes here. Its backlog takes sled two syncs, for which an election should not wait. Each of
//! its records repeats the vote and the id of the log's last entry, so that damage to an earlier record can be repaired.
//!
//! Records count as long as their numbers follow that of sled's last write. The file is begun anew only when sled has made them durable.

use std::io;

use bytes::Bytes;

use super::Change;
use super::codec::{decode_record, decode_value, encode_record, encode_value, frames};
use super::damage::damaged;
use super::keys::Format;
use super::layout::{Layout, OpenError, Trees, VALUE_BYTES_MAX};
use crate::storage::directory::{Directory, File};
use crate::types::type_config::{Entry, LogId, Vote, payload_bytes};

pub(super) const JOURNAL_FILE: &str = "journal";
/// Large enough that emptying it is a small part of what appends of some ten kB cost.
const JOURNAL_BYTES: usize = 512 << 10;
/// About what sled takes with one sync, so that no append waits long for the journal to be emptied. Packed entries do not count.
const SLED_BYTES_MAX: usize = 48 << 10;
/// Follows the last record, so that nothing is looked for in what is left of older ones, which users have filled.
const END: [u8; 4] = [0; 4];

type Record = (u64, Option<LogId>, Bytes);

fn decode(stored: &[u8]) -> Option<(Record, Option<Vote>, Option<LogId>)> {
    decode_value(stored)
        .map(|(record, vote, last)| (record, Some(vote), last))
        .or_else(|_| decode_value(stored).map(|(record, vote)| (record, Some(vote), None)))
        .or_else(|_| decode_value(stored).map(|record| (record, None, None)))
        .ok()
}

/// What the journal has and sled has not.
#[derive(Default)]
pub(super) struct Backlog {
    pub(super) writes: u64,
    pub(super) entries: Vec<Entry>,
    pub(super) committed: Option<LogId>,
    pub(super) vote: Option<Vote>,
    /// The log's last entry, if the last record that was read names it.
    pub(super) last: Option<LogId>,
    /// Whether a damaged record was skipped.
    pub(super) has_gap: bool,
    /// Whether an unreadable record follows the last one.
    pub(super) is_torn: bool,
}

impl Backlog {
    /// What was written after sled's write of this number. If the last record is unreadable, the mark tells whether it was torn or
    /// is damaged.
    pub(super) fn read(directory: &Directory, after: u64) -> Result<Self, OpenError> {
        let bytes = directory.read(JOURNAL_FILE)?.unwrap_or_default();
        let mut backlog = Backlog::default();
        for (count, stored) in (1..).zip(frames(&bytes)) {
            let Some(((number, committed, entries), vote, last)) = decode(stored) else {
                backlog.is_torn = true;
                continue;
            };
            if number != after + count {
                break;
            }
            let entries = decode_record(entries).map_err(|error| damaged(JOURNAL_FILE, &error.to_string()))?;
            backlog.extend(Backlog {
                entries,
                committed,
                vote,
                ..Backlog::default()
            });
            backlog.has_gap |= std::mem::take(&mut backlog.is_torn);
            (backlog.writes, backlog.last) = (count, last);
        }
        Ok(backlog)
    }

    /// One write, if the journal can express its changes.
    pub(super) fn of(changes: &[Change], format: Format) -> Option<Self> {
        let mut write = Backlog {
            writes: 1,
            ..Backlog::default()
        };
        for change in changes {
            match change {
                Change::Append(entries) => write.entries.extend_from_slice(entries),
                Change::Committed(Some(id)) => write.committed = Some(*id),
                Change::Vote(vote) if format == Format::Packed => write.vote = Some(*vote),
                _ => return None,
            }
        }
        Some(write)
    }

    pub(super) fn extend(&mut self, later: Backlog) {
        self.writes += later.writes;
        self.entries.extend(later.entries);
        self.committed = later.committed.or(self.committed);
        self.vote = later.vote.or(self.vote);
    }

    pub(super) fn into_changes(self) -> Vec<Change> {
        let committed = self.committed.map(|id| Change::Committed(Some(id)));
        let changes = [
            self.vote.map(Change::Vote),
            Some(Change::Append(self.entries)),
            committed,
        ];
        changes.into_iter().flatten().collect()
    }
}

pub(super) struct Journal {
    file: File,
    /// Where the next record goes; `None` while sled has something that is not durable.
    offset: Option<usize>,
    /// About how much of the backlog sled will have to hold itself.
    sled_bytes: usize,
    backlog: Backlog,
}

impl Journal {
    /// Gives the file its whole length. The caller makes that durable, and all that sled has, before the first append.
    pub(super) fn open(directory: &Directory) -> io::Result<Self> {
        let file = directory.open_or_create(JOURNAL_FILE)?;
        let length = file.len()?;
        file.write_at(length, &vec![0; JOURNAL_BYTES.saturating_sub(length as usize)])?;
        Ok(Journal {
            file,
            offset: Some(0),
            sled_bytes: 0,
            backlog: Backlog::default(),
        })
    }

    pub(super) fn was_used(directory: &Directory) -> io::Result<bool> {
        Ok(directory
            .read(JOURNAL_FILE)?
            .is_some_and(|bytes| bytes != vec![0; bytes.len()]))
    }

    /// Writes that sled does not have.
    pub(super) fn writes(&self) -> u64 {
        self.backlog.writes
    }

    /// Writes the changes, if they are appends or votes that fit. Says whether it has.
    pub(super) fn append(&mut self, changes: &[Change], layout: &Layout<impl Trees>) -> io::Result<bool> {
        let (number, format) = (layout.writes + self.writes() + 1, layout.format);
        let Some(write) = Backlog::of(changes, format) else {
            return Ok(false);
        };
        let sizes = || write.entries.iter().map(payload_bytes);
        let is_aside = |bytes: &usize| match format {
            Format::LargeInParts => false,
            Format::LargeAside => *bytes > VALUE_BYTES_MAX,
            Format::Packed => true,
        };
        let (payload, aside) = (sizes().sum::<usize>(), sizes().filter(is_aside).sum::<usize>());
        let is_small = payload <= JOURNAL_BYTES / 4 && payload - aside <= SLED_BYTES_MAX / 4;
        let Some(offset) = self.offset.filter(|_| is_small) else {
            return Ok(false);
        };
        let record: Record = (
            number,
            write.committed,
            encode_record(&write.entries).map_err(io::Error::other)?.into(),
        );
        let vote = write
            .vote
            .or(self.backlog.vote)
            .or(layout.vote)
            .filter(|_| format == Format::Packed);
        let last = write.entries.last().or(self.backlog.entries.last());
        let last = last.map(|entry| entry.log_id).or_else(|| layout.last());
        let record = vote.map_or_else(|| encode_value(&record), |vote| encode_value(&(&record, vote, last)));
        let record = record.map_err(io::Error::other)?;
        let bytes = [&(record.len() as u32).to_le_bytes()[..], &record, &END].concat();
        let sled_bytes = self.sled_bytes + bytes.len() - END.len() - aside;
        if offset + bytes.len() > JOURNAL_BYTES || (format != Format::Packed && sled_bytes > SLED_BYTES_MAX) {
            return Ok(false);
        }
        self.file.write_at(offset as u64, &bytes)?;
        self.offset = Some(offset + bytes.len() - END.len());
        self.sled_bytes = sled_bytes;
        self.backlog.extend(write);
        Ok(true)
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }

    /// Nothing is appended until [`Journal::begin_anew`].
    pub(super) fn hand_over(&mut self) -> Backlog {
        self.offset = None;
        std::mem::take(&mut self.backlog)
    }

    /// sled has made durable what it was handed.
    pub(super) fn begin_anew(&mut self) {
        self.offset = Some(0);
        self.sled_bytes = 0;
    }
}
