//! Reads the trees from a damaged file of sled 0.34.7, without sled.
//!
//! At one wrong bit sled skips the rest of a segment, and then often panics. Our entries have their own checksums, so this reader
//! keeps a message whose checksum is wrong if its structure is intact, and continues after one that is unreadable.
//!
//! ```text
//! node      next page | merging child | merging u8 | prefix length u8 | low key | high key | is index u8 | count | keys | values
//! link      0 | key | value, or 1 | key, or a step of a merge                    keys lack the node's prefix
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::{Buf, Bytes};

use super::super::damage::damaged;
use super::super::keys::{self, LogKey};
use super::super::layout::{OpenError, TREES_FILE, Trees};
use super::segments::{self, Found, Message, Segment, TAIL_SEGMENTS, kind, number, number_in_header};
use crate::storage::directory::{Directory, if_present};

/// A damaged message is kept only if it is this long, and holds entries. A vote with a wrong key would leave an older one.
const KEPT_BYTES_MIN: usize = 1 << 10;

type Values = BTreeMap<Vec<u8>, Bytes>;

#[derive(Default)]
struct Page {
    next: u64,
    /// Of an index.
    first_child: Option<u64>,
    prefix: Vec<u8>,
    values: Values,
}

fn bytes(input: &mut Bytes) -> Option<Bytes> {
    let length = usize::try_from(number(input)?).ok()?;
    (length <= input.len()).then(|| input.split_to(length))
}

/// Fills the page as far as the node is readable. `None` unless all of it is.
fn read_node(mut body: Bytes, page: &mut Page) -> Option<()> {
    let body = &mut body;
    let (next, _merging_child) = (number(body)?, number(body)?);
    let [_is_merging, prefix_length] = body.try_get_u16().ok()?.to_be_bytes();
    let (low, _high) = (bytes(body)?, bytes(body)?);
    (page.next, page.prefix) = (next, low.get(..prefix_length.into())?.to_vec());
    let is_index = body.try_get_u8().ok()? != 0;
    let keys: Vec<Bytes> = (0..number(body)?).map(|_| bytes(body)).collect::<Option<_>>()?;
    for key in keys {
        if is_index {
            page.first_child.get_or_insert(number(body)?);
        } else {
            page.values.insert([&page.prefix[..], &key].concat(), bytes(body)?);
        }
    }
    body.is_empty().then_some(())
}

/// The pages, as far as the messages have been replayed.
#[derive(Default)]
struct Replay {
    roots: BTreeMap<Bytes, u64>,
    pages: BTreeMap<u64, Page>,
    /// The page of the tree `meta`, once an intact message has shown it.
    meta_page: Option<u64>,
    /// The keys of that tree that were found after the last hole.
    current: BTreeSet<Vec<u8>>,
    /// The last value of each key in an intact message, or else in a damaged one.
    latest: Values,
    has_damaged_values: bool,
    has_holes: bool,
    /// Whether the last bytes were unreadable.
    is_in_hole: bool,
}

impl Replay {
    fn add(&mut self, segment: &Segment) {
        for found in segment.read() {
            let Found::Message(message) = found else {
                self.is_in_hole = true;
                continue;
            };
            if self.is_in_hole {
                self.has_holes = true;
                self.current.clear();
            }
            self.is_in_hole = self.apply(&message).is_none();
        }
        self.has_holes |= number_in_header(&segment.bytes).is_none();
    }

    fn note(&mut self, key: &[u8], value: &Bytes, message: &Message) {
        let is_of_log = keys::parse_log_key(key).is_some();
        if message.is_intact || (is_of_log && !self.latest.contains_key(key)) {
            self.latest.insert(key.to_vec(), value.clone());
        }
        if message.is_intact && [keys::VOTE, keys::WRITES].iter().any(|it| it.as_bytes() == key) {
            self.meta_page = Some(message.page);
            self.current.insert(key.to_vec());
        }
    }

    /// `None` if a change is lost with the message.
    fn apply(&mut self, message: &Message) -> Option<()> {
        let (id, mut body) = (message.page, message.body.clone());
        let is_of_log = matches!(message.kind, kind::NODE | kind::LINK) && Some(id) != self.meta_page;
        let has_entries = is_of_log && body.len() >= KEPT_BYTES_MIN;
        (message.is_intact || has_entries || message.kind == kind::CAP).then_some(())?;
        match message.kind {
            kind::FREE => drop(self.pages.remove(&id)),
            kind::NODE => {
                let mut page = Page::default();
                let read = read_node(body, &mut page);
                page.values
                    .iter()
                    .for_each(|(key, value)| self.note(key, value, message));
                read?;
                self.pages.insert(id, page);
            }
            kind::ROOTS => {
                while !body.is_empty() {
                    self.roots.insert(bytes(&mut body)?, number(&mut body)?);
                }
            }
            kind::LINK => {
                let (key, value) = match body.try_get_u8().ok()? {
                    0 => (bytes(&mut body)?, Some(bytes(&mut body)?)),
                    1 => (bytes(&mut body)?, None),
                    _ => return (body.len() <= 9).then_some(()),
                };
                body.is_empty().then_some(())?;
                self.link(&key, value, message);
            }
            _ => {}
        }
        self.has_damaged_values |= has_entries && !message.is_intact;
        Some(())
    }

