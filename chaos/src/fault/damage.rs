//! What a failing disk does to one file.

const BLOCK_BYTES: usize = 4096;

/// A kind of damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileDamage {
    /// One bit is flipped.
    FlippedBit,
    /// One block reads as zeros.
    ZeroedBlock,
    /// The file ends early.
    LostEnd,
    /// The file is gone.
    MissingFile,
}

impl FileDamage {
    /// All of them.
    pub const ALL: &'static [FileDamage] = &[Self::FlippedBit, Self::ZeroedBlock, Self::LostEnd, Self::MissingFile];

    /// Damages a file's content at a place that `entropy` chooses, and returns that place. The caller removes a missing file.
    pub fn apply(self, content: &mut Vec<u8>, entropy: u64) -> usize {
        // The zeros at the end of a preallocated file are not in use.
        let used = content.iter().rposition(|byte| *byte != 0).map_or(1, |last| last + 1);
        let at = (entropy / 8 % used as u64) as usize;
        match self {
            Self::FlippedBit => content
                .iter_mut()
                .skip(at)
                .take(1)
                .for_each(|byte| *byte ^= 1 << (entropy % 8)),
            Self::ZeroedBlock => content
                .chunks_mut(BLOCK_BYTES)
                .nth(at / BLOCK_BYTES)
                .unwrap_or_default()
                .fill(0),
            Self::LostEnd => content.truncate(at),
            Self::MissingFile => {}
        }
        at
    }
}
