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

use super::super::codec::EMPTY_PART;
use super::super::damage::damaged;
use super::super::keys::{self, LogKey};
use super::super::layout::{OpenError, TREES_FILE, Trees};
use super::segments::{self, Found, Message, SEGMENT_BYTES, Segment, kind, number, number_in_header};
use crate::storage::directory::{Directory, File, if_present};

/// A damaged message is kept only if it is this long, and holds entries. A vote with a wrong key would leave an older one.
const KEPT_BYTES_MIN: usize = 1 << 10;

type Values = BTreeMap<Vec<u8>, Bytes>;

#[derive(Default)]
struct Page {
    next: u64,
    /// Of an index, each with its low key.
    children: Vec<(u64, Vec<u8>)>,
    low: Vec<u8>,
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
    page.low = low.to_vec();
    let is_index = body.try_get_u8().ok()? != 0;
    let keys: Vec<Bytes> = (0..number(body)?).map(|_| bytes(body)).collect::<Option<_>>()?;
    for key in keys {
        if is_index {
            page.children.push((number(body)?, [&page.prefix[..], &key].concat()));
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
    /// The low key of each page, from its own node or its parent's. Every prefix that the page has is a part of it.
    lows: BTreeMap<u64, Vec<u8>>,
    /// Links that wait for the low key of their page.
    orphans: BTreeMap<u64, Vec<(Bytes, Bytes)>>,
    /// The pages of the tree `meta` and of its copies, once an intact message has shown them.
    meta_pages: BTreeSet<u64>,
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

    fn note(&mut self, key: &[u8], value: &Bytes, is_intact: bool, page: u64) {
        let is_missing = || self.latest.get(key).is_none_or(|known| *known == EMPTY_PART[..]);
        if is_intact || (keys::parse_log_key(key).is_some() && is_missing()) {
            self.latest.insert(key.to_vec(), value.clone());
        }
        if is_intact && keys::is_of_meta(key) {
            self.meta_pages.insert(page);
            self.current.insert(key.to_vec());
        }
    }

    /// Notes a link by the length of the log's keys, because the node that has its prefix may be lost.
    fn note_link(&mut self, suffix: Bytes, value: Bytes, is_intact: bool, page: u64) {
        let missing = if keys::is_of_meta(&suffix) {
            0
        } else {
            size_of::<LogKey>().saturating_sub(suffix.len())
        };
        let prefix = self.lows.get(&page).map_or(&[][..], Vec::as_slice).get(..missing);
        match prefix.map(|prefix| [prefix, &suffix].concat()) {
            Some(key) => self.note(&key, &value, is_intact, page),
            None => self.orphans.entry(page).or_default().push((suffix, value)),
        }
    }

    fn learn_low(&mut self, page: u64, low: &[u8]) {
        self.lows.insert(page, low.to_vec());
        for (suffix, value) in self.orphans.remove(&page).unwrap_or_default() {
            // Later values may have been noted meanwhile.
            self.note_link(suffix, value, false, page);
        }
    }

    /// `None` if a change is lost with the message.
    fn apply(&mut self, message: &Message) -> Option<()> {
        let (id, mut body) = (message.page, message.body.clone());
        let is_of_log = matches!(message.kind, kind::NODE | kind::LINK) && !self.meta_pages.contains(&id);
        let has_entries = is_of_log && body.len() >= KEPT_BYTES_MIN;
        (message.is_intact || has_entries || message.kind == kind::CAP).then_some(())?;
        match message.kind {
            kind::FREE => drop((
                self.meta_pages.remove(&id),
                self.pages.remove(&id),
                self.lows.remove(&id),
                self.orphans.remove(&id),
            )),
            kind::NODE => {
                let mut page = Page::default();
                let read = read_node(body, &mut page);
                page.values
                    .iter()
                    .for_each(|(key, value)| self.note(key, value, message.is_intact, id));
                if message.is_intact {
                    self.learn_low(id, &page.low);
                    page.children
                        .iter()
                        .for_each(|(child, low)| self.learn_low(*child, low));
                }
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
                self.link(key, value, message);
            }
            _ => {}
        }
        self.has_damaged_values |= has_entries && !message.is_intact;
        Some(())
    }

    fn link(&mut self, suffix: Bytes, value: Option<Bytes>, message: &Message) {
        // Without holes, a link without its node is obsolete: the page is written again later.
        if let Some(page) = self.pages.get_mut(&message.page) {
            let key = [&page.prefix[..], &suffix].concat();
            match &value {
                Some(value) => page.values.insert(key, value.clone()),
                None => page.values.remove(&key),
            };
        }
        if let Some(value) = value {
            self.note_link(suffix, value, message.is_intact, message.page);
        }
    }

    /// Follows the leaves of a tree from the first one, as far as they exist.
    fn take_tree(&mut self, name: &str) -> Values {
        let (mut values, mut next) = (Values::new(), self.roots.get(name.as_bytes()).copied());
        while let Some(page) = next.and_then(|next| self.pages.remove(&next)) {
            next = Some(page.children.first().map_or(page.next, |(child, _)| *child));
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
        /// The keys of `meta` that were stored after the last hole, and so have their final values.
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

/// Whether every segment is readable to its end, or the newest one to its unused rest.
fn is_whole(file: &File) -> io::Result<bool> {
    let located = segments::locate(file)?;
    for (later, (&number, &offset)) in (0..located.len()).rev().zip(&located) {
        let segment = segments::read(file, number, offset)?;
        let mut found = segment.read();
        found.pop_if(|last| later == 0 && matches!(last, Found::Hole));
        let is_intact = |found: &Found| matches!(found, Found::Message(it) if it.is_intact || it.kind == kind::CAP);
        if number_in_header(&segment.bytes).is_none() || !found.iter().all(is_intact) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Lets sled open the directory. sled erases every segment that it cannot reach because of damage. So if the start fails, this
/// puts the file back as it was, and names the cause.
pub(super) fn preserving_segments<T>(
    directory: &Directory,
    open: impl FnOnce() -> Result<T, OpenError>,
) -> Result<T, OpenError> {
    let file = match if_present(directory.open(TREES_FILE))? {
        Some(file) if !is_whole(&file)? => file,
        _ => return open(),
    };
    let content = file.read_around_errors(0, usize::MAX)?;
    let error = match open() {
        Err(error) if error.is_damage() => io::Error::from(error),
        other => return other,
    };
    let file = directory.open_or_create(TREES_FILE)?;
    file.set_len(content.len() as u64)?;
    for (offset, segment) in (0..).step_by(SEGMENT_BYTES).zip(content.chunks(SEGMENT_BYTES)) {
        // An unreadable block is left alone, since the device may yet return it.
        if file.read_around_errors(offset, segment.len())? != segment {
            file.write_at(offset, segment)?;
        }
    }
    file.sync()?;
    // Without its later changes, sled can also miss a file that was rightly removed.
    Err(damaged(
        TREES_FILE,
        &format!("the checksum of a message is wrong ({error})"),
    ))
}
