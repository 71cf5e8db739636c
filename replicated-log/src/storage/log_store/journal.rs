//! A short way to the disk for small appends: one write into a file that never grows, and one sync.
//!
//! A flush of sled wakes its pool of threads, waits for the device, and then needs our sync of a growing file. So sled gets small
//! appends in bulk. The file has two halves: when one is full, it is sealed for the `drain`, and appends continue in the other.
//! Each half holds
//!
//! ```text
//! records × (length u32 | value of meta: number of the write, committed id, record of the log, [vote, [last id]]) | 0 u32
//! ```
//! Each record repeats the vote and the id of the log's last entry, so that damage
//! to an earlier record can be repaired.
//!
//! Records count as long as their numbers follow that of sled's last write, from either half into the other. A half is overwritten
//! only when sled has made its records durable.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::Change;
use super::codec::{decode_record, decode_value, encode_record, encode_value, frames};
use super::damage::damaged;
use super::layout::{Layout, OpenError, Trees};
use crate::storage::directory::{Directory, File};
use crate::types::type_config::{Entry, LogId, Vote, payload_bytes};

pub(super) const JOURNAL_FILE: &str = "journal";
/// Large enough that emptying it is a small part of what appends of some ten kB cost. Tests get to see many drains.
const HALF_BYTES: usize = if cfg!(test) { 128 << 10 } else { 512 << 10 };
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
    /// Whether the drain has reserved the keys of its entries.
    pub(super) is_reserved: bool,
}

impl Backlog {
    /// What was written after sled's write of this number. If the last record is unreadable, the mark tells whether it was torn or
    /// is damaged.
    pub(super) fn read(directory: &Directory, after: u64) -> Result<Self, OpenError> {
        Self::parse(&directory.read(JOURNAL_FILE)?.unwrap_or_default(), after)
    }

    pub(super) fn parse(file: &[u8], after: u64) -> Result<Self, OpenError> {
        let (first, second) = file.split_at(file.len().min(HALF_BYTES));
        let from_first = Self::follow(frames(first).chain(frames(second)), after)?;
        let from_second = Self::follow(frames(second).chain(frames(first)), after)?;
        Ok(std::cmp::max_by_key(from_second, from_first, |backlog| backlog.writes))
    }

    /// The latest writes, whatever sled has, and the number of the last one.
    pub(super) fn newest(file: &[u8]) -> Option<(u64, Self)> {
        let chains = file.chunks(HALF_BYTES).filter_map(|half| {
            let start = |(count, stored)| decode(stored)?.0.0.checked_sub(count);
            let after = (1..).zip(frames(half)).find_map(start)?;
            let backlog = Self::parse(file, after).ok()?;
            Some((after + backlog.writes, backlog))
        });
        chains.max_by_key(|(number, backlog)| (*number, backlog.writes))
    }

    /// The writes from the first readable one beyond `after` on, and the number of the last. A user's value can look like a
    /// record, so the first must have an entry that `is_genuine`.
    pub(super) fn behind_gap(file: &[u8], after: u64, is_genuine: impl Fn(&Entry) -> bool) -> Option<(u64, Self)> {
        let record_at = |offset: usize| {
            let ((number, _, entries), ..) = decode(frames(&file[offset..]).next()?)?;
            (number > after && decode_record(entries).ok()?.iter().any(&is_genuine)).then_some((number, offset))
        };
        let (number, offset) = (0..file.len()).filter_map(record_at).min()?;
        let (first, second) = file.split_at(file.len().min(HALF_BYTES));
        let (rest, other) = match offset.checked_sub(HALF_BYTES) {
            None => (&first[offset..], second),
            Some(offset) => (&second[offset..], first),
        };
        let later = Self::follow(frames(rest).chain(frames(other)), number - 1).ok()?;
        (later.writes > 0).then_some((number - 1 + later.writes, later))
    }

