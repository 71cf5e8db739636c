//! Checks the files of a running log.
//!
//! sled reads from its cache, so only opening a copy shows what the next start would find. The files of large values never change,
//! and are checked in place.

use std::collections::BTreeMap;
use std::io;

use super::damage::{damaged, reading};
use super::disk::open_trees;
use super::journal::JOURNAL_FILE;
use super::keys;
use super::large::{self, LargeValues, Place};
use super::layout::{self, OpenError, TREES_FILE, Trees};
use super::mark::MARK_FILE;
use super::memory::ModelTrees;
use super::sled::SledTrees;
use super::sled::segments::{HEADER_BYTES, SEGMENT_BYTES, TAIL_SEGMENTS, number_in_header};
use crate::storage::directory::{Directory, File, if_present};

/// A directory of sled, which stays empty.
const BLOBS: &str = "blobs";
/// Each pass copies what was written during the one before. Copying is many times faster than sled.
const PASSES_MAX: usize = 8;

/// The names of the log's files.
pub(crate) fn file_names(log: &Directory) -> io::Result<impl Iterator<Item = String> + use<>> {
    Ok(log.names()?.into_iter().filter(|name| name != BLOBS))
}

/// A copy of sled's file, which is made while the log is written. sled only adds to its newest segments, and gives a segment
/// another header when it reuses it, so the headers show what has to be copied again.
pub(crate) struct Mirror {
    log: Directory,
    scratch: Directory,
    /// The header of each copied segment, by its offset.
    headers: BTreeMap<u64, Vec<u8>>,
    /// The first number of a segment that may have been unfinished when it was copied.
    unfinished: u64,
}

impl Mirror {
    /// Copies until little is left. `scratch` is an empty directory. Blocks.
    pub(crate) fn new(log: Directory, scratch: Directory) -> io::Result<Mirror> {
        let mut mirror = Mirror {
            log,
            scratch,
            headers: BTreeMap::new(),
            unfinished: 0,
        };
        // A simulated file is small, and has no segments.
        let Some(file) = if_present(mirror.log.open(TREES_FILE))?.filter(File::is_real) else {
            return Ok(mirror);
        };
        for _ in 0..PASSES_MAX {
            let outdated = mirror.outdated(&file)?;
            for offset in &outdated {
                let segment = read_shrinking(&file, *offset, SEGMENT_BYTES)?;
                mirror.write(*offset, &segment)?;
            }
            if outdated.len() <= 2 * TAIL_SEGMENTS {
                break;
            }
        }
        Ok(mirror)
    }

    /// The offsets that the next pass has to copy.
    fn outdated(&mut self, file: &File) -> io::Result<Vec<u64>> {
        let (mut outdated, mut newest) = (Vec::new(), 0);
        for offset in (0..file.len()?).step_by(SEGMENT_BYTES) {
            let header = read_shrinking(file, offset, HEADER_BYTES)?;
            let number = number_in_header(&header);
            newest = newest.max(number.unwrap_or(0));
            if self.headers.get(&offset) != Some(&header) || number >= Some(self.unfinished) {
                outdated.push(offset);
            }
        }
        self.unfinished = (newest + 1).saturating_sub(TAIL_SEGMENTS as u64);
        Ok(outdated)
    }

    fn write(&mut self, offset: u64, segment: &[u8]) -> io::Result<()> {
        // The running log needs the remaining space.
        if !self.scratch.has_space()? {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.headers
            .insert(offset, segment[..segment.len().min(HEADER_BYTES)].to_vec());
        self.scratch.open_or_create(TREES_FILE)?.write_at(offset, segment)
    }
}

/// Reads nothing of a segment that sled cuts off meanwhile.
fn read_shrinking(file: &File, offset: u64, length: usize) -> io::Result<Vec<u8>> {
    match file.read_at(offset, length) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(Vec::new()),
        read => read,
    }
}

/// The files of the log between two writes.
pub(crate) struct Checkpoint {
    mirror: Mirror,
    /// What the mirror lacks, by offset, and the length of the file.
    segments: Vec<(u64, Vec<u8>)>,
    length: u64,
    copies: BTreeMap<String, Vec<u8>>,
    large: BTreeMap<String, File>,
}

impl Checkpoint {
    /// The writer must be paused. Blocks.
    pub(super) fn take(mut mirror: Mirror) -> io::Result<Checkpoint> {
        let (mut segments, mut length, mut copies, mut large) = (Vec::new(), 0, BTreeMap::new(), BTreeMap::new());
        for name in file_names(&mirror.log)? {
            let file = mirror.log.open(&name)?;
            // The only file whose cached content may hide what is on the device.
            if name == MARK_FILE {
                file.sync()?;
            }
            if name.starts_with(large::PREFIX) {
                large.insert(name, file);
            } else if name == TREES_FILE {
                length = file.len()?;
                for offset in mirror.outdated(&file)? {
                    segments.push((offset, read_shrinking(&file, offset, SEGMENT_BYTES)?));
                }
            } else {
                copies.insert(name, file.read_all()?);
            }
        }
        Ok(Checkpoint {
            mirror,
            segments,
            length,
            copies,
            large,
        })
    }

    /// Blocks.
    pub(crate) fn verify(mut self) -> Result<(), OpenError> {
        // Even if it is empty now, the next writes would be lost.
        if !self.copies.contains_key(JOURNAL_FILE) {
            return Err(damaged(JOURNAL_FILE, "it is missing"));
        }
        for (offset, segment) in &self.segments {
            self.mirror.write(*offset, segment)?;
        }
        let scratch = &self.mirror.scratch;
        scratch.open_or_create(TREES_FILE)?.set_len(self.length)?;
        for (name, content) in &self.copies {
            scratch.open_or_create(name)?.write_at(0, content)?;
        }
        reading(|| match scratch.mount() {
            None => self.read::<SledTrees>(scratch),
            Some(_) => self.read::<ModelTrees>(scratch),
        })
    }

    fn read<T: Trees>(&self, scratch: &Directory) -> Result<(), OpenError> {
        let ((trees, _), inline) = (open_trees::<T>(scratch)?, LargeValues::find(scratch)?);
        layout::read_meta(&trees)?;
        layout::stored_identity(&trees)?.ok_or_else(|| OpenError::Damaged("it is missing or empty".into()))?;
        for item in trees.log_values() {
            let (key, stored) = item?;
            if let Some(place) = Place::parse(&stored) {
                place.read_from(self.large.get(&place.file_name()))?;
            } else if let Some((first_index, 0)) = keys::parse_log_key(&key) {
                layout::read_record(&trees, &inline, first_index)?;
            }
        }
        Ok(())
    }
}
