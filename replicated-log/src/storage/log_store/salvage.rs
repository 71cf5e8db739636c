//! Reads what is left of a damaged log.

use bytes::Bytes;

use super::codec::{PART_HEADER_BYTES, readable_entries};
use super::damage::reading;
use super::journal::{Backlog, JOURNAL_FILE};
use super::large::LargeValues;
use super::layout::{self, OpenError, TREES_FILE, Trees};
use super::mark::{Mark, Noted};
use super::memory::ModelTrees;
use super::sled::SledTrees;
use super::{NodeRecord, keys};
use crate::storage::directory::Directory;
use crate::storage::fragments::Fragments;
use crate::types::type_config::LogId;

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
    let (mut values, has_all_values) = readable_values(&trees)?;
    values.retain(|(key, _)| keys::parse_log_key(key).is_some());
    let index = |key: &[u8]| keys::parse_log_key(key).map(|(first_index, _)| first_index);
    for parts in values.chunk_by(|(one, _), (next, _)| index(one) == index(next)) {
        let Some((first_index, 0)) = keys::parse_log_key(&parts[0].0) else {
            continue;
        };
        let whole = layout::read_record(&trees, &large, first_index);
        is_last_whole = whole.is_ok();
        log.extend(whole.unwrap_or_else(|_| {
            let mut record = Vec::new();
            for (_, stored) in parts {
                record.extend_from_slice(large.unchecked(stored).get(PART_HEADER_BYTES..).unwrap_or_default());
            }
            readable_entries(record.into(), first_index)
        }));
    }
    let journal = directory.read(JOURNAL_FILE)?.unwrap_or_default();
    let (mut backlog, mut noted_last) = (Backlog::parse(&journal, writes)?, noted_last);
    let noted = Mark::read(directory).ok();
    let mut has_every_write = noted.is_some_and(|noted| noted.check(writes + backlog.writes).is_ok());
    // sled drops everything behind a damaged entry, but the journal may still have the last write. A note that lags behind it
    // shows a power loss, before which sled may have got later ones.
    if !has_every_write
        && let Some((number, newest)) = Backlog::newest(&journal)
        && noted == Some(Noted::Write(number))
        && let Some(last) = newest.last
    {
        keep_confirmed(&mut log, last);
        (backlog, noted_last, has_every_write) = (newest, None, true);
    }
    // Releases up to 0.4.0 do not note the last id.
    let knows_last =
        !backlog.has_gap && (noted_last.is_some() || (is_last_whole && has_all_values) || !backlog.entries.is_empty());
    log.is_exact = log.cluster.is_some() && has_every_write && (backlog.last.is_some() || knows_last);
    log.extend(backlog.entries);
    log.last = log.last.max(noted_last).max(backlog.last);
    log.vote = backlog.vote.or(log.vote);
    log.committed = backlog.committed.or(log.committed);
    Ok((layout::stored_identity(&trees)?, log))
}

/// Those before the first damaged leaf and behind the last one, and whether that is all.
fn readable_values(trees: &impl Trees) -> Result<(Vec<(Bytes, Bytes)>, bool), OpenError> {
    let mut values = Vec::new();
    for value in trees.log_values() {
        match value.map_err(OpenError::from) {
            Ok(value) => values.push(value),
            Err(error) if error.is_damage() => {
                values.extend(trees.log_values().rev().map_while(Result::ok));
                values.sort();
                values.dedup();
                return Ok((values, false));
            }
            Err(error) => return Err(error),
        }
    }
    Ok((values, true))
}

/// Drops the entries of an earlier state of the log that a truncation may have removed since. The log still has a committed
/// entry, or one of the term of its `last` entry, and therefore all before it.
fn keep_confirmed(log: &mut Fragments, last: LogId) {
    let is_confirmed = |id: &LogId| Some(*id) == log.committed || (id.leader_id == last.leader_id && *id <= last);
    let confirmed = log.entries.values().map(|entry| entry.log_id).rfind(is_confirmed);
    log.entries
        .retain(|_, entry| Some(entry.log_id.index) <= confirmed.map(|id| id.index));
    log.last = Some(last);
}
