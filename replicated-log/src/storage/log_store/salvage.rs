//! Reads what is left of a damaged log.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use openraft::EntryPayload;

use super::codec::{PART_HEADER_BYTES, readable_entries};
use super::damage::reading;
use super::journal::{Backlog, JOURNAL_FILE};
use super::large::LargeValues;
use super::layout::{self, OpenError, TREES_FILE, Trees, VALUE_BYTES_MAX};
use super::mark::{Mark, Noted};
use super::memory::ModelTrees;
use super::sled::{Scan, SledTrees};
use super::{NodeRecord, keys};
use crate::storage::directory::{Directory, if_present};
use crate::storage::fragments::Fragments;
use crate::types::type_config::{Entry, LogId};

/// Whose log it is, if that is readable, and its readable parts. Blocks.
pub(crate) fn salvage(directory: &Directory) -> Result<(Option<NodeRecord>, Fragments), OpenError> {
    if !directory.has(TREES_FILE)? {
        return Ok(Default::default());
    }
    let salvaged = reading(|| match directory.mount() {
        None => read_real(directory),
        Some(_) => read(&ModelTrees::open(directory, false)?, None, directory),
    });
    match salvaged {
        Err(error) if error.is_damage() => Ok(Default::default()),
        salvaged => salvaged,
    }
}

fn read_real(directory: &Directory) -> Result<(Option<NodeRecord>, Fragments), OpenError> {
    match Scan::of(directory)? {
        // Only sled reads the values that release 0.1.0 has in files of their own.
        Scan::Whole {
            trees,
            has_damaged_values: false,
        } => match reading(|| read(&SledTrees::open(directory, false)?, None, directory)) {
            Err(error) if error.is_damage() => read(&trees, None, directory),
            by_sled => by_sled,
        },
        Scan::Whole { trees, .. } => read(&trees, None, directory),
        Scan::WithHoles { latest, current } => read(&latest, Some(&current), directory),
    }
}

/// The readable entries, and whether the last record is whole.
fn read_records(
    trees: &impl Trees,
    large: &LargeValues,
    later: &[Entry],
    has_holes: bool,
) -> Result<(Vec<Entry>, bool), OpenError> {
    let mut records = BTreeMap::<u64, Vec<(usize, Bytes)>>::new();
    for item in trees.log_values() {
        let (key, stored) = item?;
        if let Some((first_index, part)) = keys::parse_log_key(&key) {
            records.entry(first_index).or_default().push((part.into(), stored));
        }
    }
    let (mut entries, mut damaged, mut is_last_whole) = (Vec::new(), Vec::new(), true);
    for (first_index, parts) in records {
        // Otherwise these are the remains of a record that was removed, or not completed.
        if parts[0].0 != 0 && !has_holes {
            continue;
        }
        let whole = layout::read_record(trees, large, first_index);
        is_last_whole = whole.is_ok();
        match whole {
            Ok(whole) => entries.extend(whole),
            Err(_) => damaged.push((first_index, joined(&parts, large))),
        }
    }
    let fronts = damaged
        .iter()
        .flat_map(|(first, record)| readable_entries(record, *first, |_| false));
    let proposers = entries.iter().chain(later).filter_map(proposer);
    let proposers = BTreeSet::from_iter(proposers.chain(fronts.filter_map(|it| proposer(&it))));
    let is_genuine = |entry: &Entry| proposer(entry).is_some_and(|it| proposers.contains(&it));
    entries.extend(
        damaged
            .iter()
            .flat_map(|(first, record)| readable_entries(record, *first, is_genuine)),
    );
    entries.sort_by_key(|entry| entry.log_id.index);
    Ok((entries, is_last_whole))
}

/// The term and the random number of its leader, which the users who write values do not know.
fn proposer(entry: &Entry) -> Option<(u64, u64)> {
    match &entry.payload {
        EntryPayload::Normal(group) => Some((entry.log_id.leader_id.term, group.origin)),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    }
}

/// Zeros take the place of missing parts, so that later entries keep their offsets.
fn joined(parts: &[(usize, Bytes)], large: &LargeValues) -> Bytes {
    let mut record = Vec::new();
    for (part, stored) in parts {
        record.resize(record.len().max(part * VALUE_BYTES_MAX), 0);
        record.extend_from_slice(large.unchecked(stored).get(PART_HEADER_BYTES..).unwrap_or_default());
    }
    record.into()
}