    fn follow<'a>(records: impl Iterator<Item = &'a [u8]>, after: u64) -> Result<Self, OpenError> {
        let mut backlog = Backlog::default();
        for (count, stored) in (1..).zip(records) {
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
    pub(super) fn of(changes: &[Change]) -> Option<Self> {
        let mut write = Backlog {
            writes: 1,
            ..Backlog::default()
        };
        for change in changes {
            match change {
                Change::Append(entries) => write.entries.extend_from_slice(entries),
                Change::Committed(Some(id)) => write.committed = Some(*id),
                Change::Vote(vote) => write.vote = Some(*vote),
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

    /// A write of its own, under the number of the backlog's last: from then on its records no longer count, and a truncation may
    /// follow.
    pub(super) fn write_to(self, layout: &mut Layout<impl Trees>) -> io::Result<()> {
        let Some(skipped) = self.writes.checked_sub(1) else {
            return Ok(());
        };
        layout.writes += skipped;
        let committed = self.committed.map(|id| Change::Committed(Some(id)));
        let changes = [
            self.vote.map(Change::Vote),
            Some(Change::Append(self.entries)),
            committed,
        ];
        layout.write(&Vec::from_iter(changes.into_iter().flatten()))
    }
}

/// The backlog of the full half, until sled has made all of it durable. Clones are the same.
#[derive(Clone, Default)]
pub(super) struct Sealed(Arc<Mutex<Option<Backlog>>>);

impl Sealed {
    /// Never held during I/O: appends take it too.
    pub(super) fn lock(&self) -> MutexGuard<'_, Option<Backlog>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The log after its last write. Kept here, because the drain may have the layout.
#[derive(Default)]
struct Tip {
    number: u64,
    vote: Option<Vote>,
    last: Option<LogId>,
}

pub(super) struct Journal {
    file: File,
    /// Where the current half begins.
    start: usize,
    /// Where in it the next record goes; `None` while sled has something that is not durable.
    offset: Option<usize>,
    /// Of the current half.
    backlog: Backlog,
    sealed: Sealed,
    tip: Tip,
    /// The last entry before the sealed half, and before the current one.
    before_halves: [Option<LogId>; 2],
}

impl Journal {
    /// Gives the file its whole length. The caller makes that durable, and all that sled has, before [`Journal::begin_anew`].
    pub(super) fn open(directory: &Directory) -> io::Result<Self> {
        let file = directory.open_or_create(JOURNAL_FILE)?;
        let length = file.len()?;
        file.write_at(length, &vec![0; (2 * HALF_BYTES).saturating_sub(length as usize)])?;
        Ok(Journal {
            file,
            start: 0,
            offset: None,
            backlog: Backlog::default(),
            sealed: Sealed::default(),
            tip: Tip::default(),
            before_halves: [None; 2],
        })
    }

    pub(super) fn was_used(directory: &Directory) -> io::Result<bool> {
        Ok(directory
            .read(JOURNAL_FILE)?
            .is_some_and(|bytes| bytes != vec![0; bytes.len()]))
    }

    /// Writes in the current half. If there are none, sled has everything.
    pub(super) fn writes(&self) -> u64 {
        self.backlog.writes
    }

    /// Number of the log's last write.
    pub(super) fn last_write(&self) -> u64 {
        self.tip.number
    }

    /// Whether sled has a later entry than this one.
    pub(super) fn is_drained_beyond(&self, id: LogId) -> bool {
        self.before_halves[0].is_some_and(|last| last.index > id.index)
    }

    pub(super) fn sealed(&self) -> Sealed {
        self.sealed.clone()
    }

    /// Writes the changes, if they are appends or votes that fit. Says whether it has.
    pub(super) fn append(&mut self, changes: &[Change]) -> io::Result<bool> {
        let number = self.tip.number + 1;
        let Some(write) = Backlog::of(changes) else {
            return Ok(false);
        };
        let is_small = write.entries.iter().map(payload_bytes).sum::<usize>() <= HALF_BYTES / 4;
        let Some(mut offset) = self.offset.filter(|_| is_small) else {
            return Ok(false);
        };
        let record: Record = (
            number,
            write.committed,
            encode_record(&write.entries).map_err(io::Error::other)?.into(),
        );
        let vote = write.vote.or(self.tip.vote);
        let last = write.entries.last().map(|entry| entry.log_id).or(self.tip.last);
        let record = vote.map_or_else(|| encode_value(&record), |vote| encode_value(&(&record, vote, last)));
        let record = record.map_err(io::Error::other)?;
        let bytes = [&(record.len() as u32).to_le_bytes()[..], &record, &END].concat();
        if bytes.len() > HALF_BYTES {
            return Ok(false);
        }
        if offset + bytes.len() > HALF_BYTES {
            if !self.seal() {
                return Ok(false);
            }
            offset = 0;
        }
        self.file.write_at((self.start + offset) as u64, &bytes)?;
        self.offset = Some(offset + bytes.len() - END.len());
        self.backlog.extend(write);
        (self.tip.number, self.tip.vote, self.tip.last) = (number, vote, last);
        Ok(true)
    }

    /// Turns to the other half, unless the drain still needs it.
    fn seal(&mut self) -> bool {
        let mut sealed = self.sealed.lock();
        if sealed.is_some() {
            return false;
        }
        *sealed = Some(std::mem::take(&mut self.backlog));
        self.start = HALF_BYTES - self.start;
        self.before_halves = [self.before_halves[1], self.tip.last];
        true
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }

    /// The backlog of both halves; the drain must not be running. Nothing is appended until [`Journal::begin_anew`].
    pub(super) fn hand_over(&mut self) -> Backlog {
        self.offset = None;
        let mut backlog = self.sealed.lock().take().unwrap_or_default();
        backlog.extend(std::mem::take(&mut self.backlog));
        backlog
    }

    /// sled has made durable what it was handed.
    pub(super) fn begin_anew(&mut self, layout: &Layout<impl Trees>) {
        (self.start, self.offset, self.before_halves) = (0, Some(0), [layout.last(); 2]);
        self.tip = Tip {
            number: layout.writes,
            vote: layout.vote,
            last: layout.last(),
        };
    }
}
