//! Passes each input and each committed effect to the handler of its subject.

pub(crate) mod calls;
pub(crate) mod effects;
mod messages;
#[cfg(test)]
mod timing_tests;
