//! Repairs a data directory before Raft starts. `docs/internals/repair.md` has the safety argument.
//!
//! `recovery` completes what a damaged replica can still read from the peers, `source` is the peers' side, and `gaps` says what
//! they may contribute. A replica serves as `damaged` meanwhile. `stopped` reads the directory of a replica that does not run.

mod damaged;
mod gaps;
pub(crate) mod recovery;
pub(crate) mod source;
pub(crate) mod stopped;