/// `current` is that of [`Scan::WithHoles`].
fn read(
    trees: &impl Trees,
    current: Option<&BTreeSet<Vec<u8>>>,
    directory: &Directory,
) -> Result<(Option<NodeRecord>, Fragments), OpenError> {
    let mut log = Fragments::from(layout::read_meta(trees)?);
    let (writes, mut noted_last) = layout::last_write(trees)?;
    let journal = if_present(
        directory
            .open(JOURNAL_FILE)
            .and_then(|it| it.read_around_errors(0, usize::MAX)),
    )?;
    let journal = journal.unwrap_or_default();
    let mut backlog = Backlog::parse(&journal, writes)?;
    let large = LargeValues::find(directory)?;
    let (mut entries, is_last_whole) = read_records(trees, &large, &backlog.entries, current.is_some())?;
    let noted = Mark::read(directory).ok();
    let is_current = |key: &str| current.is_none_or(|current| current.contains(key.as_bytes()));
    let proposers = BTreeSet::from_iter(entries.iter().chain(&backlog.entries).filter_map(proposer));
    let is_genuine = |entry: &Entry| proposer(entry).is_some_and(|it| proposers.contains(&it));
    let lacks_writes = |backlog: &Backlog| matches!(noted, Some(Noted::Write(last)) if writes + backlog.writes < last);
    let mut gaps = 0;
    while lacks_writes(&backlog)
        && let Some((number, later)) = Backlog::behind_gap(&journal, writes + backlog.writes, is_genuine)
    {
        // If sled has lost its end too, the gap may hold a truncation.
        entries.append(&mut backlog.entries);
        backlog = Backlog {
            writes: number - writes,
            ..later
        };
        gaps += 1;
    }
    // A hole may have held a later vote, unless the vote and the write were stored after the last one.
    let is_vote_known = is_current(keys::VOTE) || backlog.vote.is_some();
    let mut has_every_write = is_vote_known
        && (is_current(keys::WRITES) || (gaps > 0 && noted == Some(Noted::Write(writes + backlog.writes))))
        && noted.is_some_and(|noted| noted.check(writes + backlog.writes).is_ok());
    let mut may_be_stale = current.is_some() || gaps > 0;
    // The trees have lost changes, but the journal may still have the last write. A note that lags behind it
    // shows a power loss, before which sled may have got later ones.
    if !has_every_write
        && let Some((number, newest)) = Backlog::newest(&journal)
        && noted == Some(Noted::Write(number))
        && newest.last.is_some()
    {
        entries.append(&mut backlog.entries);
        (backlog, noted_last, has_every_write, may_be_stale) = (newest, None, true, true);
    }
    // Releases up to 0.4.0 do not note the last id.
    let is_last_whole = is_last_whole && current.is_none();
    let knows_last = !backlog.has_gap && (noted_last.is_some() || is_last_whole || !backlog.entries.is_empty());
    log.is_exact = log.cluster.is_some() && has_every_write && (backlog.last.is_some() || knows_last);
    log.vote = backlog.vote.or(log.vote);
    log.committed = backlog.committed.max(log.committed);
    let last = noted_last.filter(|_| gaps == 0).max(backlog.last);
    if may_be_stale {
        let known = backlog.entries.iter().map(|entry| entry.log_id);
        let known = known.chain(last.filter(|_| last >= log.committed)).chain(log.committed);
        keep_confirmed(
            &mut entries,
            known.chain(layout::term_ends(trees)?),
            current.is_none() && gaps < 2,
        );
    }
    log.extend(entries);
    log.extend(backlog.entries);
    log.last = log.last.max(last);
    Ok((layout::stored_identity(trees)?, log))
}

/// Drops the entries that a truncation may have removed. The log has the `known` ids, and so the earlier entries of their terms.
/// If the entries are of one state of the log, it also has all before those.
fn keep_confirmed(entries: &mut Vec<Entry>, known: impl Iterator<Item = LogId>, is_one_state: bool) {
    let known = BTreeSet::from_iter(known);
    let is_confirmed = |entry: &Entry| {
        let next = known.range(entry.log_id..).next();
        next.is_some_and(|next| next.leader_id == entry.log_id.leader_id)
    };
    match is_one_state {
        true => entries.truncate(entries.iter().rposition(is_confirmed).map_or(0, |last| last + 1)),
        false => entries.retain(is_confirmed),
    }
}
