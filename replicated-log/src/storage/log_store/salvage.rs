//! Reads what is left of a damaged log.

use super::codec::{PART_HEADER_BYTES, readable_entries};
use super::damage::reading;
use super::journal::Backlog;
use super::large::LargeValues;
use super::layout::{self, OpenError, TREES_FILE, Trees};
use super::mark::Mark;
use super::memory::ModelTrees;
use super::sled::SledTrees;
use super::{NodeRecord, keys};
use crate::storage::directory::Directory;
use crate::storage::fragments::Fragments;

/// Whose log it is, if that is readable, and its readable parts. Blocks.
pub(crate) fn salvage(directory: &Directory) -> Result<(Option<NodeRecord>, Fragments), OpenError> {
    if !directory.has(TREES_FILE)? {
        return Ok(Default::default());
    }
    let salvaged = reading(|| match directory.mount() {
        None => read::<SledTrees>(directory),
        Some(_) => read::<ModelTrees>(directory),
    });
    match salvaged {
        Err(error) if error.is_damage() => Ok(Default::default()),
        salvaged => salvaged,
    }
}

fn read<T: Trees>(directory: &Directory) -> Result<(Option<NodeRecord>, Fragments), OpenError> {
    let (trees, large) = (T::open(directory, false)?, LargeValues::find(directory)?);
    let mut log = Fragments::from(layout::read_meta(&trees)?);
    let (writes, noted_last) = layout::last_write(&trees)?;
    let mut is_last_whole = true;
    let mut values = trees.log_values().collect::<Result<Vec<_>, _>>()?;
    values.retain(|(key, _)| keys::parse_log_key(key).is_some());
    for parts in values.chunk_by(|_, (key, _)| keys::parse_log_key(key).is_some_and(|(_, part)| part > 0)) {
        let Some((first_index, 0)) = keys::parse_log_key(&parts[0].0) else {
            continue;
        };
        let mut record = Vec::new();
        for (_, stored) in parts {
            record.extend_from_slice(large.unchecked(stored).get(PART_HEADER_BYTES..).unwrap_or_default());
        }
        is_last_whole = layout::read_record(&trees, &large, first_index).is_ok();
        log.extend(readable_entries(record.into(), first_index));
    }
    let backlog = Backlog::read(directory, writes)?;
    let has_every_write = Mark::read(directory)
        .and_then(|noted| noted.check(writes + backlog.writes))
        .is_ok();
    // Releases up to 0.4.0 do not note the last id.
    let knows_last = !backlog.has_gap && (noted_last.is_some() || is_last_whole || !backlog.entries.is_empty());
    log.is_exact = log.cluster.is_some() && has_every_write && (backlog.last.is_some() || knows_last);
    log.extend(backlog.entries);
    log.last = log.last.max(noted_last).max(backlog.last);
    log.vote = backlog.vote.or(log.vote);
    log.committed = backlog.committed.or(log.committed);
    Ok((layout::stored_identity(&trees)?, log))
}
