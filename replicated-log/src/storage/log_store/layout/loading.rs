//! Reading the log back: whose it is, whether it is whole, and what it holds. Anything unexpected is an error;
//! nothing is ever repaired here.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use openraft::entry::RaftEntry;
use serde::de::DeserializeOwned;

use super::super::codec::{decode_record, decode_value, encode_value, parse_part};
use super::super::keys::{CURRENT_FORMAT, FORMATS, LogKey};
use super::super::large::{LargeValues, Place};
use super::super::{NodeRecord, Recovered, keys};
use super::{Layout, Record, Trees, VALUE_BYTES_MAX, ends_of_terms, is_large, record_error};
use crate::storage::directory::is_bad_block;
use crate::types::type_config::{Entry, LogId, Membership};

/// Why the store cannot be used.
#[derive(Debug)]
pub(crate) enum OpenError {
    /// It was made for another node or cluster.
    Foreign {
        what: &'static str,
        found: String,
        configured: String,
    },
    /// It was written by another version.
    Format {
        found: u8,
        expected: u8,
    },
    /// It has an earlier format, and the caller has not allowed an upgrade. With the last membership in its log.
    Outdated(Option<Box<Membership>>),
    /// It is not what was written.
    Damaged(String),
    Io(io::Error),
}

impl From<io::Error> for OpenError {
    fn from(error: io::Error) -> Self {
        OpenError::Io(error)
    }
}

impl From<OpenError> for io::Error {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Io(error) => error,
            OpenError::Damaged(reason) => invalid(reason),
            OpenError::Format { found, .. } => invalid(format!("it has the unknown format {found}")),
            OpenError::Outdated(_) => invalid("it has an earlier format".into()),
            OpenError::Foreign { what, found, .. } => invalid(format!("it belongs to {what} '{found}'")),
        }
    }
}

impl OpenError {
    /// Whether stored data is wrong or unreadable.
    pub(crate) fn is_damage(&self) -> bool {
        match self {
            OpenError::Damaged(_) => true,
            OpenError::Io(error) => {
                matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof) || is_bad_block(error)
            }
            OpenError::Foreign { .. } | OpenError::Format { .. } | OpenError::Outdated(_) => false,
        }
    }
}

/// Checks for whom the store was made; a new one is made for `node`.
pub(in super::super) fn check_identity<T: Trees>(trees: &mut T, node: &NodeRecord) -> Result<(), OpenError> {
    if let Some(stored) = stored_identity(trees)? {
        return check_node(&stored, node);
    }
    let node = encode_value(node).map_err(record_error)?;
    let format = vec![CURRENT_FORMAT];
    Ok(trees.set_meta(vec![(keys::FORMAT, format), (keys::NODE, node)])?)
}

/// For whom the store was made; `None` if nothing was ever written.
pub(in super::super) fn stored_identity(trees: &impl Trees) -> Result<Option<NodeRecord>, OpenError> {
    if stored_format(trees)?.is_none() {
        if !trees.are_empty() {
            return Err(OpenError::Damaged("the format version is missing".into()));
        }
        return Ok(None);
    }
    match get::<NodeRecord>(trees, keys::NODE)? {
        Some(stored) => Ok(Some(stored)),
        None => Err(OpenError::Damaged("the node id is missing".into())),
    }
}

fn stored_format(trees: &impl Trees) -> Result<Option<u8>, OpenError> {
    let Some(version) = trees.meta_value(keys::FORMAT)? else {
        return Ok(None);
    };
    let [found] = *version else {
        let reason = format!("the format version has {} bytes", version.len());
        return Err(OpenError::Damaged(reason));
    };
    match FORMATS.contains(&found) {
        true => Ok(Some(found)),
        false => Err(OpenError::Format {
            found,
            expected: CURRENT_FORMAT,
        }),
    }
}

/// Whether [`load`] will raise the format, after which the release that wrote it may no longer read it.
pub(in super::super) fn is_outdated(trees: &impl Trees) -> Result<bool, OpenError> {
    Ok(stored_format(trees)?.is_some_and(|it| it < CURRENT_FORMAT))
}

