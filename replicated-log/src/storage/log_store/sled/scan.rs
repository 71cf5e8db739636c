//! Reads the trees from a damaged file of sled 0.34.7, without sled.
//!
//! At one wrong bit sled skips the rest of a segment, and then often panics. Our entries have their own checksums, so this reader
//! keeps a message whose checksum is wrong if its structure is intact, and the damage costs one entry.
//!
//! ```text
//! segment   crc32 | position in the log | stable position | messages             512 KiB; replayed in the order of positions
//! message   crc32 | kind u8 | length | segment number | page | body              numbers are sled's varints
//! node      next page | merging child | merging u8 | prefix length u8 | low key | high key | is index u8 | count | keys | values
//! link      0 | key | value, or 1 | key, or a step of a merge                    keys lack the node's prefix
//! ```

use std::collections::BTreeMap;
use std::io;

use bytes::{Buf, Bytes};

use super::super::keys::{self, LogKey};
use super::super::layout::{OpenError, TREES_FILE, Trees};
use crate::storage::directory::{Directory, File, if_present};

const SEGMENT_BYTES: usize = 512 << 10;
const SEGMENT_HEADER_BYTES: usize = 20;
/// No message begins closer to the end of its segment.
const MESSAGE_HEADER_BYTES_MAX: usize = 32;
/// A damaged message is kept only if it is this long, and so holds entries. A vote with a wrong key would leave an older one.
const KEPT_BYTES_MIN: usize = 1 << 10;
/// sled takes damage in its newest segments for a torn write, and erases what follows.
const TAIL_SEGMENTS: usize = 4;

mod kind {
    pub(super) const CAP: u8 = 2;
    pub(super) const FREE: u8 = 4;
    pub(super) const ROOTS: u8 = 6;
    pub(super) const NODE: u8 = 8;
    pub(super) const LINK: u8 = 10;
}

type Values = BTreeMap<Vec<u8>, Bytes>;

#[derive(Default)]
struct Page {
    next: u64,
    /// Of an index.
    first_child: Option<u64>,
    prefix: Vec<u8>,
    values: Values,
}

fn number(input: &mut Bytes) -> Option<u64> {
    Some(match u64::from(input.try_get_u8().ok()?) {
        first @ 0..=240 => first,
        first @ 241..=248 => 240 + 256 * (first - 241) + u64::from(input.try_get_u8().ok()?),
        249 => 2288 + u64::from(input.try_get_u16().ok()?),
        first => input.try_get_uint_le(first as usize - 247).ok()?,
    })
}

fn bytes(input: &mut Bytes) -> Option<Bytes> {
    let length = usize::try_from(number(input)?).ok()?;
    (length <= input.len()).then(|| input.split_to(length))
}

fn node(mut body: Bytes) -> Option<Page> {
    let body = &mut body;
    let (next, _merging_child) = (number(body)?, number(body)?);
    let [_is_merging, prefix_length] = body.try_get_u16().ok()?.to_be_bytes();
    let (low, _high) = (bytes(body)?, bytes(body)?);
    let mut page = Page {
        next,
        prefix: low.get(..prefix_length.into())?.to_vec(),
        ..Page::default()
    };
    let is_index = body.try_get_u8().ok()? != 0;
    let keys: Vec<Bytes> = (0..number(body)?).map(|_| bytes(body)).collect::<Option<_>>()?;
    for key in keys {
        if is_index {
            page.first_child.get_or_insert(number(body)?);
        } else {
            page.values.insert([&page.prefix[..], &key].concat(), bytes(body)?);
        }
    }
    body.is_empty().then_some(page)
}

/// The offsets of the segments with an intact header, by their numbers.
fn segments(file: &File) -> io::Result<BTreeMap<u64, u64>> {
    let mut segments = BTreeMap::new();
    for offset in (0..file.len()?).step_by(SEGMENT_BYTES) {
        let header = file.read_at(offset, SEGMENT_HEADER_BYTES)?;
        let mut fields = &header[..];
        if header.len() == SEGMENT_HEADER_BYTES && !fields.get_u32_le() == crc32fast::hash(fields) {
            let position = fields.get_u64_le() ^ (u64::MAX >> 1);
            segments.insert(position / SEGMENT_BYTES as u64, offset);
        }
    }
    Ok(segments)
}

/// The pages, as far as the messages have been replayed.
#[derive(Default)]
struct Replay {
    roots: BTreeMap<Bytes, u64>,
    pages: BTreeMap<u64, Page>,
    kept_damaged: usize,
}

