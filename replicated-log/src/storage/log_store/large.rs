//! Values that are too large for sled, or that a write could not wait for it to take, lie in files beside it. sled holds their places.
//!
//! sled writes each value some five times, and needs a sync for each 72 KiB (`sled/trees.rs`). Here a value is written once, and one sync is
//! enough for any number of them.
//!
//! ```text
//! large.N     values, one behind the other
//! in sled     TAG u8 | N u64 | offset u64 | length u32 | crc32 u32      little-endian
//! ```
//! A value is durable before sled hears of it, and a file stays until sled has durably forgotten all its values. So whatever a crash
//! leaves of a write has no place in sled, and every place that sled knows holds what was written. A start never appends to an old file.

use std::collections::BTreeMap;
use std::io;

use bytes::{Buf, BufMut, Bytes};

use super::damage::invalid;
use crate::storage::directory::{Directory, File, if_present};

pub(super) const PREFIX: &str = "large.";
/// The next file is begun at this size. Space is given back in such steps; tests get to see many of them.
const FILE_BYTES: u64 = if cfg!(test) { 1 << 20 } else { 16 << 20 };
/// The first byte of a place; that of a value is the version of its record.
const TAG: u8 = b'@';
/// Bytes of a place.
const PLACE_BYTES: usize = 25;

/// Where a value lies.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    file: u64,
    offset: u64,
    length: u32,
    checksum: u32,
}

impl Place {
    /// `None` for a value that sled holds itself.
    pub(super) fn parse(stored: &[u8]) -> Option<Place> {
        let mut fields = stored.strip_prefix(&[TAG]).filter(|_| stored.len() == PLACE_BYTES)?;
        Some(Place {
            file: fields.get_u64_le(),
            offset: fields.get_u64_le(),
            length: fields.get_u32_le(),
            checksum: fields.get_u32_le(),
        })
    }

    pub(super) fn file_name(self) -> String {
        name(self.file)
    }

    /// Reads and checks the value; `file` is `None` if it does not exist.
    pub(super) fn read_from(self, file: Option<&File>) -> io::Result<Bytes> {
        let problem = match file
            .map(|file| file.read_at(self.offset, self.length as usize))
            .transpose()?
        {
            None => "it is missing".to_owned(),
            Some(value) if value.len() < self.length as usize => "its end is missing".to_owned(),
            Some(value) if crc32fast::hash(&value) == self.checksum => return Ok(value.into()),
            Some(_) => format!("the checksum of the entry at byte {} is wrong", self.offset),
        };
        Err(invalid(&self.file_name(), &problem))
    }

    fn encode(self) -> Vec<u8> {
        let mut stored = Vec::with_capacity(PLACE_BYTES);
        stored.put_u8(TAG);
        stored.put_u64_le(self.file);
        stored.put_u64_le(self.offset);
        stored.put_u32_le(self.length);
        stored.put_u32_le(self.checksum);
        stored
    }
}

/// The file that is appended to.
struct Newest {
    number: u64,
    file: File,
    length: u64,
}

/// The files of one store.
pub(super) struct LargeValues {
    directory: Directory,
    /// For each file, how many of its values sled knows.
    known: BTreeMap<u64, usize>,
    newest: Option<Newest>,
}

fn name(number: u64) -> String {
    format!("{PREFIX}{number}")
}

impl LargeValues {
    /// Finds the files, and changes nothing. The caller [counts](LargeValues::count) what sled knows.
    pub(super) fn find(directory: &Directory) -> io::Result<Self> {
        let uncounted = |name: &String| Some((name.strip_prefix(PREFIX)?.parse().ok()?, 0));
        Ok(LargeValues {
            directory: directory.clone(),
            known: directory.names()?.iter().filter_map(uncounted).collect(),
            newest: None,
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    /// Makes the values durable, and leaves in each what sled is to hold in its stead.
    pub(super) fn set_aside<'a>(&mut self, values: impl Iterator<Item = &'a mut Vec<u8>>) -> io::Result<()> {
        let mut values = values.peekable();
        if values.peek().is_none() {
            return Ok(());
        }
        let mut newest = match self.newest.take().filter(|newest| newest.length < FILE_BYTES) {
            // A file that somebody has deleted would still accept writes.
            Some(newest) if if_present(self.directory.open(&name(newest.number)))?.is_some() => newest,
            _ => self.begin_file()?,
        };
        for value in values {
            newest.file.write_at(newest.length, value)?;
            let place = Place {
                file: newest.number,
                offset: newest.length,
                length: u32::try_from(value.len()).expect("an entry has at most some MiB"),
                checksum: crc32fast::hash(value),
            };
            newest.length += u64::from(place.length);
            // At once: a sync may come before sled has all of them.
            self.count(place);
            *value = place.encode();
        }
        self.newest.insert(newest).file.sync()
    }

    fn begin_file(&mut self) -> io::Result<Newest> {
        let number = self.known.last_key_value().map_or(1, |(last, _)| last + 1);
        let file = self.directory.open_or_create(&name(number))?;
        self.directory.sync()?;
        Ok(Newest {
            number,
            file,
            length: 0,
        })
    }

    /// The value for what sled holds.
    pub(super) fn resolve(&self, stored: Bytes) -> io::Result<Bytes> {
        match Place::parse(&stored) {
            Some(place) => place.read_from(if_present(self.directory.open(&place.file_name()))?.as_ref()),
            None => Ok(stored),
        }
    }

    /// As much of that value as can be read, damaged or not.
    pub(super) fn unchecked(&self, stored: &Bytes) -> Bytes {
        let read = |place: Place| {
            self.directory
                .open(&place.file_name())?
                .read_around_errors(place.offset, place.length as usize)
        };
        Place::parse(stored).map_or_else(|| stored.clone(), |place| read(place).unwrap_or_default().into())
    }

    /// sled knows this place.
    pub(super) fn count(&mut self, place: Place) {
        *self.known.entry(place.file).or_default() += 1;
    }

    /// sled was told to forget it.
    pub(super) fn forget(&mut self, place: Place) {
        self.known.entry(place.file).and_modify(|count| *count -= 1);
    }

    /// The next value begins another file.
    pub(super) fn close_newest(&mut self) {
        self.newest = None;
    }

    /// Removes the files that nothing points into. All that sled was told has to be durable.
    pub(super) fn remove_forgotten(&mut self) -> io::Result<()> {
        let newest = self.newest.as_ref().map(|newest| newest.number);
        let forgotten = self
            .known
            .extract_if(.., |number, count| *count == 0 && Some(*number) != newest);
        for (number, _) in forgotten {
            self.directory.remove(&name(number))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_value_is_appended_to_a_deleted_file() {
        let scratch = tempfile::tempdir().unwrap();
        let directory = Directory::from(scratch.path());
        let (mut large, mut values) = (LargeValues::find(&directory).unwrap(), [vec![1], vec![2]]);
        large.set_aside(values[..1].iter_mut()).unwrap();
        directory.remove("large.1").unwrap();
        large.set_aside(values[1..].iter_mut()).unwrap();
        assert_eq!(large.resolve(values[1].clone().into()).unwrap(), [2][..]);
    }
}
