//! Random numbers that follow from the seed alone: one stream for each purpose, so that leaving one thing out of a run
//! changes nothing of what is drawn for another.

pub(crate) use chaos::random::Random;

pub(crate) fn stream(seed: u64, purpose: &str) -> Random {
    Random::new(xxhash_rust::xxh3::xxh3_64_with_seed(purpose.as_bytes(), seed))
}