impl Replay {
    /// `None` if a message is unreadable; so is the rest of the segment.
    fn segment(&mut self, segment_number: u64, mut rest: Bytes) -> Option<()> {
        rest = rest.slice(SEGMENT_HEADER_BYTES.min(rest.len())..);
        let mut left = SEGMENT_BYTES - SEGMENT_HEADER_BYTES;
        while left >= MESSAGE_HEADER_BYTES_MAX && rest.iter().any(|byte| *byte != 0) {
            let message = rest.clone();
            let (checksum, kind) = (rest.try_get_u32_le().ok()?, rest.try_get_u8().ok()?);
            let (length, segment, page) = (number(&mut rest)?, number(&mut rest)?, number(&mut rest)?);
            let header = &message[size_of::<u32>()..message.len() - rest.len()];
            let length = usize::try_from(length).ok().filter(|length| *length <= rest.len())?;
            let body = rest.split_to(length);
            left -= message.len() - rest.len();
            let mut hasher = crc32fast::Hasher::new();
            hasher.update(&body);
            hasher.update(header);
            let is_damaged = hasher.finalize() != !checksum;
            if segment != segment_number {
                return None;
            }
            if kind == kind::CAP && (!is_damaged || left < MESSAGE_HEADER_BYTES_MAX) {
                break;
            }
            if is_damaged && !(matches!(kind, kind::NODE | kind::LINK) && length >= KEPT_BYTES_MIN) {
                return None;
            }
            self.apply(kind, page, body)?;
            self.kept_damaged += usize::from(is_damaged);
        }
        Some(())
    }

    fn apply(&mut self, kind: u8, page: u64, mut body: Bytes) -> Option<()> {
        match kind {
            kind::FREE => drop(self.pages.remove(&page)),
            kind::NODE => drop(self.pages.insert(page, node(body)?)),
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
                // Without its node, the link is obsolete: the page is written again later.
                if let Some(page) = self.pages.get_mut(&page) {
                    let key = [&page.prefix[..], &key].concat();
                    match value {
                        Some(value) => page.values.insert(key, value),
                        None => page.values.remove(&key),
                    };
                }
            }
            _ => {}
        }
        Some(())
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

/// Trees that can only be read.
pub(in super::super) struct ScannedTrees {
    log: Values,
    meta: Values,
    /// Whether a message with a wrong checksum was kept.
    pub(in super::super) has_damaged_values: bool,
    /// Whether changes were lost that others followed. The trees then never were as they are here.
    pub(in super::super) has_holes: bool,
}

fn read_only<T>() -> io::Result<T> {
    Err(io::ErrorKind::ReadOnlyFilesystem.into())
}

impl Trees for ScannedTrees {
    fn open(directory: &Directory, _was_durable: bool) -> Result<Self, OpenError> {
        let file = directory.open(TREES_FILE)?;
        let (mut replay, mut has_holes, mut was_cut) = (Replay::default(), false, false);
        for (number, offset) in segments(&file)? {
            has_holes |= was_cut;
            was_cut = replay
                .segment(number, file.read_at(offset, SEGMENT_BYTES)?.into())
                .is_none();
        }
        Ok(ScannedTrees {
            log: replay.take_tree(keys::LOG_TREE),
            meta: replay.take_tree(keys::META_TREE),
            has_damaged_values: replay.kept_damaged > 0,
            has_holes,
        })
    }

    fn sync(&mut self) -> io::Result<()> {
        read_only()
    }

    fn change_log(&mut self, _key: LogKey, _value: Option<Vec<u8>>) -> io::Result<Option<Bytes>> {
        read_only()
    }

    fn log_value(&self, key: &LogKey) -> io::Result<Option<Bytes>> {
        Ok(self.log.get(&key[..]).cloned())
    }

    fn log_values(&self) -> impl Iterator<Item = io::Result<(Bytes, Bytes)>> {
        self.log
            .iter()
            .map(|(key, value)| Ok((key.clone().into(), value.clone())))
    }

    fn set_meta(&mut self, _values: Vec<(&'static str, Vec<u8>)>) -> io::Result<()> {
        read_only()
    }

    fn meta_value(&self, key: &str) -> io::Result<Option<Bytes>> {
        Ok(self.meta.get(key.as_bytes()).cloned())
    }

    fn are_empty(&self) -> bool {
        self.log.is_empty() && self.meta.is_empty()
    }
}

/// Lets sled open the directory. If the log turns out to be damaged, puts back the segments that sled has erased for that, and
/// names the cause.
pub(super) fn preserving_tail<T>(
    directory: &Directory,
    open: impl FnOnce() -> Result<T, OpenError>,
) -> Result<T, OpenError> {
    let Some(file) = if_present(directory.open(TREES_FILE))? else {
        return open();
    };
    let mut tail = Vec::new();
    for (number, offset) in segments(&file)?.into_iter().rev().take(TAIL_SEGMENTS) {
        tail.push((number, offset, Bytes::from(file.read_at(offset, SEGMENT_BYTES)?)));
    }
    let reason = match open() {
        Err(OpenError::Damaged(reason)) => reason,
        other => return other,
    };
    let mut replay = Replay::default();
    for (number, _, segment) in &tail {
        replay.segment(*number, segment.clone());
    }
    if replay.kept_damaged > 0 {
        let file = directory.open_or_create(TREES_FILE)?;
        tail.iter()
            .try_for_each(|(_, offset, segment)| file.write_at(*offset, segment))?;
        file.sync()?;
    }
    Err(OpenError::Damaged(
        match ScannedTrees::open(directory, false)?.has_damaged_values {
            true => format!("file '{TREES_FILE}': the checksum of a message is wrong ({reason})"),
            false => reason,
        },
    ))
}
