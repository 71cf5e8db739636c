//! Checks the files of a running log.
//!
//! sled reads from its cache, so only opening a copy shows what the next start would find. The files of large values never change,
//! and are checked in place.

use std::collections::BTreeMap;
use std::io;

use tokio::sync::oneshot;

use super::damage::{damaged, reading};
use super::disk::open_trees;
use super::journal::JOURNAL_FILE;
use super::keys;
use super::large::{self, LargeValues, Place};
use super::layout::{self, OpenError, TREES_FILE, Trees};
use super::mark::MARK_FILE;
use super::memory::ModelTrees;
use super::sled::SledTrees;
use crate::storage::directory::{Directory, File};

/// A directory of sled, which stays empty.
const BLOBS: &str = "blobs";
const COPY_BYTES: usize = 1 << 20;

/// The names of the log's files.
pub(crate) fn file_names(log: &Directory) -> io::Result<impl Iterator<Item = String> + use<>> {
    Ok(log.names()?.into_iter().filter(|name| name != BLOBS))
}

/// The files of the log between two writes.
#[derive(Default)]
pub(crate) struct Checkpoint {
    copies: BTreeMap<String, Vec<u8>>,
    large: BTreeMap<String, File>,
    /// Too large to copy while appends wait. The sender keeps it unchanged, and they continue in the journal.
    trees: Option<(File, oneshot::Sender<()>)>,
}

impl Checkpoint {
    /// The writer must be paused. Blocks.
    pub(crate) fn take(log: &Directory, hold: oneshot::Sender<()>) -> io::Result<Checkpoint> {
        let (mut checkpoint, mut hold) = (Checkpoint::default(), Some(hold));
        for name in file_names(log)? {
            let file = log.open(&name)?;
            // The only file whose cached content may hide what is on the device.
            if name == MARK_FILE {
                file.sync()?;
            }
            if name.starts_with(large::PREFIX) {
                checkpoint.large.insert(name, file);
            } else if name == TREES_FILE {
                checkpoint.trees = Some(file).zip(hold.take());
            } else {
                checkpoint.copies.insert(name, file.read_all()?);
            }
        }
        Ok(checkpoint)
    }

    /// `scratch` is an empty directory. Blocks.
    pub(crate) fn verify(mut self, scratch: &Directory) -> Result<(), OpenError> {
        // Even if it is empty now, the next writes would be lost.
        if !self.copies.contains_key(JOURNAL_FILE) {
            return Err(damaged(JOURNAL_FILE, "it is missing"));
        }
        if let Some((file, _hold)) = self.trees.take() {
            copy_trees(&file, scratch)?;
        }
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

fn copy_trees(file: &File, scratch: &Directory) -> io::Result<()> {
    let copy = scratch.open_or_create(TREES_FILE)?;
    for offset in (0..file.len()?).step_by(COPY_BYTES) {
        // The running log needs the remaining space.
        if !scratch.has_space()? {
            return Err(io::ErrorKind::StorageFull.into());
        }
        copy.write_at(offset, &file.read_at(offset, COPY_BYTES)?)?;
    }
    Ok(())
}
