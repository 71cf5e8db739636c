//! The pure heart of the master: what is known (`registry`), what may change it (`command`), what came of it (`outcome`),
//! what the leader has to do about it (`effect`) and what operators are told (`event`).
//!
//! Nothing here does I/O, reads a clock, draws randomness or iterates in hash order: every replica that applies the same
//! commands holds the same registry, bit for bit, and the replicas compare their state hashes to prove it.
//!
//! Start reading at [`machine::CommandKind`] (the table of contents), then `registry/apply/` (one file per command).
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod allocator;
pub mod command;
pub mod decide;
pub mod effect;
pub mod encoded;
pub mod event;
#[cfg(any(test, feature = "fixture"))]
pub mod fixture;
pub mod ids;
pub mod machine;
pub mod outcome;
mod patterns;
pub mod prefetch;
pub mod registry;
pub mod timestamp;
pub mod validate;
pub mod version;
mod wire_enum;

pub use effect::Effect;
pub use encoded::{Decoded, Encoded};
pub use event::Event;
pub use ids::{AgentId, ExecutorId, FrameworkId, OfferId, TaskId};
use master_common::shared_text;
pub use master_common::{resources, secrets};
pub use outcome::Rejection;
pub use registry::{Position, Registry};
pub use timestamp::Timestamp;
