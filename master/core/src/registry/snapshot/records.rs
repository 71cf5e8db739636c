//! A snapshot record by record, without a registry made of them: as much memory as one frame takes, however long it is.

use std::io::Read;

use super::{Frame, Frames, SnapshotError, check_end, read_magic};
use crate::registry::record::Record;
use crate::version::{ClusterVersion, READABLE, SUPPORTED, TooOld};

/// Gives the records frame by frame. What was given counts only when the end was reached without an error.
pub(crate) struct RecordReader<'a> {
    frames: Frames<'a>,
    records: u64,
    /// Sum over the hashes of all records until now.
    hash: u128,
}

impl<'a> RecordReader<'a> {
    /// Errors: it is of another kind or version.
    pub(crate) fn new(input: &'a mut dyn Read) -> Result<Self, SnapshotError> {
        read_magic(input)?;
        Ok(RecordReader {
            frames: Frames { input, stopped: None },
            records: 0,
            hash: 0,
        })
    }

    /// The records of the next frame; `None` when all were read and are what was written.
    pub(crate) fn next_frame(&mut self) -> Result<Option<Vec<Record>>, SnapshotError> {
        let Some(frame) = self.frames.next() else {
            return match self.frames.stopped.take() {
                Some(stopped) => Err(stopped.after(self.records)),
                None => check_end(self.frames.input, self.records, self.hash).map(|()| None),
            };
        };
        let mut decoded = Frame::decode(frame);
        self.hash = self.hash.wrapping_add(decoded.hashes.total());
        let records: Vec<Record> = decoded.items.into_iter().map(Record::from).collect();
        self.records += records.len() as u64;
        for record in &records {
            if decoded.hashes.sum_for(record).is_none() {
                self.hash = self.hash.wrapping_add(record.hash());
            }
            if let Record::Version(version) = record
                && version.number > READABLE
            {
                return Err(SnapshotError::TooOld(TooOld {
                    cluster: ClusterVersion::clone(version),
                    supported: SUPPORTED,
                }));
            }
        }
        match decoded.damage {
            None => Ok(Some(records)),
            Some(why) => Err(SnapshotError::Damaged {
                records: self.records,
                why,
            }),
        }
    }

    /// Records given until now.
    pub(crate) fn records(&self) -> u64 {
        self.records
    }

    /// The state hash, once the end was reached.
    pub(crate) fn hash(&self) -> u128 {
        self.hash
    }
}
