//! Decisions the leader makes before it proposes anything: pure, so that each rule can be tested without a cluster.

mod agent_update;
mod claim;
mod facts;
mod reconcile;
mod registration;
mod report;
mod reregistration;
#[cfg(test)]
mod tests;

pub use agent_update::agent_update;
pub use claim::{Claim, Evidence};
pub use facts::{facts_of_registration, facts_of_reregistration};
pub use master_common::TaskDigest;
pub use reconcile::{Awaited, reconcile_explicit, reconcile_implicit};
pub use registration::{Registration, describes_itself_the_same, registration};
pub use report::Report;
pub use reregistration::{Reregistration, has_moved, reregistration};
