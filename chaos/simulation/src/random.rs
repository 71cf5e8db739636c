//! Random numbers that follow from the seed alone: one stream for each purpose, so that leaving one thing out of a run
//! changes nothing of what is drawn for another.

use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{RngCore, SeedableRng};

/// A stream of random numbers: SplitMix64 (Steele, Lea, Flood 2014).
#[derive(Clone, Debug)]
pub(crate) struct Random(SplitMix64);

impl Random {
    /// The stream of one purpose of a seed.
    pub(crate) fn of(seed: u64, purpose: &str) -> Self {
        Random(SplitMix64::seed_from_u64(xxhash_rust::xxh3::xxh3_64_with_seed(
            purpose.as_bytes(),
            seed,
        )))
    }

    /// The next 64 bits.
    pub(crate) fn next(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// A number from `least` to `most`, both included.
    pub(crate) fn between(&mut self, least: u64, most: u64) -> u64 {
        least + self.next() % (most - least + 1)
    }

    /// True in `chances` of 100 cases.
    pub(crate) fn percent(&mut self, chances: u64) -> bool {
        self.next() % 100 < chances
    }

    /// One of several.
    pub(crate) fn one_of<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        &from[usize::try_from(self.next() % from.len() as u64).unwrap_or(0)]
    }

    /// Fills `bytes`.
    pub(crate) fn fill(&mut self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            let drawn = self.next().to_le_bytes();
            chunk.copy_from_slice(&drawn[..chunk.len()]);
        }
    }
}