    /// Without the node, the prefix is unknown. The last leaf has none, and in any other the key is then too short to count.
    fn link(&mut self, key: &[u8], value: Option<Bytes>, message: &Message) {
        let page = self.pages.get_mut(&message.page);
        let key = [page.as_ref().map_or(&[][..], |page| &page.prefix), key].concat();
        match (page, &value) {
            (Some(page), Some(value)) => drop(page.values.insert(key.clone(), value.clone())),
            (Some(page), None) => drop(page.values.remove(&key)),
            (None, _) => {}
        }
        if let Some(value) = value {
            self.note(&key, &value, message);
        }
    }

    /// Follows the leaves of a tree from the first one, as far as they exist.
    fn take_tree(&mut self, name: &str) -> Values {
        let (mut values, mut next) = (Values::new(), self.roots.get(name.as_bytes()).copied());
        while let Some(page) = next.and_then(|next| self.pages.remove(&next)) {
            next = page.first_child.or(Some(page.next));
            values.extend(page.values);
        }
        values
    }
}

/// What a file has.
pub(in super::super) enum Scan {
    /// The trees as they were after some change.
    Whole {
        trees: ScannedTrees,
        /// Whether a message with a wrong checksum was kept.
        has_damaged_values: bool,
    },
    /// Changes were lost that others followed, and any of them may have been a removal.
    WithHoles {
        /// Every key that was found, also if it was removed since.
        latest: ScannedTrees,
        /// Which of [`keys::VOTE`] and [`keys::WRITES`] were stored after the last hole, and so have their final values.
        current: BTreeSet<Vec<u8>>,
    },
}

impl Scan {
    pub(in super::super) fn of(directory: &Directory) -> io::Result<Scan> {
        let (file, mut replay) = (directory.open(TREES_FILE)?, Replay::default());
        for (number, offset) in segments::locate(&file)? {
            replay.add(&segments::read(&file, number, offset)?);
        }
        if replay.has_holes {
            return Ok(Scan::WithHoles {
                latest: ScannedTrees(replay.latest),
                current: replay.current,
            });
        }
        let mut values = replay.take_tree(keys::LOG_TREE);
        values.extend(replay.take_tree(keys::META_TREE));
        Ok(Scan::Whole {
            trees: ScannedTrees(values),
            has_damaged_values: replay.has_damaged_values,
        })
    }
}

/// The values of both trees, whose keys differ in their lengths. They can only be read.
pub(in super::super) struct ScannedTrees(Values);

fn read_only<T>() -> io::Result<T> {
    Err(io::ErrorKind::ReadOnlyFilesystem.into())
}

impl Trees for ScannedTrees {
    fn open(_directory: &Directory, _was_durable: bool) -> Result<Self, OpenError> {
        Ok(read_only()?)
    }

    fn sync(&mut self) -> io::Result<()> {
        read_only()
    }

    fn change_log(&mut self, _key: LogKey, _value: Option<Vec<u8>>) -> io::Result<Option<Bytes>> {
        read_only()
    }

    fn log_value(&self, key: &LogKey) -> io::Result<Option<Bytes>> {
        Ok(self.0.get(&key[..]).cloned())
    }

    fn log_values(&self) -> impl Iterator<Item = io::Result<(Bytes, Bytes)>> {
        let log = self.0.iter().filter(|(key, _)| keys::parse_log_key(key).is_some());
        log.map(|(key, value)| Ok((key.clone().into(), value.clone())))
    }

    fn set_meta(&mut self, _values: Vec<(&'static str, Vec<u8>)>) -> io::Result<()> {
        read_only()
    }

    fn meta_value(&self, key: &str) -> io::Result<Option<Bytes>> {
        Ok(self.0.get(key.as_bytes()).cloned())
    }

    fn are_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Lets sled open the directory. If its file turns out to be damaged, puts back the segments that sled may have erased for that,
/// and names the cause.
pub(super) fn preserving_segments<T>(
    directory: &Directory,
    open: impl FnOnce() -> Result<T, OpenError>,
) -> Result<T, OpenError> {
    let Some(file) = if_present(directory.open(TREES_FILE))? else {
        return open();
    };
    let (located, mut kept, mut is_damaged) = (segments::locate(&file)?, Vec::new(), false);
    for (later, (&number, &offset)) in (0..located.len()).rev().zip(&located) {
        let segment = segments::read(&file, number, offset)?;
        let mut found = segment.read();
        found.pop_if(|last| later == 0 && matches!(last, Found::Hole));
        let is_intact = |found: &Found| matches!(found, Found::Message(it) if it.is_intact || it.kind == kind::CAP);
        let is_whole = number_in_header(&segment.bytes).is_some() && found.iter().all(is_intact);
        is_damaged |= !is_whole;
        if !is_whole || later < TAIL_SEGMENTS {
            kept.push((offset, segment.bytes));
        }
    }
    match open() {
        Err(OpenError::Damaged(reason)) if is_damaged => {
            let file = directory.open_or_create(TREES_FILE)?;
            kept.iter()
                .try_for_each(|(offset, bytes)| file.write_at(*offset, bytes))?;
            file.sync()?;
            // Without its later changes, sled can also miss a file that was rightly removed.
            Err(damaged(
                TREES_FILE,
                &format!("the checksum of a message is wrong ({reason})"),
            ))
        }
        other => other,
    }
}
