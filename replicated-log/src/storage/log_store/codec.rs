//! Records on disk.
//!
//! ```text
//! record of the log   version u8 | entries u32 | entries × (length u32 | crc32 u32 | entry)
//! part of a record    version u8 | parts u16 | bytes of the record
//! value of meta       version u8 | crc32 u32 | postcard
//! ```
//! All integers are little-endian. A checksum covers each entry, because a store that hands back a damaged entry must
//! stop the replica and not mislead it.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::types::codec::{CodecError, decode_entry, encode_entry, index_of};
use crate::types::type_config::{Entry, payload_bytes};

/// Version of the records below.
const RECORD_VERSION: u8 = 2;

/// Entries of one record at most, so that purge and truncation work on small pieces.
pub(super) const RECORD_ENTRIES_MAX: usize = 4096;

/// Bytes in front of each part of a record.
pub(super) const PART_HEADER_BYTES: usize = 3;

/// A part without content, which belongs to no record.
pub(super) const EMPTY_PART: [u8; PART_HEADER_BYTES] = [RECORD_VERSION, 0, 0];

/// Bytes of each entry that are not its commands, generously.
const ENTRY_OVERHEAD_BYTES: usize = 64;

/// Why a stored value is not what was written.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RecordError {
    #[error("record version {0} is not {RECORD_VERSION}; it was written by another version")]
    Version(u8),
    #[error("it is truncated")]
    Short,
    #[error("the checksum of entry number {0} is wrong")]
    Checksum(u32),
    #[error("the checksum is wrong")]
    ValueChecksum,
    #[error("{0} bytes follow the last entry")]
    Trailing(usize),
    #[error("entry number {number}: {error}")]
    Entry { number: u32, error: CodecError },
    #[error("{0}")]
    Value(String),
}

/// About what an entry takes in a record.
pub(super) fn entry_bytes(entry: &Entry) -> usize {
    payload_bytes(entry) + ENTRY_OVERHEAD_BYTES
}

/// A record of the entries, with the version and the number of entries in front.
pub(super) fn encode_record(entries: &[Entry]) -> Result<Vec<u8>, CodecError> {
    // Growing a large record would fault in its memory several times. The added eighth is for the lengths of commands.
    let mut record = Vec::with_capacity(entries.iter().map(entry_bytes).sum::<usize>() * 9 / 8);
    record.put_u8(RECORD_VERSION);
    record.put_u32_le(u32::try_from(entries.len()).expect("a record has at most some thousand entries"));
    for entry in entries {
        let start = record.len();
        record.put_u64(0);
        encode_entry(entry, &mut record)?;
        let (mut header, body) = record[start..].split_at_mut(8);
        header.put_u32_le(u32::try_from(body.len()).expect("an entry has at most some MiB"));
        header.put_u32_le(crc32fast::hash(body));
    }
    Ok(record)
}

pub(super) fn decode_record(mut record: Bytes) -> Result<Vec<Entry>, RecordError> {
    if record.remaining() < 5 {
        return Err(RecordError::Short);
    }
    let version = record.get_u8();
    if version != RECORD_VERSION {
        return Err(RecordError::Version(version));
    }
    let count = record.get_u32_le();
    let mut entries = Vec::new();
    for number in 0..count {
        if record.remaining() < 8 {
            return Err(RecordError::Short);
        }
        let length = record.get_u32_le() as usize;
        let checksum = record.get_u32_le();
        if record.remaining() < length {
            return Err(RecordError::Short);
        }
        let entry = record.split_to(length);
        if crc32fast::hash(&entry) != checksum {
            return Err(RecordError::Checksum(number));
        }
        entries.push(decode_entry(entry).map_err(|error| RecordError::Entry { number, error })?);
    }
    if record.has_remaining() {
        return Err(RecordError::Trailing(record.remaining()));
    }
    Ok(entries)
}

/// The entries of a damaged record whose own checksums and indexes are right.
///
/// Behind a damaged length, the next entry has to be searched for. A user's value can look like one, so it counts only if
/// `is_genuine`.
pub(super) fn readable_entries(record: &Bytes, first_index: u64, is_genuine: impl Fn(&Entry) -> bool) -> Vec<Entry> {
    let entry_at = |offset: usize, indexes: Range<u64>| {
        let mut rest = record.get(offset..)?;
        let (length, checksum) = (rest.try_get_u32_le().ok()? as usize, rest.try_get_u32_le().ok()?);
        let bytes = rest.get(..length)?;
        let is_intact = indexes.contains(&index_of(bytes)?) && crc32fast::hash(bytes) == checksum;
        let entry = decode_entry(record.slice_ref(is_intact.then_some(bytes)?)).ok()?;
        Some((entry, offset + 8 + length))
    };
    let (mut entries, mut offset, mut index) = (Vec::new(), 5, first_index);
    loop {
        let later = index + 1..first_index + RECORD_ENTRIES_MAX as u64;
        let search =
            || (offset..record.len()).find_map(|at| entry_at(at, later.clone()).filter(|it| is_genuine(&it.0)));
        let next = || {
            let length = record.get(offset..)?.try_get_u32_le().ok()?;
            entry_at(offset + 8 + length as usize, index + 1..index + 2)
        };
        let Some((entry, end)) = entry_at(offset, index..index + 1).or_else(next).or_else(search) else {
            return entries;
        };
        (offset, index) = (end, entry.log_id.index + 1);
        entries.push(entry);
    }
}

