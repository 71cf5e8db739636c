//! What agents and drivers share as libprocess peers: who they are, what they may do, and how they are addressed.

pub(crate) mod authentication;
mod authorization;
mod decoding;
mod messenger;
mod migration;
pub(crate) mod names;
pub(crate) mod revocation;
pub(crate) mod senders;
pub(crate) mod tickets;
