//! Names and keys of what sled stores.
//!
//! ```text
//! tree log    first index of the record u64 | part u16      both big-endian, so that sled's order is the log's
//! tree meta   one key per value, below
//! ```

/// Tree of the log's records.
pub(super) const LOG_TREE: &str = "log";
/// Tree of everything else.
pub(super) const META_TREE: &str = "meta";
/// Tree with a second copy of the values that rarely change. sled may have `meta` in only one block, and a salvage needs them.
pub(super) const COPIES_TREE: &str = "copies";
pub(super) const COPIED: [&str; 4] = [FORMAT, NODE, CLUSTER, TERM_ENDS];

/// One of the [`FORMATS`].
pub(super) const FORMAT: &str = "format";
/// A [`super::NodeRecord`].
pub(super) const NODE: &str = "node";
/// A [`super::ClusterRecord`].
pub(super) const CLUSTER: &str = "cluster";
/// The vote.
pub(super) const VOTE: &str = "vote";
/// The last log id known to be committed.
pub(super) const COMMITTED: &str = "committed";
/// The last entries of earlier terms, as far as they are committed. They stay true if a release does not update them.
pub(super) const TERM_ENDS: &str = "term_ends";
/// The last log id purged.
pub(super) const PURGED: &str = "purged";
/// Number of writes so far, u64 (see `mark.rs`), and the id of the last entry, which the data of releases up to 0.4.0 lacks.
pub(super) const WRITES: &str = "writes";

pub(super) fn is_of_meta(key: &[u8]) -> bool {
    let all = [FORMAT, NODE, CLUSTER, VOTE, COMMITTED, TERM_ENDS, PURGED, WRITES];
    all.iter().any(|it| it.as_bytes() == key)
}

/// The version of keys and records that is written. The byte has no checksum, so all versions differ in more than one bit.
pub(crate) const CURRENT_FORMAT: u8 = 8;
/// The versions that are still read. Each is a subset of the next, so an upgrade only changes the byte.
///
/// | format | adds |
/// | --- | --- |
/// | 2 | |
/// | 4 | values that are set aside |
/// | 7 | records of many entries in any number of values, and votes in the journal |
/// | 8 | the journal's second half |
pub(super) const FORMATS: [u8; 4] = [2, 4, 7, CURRENT_FORMAT];

/// Bytes of a log key.
const LOG_KEY_BYTES: usize = 10;

/// A key of the log tree.
pub(super) type LogKey = [u8; LOG_KEY_BYTES];

/// The key of one part of the record that starts at `first_index`.
pub(super) fn log_key(first_index: u64, part: u16) -> LogKey {
    let mut key = [0; LOG_KEY_BYTES];
    key[..8].copy_from_slice(&first_index.to_be_bytes());
    key[8..].copy_from_slice(&part.to_be_bytes());
    key
}

/// The first index and part of a key; `None` when it is not a log key.
pub(super) fn parse_log_key(key: &[u8]) -> Option<(u64, u16)> {
    let (index, part) = key.split_at_checked(8)?;
    Some((
        u64::from_be_bytes(index.try_into().ok()?),
        u16::from_be_bytes(part.try_into().ok()?),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_sort_as_the_log_does() {
        let ordered = [(0, 0), (0, 1), (1, 0), (255, 3), (256, 0), (u64::MAX, u16::MAX)];
        let keys: Vec<_> = ordered.iter().map(|(index, part)| log_key(*index, *part)).collect();
        assert!(keys.is_sorted());
        for (key, parsed) in keys.iter().zip(ordered) {
            assert_eq!(parse_log_key(key), Some(parsed));
        }
    }

    #[test]
    fn a_flipped_bit_turns_no_format_into_another() {
        for stored in FORMATS {
            assert!((0..8).all(|bit| !FORMATS.contains(&(stored ^ (1 << bit)))));
        }
    }

    #[test]
    fn a_key_of_another_length_is_refused() {
        assert_eq!(parse_log_key(&[0; 9]), None);
        assert_eq!(parse_log_key(&[0; 11]), None);
        assert_eq!(parse_log_key(&[]), None);
    }
}