/// The bytes with their length in front.
pub(super) fn frame(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_le_bytes()[..], bytes].concat()
}

/// The contents of consecutive frames, up to one that is empty or truncated.
pub(super) fn frames(mut rest: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = rest.try_get_u32_le().ok().filter(|length| *length > 0)?;
        rest.split_off(..length as usize)
    })
}

/// Splits a record into values of at most `bytes_max` bytes of it; one, unless the record has a huge entry.
pub(super) fn split_record(record: Vec<u8>, bytes_max: usize) -> Vec<Vec<u8>> {
    let mut values = match record.len() <= bytes_max {
        true => vec![record],
        false => record.chunks(bytes_max).map(Vec::from).collect(),
    };
    let parts = u16::try_from(values.len()).expect("a record has at most some MiB, a part some KiB");
    let [low, high] = parts.to_le_bytes();
    for value in &mut values {
        value.splice(..0, [RECORD_VERSION, low, high]);
    }
    values
}

/// The number of parts and the bytes of one part.
pub(super) fn parse_part(mut value: Bytes) -> Result<(u16, Bytes), RecordError> {
    if value.remaining() < PART_HEADER_BYTES {
        return Err(RecordError::Short);
    }
    let version = value.get_u8();
    if version != RECORD_VERSION {
        return Err(RecordError::Version(version));
    }
    Ok((value.get_u16_le(), value))
}

pub(crate) fn encode_value(value: &impl Serialize) -> Result<Vec<u8>, RecordError> {
    let body = postcard::to_vec(value).map_err(|error| RecordError::Value(format!("{error:?}")))?;
    let mut bytes = Vec::with_capacity(body.len() + 5);
    bytes.put_u8(RECORD_VERSION);
    bytes.put_u32_le(crc32fast::hash(&body));
    bytes.put_slice(&body);
    Ok(bytes)
}

pub(crate) fn decode_value<T: DeserializeOwned>(mut bytes: &[u8]) -> Result<T, RecordError> {
    if bytes.remaining() < 5 {
        return Err(RecordError::Short);
    }
    let version = bytes.get_u8();
    if version != RECORD_VERSION {
        return Err(RecordError::Version(version));
    }
    if bytes.get_u32_le() != crc32fast::hash(bytes) {
        return Err(RecordError::ValueChecksum);
    }
    postcard::from_bytes(bytes).map_err(|error| RecordError::Value(format!("{error:?}")))
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use super::*;
    use crate::types::type_config::{CommandGroup, log_id};

    fn entries() -> Vec<Entry> {
        (0..5)
            .map(|index| Entry {
                log_id: log_id(1, index),
                payload: EntryPayload::Normal(CommandGroup::new(1, index, vec![Bytes::from(vec![7; 100])])),
            })
            .collect()
    }

    #[test]
    fn a_record_survives_being_split_and_joined() {
        let record = encode_record(&entries()).unwrap();
        let parts = split_record(record.clone(), 64);
        assert!(parts.len() > 5);
        let mut joined = Vec::new();
        for part in &parts {
            let (count, bytes) = parse_part(Bytes::copy_from_slice(part)).unwrap();
            assert_eq!(usize::from(count), parts.len());
            joined.extend_from_slice(&bytes);
        }
        assert_eq!(decode_record(joined.into()).unwrap(), entries());
    }

    #[test]
    fn every_damaged_byte_is_noticed() {
        let record = encode_record(&entries()).unwrap();
        for at in 0..record.len() {
            let mut damaged = record.clone();
            damaged[at] ^= 1;
            assert_ne!(decode_record(damaged.into()).ok(), Some(entries()), "byte {at}");
        }
        for end in 0..record.len() {
            assert!(
                decode_record(Bytes::copy_from_slice(&record[..end])).is_err(),
                "cut to {end}"
            );
        }
    }

    #[test]
    fn a_damaged_value_is_refused() {
        let mut value = encode_value(&42_u64).unwrap();
        assert_eq!(decode_value::<u64>(&value), Ok(42));
        *value.last_mut().unwrap() ^= 1;
        assert_eq!(decode_value::<u64>(&value), Err(RecordError::ValueChecksum));
    }
}