/// Compares what is stored with what is configured.
pub(crate) fn check_node(stored: &NodeRecord, node: &NodeRecord) -> Result<(), OpenError> {
    if stored.cluster_name != node.cluster_name {
        return Err(OpenError::Foreign {
            what: "cluster",
            found: stored.cluster_name.clone(),
            configured: node.cluster_name.clone(),
        });
    }
    if stored.node_id != node.node_id {
        return Err(OpenError::Foreign {
            what: "node",
            found: stored.node_id.to_string(),
            configured: node.node_id.to_string(),
        });
    }
    Ok(())
}

/// Number of the last write, and the last entry after it if that was noted.
pub(in super::super) fn last_write(trees: &impl Trees) -> Result<(u64, Option<LogId>), OpenError> {
    let noted =
        get(trees, keys::WRITES).or_else(|_| get(trees, keys::WRITES).map(|it| it.map(|writes| (writes, None))));
    Ok(noted?.unwrap_or_default())
}

/// See [`keys::TERM_ENDS`].
pub(in super::super) fn term_ends(trees: &impl Trees) -> Result<Vec<LogId>, OpenError> {
    Ok(get(trees, keys::TERM_ENDS)?.unwrap_or_default())
}

/// Everything but the entries.
pub(in super::super) fn read_meta(trees: &impl Trees) -> Result<Recovered, OpenError> {
    Ok(Recovered {
        cluster: get(trees, keys::CLUSTER)?,
        vote: get(trees, keys::VOTE)?,
        committed: get::<Option<_>>(trees, keys::COMMITTED)?.flatten(),
        purged: get::<Option<_>>(trees, keys::PURGED)?.flatten(),
        ..Recovered::default()
    })
}

/// Reads and checks everything, raises the format, and discards what is left of records that a crash kept from being written or removed.
pub(in super::super) fn load<T: Trees>(
    mut trees: T,
    mut large: LargeValues,
) -> Result<(Layout<T>, Recovered), OpenError> {
    let mut recovered = read_meta(&trees)?;
    let purged_upto = recovered.purged.map(|purged| purged.index);
    let Log {
        records,
        entries,
        unfinished,
        overflow,
        has_larger_values,
    } = read_log(&trees, &mut large, purged_upto)?;
    recovered.entries = entries;
    check_continuity(&recovered)?;
    if is_outdated(&trees)? {
        trees.set_meta(vec![(keys::FORMAT, vec![CURRENT_FORMAT])])?;
    }
    let layout = Layout {
        vote: recovered.vote,
        writes: last_write(&trees)?.0,
        large,
        trees,
        records,
        purged_upto,
        term_ends: ends_of_terms(&recovered.entries)
            .filter(|(_, end)| Some(end.index) > purged_upto)
            .collect(),
        noted_term_end: None,
        overflow,
        moving: None,
        leftovers: BTreeSet::from_iter(unfinished),
        reserved: BTreeSet::new(),
        removals_due: 0,
        has_larger_values,
    };
    if layout.is_replaced() {
        recovered.entries.clear();
    }
    Ok((layout, recovered))
}

/// The last membership in the log. Changes nothing.
pub(in super::super) fn membership(
    trees: &impl Trees,
    mut large: LargeValues,
    backlog: &[Entry],
) -> Result<Option<Membership>, OpenError> {
    let log = read_log(trees, &mut large, read_meta(trees)?.purged.map(|purged| purged.index))?;
    Ok(log
        .entries
        .iter()
        .chain(backlog)
        .rev()
        .find_map(RaftEntry::get_membership))
}

fn get<T: DeserializeOwned>(trees: &impl Trees, key: &str) -> Result<Option<T>, OpenError> {
    let Some(bytes) = trees.meta_value(key)? else {
        return Ok(None);
    };
    match decode_value(&bytes) {
        Ok(value) => Ok(Some(value)),
        Err(error) => Err(OpenError::Damaged(format!("the stored {key}: {error}"))),
    }
}

/// What the tree of the log holds.
#[derive(Default)]
struct Log {
    records: BTreeMap<u64, Record>,
    entries: Vec<Entry>,
    /// Parts of records without a first one.
    unfinished: Vec<LogKey>,
    overflow: BTreeSet<u64>,
    /// See [`Layout::has_larger_values`].
    has_larger_values: bool,
}

