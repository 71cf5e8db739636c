//! Marks all entries in etcd's write-ahead log as committed.
//!
//! etcd acknowledges a write before it syncs the commit index, and `--force-new-cluster` discards the entries beyond that
//! index. So it alone would lose the last writes before a power cut. The format is that of `server/storage/wal` in etcd 3.6.

use anyhow::{Context, Result, bail};
use prost::Message;

const ENTRY: i64 = 2;
const STATE: i64 = 3;
const CHECKSUM: i64 = 4;
/// Of the length before each record, and of the alignment.
const WORD: usize = 8;
const SECTOR: usize = 512;

#[derive(Message)]
struct Record {
    #[prost(int64, tag = 1)]
    kind: i64,
    /// The CRC-32C of the data of all records so far.
    #[prost(uint32, tag = 2)]
    checksum: u32,
    #[prost(bytes = "vec", tag = 3)]
    data: Vec<u8>,
}

#[derive(Message)]
struct Entry {
    #[prost(uint64, tag = 2)]
    term: u64,
    #[prost(uint64, tag = 3)]
    index: u64,
}

#[derive(Message)]
struct HardState {
    #[prost(uint64, tag = 1)]
    term: u64,
    #[prost(uint64, tag = 2)]
    vote: u64,
    #[prost(uint64, tag = 3)]
    commit: u64,
}

fn crc32c(previous: u32, data: &[u8]) -> u32 {
    const POLYNOMIAL: u32 = 0x82f6_3b78;
    static TABLE: std::sync::LazyLock<Vec<u32>> = std::sync::LazyLock::new(|| {
        let entry = |byte| (0..8).fold(byte, |it: u32, _| (it >> 1) ^ (POLYNOMIAL * (it & 1)));
        (0..256).map(entry).collect()
    });
    let table = &TABLE[..];
    !data.iter().fold(!previous, |it, byte| {
        table[usize::from(it.to_le_bytes()[0] ^ byte)] ^ (it >> 8)
    })
}

/// The record at `offset`, and the offset of the next. `None` at the end of the log, which may be a torn write.
fn read(file: &[u8], offset: usize, checksum: u32) -> Result<Option<(Record, usize)>> {
    let length = file.get(offset..).and_then(<[u8]>::first_chunk);
    // The highest byte has the length of the padding.
    let length = length.map_or(0, |it| u64::from_le_bytes(*it) << 8 >> 8);
    let (start, length) = (offset + WORD, usize::try_from(length)?);
    let end = start + length.next_multiple_of(WORD);
    let Some(padded) = file.get(start..end).filter(|_| length > 0) else {
        return Ok(None);
    };
    let is_valid = |it: &Record| it.kind == CHECKSUM || it.checksum == crc32c(checksum, &it.data);
    if let Some(record) = Record::decode(&padded[..length]).ok().filter(is_valid) {
        return Ok(Some((record, end)));
    }
    let (first, rest) = padded.split_at(padded.len().min(SECTOR - start % SECTOR));
    let mut sectors = [first].into_iter().chain(rest.chunks(SECTOR));
    if sectors.any(|sector| sector.iter().all(|byte| *byte == 0)) {
        return Ok(None);
    }
    bail!("the record at byte {offset} is corrupt")
}

fn append(file: &mut Vec<u8>, kind: i64, data: Vec<u8>, previous: u32) -> u32 {
    let checksum = crc32c(previous, &data);
    let record = Record { kind, checksum, data }.encode_to_vec();
    let padding = record.len().next_multiple_of(WORD) - record.len();
    let flags = if padding > 0 { 0x80 | padding as u64 } else { 0 };
    file.extend((record.len() as u64 | flags << 56).to_le_bytes());
    file.extend(record.into_iter().chain(std::iter::repeat_n(0, padding)));
    checksum
}

/// Takes the name and the content of the log's newest file, and returns its new content.
pub(super) fn commit_all(name: &str, mut file: Vec<u8>) -> Result<Vec<u8>> {
    // `SEQUENCE-INDEX.wal`, with the index of its first entry.
    let first = name.trim_end_matches(".wal").split_once('-');
    let first = first.and_then(|(_, index)| u64::from_str_radix(index, 16).ok());
    let mut last = Entry {
        term: 0,
        index: first.context("it has an unexpected name")?.saturating_sub(1),
    };
    let (mut state, mut offset, mut checksum) = (HardState::default(), 0, 0);
    while let Some((record, end)) = read(&file, offset, checksum)? {
        match record.kind {
            // It replaces any earlier ones from its index on.
            ENTRY => last = Entry::decode(&record.data[..])?,
            STATE => state = HardState::decode(&record.data[..])?,
            _ => {}
        }
        (offset, checksum) = (end, record.checksum);
    }
    anyhow::ensure!(offset > 0, "it is empty");
    (state.term, state.commit) = (state.term.max(last.term), state.commit.max(last.index));
    file.truncate(offset);
    append(&mut file, STATE, state.encode_to_vec(), checksum);
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: &str = "0000000000000001-0000000000000010.wal";

    /// Only the entries before those of this file are known to be committed.
    fn log(indexes: &[u64]) -> Vec<u8> {
        let (mut file, mut state) = (Vec::new(), HardState::default());
        (state.term, state.commit) = (2, 14);
        let mut checksum = append(&mut file, CHECKSUM, Vec::new(), 1234);
        checksum = append(&mut file, STATE, state.encode_to_vec(), checksum);
        for &index in indexes {
            let payload = [vec![0x22, 0xe8, 0x07], vec![7; 1000]].concat();
            let entry = [Entry { term: 3, index }.encode_to_vec(), payload].concat();
            checksum = append(&mut file, ENTRY, entry, checksum);
        }
        file
    }

    fn committed(file: Vec<u8>) -> Result<u64> {
        let file = commit_all(NAME, file)?;
        let (mut last, mut offset) = (Record::default(), 0);
        while let Some(next) = read(&file, offset, last.checksum)? {
            (last, offset) = next;
        }
        assert_eq!((last.kind, offset), (STATE, file.len()));
        Ok(HardState::decode(&last.data[..])?.commit)
    }

    #[test]
    fn the_last_whole_entry_is_committed() {
        assert_eq!(crc32c(crc32c(0, b"1234"), b"56789"), 0xe306_9283);
        assert_eq!(committed(log(&[])).unwrap(), 15);
        assert_eq!(committed([log(&[16, 17, 18]), vec![0; 4096]].concat()).unwrap(), 18);
        assert_eq!(committed(log(&[16, 17, 18, 17])).unwrap(), 17);
        let mut torn = log(&[16, 17]);
        let sector = (torn.len() - 1) / SECTOR * SECTOR;
        assert_eq!(committed(torn[..sector].to_vec()).unwrap(), 16);
        torn[sector - SECTOR..sector].fill(0);
        assert_eq!(committed(torn).unwrap(), 16);
    }

    #[test]
    fn corruption_is_not_taken_for_the_end() {
        let mut file = log(&[16, 17]);
        file[500] ^= 1;
        assert!(committed(file).unwrap_err().to_string().contains("is corrupt"));
    }
}
