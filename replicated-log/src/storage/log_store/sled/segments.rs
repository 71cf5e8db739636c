//! The segments and messages in the file of sled 0.34.7, read without sled.
//!
//! ```text
//! segment   crc32 | position in the log | stable position | messages             512 KiB; replayed in the order of positions
//! message   crc32 | kind u8 | length | segment number | page | body              numbers are sled's varints
//! ```

use std::collections::BTreeMap;
use std::io;

use bytes::{Buf, Bytes};

use super::super::layout::VALUE_BYTES_MAX;
use crate::storage::directory::File;

pub(in super::super) const SEGMENT_BYTES: usize = 512 << 10;
pub(in super::super) const HEADER_BYTES: usize = 20;
/// Only so many of the newest segments can be unfinished. sled takes damage in them for a torn write, and erases what follows.
pub(in super::super) const TAIL_SEGMENTS: usize = 4;
/// No message begins closer to the end of its segment.
const MESSAGE_HEADER_BYTES_MAX: usize = 32;
/// After damage, reading continues only at intact messages of this total length. A user's value or a misplaced block can look
/// like messages, but is shorter.
const RUN_BYTES_MIN: usize = 2 * VALUE_BYTES_MAX;

pub(super) mod kind {
    pub(in super::super) const CAP: u8 = 2;
    pub(in super::super) const FREE: u8 = 4;
    pub(in super::super) const ROOTS: u8 = 6;
    pub(in super::super) const NODE: u8 = 8;
    pub(in super::super) const LINK: u8 = 10;
    pub(in super::super) const MAX: u8 = 11;
}

pub(super) fn number(input: &mut impl Buf) -> Option<u64> {
    Some(match u64::from(input.try_get_u8().ok()?) {
        first @ 0..=240 => first,
        first @ 241..=248 => 240 + 256 * (first - 241) + u64::from(input.try_get_u8().ok()?),
        249 => 2288 + u64::from(input.try_get_u16().ok()?),
        first => input.try_get_uint_le(first as usize - 247).ok()?,
    })
}

/// The number of the segment that begins with these bytes, if its header is intact.
pub(in super::super) fn number_in_header(segment: &[u8]) -> Option<u64> {
    let mut fields = segment.get(..HEADER_BYTES)?;
    let is_intact = !fields.get_u32_le() == crc32fast::hash(fields);
    is_intact.then(|| (fields.get_u64_le() ^ (u64::MAX >> 1)) / SEGMENT_BYTES as u64)
}

pub(super) struct Message {
    pub(super) kind: u8,
    pub(super) page: u64,
    pub(super) body: Bytes,
    /// Whether its checksum is right.
    pub(super) is_intact: bool,
    segment: u64,
    end: usize,
}

impl Message {
    fn at(bytes: &Bytes, offset: usize, expected: Option<u64>) -> Option<Message> {
        let mut rest = bytes.get(offset..)?;
        let checksum = rest.try_get_u32_le().ok()?;
        let kind = rest.try_get_u8().ok().filter(|kind| (1..=kind::MAX).contains(kind))?;
        let (length, segment, page) = (number(&mut rest)?, number(&mut rest)?, number(&mut rest)?);
        let start = bytes.len() - rest.len();
        let body = rest.get(..usize::try_from(length).ok()?);
        let body = body.filter(|_| expected.is_none_or(|expected| expected == segment))?;
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(body);
        hasher.update(&bytes[offset + size_of::<u32>()..start]);
        Some(Message {
            kind,
            page,
            is_intact: hasher.finalize() == !checksum,
            segment,
            end: start + body.len(),
            body: bytes.slice(start..start + body.len()),
        })
    }

    fn is_last(&self) -> bool {
        (self.kind == kind::CAP && self.is_intact) || SEGMENT_BYTES - self.end < MESSAGE_HEADER_BYTES_MAX
    }
}

/// What a reader finds in a segment.
pub(super) enum Found {
    Message(Message),
    /// Unreadable bytes. In the newest segment, they can also be its unused rest.
    Hole,
}

pub(super) struct Segment {
    pub(super) number: u64,
    pub(super) bytes: Bytes,
}

impl Segment {
    /// The first message from `offset` on at which a run of intact ones begins, with its own offset.
    fn next_run(bytes: &Bytes, offset: usize, expected: Option<u64>) -> Option<(usize, u64)> {
        let run_at = |start| {
            let (mut offset, mut expected) = (start, expected);
            loop {
                let message = Message::at(bytes, offset, expected).filter(|it| it.is_intact)?;
                if message.is_last() || message.end - start > RUN_BYTES_MIN {
                    return Some((start, message.segment));
                }
                (offset, expected) = (message.end, Some(message.segment));
            }
        };
        let last_used = bytes.iter().rposition(|byte| *byte != 0)?;
        (offset..last_used).find_map(run_at)
    }

    /// Its messages in order, and the holes between them.
    pub(super) fn read(&self) -> Vec<Found> {
        let (mut found, mut offset) = (Vec::new(), HEADER_BYTES);
        loop {
            if let Some(message) = Message::at(&self.bytes, offset, Some(self.number)) {
                let (is_last, is_intact, end) = (message.is_last(), message.is_intact, message.end);
                // Without a successor, the length of a damaged message may be wrong too.
                let is_delimited = is_intact || is_last || Message::at(&self.bytes, end, Some(self.number)).is_some();
                found.push(Found::Message(message));
                if is_last {
                    return found;
                } else if is_delimited {
                    offset = end;
                    continue;
                }
            }
            found.push(Found::Hole);
            match Self::next_run(&self.bytes, offset + 1, Some(self.number)) {
                Some((next, _)) => offset = next,
                None => return found,
            }
        }
    }
}

/// The offsets of the segments, by their numbers. If a header is damaged, or a misplaced copy of another, the messages tell the
/// number.
pub(super) fn locate(file: &File) -> io::Result<BTreeMap<u64, u64>> {
    let mut claims = BTreeMap::<Option<u64>, Vec<u64>>::new();
    for offset in (0..file.len()?).step_by(SEGMENT_BYTES) {
        let number = number_in_header(&file.read_around_errors(offset, HEADER_BYTES)?);
        claims.entry(number).or_default().push(offset);
    }
    let mut segments = BTreeMap::new();
    // Those without a number come last, and so replace no other.
    for (claimed, offsets) in claims.into_iter().rev() {
        for offset in &offsets {
            let number = match claimed.filter(|_| offsets.len() == 1) {
                Some(number) => Some(number),
                None => Segment::next_run(&read(file, 0, *offset)?.bytes, HEADER_BYTES, None)
                    .map(|(_, it)| it)
                    .or(claimed),
            };
            number
                .into_iter()
                .for_each(|number| _ = segments.entry(number).or_insert(*offset));
        }
    }
    Ok(segments)
}

pub(super) fn read(file: &File, number: u64, offset: u64) -> io::Result<Segment> {
    let bytes = file.read_around_errors(offset, SEGMENT_BYTES)?.into();
    Ok(Segment { number, bytes })
}

/// Linux keeps the pages of a failed write in its cache as if they were written, and no later sync writes them. This makes the
/// next sync do so. sled must be idle, and hold its lock.
pub(in super::super) fn rewrite_tail(file: &File) -> io::Result<()> {
    for offset in locate(file)?.into_values().rev().take(TAIL_SEGMENTS) {
        file.write_at(offset, &file.read_at(offset, SEGMENT_BYTES)?)?;
    }
    Ok(())
}
