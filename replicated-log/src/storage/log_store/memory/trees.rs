//! A model of sled: two maps, stored as a sequence of checksummed changes in the file `db`.
//!
//! Like sled, it takes the first unreadable change for the end of the file, and loses values that are too large.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::super::codec::{PART_HEADER_BYTES, decode_value, encode_value, frame, frames};
use super::super::journal::Backlog;
use super::super::keys::{self, LogKey};
use super::super::layout::{OpenError, TREES_FILE, Trees, VALUE_BYTES_MAX};
use super::{Inode, Mount};
use crate::storage::directory::{Directory, File};

/// The file is compacted when it has doubled, and grown by this much.
const GARBAGE_BYTES: usize = 1 << 20;

/// One atomic change of the maps.
#[derive(Default, Serialize, Deserialize)]
struct Step {
    log: Vec<(LogKey, Option<Bytes>)>,
    meta: Vec<(String, Bytes)>,
}

impl Step {
    fn encode(&self) -> io::Result<Vec<u8>> {
        Ok(frame(&encode_value(self).map_err(io::Error::other)?))
    }
}

/// The number of the last write before the first unreadable change.
pub(super) fn last_readable_write(file: &[u8]) -> u64 {
    let meta = frames(file)
        .map_while(|bytes| decode_value::<Step>(bytes).ok())
        .flat_map(|step| step.meta);
    let writes = meta.filter(|(key, _)| key == keys::WRITES);
    writes
        .filter_map(|(_, value)| decode_value(&value).ok())
        .last()
        .unwrap_or(0)
}

/// How much of the file a start needs if this write was noted. The rest may count as torn, or also be in the journal.
pub(super) fn needed_length(file: &[u8], journal: &[u8], noted: u64) -> usize {
    let (mut needed, mut end, mut previous) = (0, 0, 0);
    // A half that has drained keeps its records until it is overwritten.
    let is_in_journal = |after: u64| Backlog::parse(journal, after).is_ok_and(|it| after + it.writes >= noted);
    for bytes in frames(file) {
        end += size_of::<u32>() + bytes.len();
        let meta = decode_value::<Step>(bytes).unwrap_or_default().meta;
        let write = meta.iter().find(|(key, _)| key == keys::WRITES);
        let write = write.and_then(|(_, value)| decode_value::<u64>(value).ok());
        if needed == 0 || write.is_some_and(|write| write < noted && !is_in_journal(previous)) {
            needed = end;
        }
        previous = write.unwrap_or(previous);
    }
    needed
}

pub(crate) struct ModelTrees {
    log: BTreeMap<LogKey, Bytes>,
    meta: BTreeMap<String, Bytes>,
    mount: Mount,
    file: Inode,
    /// The readable length of the file.
    end: usize,
    compact_at: usize,
}

impl ModelTrees {
    fn apply(&mut self, step: Step) {
        for (key, value) in step.log {
            match value {
                Some(value) => self.log.insert(key, value),
                None => self.log.remove(&key),
            };
        }
        self.meta.extend(step.meta);
    }

    fn write(&mut self, step: Step) -> io::Result<()> {
        let bytes = step.encode()?;
        self.mount.write(&self.file, self.end, &bytes)?;
        self.end += bytes.len();
        self.apply(step);
        Ok(())
    }
}

impl Trees for ModelTrees {
    fn open(directory: &Directory, _was_durable: bool) -> Result<Self, OpenError> {
        let File::Memory(mount, file) = directory.open_or_create(TREES_FILE)? else {
            return Err(io::Error::other("the model of sled needs a simulated disk").into());
        };
        let stored = file.read(0, usize::MAX);
        let mut trees = ModelTrees {
            log: BTreeMap::new(),
            meta: BTreeMap::new(),
            mount,
            file,
            end: 0,
            compact_at: GARBAGE_BYTES,
        };
        for bytes in frames(&stored) {
            let Ok(step) = decode_value(bytes) else { break };
            trees.apply(step);
            trees.end += size_of::<u32>() + bytes.len();
        }
        trees
            .log
            .retain(|_, value| value.len() <= VALUE_BYTES_MAX + PART_HEADER_BYTES);
        Ok(trees)
    }

    fn is_torn(&self) -> bool {
        self.file.len() > self.end
    }

    fn sync(&mut self) -> io::Result<()> {
        self.mount.sync(&self.file)?;
        if self.is_torn() || self.end > self.compact_at {
            let all = Step {
                log: self
                    .log
                    .iter()
                    .map(|(key, value)| (*key, Some(value.clone())))
                    .collect(),
                meta: self.meta.clone().into_iter().collect(),
            };
            let compacted = all.encode()?;
            (self.end, self.compact_at) = (compacted.len(), 2 * compacted.len() + GARBAGE_BYTES);
            self.file.edit(|bytes| *bytes = compacted);
        }
        Ok(())
    }

    fn change_log(&mut self, key: LogKey, value: Option<Vec<u8>>) -> io::Result<Option<Bytes>> {
        let (former, log) = (self.log_value(&key)?, vec![(key, value.map(Bytes::from))]);
        self.write(Step { log, ..Step::default() })?;
        Ok(former)
    }

    fn log_value(&self, key: &LogKey) -> io::Result<Option<Bytes>> {
        Ok(self.log.get(key).cloned())
    }

    fn log_values(&self) -> impl Iterator<Item = io::Result<(Bytes, Bytes)>> {
        self.log
            .iter()
            .map(|(key, value)| Ok((Bytes::copy_from_slice(key), value.clone())))
    }

    fn set_meta(&mut self, values: Vec<(&'static str, Vec<u8>)>) -> io::Result<()> {
        let meta = values
            .into_iter()
            .map(|(key, value)| (key.to_owned(), value.into()))
            .collect();
        self.write(Step {
            meta,
            ..Step::default()
        })
    }

    fn meta_value(&self, key: &str) -> io::Result<Option<Bytes>> {
        Ok(self.meta.get(key).cloned())
    }

    fn are_empty(&self) -> bool {
        self.log.is_empty() && self.meta.is_empty()
    }
}
