//! What masters, agents and frameworks have to compute alike: resources, and our additions to an agent's report.
//!
//! Replicas apply this code, so nothing here does I/O, reads a clock, draws randomness or iterates in hash order.
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod claim;
mod digest;
mod lookups;
pub mod resources;
pub mod secrets;
#[doc(hidden)]
pub mod shared_text;

pub use digest::TaskDigest;
pub use lookups::{first_resource, framework_roles, provider_of};
