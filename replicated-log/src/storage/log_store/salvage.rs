//! Reads what is left of a damaged log.

use super::codec::{PART_HEADER_BYTES, readable_entries};
use super::damage::reading;
use super::journal::{Backlog, JOURNAL_FILE};
use super::large::LargeValues;
use super::layout::{self, OpenError, TREES_FILE, Trees};
use super::mark::{Mark, Noted};
use super::memory::ModelTrees;
use super::sled::{ScannedTrees, SledTrees};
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
        None => read_real(directory),
        Some(_) => read(ModelTrees::open(directory, false)?, directory, false),
    });
    match salvaged {
        Err(error) if error.is_damage() => Ok(Default::default()),
        salvaged => salvaged,
    }
}

fn read_real(directory: &Directory) -> Result<(Option<NodeRecord>, Fragments), OpenError> {
    let scanned = ScannedTrees::open(directory, false)?;
    let has_holes = scanned.has_holes;
    if !scanned.has_damaged_values {
        // A power loss can leave harmless holes in segments that sled had freed.
        let by_sled = reading(|| read(SledTrees::open(directory, false)?, directory, false));
        if by_sled.is_ok() || !has_holes {
            return by_sled;
        }
    }
    read(scanned, directory, has_holes)
}

fn read(
    trees: impl Trees,
    directory: &Directory,
    has_holes: bool,
) -> Result<(Option<NodeRecord>, Fragments), OpenError> {
    let large = LargeValues::find(directory)?;
    let mut log = Fragments::from(layout::read_meta(&trees)?);
    let (writes, noted_last) = layout::last_write(&trees)?;
    let mut is_last_whole = true;
    let mut values = trees.log_values().collect::<Result<Vec<_>, _>>()?;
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
    let mut has_every_write = !has_holes && noted.is_some_and(|noted| noted.check(writes + backlog.writes).is_ok());
    // The trees have lost changes, but the journal may still have the last write. A note that lags behind it
    // shows a power loss, before which sled may have got later ones.
    if !has_every_write
        && let Some((number, newest)) = Backlog::newest(&journal)
        && noted == Some(Noted::Write(number))
        && let Some(last) = newest.last
    {
        keep_confirmed(&mut log, last);
        // A hole may have held a truncation.
        log.entries
            .retain(|_, entry| !has_holes || entry.log_id.leader_id == last.leader_id);
        (backlog, noted_last, has_every_write) = (newest, None, true);
    }
    // Releases up to 0.4.0 do not note the last id.
    let knows_last = !backlog.has_gap && (noted_last.is_some() || is_last_whole || !backlog.entries.is_empty());
    log.is_exact = log.cluster.is_some() && has_every_write && (backlog.last.is_some() || knows_last);
    log.extend(backlog.entries);
    log.last = log.last.max(noted_last).max(backlog.last);
    log.vote = backlog.vote.or(log.vote);
    log.committed = backlog.committed.or(log.committed);
    Ok((layout::stored_identity(&trees)?, log))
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