/// Reads every record in order and checks that no index is missing between them, unless it is purged.
fn read_log(trees: &impl Trees, large: &mut LargeValues, purged_upto: Option<u64>) -> Result<Log, OpenError> {
    let mut log = Log::default();
    // The record whose parts are expected, and how many of them.
    let mut expected = (0, 0);
    for item in trees.log_values() {
        let (key, stored) = item?;
        let is_aside = Place::parse(&stored).map(|place| large.count(place)).is_some();
        let value = large.resolve(stored)?;
        let damaged =
            |reason: String| OpenError::Damaged(format!("log record {:?}: {reason}", keys::parse_log_key(&key)));
        let Some((first_index, part)) = keys::parse_log_key(&key) else {
            return Err(OpenError::Damaged(format!("a log key has {} bytes", key.len())));
        };
        let (parts, body) = parse_part(value).map_err(|error| damaged(error.to_string()))?;
        log.has_larger_values |= !is_aside && body.len() > VALUE_BYTES_MAX;
        if part != 0 {
            match &mut expected {
                (index, left) if *index == first_index && *left > 0 => *left -= 1,
                (_, 0) => log.unfinished.push(keys::log_key(first_index, part)),
                _ => return Err(damaged("the record before it is not complete".into())),
            }
            continue;
        }
        if expected.1 != 0 {
            return Err(damaged("the record before it is not complete".into()));
        }
        expected = (first_index, parts.saturating_sub(1));
        let found = match parts {
            1 => decode_whole(first_index, body),
            _ => read_record(trees, large, first_index),
        };
        let found = found.map_err(|error| damaged(error.to_string()))?;
        if is_aside && !found.iter().any(is_large) {
            log.overflow.insert(first_index);
        }
        log.add(found, parts, purged_upto).map_err(damaged)?;
    }
    if expected.1 != 0 {
        return Err(OpenError::Damaged("the last log record is not complete".into()));
    }
    Ok(log)
}

impl Log {
    /// Adds a record, which has to follow the one before.
    fn add(&mut self, found: Vec<Entry>, parts: u16, purged_upto: Option<u64>) -> Result<(), String> {
        let (Some(first), Some(last)) = (found.first(), found.last()) else {
            return Err("it has no entries".into());
        };
        let (first_index, last) = (first.log_id.index, last.log_id);
        // Earlier releases appended behind what a crash had left of a replaced log.
        let follows_gap = (self.entries.last()).is_some_and(|before| before.log_id.index + 1 < first_index);
        if follows_gap && first_index.checked_sub(1) <= purged_upto {
            self.entries.clear();
        }
        let expected = self.entries.last().map_or(first_index, |last| last.log_id.index + 1);
        for (index, entry) in (expected..).zip(&found) {
            if entry.log_id.index != index {
                return Err(format!("index {index} is missing, {} follows", entry.log_id.index));
            }
        }
        self.records.insert(first_index, Record { last, parts });
        self.entries.extend(found);
        Ok(())
    }
}

/// Reads and checks one record.
pub(in super::super) fn read_record(
    trees: &impl Trees,
    large: &LargeValues,
    first_index: u64,
) -> io::Result<Vec<Entry>> {
    let read = |part| {
        let value = trees.log_value(&keys::log_key(first_index, part))?;
        let value = value.ok_or_else(|| invalid(format!("part {part} is missing")))?;
        parse_part(large.resolve(value)?).map_err(|error| invalid(error.to_string()))
    };
    let (parts, first) = read(0)?;
    let mut bytes = first.to_vec();
    for part in 1..parts {
        let (count, body) = read(part)?;
        if count != parts {
            return Err(invalid(format!(
                "part {part} is one of {count}, the first one of {parts}"
            )));
        }
        bytes.extend_from_slice(&body);
    }
    decode_whole(first_index, bytes.into())
}

fn decode_whole(first_index: u64, record: Bytes) -> io::Result<Vec<Entry>> {
    let entries = decode_record(record).map_err(|error| invalid(error.to_string()))?;
    match entries.first() {
        Some(first) if first.log_id.index == first_index => Ok(entries),
        _ => Err(invalid(format!("it does not start with index {first_index}"))),
    }
}

fn invalid(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

fn check_continuity(recovered: &Recovered) -> Result<(), OpenError> {
    let (Some(purged), Some(first)) = (recovered.purged, recovered.entries.first()) else {
        return Ok(());
    };
    if first.log_id.index > purged.index + 1 {
        return Err(OpenError::Damaged(format!(
            "the log starts at index {} but was purged up to {} only",
            first.log_id.index, purged.index
        )));
    }
    Ok(())
}
